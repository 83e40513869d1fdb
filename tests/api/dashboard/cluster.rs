//! A cluster of three, operated in a browser alone.

use serde_json::json;

use super::{browser::Browser, link};
use crate::support::{TestHost, cluster::TestCluster, wait_until};

const SHOP_YAML: &str = r#"name: shop
services:
  api:
    image: busybox
    init: true
    command: sh -c 'echo "{\"level\":\"error\",\"msg\":\"database is $$DB\"}"; [ $$DB != missing ] && exec sleep 1000'
    environment: {DB: missing}
    volumes: ['data:/data']
    deploy: {restart_policy: {delay: 200ms}, placement: {constraints: [node.role == worker]}}
volumes: {data: {}}
"#;

fn deploy(browser: &Browser<'_>, text: &str) {
    let set = format!("document.querySelector('textarea').value = {}; arguments[0]()", json!(text));
    browser.find("//textarea");
    browser.run(&set);
    browser.click("Check and show the plan");
}

#[test]
fn a_crashing_service_is_diagnosed_fixed_and_rolled_back_and_its_node_drained() {
    let cluster = TestCluster::new(3);
    cluster.init(&[]);
    (1..3).for_each(|at| cluster.join(at, "worker"));
    cluster.wait_for(0, 3, 1);
    cluster.hosts.iter().for_each(TestHost::busybox);
    let host = &cluster.hosts[0];
    let file = host.write("compose.yaml", SHOP_YAML);
    host.hoist(&["up", "-d"]);
    cluster.hosts[1].hoist(&["run", "--name", "by-hand", "busybox", "true"]).ok();
    cluster.hosts[1].hoist(&["tag", "busybox", "only-there"]).ok();
    let (browser, link) = (Browser::new(host, true), link(host));
    let open = |path: &str| browser.open(&format!("{}{path}", link.split("/enter").next().unwrap()));
    browser.open(&link);
    browser.shows("failing");
    browser.shows("database is missing");
    browser.click("Log");
    browser.shows("ERROR database is missing");

    browser.click("shop");
    browser.click("Edit files");
    deploy(&browser, &SHOP_YAML.replace("init: true", "init: </textarea>"));
    browser.shows("compose.yaml:5:");
    assert_eq!(
        browser.run("arguments[0](document.querySelector('textarea').value)"),
        SHOP_YAML.replace("init: true", "init: </textarea>")
    );
    for name in ["first", "second"] {
        let (before, text) =
            (std::fs::read_to_string(&file).unwrap(), SHOP_YAML.replace("DB: missing", &format!("DB: {name}")));
        deploy(&browser, &text);
        browser.shows("recreate");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), before, "nothing is saved before the plan is accepted");
        browser.click("Save and deploy");
        browser.shows("Bringing up shop: finished");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
        browser.click("Logs");
        browser.shows(&format!("database is {name}"));
        open("/projects/shop/files");
    }
    open("/projects/shop/history");
    browser.click("Roll back");
    browser.click("Roll shop back to revision 2");
    assert!(wait_until(|| host.hoist(&["compose", "exec", "-T", "api", "sh", "-c", "echo $DB"]).stdout == "first\n"));

    for (path, text) in [
        ("/containers", "by-hand"),
        ("/images", "only-there"),
        ("/volumes", "shop_data"),
        ("/events?q=by-hand", "container exited by-hand"),
    ] {
        // A page leaves out a node that is slow to answer, and says so; a user then loads it again.
        assert!(wait_until(|| {
            open(path);
            !browser.text().contains("No answer from")
        }));
        browser.shows(text);
    }
    open("/services/shop_api");
    browser.find("//h1/span[.='running']");
    browser.type_in("//input[@name='replicas']", "\u{e010}\u{e003}2\n");
    assert!(wait_until(|| host.hoist(&["service", "ls", "--format", "{{.Replicas}}"]).ok() == "2/2\n"));

    let node = cluster.node_id(1);
    open(&format!("/nodes/{node}"));
    browser.shows("disk free");
    browser.click("Drain…");
    browser.click(&format!("Drain {}", host.other("hostname", &[]).ok().trim()));
    browser.shows("drained");
    assert_eq!(host.hoist(&["node", "inspect", "-f", "{{.Spec.Availability}}", &node]).ok(), "drain\n");
}
