//! Behaviour that Docker's clients and users' scripts rely on: links and their names, the wording of errors, fields
//! that exist in every version, and templates with unset fields.

use std::{
    io::{Read, Write},
    os::unix::net::UnixStream,
    time::Duration,
};

use serde_json::Value;

use crate::support::TestHost;

/// Returns the status and body for one request.
fn ask(host: &TestHost, method: &str, path: &str, kind: &str, body: &str) -> (u16, Value) {
    let mut stream = UnixStream::connect(host.socket()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all((head + body).as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
    let body = answer.split_once("\r\n\r\n").unwrap().1;
    (status, serde_json::from_str(body.trim()).unwrap_or_default())
}

pub fn json(host: &TestHost, method: &str, path: &str, body: &str) -> (u16, Value) {
    ask(host, method, path, "application/json", body)
}

#[test]
fn invalid_requests_get_docker_error_messages() {
    let host = TestHost::new();
    host.busybox();
    for (path, body) in [
        ("/volumes/create", "{}"),
        ("/volumes/create", ""),
        ("/networks/create", "{\"Name\":\"a\"}"),
        ("/containers/create", "{\"Image\":\"busybox\"}"),
        ("/exec/none/start", "{}"),
        ("/commit?container=none", "{}"),
    ] {
        let (status, answer) = ask(&host, "POST", path, "text/plain", body);
        let message = answer["message"].as_str().unwrap();
        assert_eq!(status, 400, "{path}: {message}");
        assert_eq!(message, "unsupported Content-Type header (text/plain): must be 'application/json'", "{path}");
    }
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "", "nothing was made");
    let create = "/containers/create";
    let deep = format!("{{\"Image\":{}{}}}", "[".repeat(1000), "]".repeat(1000));
    let two = r#"{"Image":"busybox","NetworkingConfig":{"EndpointsConfig":{"a":{},"b":{}}}}"#;
    for (path, body, status, words) in [
        (create, "{x", 400, "invalid JSON: invalid character 'x' looking for beginning of object key string"),
        (create, "{} x", 400, "unexpected content after JSON"),
        (create, &deep, 400, "invalid JSON: recursion limit exceeded"),
        (create, r#"{"Image":"busybox","HostConfig":{"Annotations":{"":"a"}}}"#, 400, "invalid Annotations: the empty"),
        (create, r#"{"Image":"busybox","HostConfig":{"CpuShares":-1}}"#, 400, "invalid CPU shares (-1): value must be"),
        (
            create,
            r#"{"Image":"busybox","Healthcheck":{"Retries":-10}}"#,
            400,
            "Retries in Healthcheck cannot be negative",
        ),
        (create, r#"{"Image":"busybox","HostConfig":{"Links":["no"]}}"#, 400, "could not get container for no"),
        (create, r#"{"Image":"busybox","HostConfig":{"Isolation":"Default"}}"#, 201, ""),
        ("/v1.43/containers/create", two, 400, "Container cannot be created with multiple network endpoints: a, b"),
        ("/networks/create", r#"{"Name":"bridge"}"#, 403, "operation is not permitted on predefined bridge network"),
        ("/networks/create", r#"{"Name":"my lab"}"#, 201, ""),
        ("/networks/create", r#"{"Name":" "}"#, 400, "invalid network name"),
    ] {
        let (got, answer) = json(&host, "POST", path, body);
        let message = answer["message"].as_str().unwrap_or_default();
        assert!(got == status && message.starts_with(words), "{path} {body}: {got} {message}");
    }
    let (status, answer) = json(&host, "DELETE", "/networks/none", "");
    let message = answer["message"].as_str().unwrap();
    assert!(status == 403 && message.starts_with("none is a pre-defined network and cannot be removed"), "{message}");
    assert_eq!(host.hoist(&["network", "inspect", "-f", "{{.Name}}", "my lab"]).ok(), "my lab\n");
    // Options for other drivers are stored and shown.
    let body = r#"{"Image":"busybox","NetworkingConfig":{"EndpointsConfig":{"my lab":{"DriverOpts":{"com.example.a":"b"}}}},
        "HostConfig":{"NetworkMode":"my lab"},"Cmd":["sleep","100"]}"#;
    assert_eq!(json(&host, "POST", "/containers/create?name=opts", body).0, 201);
    host.hoist(&["start", "opts"]).ok();
    let format = "{{json (index .NetworkSettings.Networks \"my lab\").DriverOpts}}";
    assert_eq!(host.hoist(&["inspect", "-f", format, "opts"]).ok(), "{\"com.example.a\":\"b\"}\n");
    // Fields that old and new clients look for.
    let old = json(&host, "GET", "/v1.49/info", "").1;
    assert!(old["BridgeNfIptables"] == false && old["BridgeNfIp6tables"] == false);
    // The real runc is installed, so its name cannot stand for Hoist's runtime.
    assert_eq!((&old["DefaultRuntime"], old["Runtimes"]["runc"].is_object()), (&"hoist".into(), true));
    assert!(json(&host, "GET", "/v1.50/info", "").1["BridgeNfIptables"].is_null());
    assert_eq!(json(&host, "GET", "/v1.50/containers/opts/json", "").1["HostConfig"]["Runtime"], "hoist");
    assert!(json(&host, "GET", "/system/df", "").1["LayersSize"].as_u64().unwrap() > 0);
}

#[test]
fn links_set_variables_and_resolve_as_container_names() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--name", "db", "-e", "A=b", "--expose", "5432", "busybox", "sleep", "100"]).ok();
    host.hoist(&["run", "-d", "--name", "web", "--link", "db:store", "busybox", "sleep", "100"]).ok();
    let address = host.hoist(&["inspect", "-f", "{{.NetworkSettings.IPAddress}}", "db"]).ok();
    let address = address.trim();
    assert!(!address.is_empty());
    let env = host.hoist(&["exec", "web", "env"]).ok();
    for line in [
        "STORE_NAME=/web/store".to_owned(),
        "STORE_ENV_A=b".to_owned(),
        format!("STORE_PORT=tcp://{address}:5432"),
        format!("STORE_PORT_5432_TCP_ADDR={address}"),
    ] {
        assert!(env.lines().any(|own| own == line), "{line} is not in\n{env}");
    }
    // The link still works after the container was renamed.
    host.hoist(&["rename", "db", "db2"]).ok();
    host.hoist(&["rename", "web", "app"]).ok();
    let (status, found) = json(&host, "GET", "/containers/app/store/json", "");
    assert_eq!((status, &found["Name"]), (200, &"/db2".into()));
    let links = host.hoist(&["inspect", "-f", "{{.HostConfig.Links}}", "app"]).ok();
    assert_eq!(links, "[/db2:/app/store]\n");
    let listed = json(&host, "GET", "/containers/json?filters=%7B%22name%22%3A%5B%22db2%22%5D%7D", "").1;
    assert_eq!(listed[0]["Names"], serde_json::json!(["/db2", "/app/store"]));
    assert_eq!(host.hoist(&["ps", "-f", "name=db2", "--format", "{{.Names}}"]).ok(), "db2\n");
    assert_eq!(json(&host, "DELETE", "/containers/app/store?link=1", "").0, 204);
    assert_eq!(json(&host, "GET", "/containers/app/store/json", "").0, 404);
    assert_eq!(json(&host, "DELETE", "/containers/db2?link=1", "").0, 409);
    assert_eq!(host.hoist(&["inspect", "-f", "{{.HostConfig.Links}} {{.State.Running}}", "app"]).ok(), "[] true\n");
    host.hoist(&["stop", "-t", "0", "db2"]).ok();
    let refused = host.hoist(&["run", "--rm", "--link", "db2", "--name", "late", "busybox", "true"]);
    assert!(refused.stderr.contains("Cannot link to a non running container: /db2 AS /late/db2"), "{}", refused.stderr);
}

#[test]
fn templates_can_read_unset_fields() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["create", "--name", "web", "--label", "a=b", "busybox", "true"]).ok();
    host.hoist(&["volume", "create", "data"]).ok();
    for (words, want) in [
        (
            &["inspect", "-f", "{{.State.Health}} {{.Config.Healthcheck}} {{.HostConfig.PidsLimit}}", "web"][..],
            "<nil> <nil> <nil>",
        ),
        (
            &["inspect", "-f", "{{.HostConfig.RestartPolicy}} {{.ExecIDs}} {{json .Config.Entrypoint}}", "web"],
            "{no 0} [] null",
        ),
        (&["inspect", "-f", "[{{index .Config.Labels \"a\"}}][{{index .Config.Labels \"backup\"}}]", "web"], "[b][]"),
        (
            &["image", "inspect", "-f", "{{.Config.User}}|{{.Config.ExposedPorts}}|{{json .Config.Labels}}", "busybox"],
            "|map[]|null",
        ),
        (&["network", "inspect", "-f", "[{{index .Options \"none\"}}]{{.Peers}}", "bridge"], "[][]"),
        (&["volume", "inspect", "-f", "{{.Options}}{{.UsageData}}{{.Status}}", "data"], "map[]<nil>map[]"),
        (&["info", "-f", "{{.Swarm.Cluster}}{{.ProductLicense}}"], "<nil>"),
        (&["version", "-f", "{{.Server.Experimental}}"], "false"),
        (&["context", "inspect", "-f", "{{.Metadata.Description}}|{{.Endpoints.nope}}", "default"], "|<no value>"),
    ] {
        assert_eq!(host.hoist(words).ok(), format!("{want}\n"), "{words:?}");
    }
    for words in [
        &["inspect", "-f", "{{.Config.Usr}}", "web"][..],
        &["inspect", "-f", "{{if .Nope}}x{{end}}", "web"],
        &["ps", "-a", "--format", "{{if .Nope}}x{{end}}"],
        &["info", "-f", "{{.Nope}}"],
    ] {
        let refused = host.hoist(words);
        assert!(refused.code != 0 && refused.stderr.contains("there is no field"), "{words:?}: {}", refused.stderr);
    }
}

#[test]
fn a_stopped_container_changes_its_networks() {
    let host = TestHost::new();
    host.busybox();
    let id = host.hoist(&["network", "create", "first"]).ok();
    // This name is also the beginning of the other network's id.
    let second = &id[..4];
    host.hoist(&["network", "create", second]).ok();
    host.hoist(&["create", "--name", "box", "--network", second, "busybox", "ping", "-c1", "known"]).ok();
    host.hoist(&["network", "connect", "first", "box"]).ok();
    host.hoist(&["network", "connect", "--alias", "known", second, "box"]).ok();
    host.hoist(&["network", "rm", "first"]).ok();
    host.hoist(&["network", "disconnect", "first", "box"]).ok();
    host.hoist(&["start", "-a", "box"]).ok();
}

#[test]
fn commit_with_a_new_entrypoint_drops_the_command() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["create", "--name", "box", "busybox", "echo", "old"]).ok();
    for (changes, output) in [
        (&["-c", r#"ENTRYPOINT ["echo"]"#][..], "\n"),
        (&["-c", r#"CMD ["new"]"#, "-c", r#"ENTRYPOINT ["echo"]"#], "new\n"),
        (&["-c", "ENTRYPOINT []"], "old\n"),
    ] {
        host.hoist(&[&["commit"], changes, &["box", "changed"]].concat()).ok();
        assert_eq!(host.hoist(&["run", "--rm", "changed"]).ok(), output, "{changes:?}");
    }
}

#[test]
fn restart_keeps_a_tmpfs_volume_writable_and_reports_the_stop() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["volume", "create", "-o", "type=tmpfs", "-o", "device=tmpfs", "-o", "o=uid=5", "scratch"]).ok();
    host.hoist(&["run", "-d", "--name", "box", "-v", "scratch:/scratch", "busybox", "sleep", "1000"]).ok();
    host.hoist(&["restart", "-t", "0", "box"]).ok();
    assert_eq!(host.hoist(&["exec", "box", "stat", "-c", "%u %a", "/scratch"]).ok(), "5 1777\n");
    let events = ["events", "--since", "1", "--until", "0s", "-f", "type=container", "--format", "{{.Action}}"];
    let events = host.hoist(&events).ok();
    assert!(events.contains("stop\nstart\nrestart\n"), "{events}");
}

#[test]
fn the_routing_mesh_leaves_room_in_a_small_address_pool() {
    for pool in ["10.20.0.0/16", "10.20.0.0/22"] {
        let host = TestHost::new();
        host.hoist(&["swarm", "init", "--advertise-addr", "127.0.0.1", "--default-addr-pool", pool]).ok();
        let subnet = |name| host.hoist(&["network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", name]).stdout;
        assert!(crate::support::wait_until(|| subnet("ingress").starts_with("10.20.")));
        host.hoist(&["network", "create", "-d", "overlay", "first"]).ok();
        assert_eq!(subnet("first"), "10.20.0.0/24\n");
    }
}

#[test]
fn log_level_selects_the_clients_diagnostics() {
    let host = TestHost::new();
    host.write("compose.yaml", "services: {a: {image: 'busybox${UNSET}'}}");
    assert!(host.hoist(&["-l", "info", "compose", "config"]).stderr.contains("UNSET"));
    assert_eq!(host.hoist(&["--log-level", "ERROR", "compose", "config"]).stderr, "");
    assert!(host.hoist(&["-D", "ps"]).stderr.contains("DEBUG: GET /containers/json"));
}

#[test]
fn old_clients_get_placeholders_only_for_images_without_any_name() {
    let host = TestHost::new();
    host.busybox();
    let id = host.hoist(&["inspect", "-f", "{{.Id}}", "busybox"]).ok();
    let names = || {
        let listed = json(&host, "GET", "/v1.41/images/json", "").1;
        let image = listed.as_array().unwrap().iter().find(|image| image["Id"] == id.trim()).unwrap();
        format!("{} {}", image["RepoTags"], image["RepoDigests"])
    };
    assert_eq!(names(), r#"["busybox:latest"] []"#);
    host.hoist(&["tag", "hoist/hello", "busybox"]).ok();
    assert_eq!(names(), r#"["<none>:<none>"] ["<none>@<none>"]"#);
}

#[test]
fn start_fails_with_500_if_a_shared_namespace_is_gone() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["create", "--name", "owner", "--ipc", "shareable", "busybox"]).ok();
    for kind in ["pid", "ipc"] {
        host.hoist(&["create", "--name", kind, &format!("--{kind}=container:owner"), "busybox"]).ok();
        assert_eq!(ask(&host, "POST", &format!("/containers/{kind}/start"), "application/json", "").0, 500);
    }
}

#[test]
fn exec_of_a_container_that_has_stopped_meanwhile_is_a_conflict() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--init", "--name", "box", "busybox", "sleep", "1000"]).ok();
    let (_, exec) = ask(&host, "POST", "/containers/box/exec", "application/json", r#"{"Cmd": ["true"]}"#);
    host.hoist(&["stop", "box"]).ok();
    let start = format!("/exec/{}/start", exec["Id"].as_str().unwrap());
    assert_eq!(ask(&host, "POST", &start, "application/json", "{}").0, 409);
}
