//! Paths, answers and flags as scripts write them.

use super::{host, run};
use crate::support::{HOIST, TestHost};

#[test]
fn cp_of_a_directorys_contents_keeps_the_owners_on_both_sides() {
    let host = host();
    host.write("src/file", "row");
    host.other("chown", &["-R", "33:34", "src"]).ok();
    run(&host, "run -d --name box --stop-signal KILL busybox sleep 1000");

    for (source, target) in [("./", "/tmp"), ("../src/./", "/etc"), (".//", "/")] {
        host.other("env", &["-C", "src", HOIST, "cp", source, &format!("box:{target}")]).ok();
        assert_eq!(run(&host, &format!("exec box stat -c %u:%g {target} {target}/file")), "0:0\n33:34", "{source}");
    }

    run(&host, "exec box ln -s /file /link");
    run(&host, "cp -L box:/link .");
    run(&host, "cp box:/tmp/./ .");
    assert_eq!(host.other("cat", &["link", "file"]).ok(), "rowrow");
}

#[test]
fn no_through_a_pipe_removes_nothing_and_succeeds() {
    let host = host();
    let id = run(&host, "create busybox true");

    for kind in ["container", "image", "volume", "network", "builder", "system"] {
        host.other("sh", &["-c", "echo n | $0 $1 prune", HOIST, kind]).ok();
    }

    assert!(host.hoist(&["container", "prune"]).fails(1).contains("--force"));
    assert_eq!(run(&host, "ps -aq --no-trunc"), id);
}

#[test]
fn empty_name_is_reported_as_such() {
    let host = TestHost::new();

    for command in ["rm", "rmi", "stop", "volume rm", "network inspect", "service rm", "job rm"] {
        let words: Vec<&str> = command.split(' ').chain([""]).collect();
        assert!(host.hoist(&words).fails(1).contains("it is empty"), "{command}");
    }
    host.hoist(&["inspect", ""]).fails(1);
    host.hoist(&["rm", "-f", ""]).ok();
}

#[test]
fn content_trust_can_be_disabled_but_not_enabled() {
    let host = host();

    run(&host, "run --rm --disable-content-trust busybox true");
    for command in ["run", "create", "pull", "push", "build"] {
        let refused = host.hoist(&[command, "--disable-content-trust=false", "127.0.0.1:1/x"]).fails(125);
        assert!(refused.contains("Content Trust is not supported"), "{refused}");
    }
}

#[test]
fn use_api_socket_gives_the_socket_and_the_logins() {
    let host = host();
    run(&host, "run --rm --read-only --use-api-socket busybox test -S /var/run/docker.sock");

    host.write(".docker/config.json", r#"{"auths": {"registry.example": {"auth": "YTpi"}}}"#);
    let script = "cd $DOCKER_CONFIG; stat -c %a config.json; grep -o YTpi config.json; exit 3";
    let output = host.hoist(&["run", "--rm", "-u", "33", "--use-api-socket", "busybox", "sh", "-c", script]);
    assert_eq!((output.code, output.stdout.as_str()), (3, "600\nYTpi\n"), "{}", output.stderr);

    host.hoist(&["run", "--read-only", "--use-api-socket", "busybox", "true"]).fails(125);
    assert_eq!(run(&host, "ps -aq"), "");
}
