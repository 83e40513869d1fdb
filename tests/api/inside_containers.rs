//! What users find inside containers, and what the API reports about a container's process and mounts.

use std::fs;

use serde_json::{Value, json};

use crate::support::{CommandOutput, TestHost, wait_until};

/// Sends a request to the API. Returns the status and the body.
fn ask(host: &TestHost, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let socket = host.socket().display().to_string();
    let url = format!("http://x{path}");
    let body = body.to_string();
    let mut words = vec!["-s", "--unix-socket", &socket, "-X", method, "-w", "\n%{http_code}", &url];
    if method == "POST" {
        words.extend(["-H", "Content-Type: application/json", "-d", &body]);
    }
    let answer = host.other("curl", &words).ok();
    let (text, status) = answer.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), serde_json::from_str(text).unwrap_or_else(|_| json!(text)))
}

/// Creates a container through the API.
fn create(host: &TestHost, version: &str, config: &Value) -> String {
    let (status, made) = ask(host, "POST", &format!("{version}/containers/create"), config);
    assert_eq!(status, 201, "{made}");
    made["Id"].as_str().unwrap().to_owned()
}

fn busybox(script: &str, host_config: &Value) -> Value {
    json!({"Image": "busybox", "Cmd": ["sh", "-c", script], "HostConfig": host_config})
}

/// Starts a container and returns its output.
fn output(host: &TestHost, id: &str) -> CommandOutput {
    let done = host.hoist(&["start", "-a", id]);
    host.hoist(&["rm", "-f", "-v", id]).ok();
    done
}

#[test]
fn health_checks_leave_no_processes_behind() {
    let host = TestHost::new();
    host.busybox();
    let check = "echo before; (sleep 998 &); setsid sleep 997 & sleep 999; true";
    let run = ["run", "-d", "--name", "box", "--health-interval", "200ms", "--health-timeout", "300ms"];
    host.hoist(&[&run[..], &["--health-cmd", check, "busybox", "sleep", "1000"]].concat()).ok();
    let log = || host.hoist(&["inspect", "-f", "{{json .State.Health.Log}}", "box"]).ok();
    // The check's output so far follows the reason.
    assert!(wait_until(|| log().contains("Health check exceeded timeout (300ms): before\\n")), "{}", log());
    assert!(wait_until(|| log().matches("exceeded").count() >= 3));
    let sleeping = || host.hoist(&["top", "box"]).ok().matches("sleep 99").count();
    assert!(wait_until(|| sleeping() <= 3), "only those of the check that runs: {}", sleeping());
    // When a check finishes in time, the processes that it left in the background are killed too.
    let run = ["run", "-d", "--name", "well", "--health-interval", "100ms", "--health-cmd", "sleep 996 & true"];
    host.hoist(&[&run[..], &["busybox", "sleep", "1000"]].concat()).ok();
    assert!(wait_until(|| host.hoist(&["inspect", "-f", "{{len .State.Health.Log}}", "well"]).ok().trim() == "5"));
    assert!(host.hoist(&["top", "well"]).ok().matches("sleep 996").count() <= 1);
}

#[test]
fn common_container_mistakes_are_explained() {
    let host = TestHost::new();
    host.busybox();
    host.write("crlf/entry.sh", "#!/bin/sh\r\necho hi\r\n");
    host.write("crlf/Dockerfile", "FROM busybox\nCOPY --chmod=755 entry.sh /\nENTRYPOINT [\"/entry.sh\"]\n");
    host.hoist(&["build", "-q", "-t", "crlf", "crlf"]).ok();
    let said = host.hoist(&["run", "--rm", "crlf"]).fails(127);
    let why = r#"/entry.sh exists, but its interpreter "/bin/sh\r" does not: the file has Windows line endings"#;
    assert!(said.contains(why), "{said}");

    // The user has forgotten a file: nothing is created in its place.
    let project = "services: {web: {image: busybox, command: cat /etc/passwd, volumes: ['./users:/etc/passwd']}}";
    let file = host.write("compose.yaml", project).display().to_string();
    let said = host.hoist(&["up", "-d", "-f", &file]);
    assert!(said.code != 0 && said.stderr.contains("create the file"), "{}", said.stderr);
    assert!(!host.path().join("users").exists());
    host.hoist(&["down", "-f", &file]).ok();
    fs::create_dir(host.path().join("users")).unwrap();
    let bind = format!("{}:/etc/passwd", host.path().join("users").display());
    let said = host.hoist(&["run", "--rm", "-v", &bind, "busybox", "true"]).fails(126);
    assert!(said.contains("not a directory") && said.contains("/etc/passwd is a file"), "{said}");

    // If the image has no file at the mount point, a directory is created, with a warning.
    let project =
        "services: {web: {image: busybox, command: sleep 1000, stop_grace_period: 1s, volumes: ['./conf:/etc/conf']}}";
    host.write("compose.yaml", project);
    let said = host.hoist(&["up", "-d", "-f", &file]);
    assert!(said.stderr.contains("./conf did not exist; created an empty directory"), "{}", said.stderr);
    // `sleep` is the first process and has no signal handler, so only SIGKILL ends it.
    let said = host.hoist(&["down", "-f", &file]);
    assert!(said.stderr.contains("did not react to SIGTERM") && said.stderr.contains("init: true"), "{}", said.stderr);
    host.hoist(&["run", "-d", "--name", "deaf", "busybox", "sleep", "1000"]).ok();
    let said = host.hoist(&["stop", "-t", "1", "deaf"]);
    assert!(said.stderr.starts_with("deaf did not react to SIGTERM in 1 s"), "{}", said.stderr);
    host.hoist(&["run", "-d", "--init", "--name", "hears", "busybox", "sleep", "1000"]).ok();
    assert_eq!(host.hoist(&["stop", "hears"]).stderr, "");
}

#[test]
fn terminal_size_hostname_and_working_directory_are_applied() {
    let host = TestHost::new();
    host.busybox();
    let hosts =
        host.hoist(&["run", "--rm", "--hostname", "db1.example.com", "busybox", "grep", "db1", "/etc/hosts"]).ok();
    assert!(hosts.trim_end().ends_with("\tdb1.example.com db1"), "{hosts}");

    let mut config = busybox("stty size", &json!({"ConsoleSize": [33, 77]}));
    config["Tty"] = json!(true);
    let id = create(&host, "", &config);
    assert_eq!(output(&host, &id).ok().trim(), "33 77");
    let mut config = busybox("pwd", &json!({}));
    config["WorkingDir"] = json!("/tmp/");
    let id = create(&host, "", &config);
    assert_eq!(host.hoist(&["inspect", "-f", "{{.Config.WorkingDir}}", &id]).ok(), "/tmp\n");
    assert_eq!(output(&host, &id).ok(), "/tmp\n");

    host.hoist(&["run", "-d", "--name", "box", "busybox", "sleep", "1000"]).ok();
    let exec = |body: Value| {
        let (status, made) = ask(&host, "POST", "/containers/box/exec", &body);
        assert_eq!(status, 201, "{made}");
        made["Id"].as_str().unwrap().to_owned()
    };
    let id = exec(json!({"Cmd": ["sh", "-c", "stty size > /size"], "Tty": true, "ConsoleSize": [44, 88]}));
    assert_eq!(ask(&host, "POST", &format!("/exec/{id}/start"), &json!({"Detach": true, "Tty": true})).0, 200);
    assert!(wait_until(|| host.hoist(&["exec", "box", "cat", "/size"]).stdout == "44 88\n"));
    assert!(wait_until(|| ask(&host, "GET", &format!("/exec/{id}/json"), &json!({})).1["Running"] == false));
    let (status, said) = ask(&host, "POST", &format!("/exec/{id}/resize?h=1&w=1"), &json!({}));
    assert!(status == 409 && said["message"].as_str().unwrap().contains("is not running"), "{said}");
    for (size, word) in [("h=&w=1", "height"), ("h=-1&w=1", "height"), ("h=1&w=x", "width"), ("h=1&w=65536", "width")] {
        let (status, said) = ask(&host, "POST", &format!("/containers/box/resize?{size}"), &json!({}));
        assert!(
            status == 400 && said["message"].as_str().unwrap().starts_with(&format!("invalid resize {word}")),
            "{said}"
        );
    }
    for user in ["nobody-here", "root:nogroup-here"] {
        let (status, said) = ask(&host, "POST", "/containers/box/exec", &json!({"Cmd": ["true"], "User": user}));
        assert!(status == 400 && said["message"].as_str().unwrap().contains("-here"), "{user}: {status} {said}");
    }

    let limit = || host.hoist(&["inspect", "-f", "{{json .HostConfig.PidsLimit}}", "box"]).ok();
    for wanted in [0, -1, -2] {
        assert_eq!(ask(&host, "POST", "/containers/box/update", &json!({"PidsLimit": 50})).0, 200);
        assert_eq!(ask(&host, "POST", "/v1.39/containers/box/update", &json!({"PidsLimit": 7})).0, 200);
        assert_eq!(limit(), "50\n", "a client of that time has no such field");
        assert_eq!(ask(&host, "POST", "/containers/box/update", &json!({"PidsLimit": wanted})).0, 200);
        assert_eq!(limit(), "0\n");
    }
    host.hoist(&["stop", "-t", "0", "box"]).ok();
    let (status, said) = ask(&host, "POST", "/containers/box/resize?h=1&w=1", &json!({}));
    assert!(status == 409 && said["message"].as_str().unwrap().contains("is not running"), "{said}");
}

#[test]
fn mounts_behave_as_docker_clients_expect() {
    let host = TestHost::new();
    host.busybox();
    let mounts = |id: &str| ask(&host, "GET", &format!("/containers/{id}/json"), &json!({})).1["Mounts"].clone();
    let id = create(&host, "", &busybox("test -d /dev/mqueue && echo shared", &json!({"IpcMode": "host"})));
    assert_eq!(output(&host, &id).ok(), "shared\n");
    for (version, mode) in [("/v1.39", "shareable"), ("/v1.40", "private")] {
        let id = create(&host, version, &busybox("true", &json!({})));
        assert_eq!(host.hoist(&["inspect", "-f", "{{.HostConfig.IpcMode}}", &id]).ok().trim(), mode);
    }

    host.write("Dockerfile", "FROM busybox\nVOLUME /data\n");
    host.hoist(&["build", "-q", "-t", "data", "."]).ok();
    let mut config = busybox("stat -c %a /data; grep -c ' /data ' /proc/self/mounts", &json!({"Tmpfs": {"/data": ""}}));
    config["Image"] = json!("data");
    let id = create(&host, "", &config);
    assert_eq!(mounts(&id), json!([]), "a tmpfs of HostConfig.Tmpfs is not listed, and no volume is there");
    host.hoist(&["start", "-a", &id]).ok();
    // The second start finds the mount point that the first one has created.
    assert!(output(&host, &id).ok().ends_with("1\n"));
    let id = create(&host, "", &busybox("stat -c %a /new", &json!({"Tmpfs": {"/new": ""}})));
    assert_eq!(host.hoist(&["start", "-a", &id]).ok(), "1777\n");
    assert_eq!(output(&host, &id).ok(), "1777\n");

    for (more, rw) in
        [(json!({}), true), (json!({"ReadOnly": true}), false), (json!({"VolumeOptions": {"NoCopy": true}}), true)]
    {
        let mut mount = json!({"Type": "volume", "Target": "/v"});
        mount.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let id = create(&host, "", &busybox("true", &json!({"Mounts": [mount]})));
        let seen = &mounts(&id)[0];
        assert_eq!((&seen["Mode"], &seen["Driver"], &seen["RW"]), (&json!("z"), &json!("local"), &json!(rw)), "{seen}");
    }
    let other =
        json!({"Mounts": [{"Type": "volume", "Target": "/v", "VolumeOptions": {"DriverConfig": {"Name": "none"}}}]});
    let (status, said) = ask(&host, "POST", "/containers/create", &busybox("true", &other));
    assert!(
        status == 404 && said["message"].as_str().unwrap().contains("plugin \"none\" not found"),
        "{status} {said}"
    );

    // Mounts below a read-only bind mount are also read-only, except for older clients.
    let shared = host.path().join("shared");
    let below = shared.join("below");
    fs::create_dir_all(&below).unwrap();
    host.other("mount", &["-t", "tmpfs", "none", &below.display().to_string()]);
    let bind = json!({"Mounts": [{"Type": "bind", "Source": shared, "Target": "/b", "ReadOnly": true}]});
    for (version, out) in [("/v1.44", "1\n1\n"), ("/v1.43", "1\n0\n")] {
        let id = create(&host, version, &busybox("touch /b/x; echo $?; touch /b/below/x; echo $?", &bind));
        let seen = &mounts(&id)[0];
        assert_eq!((&seen["Mode"], &seen["RW"]), (&json!(""), &json!(false)), "{seen}");
        assert_eq!(output(&host, &id).ok(), out, "{version}");
    }
    host.other("umount", &[&below.display().to_string()]).ok();

    // Containers must not prevent unmounts in the daemon's own directories.
    let root = host.path().display().to_string();
    let bind = |propagation: &str| busybox("true", &json!({"Binds": [format!("{root}:/b{propagation}")]}));
    let id = create(&host, "", &bind(""));
    assert_eq!(mounts(&id)[0]["Propagation"], "rslave");
    output(&host, &id).ok();
    for word in ["private", "rprivate"] {
        let (status, said) = ask(&host, "POST", "/containers/create", &bind(&format!(":{word}")));
        let said = said["message"].as_str().unwrap().to_owned();
        assert!(status == 400 && said.starts_with("invalid mount config: must use either propagation mode"), "{said}");
    }
}

#[test]
fn archives_have_the_names_that_clients_expect() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["create", "--name", "box", "busybox", "true"]).ok();
    let socket = host.socket().display().to_string();
    let first = |path: &str| {
        let url = format!("http://x/containers/box/archive?path={path}");
        let line = format!("curl -s --unix-socket {socket} '{url}' | tar -tP | sort | head -2 | tr '\\n' ' '");
        host.other("sh", &["-c", &line]).ok()
    };
    assert_eq!(first("/"), "/ /.dockerenv ");
    assert_eq!(first("/."), "./ ./.dockerenv ");
    assert_eq!(first("/bin"), "bin/ bin/[ ");
    for path in ["/etc/passwd/", "/etc/passwd/."] {
        let (status, said) = ask(&host, "GET", &format!("/containers/box/archive?path={path}"), &json!({}));
        assert!(status == 400 && said["message"].as_str().unwrap().contains("not a directory"), "{status} {said}");
    }
    let docker = |words: &[&str]| host.other("docker", words);
    docker(&["cp", "box:/", "copy"]).ok();
    assert!(host.path().join("copy/etc/passwd").is_file());
    host.hoist(&["cp", "box:/", "own"]).ok();
    assert!(host.path().join("own/etc/passwd").is_file());
}

#[test]
fn exec_ends_although_a_background_process_holds_its_output() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--name", "box", "--stop-signal", "KILL", "busybox", "sleep", "1000"]).ok();
    assert_eq!(host.hoist(&["exec", "box", "sh", "-c", "sleep 1000 & echo started; exit 3"]).code, 3);
    // The reader begins after the grace period, and must still get everything.
    let slow = r#""$0" exec box sh -c 'sleep 1000 & head -c 300000 /dev/zero' | (sleep 3; wc -c)"#;
    assert_eq!(host.other("sh", &["-c", slow, crate::support::HOIST]).ok(), "300000\n");
}

#[test]
fn host_name_resolves_after_joining_and_changing_networks() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["network", "create", "--subnet", "10.70.0.0/24", "other"]).ok();
    host.hoist(&["run", "-d", "--name", "box", "-h", "one", "--stop-signal", "KILL", "busybox", "sleep", "1000"]).ok();
    host.hoist(&["exec", "box", "sh", "-c", "echo 10.1.1.1 own >>/etc/hosts"]).ok();
    host.hoist(&["network", "connect", "other", "box"]).ok();
    host.hoist(&["network", "disconnect", "bridge", "box"]).ok();
    let script = "hostname; hostname -i; grep -c own /etc/hosts";
    let joined = host.hoist(&["run", "--rm", "--network", "container:box", "busybox", "sh", "-c", script]);
    assert_eq!(joined.ok(), "one\n10.70.0.2\n1\n");
    host.hoist(&["exec", "box", "truncate", "-s", "20000000", "/etc/hosts"]).ok();
    host.hoist(&["network", "connect", "bridge", "box"]).ok();
    assert_eq!(host.hoist(&["exec", "box", "stat", "-c", "%s", "/etc/hosts"]).ok(), "20000000\n");
}

#[test]
fn ports_on_an_internal_network_wait_for_another_one() {
    let mut host = TestHost::new();
    host.busybox();
    host.hoist(&["network", "create", "--internal", "back"]).ok();
    let run = "run -d --name box --network back -p 127.0.0.1:8080:80 --stop-signal KILL busybox sleep 1000";
    let started = host.hoist(&run.split(' ').collect::<Vec<_>>());
    assert!(started.stderr.contains("ports are not published until"), "{started:?}");
    assert_eq!(host.hoist(&["port", "box"]).ok(), "");
    host.restart_with(&[]);
    host.hoist(&["network", "connect", "bridge", "box"]).ok();
    assert_eq!(host.hoist(&["port", "box"]).ok(), "80/tcp -> 127.0.0.1:8080\n");
}

#[test]
fn build_refuses_an_unknown_stop_signal() {
    let host = TestHost::new();
    host.write("Dockerfile", "FROM scratch\nSTOPSIGNAL SIGNOPE\n");
    assert!(host.hoist(&["build", "."]).fails(1).contains("\"SIGNOPE\" is not a valid signal"));
}
