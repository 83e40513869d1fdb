use std::time::Duration;

use hoist_convert::ConversionInputs;
use hoist_link::site;
use hoist_proto::{
    clock::Clock,
    protocol::Protocol,
    spec::{AcmeSettings, Automation, Cluster, Route, RouteTable, RouteTls, Service, ServiceLifecycle, UpOptions},
};

use super::{table::snapshot, table_for, tls_sources};
use crate::{
    control::{ControlError, plan::plan},
    testing::TestControlPlane,
};

struct Projects(TestControlPlane);

impl Projects {
    async fn new() -> Self {
        Self(TestControlPlane::new(1).await)
    }

    async fn up(&self, project: &str, route: &str) -> Result<Vec<String>, String> {
        self.up_with_file(project, route, b"ann:word").await
    }

    /// Deploys a service `web`. The secret and the config `file` have this content. Returns the warnings.
    async fn up_with_file(&self, project: &str, route: &str, data: &[u8]) -> Result<Vec<String>, String> {
        let yaml = format!(
            "name: {project}
services: {{web: {{image: web, x-hoist-route: {route}}}}}
secrets: {{file: {{file: /file}}}}
configs: {{file: {{file: /file}}}}"
        );
        let loaded = hoist_compose::load_str(&yaml, &hoist_compose::LoadOptions::new("/project")).unwrap();
        let inputs = ConversionInputs { files: [("/file".to_owned(), Ok(data.to_vec()))].into(), ..Default::default() };
        let desired = hoist_convert::convert(&loaded.project, &[], &inputs).unwrap();

        self.0.clock.advance(Duration::from_secs(1));
        let written = self.0.store.update(|tx| {
            let planned = plan(tx, &desired, &UpOptions::default(), &self.0.known)?;
            planned.writes.write(tx)?;
            Ok::<_, ControlError>(planned.plan.warnings)
        });
        written.await.map_err(|error| error.to_string())
    }

    /// Changes a service without any check.
    async fn store(&self, name: &str, change: impl FnOnce(&mut Service) + Send) {
        let id = self.0.store.view(|tables| tables.services().named(name).unwrap().id.clone());
        self.0.store.update(|tx| tx.modify::<Service>(&id, change)).await.unwrap();
    }

    fn table(&self) -> RouteTable {
        self.0.store.view(|tables| snapshot(tables, &[]).table)
    }

    fn tls(&self, host: &str) -> RouteTls {
        self.0.store.view(|tables| tls_sources(tables, &[])[host].clone())
    }

    fn certificate(&self) -> String {
        let now = self.0.clock.now();
        site::issue(&site::new_authority("test", now).unwrap(), "a.test", now).unwrap()
    }
}

#[tokio::test]
async fn second_project_cannot_change_the_routes_of_the_first() {
    for (first, second, message) in [
        ("a.test", "a.test", "to service two_web: a.test is already routed to service one_web"),
        ("a.test", "{host: a.test, path: /b, tls: off}", "serves that host with tls auto"),
        ("a.test", "{host: a.test, path: /b, tls: local}", "serves that host with tls auto"),
        ("{host: a.test, tls: local}", "{host: a.test, path: /b, tls: off}", "with tls local"),
        ("{host: '*.test', tls: local}", "{host: a.test, path: /b, tls: off}", "with tls local"),
        ("a.localhost/b", "{host: a.localhost, tls: off}", "with tls local"),
        ("a.test/b", "{host: b.test, redirect_from: a.test}", "redirects all paths"),
        ("{host: b.test, redirect_from: a.test}", "{host: a.test, path: /b, tls: off}", "redirects all paths"),
        ("a.test/admin", "a.test/Admin", "differs only in case"),
        ("{host: a.test, path: /admin, basic_auth: file}", "a.test/ADMIN/b", "would open a part of a.test/admin"),
        ("{host: '*.test', path: /admin, allow: 10.0.0.1}", "a.test/admin", "would open a part of *.test/admin"),
        ("a.test", "{host: b.test, forward_auth: {service: auth}}", "needs service auth"),
    ] {
        let projects = Projects::new().await;
        projects.up("one", first).await.unwrap();

        let error = projects.up("two", second).await.expect_err(second);
        assert!(error.contains(message), "{first} and {second}: {error}");
    }
}

#[tokio::test]
async fn projects_can_share_a_host() {
    for (first, second, tls) in [
        ("{host: a.test, tls: local}", "a.test/b", RouteTls::Local),
        ("{host: a.test, tls: off}", "a.test/b", RouteTls::Off),
        ("{host: a.test, tls: off}", "{host: a.test, path: /b, tls: off}", RouteTls::Off),
        ("{host: '*.test', tls: local}", "a.test/b", RouteTls::Local),
        ("{host: '*.test', tls: local}", "{host: a.test, tls: off}", RouteTls::Off),
        ("a.test/b", "{host: a.test, tls: local}", RouteTls::Local),
        ("a.test/oauth2", "{host: a.test, forward_auth: {service: one_web}}", RouteTls::Auto),
        ("{host: a.test, path: /admin, basic_auth: file}", "a.test/administrator", RouteTls::Auto),
    ] {
        let projects = Projects::new().await;
        for (project, route) in [("one", first), ("two", second), ("one", first)] {
            projects.up(project, route).await.unwrap();
        }
        assert_eq!(projects.tls("a.test"), tls, "{first} and {second}");
    }
}

#[tokio::test]
async fn site_returns_with_its_certificate_to_a_host_that_has_another_projects_path() {
    let projects = Projects::new().await;
    let acme =
        AcmeSettings { email: String::new(), directory: String::new(), external_account: None, dns_command: None };
    let ordering = projects
        .0
        .store
        .update(|tx| tx.put(Automation { acme: Some(acme), ..Automation::new(tx.cluster().unwrap().id.clone()) }));
    ordering.await.unwrap();
    projects.up("blog", "a.test/blog").await.unwrap();

    projects.up("shop", "{host: a.test, tls: off}").await.unwrap_err();
    projects
        .up_with_file("shop", "{host: a.test, tls: {secret: file}}", projects.certificate().as_bytes())
        .await
        .unwrap();
}

#[tokio::test]
async fn older_project_that_adds_a_path_does_not_decide_on_tls() {
    let projects = Projects::new().await;
    for (project, route) in [("blog", "b.test"), ("shop", "a.test"), ("blog", "a.test/blog")] {
        projects.up(project, route).await.unwrap();
    }

    projects.up("blog", "{host: a.test, path: /blog, tls: off}").await.unwrap_err();
    projects.up("shop", "{host: a.test, tls: local}").await.unwrap();
    assert_eq!(projects.tls("a.test"), RouteTls::Local);
}

#[tokio::test]
async fn shared_certificate_is_renewed_by_its_first_project() {
    let projects = Projects::new().await;
    let old = projects.certificate();
    let new = projects.certificate();
    let site = "{host: a.test, tls: {secret: file}}";
    let blog = "{host: a.test, path: /blog, tls: {secret: file}}";

    projects.up_with_file("shop", site, old.as_bytes()).await.unwrap();
    assert!(projects.up_with_file("blog", blog, new.as_bytes()).await.unwrap_err().contains("its own certificate"));
    projects.up_with_file("blog", blog, old.as_bytes()).await.unwrap();

    for (project, route, pem) in [("shop", site, &new), ("blog", blog, &old), ("blog", blog, &new)] {
        projects.up_with_file(project, route, pem.as_bytes()).await.unwrap();
        assert_eq!(projects.table().certificates["a.test"].pem.0, new);
    }
}

#[tokio::test]
async fn stored_conflict_has_the_safe_winner_and_does_not_fail_up() {
    let projects = Projects::new().await;
    let site = "{host: a.test, path: /admin, basic_auth: file}";
    projects.up("shop", site).await.unwrap();
    projects.up("blog", "{host: b.test, path: /admin/b, tls: off}").await.unwrap();
    projects.store("blog_web", |service| service.spec.routes[0].host = "a.test".into()).await;

    projects.up("shop", site).await.unwrap();
    let warnings = projects.up("blog", "{host: a.test, path: /admin/b, tls: off, sticky: true}").await.unwrap();
    assert!(warnings.concat().contains("gets the protection of another route"), "{warnings:?}");
    assert_eq!(projects.tls("a.test"), RouteTls::Auto);
    assert!(projects.table().services.iter().flat_map(|service| &service.routes).all(Route::is_protected));
}

#[tokio::test]
async fn service_that_does_not_run_keeps_its_rules_and_has_no_backends() {
    let projects = Projects::new().await;
    projects.up("shop", "{host: a.test, basic_auth: file}").await.unwrap();
    projects.0.run().await;

    for lifecycle in [ServiceLifecycle::Created, ServiceLifecycle::Stopped, ServiceLifecycle::Removed] {
        projects.store("shop_web", |service| service.spec.lifecycle = lifecycle).await;
        let table = projects.table();
        assert!(table.stopped.contains("shop_web") && table.services[0].backends.is_empty(), "{table:?}");
        assert_eq!(table.passwords.len(), 1);
    }
}

#[tokio::test]
async fn pages_and_authorities_are_checked_and_reach_the_table() {
    let projects = Projects::new().await;
    let page = "{host: a.test, error_pages: {503: file}}";
    let verify = "{host: b.test, protocol: https, verify: {ca: file}}";
    for (route, data, message) in [
        (page, vec![0xff], "not text in UTF-8"),
        (page, vec![b'a'; (256 << 10) + 1], "larger than 256 KiB"),
        (verify, b"text".to_vec(), "at least one certificate"),
    ] {
        let error = projects.up_with_file("shop", route, &data).await.unwrap_err();
        assert!(error.contains(message), "{error}");
    }

    projects.up_with_file("shop", page, b"sorry").await.unwrap();
    projects.up_with_file("api", verify, projects.certificate().as_bytes()).await.unwrap();
    let table = projects.table();
    assert_eq!(Vec::from_iter(table.pages.values()), ["sorry"]);
    assert_eq!(table.authorities.len(), 1);
    assert_eq!(table.services[1].routes[0].port, 443);
}

#[tokio::test]
async fn older_nodes_get_no_tasks_for_rules_that_they_would_ignore() {
    let projects = Projects::new().await;
    let routes = "[a.test, {host: b.test, protocol: h2}, {host: c.test, forward_auth: {service: web, path: /verify}}]";
    projects.up("shop", routes).await.unwrap();
    projects.0.run().await;

    let table = table_for(&projects.table(), Protocol::IMAGE_COPIES).into_owned();
    let [open, closed] = &table.services[..] else { panic!("{table:?}") };
    assert_eq!((open.routes.len(), closed.routes.len()), (1, 2));
    assert!(closed.backends.is_empty() && closed.routes.iter().all(|route| !route.protocol.has_tls()));

    let cluster = projects.0.store.view(|tables| (**tables.cluster().unwrap()).clone());
    projects.0.store.update(|tx| tx.put(Cluster { protocol: Protocol::IMAGE_COPIES, ..cluster })).await.unwrap();
    let error = projects.up("blog", "{host: d.test, compress: true}").await.unwrap_err();
    assert!(error.contains("a route with compress needs version 17"), "{error}");
}
