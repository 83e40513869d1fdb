//! What tools read back and compare: a container's settings, versions, and the phrases of errors.

use serde_json::{Value, json};

use crate::docker_conventions::json as request;
use crate::support::{HOIST, TestHost, wait_until};

fn create(host: &TestHost, name: &str, body: &Value) -> Value {
    let (status, answer) = request(host, "POST", &format!("/v1.44/containers/create?name={name}"), &body.to_string());
    assert_eq!(status, 201, "{answer}");
    request(host, "GET", &format!("/v1.44/containers/{name}/json"), "").1
}

#[test]
fn inspect_returns_settings_as_given_and_they_create_the_same_container() {
    let mut host = TestHost::new();
    host.busybox();
    let given = json!({
        "Binds": ["data:/data:rw", "/etc/:/host/:z,ro", "/anonymous"],
        "Mounts": [
            {"Type": "volume", "Source": "other", "Target": "/other", "Consistency": "cached"},
            {"Type": "tmpfs", "Target": "/scratch"},
        ],
        "Tmpfs": {"/tmp/": ""},
        "PortBindings": {"80": [{"HostIp": "", "HostPort": "0"}]},
        "ExtraHosts": ["db=10.0.0.1"],
        "SecurityOpt": ["seccomp:unconfined", "no-new-privileges:true"],
        "Isolation": "default",
        "Init": true,
    });
    let volumes = json!({"/data": {}});
    let body = json!({"Image": "busybox", "Cmd": ["true"], "StopTimeout": -1, "Volumes": volumes, "HostConfig": given});
    create(&host, "old", &body);
    host.restart_with(&[]);
    let old = request(&host, "GET", "/v1.44/containers/old/json", "").1;
    for (key, value) in given.as_object().unwrap() {
        assert_eq!(&old["HostConfig"][key], value, "{key}");
    }
    assert_eq!((&old["Config"]["StopTimeout"], &old["Config"]["Volumes"]), (&json!(-1), &volumes));
    let mount = |path: &str| old["Mounts"].as_array().unwrap().iter().find(|mount| mount["Destination"] == path);
    assert_eq!(mount("/data").unwrap()["Mode"], "rw");
    assert!(mount("/scratch").is_some() && mount("/tmp").is_none());

    let mut again = old["Config"].clone();
    again["HostConfig"] = old["HostConfig"].clone();
    assert_eq!(create(&host, "new", &again)["HostConfig"], old["HostConfig"]);
    assert_eq!(host.hoist(&["inspect", "-f", "{{.HostConfig.Runtime}}", "new"]).ok(), "hoist\n");
}

#[test]
fn requests_are_read_by_the_rules_of_gos_decoder() {
    let host = TestHost::new();
    host.busybox();
    let body = r#"{"Image": "busybox", "User": "1", "user": "2", "Hostname": null, "Labels": {"a": null, "b": "\ud83d\\ud83d"},
        "Volumes": {"/data": null}, "ExposedPorts": {"80/TCP": null},
        "HostConfig": {"CapAdd": "NET_ADMIN", "ConsoleSize": [5]}, "HostConfig": {"Tmpfs": {"/t": null}}}"#;
    assert_eq!(request(&host, "POST", "/containers/create?name=go", body).0, 201);
    let shown = request(&host, "GET", "/containers/go/json", "").1;
    for (path, expected) in [
        ("/Config/User", json!("2")),
        ("/Config/Labels", json!({"a": "", "b": "\u{fffd}\\ud83d"})),
        ("/Config/ExposedPorts", json!({"80/tcp": {}})),
        ("/Mounts/0/Destination", json!("/data")),
        ("/HostConfig/CapAdd", json!(["NET_ADMIN"])),
        ("/HostConfig/ConsoleSize", json!([5, 0])),
        ("/HostConfig/Tmpfs", json!({"/t": ""})),
    ] {
        assert_eq!(shown.pointer(path), Some(&expected), "{path}");
    }
    assert_eq!(request(&host, "POST", "/volumes/create", "null").0, 201);
}

#[test]
fn versions_are_dockers_with_hoists_own_beside_them() {
    let host = TestHost::new();
    for name in ["docker", "docker-compose"] {
        std::os::unix::fs::symlink(HOIST, host.path().join(name)).unwrap();
    }
    let own = env!("CARGO_PKG_VERSION");
    for (line, minimum) in [
        ("./docker version -f {{.Server.Version}}", 29),
        ("./docker version -f {{.Client.Version}}", 29),
        ("./docker info -f {{.ServerVersion}}", 29),
        ("./docker -v | cut -d' ' -f3 | tr -d ,", 29),
        ("./docker compose version --short", 5),
        ("./docker-compose version --short", 5),
    ] {
        let version = host.other("sh", &["-c", line]).ok();
        let major: u32 = version.split('.').next().unwrap().parse().unwrap();
        assert!(major >= minimum && version.ends_with(&format!("+hoist.{own}\n")), "{line}: {version}");
    }
    let component = &request(&host, "GET", "/version", "").1["Components"][1];
    assert_eq!((&component["Name"], &component["Version"]), (&json!("Hoist"), &json!(own)));
    assert_eq!(host.hoist(&["--version"]).ok(), format!("hoist {own}\n"));
}

#[test]
fn client_and_daemon_report_their_commit_and_its_date() {
    let host = TestHost::new();
    let (id, time) = crate::support::source_commit().unwrap_or_default();
    let root = env!("CARGO_MANIFEST_DIR");
    if std::path::Path::new(root).join(".git").exists() {
        let in_git =
            crate::support::run(std::process::Command::new("git").args(["-C", root, "log", "-1", "--format=%cI", &id]));
        assert_eq!(in_git.ok().trim(), time);
    }

    let response = request(&host, "GET", "/version", "").1;
    for place in [&response, &response["Components"][0]["Details"], &response["Components"][1]["Details"]] {
        assert_eq!([&place["GitCommit"], &place["BuildTime"]], [&json!(id), &json!(time)]);
    }

    let shown = host.hoist(&["version"]).ok();
    for line in [format!(" Git commit:    {id}"), format!(" Commit date:   {time}")] {
        assert_eq!(shown.matches(&line).count(), 2, "{shown}");
    }
}

#[test]
fn errors_contain_the_phrases_that_clients_match() {
    let host = TestHost::new();
    host.busybox();
    let hoist = |line: &str| host.hoist(&line.split(' ').collect::<Vec<_>>());
    hoist("network create --subnet 10.77.0.0/24 back").ok();
    hoist("run -d --name web --network back -p 8080:80 busybox sleep 600").ok();
    hoist("create --name idle -p 8080:80 busybox").ok();
    hoist("create --name joins --pid container:idle busybox").ok();
    let subpath = |source: &str, subpath: &str| {
        let mount = json!({"Type": "volume", "Source": source, "Target": "/v", "VolumeOptions": {"Subpath": subpath}});
        json!({"Image": "busybox", "HostConfig": {"Mounts": [mount]}}).to_string()
    };
    let overlapping = r#"{"Name": "other", "IPAM": {"Config": [{"Subnet": "10.77.0.0/16"}]}}"#;
    for (method, path, body, phrase) in [
        ("GET", "/containers/web/archive?path=/no", "", "Could not find the file /no in container web"),
        ("POST", "/containers/create?name=web", r#"{"Image": "busybox"}"#, "Conflict. The container name \"/web\" is"),
        ("POST", "/containers/create", "{}", "config cannot be empty"),
        (
            "POST",
            "/containers/create",
            &subpath("data", "a/../.."),
            "subpath must be a relative path within the volume",
        ),
        ("POST", "/containers/create", &subpath("", "a"), "must not set Subpath when using anonymous volumes"),
        ("POST", "/containers/web/rename?name=a:b", "", "Invalid container name"),
        ("POST", "/containers/web/rename?name=web", "", "Renaming a container with the same name"),
        ("POST", "/containers/web/resize?h=-1&w=1", "", "invalid resize height \"-1\": value out of range"),
        ("POST", "/containers/idle/start", "", "Bind for 0.0.0.0:8080 failed: port is already allocated"),
        ("POST", "/containers/joins/start", "", "failed to join PID namespace"),
        ("DELETE", "/networks/back", "", "has active endpoints"),
        ("POST", "/networks/create", overlapping, "Pool overlaps with other one on this address space"),
        ("POST", "/images/create?fromSrc=-&platform=windows", "", "operating system is not supported"),
    ] {
        let answer = request(&host, method, path, body).1;
        assert!(answer["message"].as_str().unwrap_or_default().contains(phrase), "{path}: {answer}");
    }
}

#[test]
fn disabled_health_check_and_init_are_kept() {
    let host = TestHost::with_flags(&["--init"]);
    host.busybox();
    host.hoist(&["create", "--name", "box", "--no-healthcheck", "--init=false", "--isolation=default", "busybox"]).ok();
    let format = "{{.Config.Healthcheck.Test}} {{json .HostConfig.Init}} {{.HostConfig.Isolation}}";
    assert_eq!(host.hoist(&["inspect", "-f", format, "box"]).ok(), "[NONE] false default\n");
}

#[test]
fn parent_of_a_commit_is_the_containers_image_among_those_with_the_same_layers() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["import", "-c", "CMD [\"true\"]", "busybox.tar", "twin"]).ok();
    for image in ["busybox", "twin"] {
        let container = host.hoist(&["create", image]).ok();
        host.hoist(&["commit", container.trim(), "child"]).ok();
        let parent = host.hoist(&["image", "inspect", "-f", "{{.Parent}}", "child"]).ok();
        assert_eq!(parent, host.hoist(&["image", "inspect", "-f", "{{.Id}}", image]).ok(), "{image}");
    }
}

#[test]
fn network_can_be_removed_right_after_its_service() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1"]).ok();
    // Without a node the tasks stay pending, so removing them does not depend on how fast containers stop.
    let task = json!({
        "ContainerSpec": {"Image": "busybox"},
        "Networks": [{"Target": "wide"}],
        "Placement": {"Constraints": ["node.labels.missing==true"]},
    });
    for round in 0..10 {
        let service = json!({"Name": format!("web{round}"), "TaskTemplate": task}).to_string();
        assert_eq!(request(&host, "POST", "/networks/create", r#"{"Name": "wide", "Driver": "overlay"}"#).0, 201);
        assert_eq!(request(&host, "POST", "/services/create", &service).0, 201);
        assert!(wait_until(|| !host.hoist(&["service", "ps", "-q", &format!("web{round}")]).ok().is_empty()));
        assert_eq!(request(&host, "DELETE", &format!("/services/web{round}"), "").0, 200);
        assert_eq!(request(&host, "DELETE", "/networks/wide", ""), (204, Value::Null));
    }
}

#[test]
fn import_of_a_missing_file_is_not_found() {
    let mut host = TestHost::new();
    let path = format!("/images/create?fromSrc={}/missing.tar", host.registry());
    assert_eq!(request(&host, "POST", &path, "").0, 404);
}

#[test]
fn image_list_applies_every_until_filter() {
    let host = TestHost::new();
    host.busybox();
    let list = |filters: &[&str]| host.hoist(&[&["images", "-q", "busybox"], filters].concat()).ok();
    assert_ne!(list(&["-f", "until=2999-01-01"]), "");
    assert_eq!(list(&["-f", "until=2000-01-01", "-f", "until=2999-01-01"]), "");
}

#[test]
fn disk_usage_has_the_older_lists_in_the_newest_version() {
    let host = TestHost::new();
    let usage = request(&host, "GET", "/v1.56/system/df", "").1;
    assert!(["Containers", "Images", "Volumes"].iter().all(|key| usage[key].is_array()), "{usage}");
}

#[test]
fn swarm_init_stores_the_rotation_counter() {
    let host = TestHost::new();
    let body = r#"{"AdvertiseAddr": "127.0.0.1", "Spec": {"CAConfig": {"ForceRotate": 6}}}"#;
    assert_eq!(request(&host, "POST", "/swarm/init", body).0, 200);
    assert_eq!(request(&host, "GET", "/swarm", "").1["Spec"]["CAConfig"]["ForceRotate"], 6);
}
