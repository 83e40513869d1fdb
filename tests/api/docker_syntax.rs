//! Command lines, variables and settings files that were written for Docker.

use std::process::Command;

use crate::support::{CommandOutput, HOIST, TestHost, run};

fn hoist(host: &TestHost, line: &str) -> CommandOutput {
    host.hoist(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn last_flag_counts_and_values_may_begin_with_a_dash() {
    let host = TestHost::new();
    host.busybox();
    assert_eq!(hoist(&host, "run --rm -u 1 --rm -u 2 busybox id -u").ok(), "2\n");
    hoist(&host, "container create --name box --rm --rm=false --label --rm -e -A=1 -e B=2 busybox ls -l -a").ok();
    let format = "{{.HostConfig.AutoRemove}} {{json .Config.Labels}} {{.Config.Env}} {{.Config.Cmd}}";
    let shown = host.hoist(&["inspect", "-f", "x", "-f", format, "box"]).ok();
    assert!(shown.starts_with("false {\"--rm\":\"\"} [") && shown.ends_with(" [ls -l -a]\n"), "{shown}");
    assert!(shown.contains("-A=1") && shown.contains("B=2"), "{shown}");
    assert_eq!(hoist(&host, "--context= ps -a --filter= --format {{.Names}}").ok(), "box\n");
    assert!(hoist(&host, "run --rm --nothing busybox").fails(125).contains("unknown flag --nothing"));
}

#[test]
fn default_platform_variable_applies_unless_the_flag_is_given() {
    let host = TestHost::new();
    host.busybox();
    host.write("context/Dockerfile", "FROM scratch\nCOPY Dockerfile /\n");
    let with_variable =
        |line: &str| run(host.command(HOIST).args(line.split(' ')).env("DOCKER_DEFAULT_PLATFORM", "linux/s390x"));
    with_variable("build -q -t built context").ok();
    with_variable("import busybox.tar imported").ok();
    with_variable("import --platform linux/riscv64 busybox.tar chosen").ok();
    assert_eq!(hoist(&host, "inspect -f {{.Architecture}} built imported chosen").ok(), "s390x\ns390x\nriscv64\n");
    assert!(with_variable("create --pull never busybox").stderr.contains("linux/s390x"));
}

#[test]
fn tag_refuses_an_empty_tag() {
    let host = TestHost::new();
    host.busybox();
    assert!(hoist(&host, "tag busybox name:").fails(1).contains("invalid reference format"));
}

#[test]
fn cp_keeps_hard_links() {
    let host = TestHost::new();
    host.busybox();
    let first = host.write("tree/deep/a", "x");
    std::fs::hard_link(first, host.path().join("tree/z")).unwrap();
    let check = "for dir in /new /tmp/tree /home; do [ $dir/deep/a -ef $dir/z ] && cat $dir/z; done";
    host.hoist(&["create", "--name", "box", "busybox", "sh", "-c", check]).ok();
    for paths in ["tree box:/new", "tree box:/tmp", "tree/. box:/home"] {
        hoist(&host, &format!("cp {paths}")).ok();
    }
    assert_eq!(hoist(&host, "start -a box").ok(), "xxx");
}

#[test]
fn long_log_line_has_one_timestamp() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "--name", "box", "busybox", "sh", "-c", "printf '%040000d\\nend\\n' 0"]).ok();
    let log = hoist(&host, "logs -t box").ok();
    let texts: Vec<&str> = log.lines().map(|line| line.split_once(' ').unwrap().1).collect();
    assert_eq!(texts, ["0".repeat(40_000).as_str(), "end"]);
}

#[test]
fn writable_cgroups_option_decides_how_cgroups_are_mounted() {
    let host = TestHost::new();
    host.busybox();
    // With version 1, each controller is a mount of its own.
    let access = "awk '$3 ~ /^cgroup/ { print substr($4, 1, 2) }' /proc/mounts | sort -u";
    for (flags, expected) in [
        ("--security-opt=writable-cgroups", "rw\n"),
        ("--security-opt=writable-cgroups=false", "ro\n"),
        ("--security-opt=no-new-privileges=1", "ro\n"),
    ] {
        assert_eq!(host.hoist(&["run", "--rm", flags, "busybox", "sh", "-c", access]).ok(), expected, "{flags}");
    }
}

#[test]
fn settings_files_of_dockerd_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("daemon.json");
    let validate = |text: &str| {
        std::fs::write(&path, text).unwrap();
        let mut command = Command::new(HOIST);
        run(command.args(["daemon", "--validate", "--data-root"]).arg(dir.path()).arg("--config-file").arg(&path))
    };
    for text in [
        r#"{"default-ulimits": {"nofile": {"name": "nofile", "soft": 1, "hard": 2}}, "runtimes": {"a": {"Path": "a"}}}"#,
        r#"{"default-address-pools": [{"Base": "10.90.0.0/16", "Size": 24}]}"#,
        r#"{"tls": true, "tlsverify": true, "storage-driver": "overlayfs", "nri-opts": {"enable": false}}"#,
        r#"{"storage-driver": "", "ip-forward-no-drop": true, "userland-proxy-path": "/usr/bin/docker-proxy"}"#,
    ] {
        validate(text).ok();
    }
    assert!(validate(r#"{"min-api-version": "1.24"}"#).stderr.contains("min-api-version has no effect"));
    for (text, words) in [
        (r#"{"tls": true}"#, "use tlsverify"),
        (r#"{"nri-opts": {"enable": true}}"#, "NRI plugins are not supported"),
        (r#"{"bip6": "10.0.0.1/24"}"#, "not an IPv6 subnet"),
        ("# mirrors\n{}", "JSON has no comments"),
        ("{\n  \"debug\": true, // for now\n  \"init\": true\n}", "JSON has no comments"),
    ] {
        let error = validate(text).fails(1);
        assert!(error.contains(words), "{text}: {error}");
    }
}

#[test]
fn bip6_and_default_stop_timeout_apply_to_containers() {
    let host = TestHost::with_flags(&["--bip6", "fd00:7::5/64", "--default-stop-timeout", "3"]);
    host.busybox();
    hoist(&host, "run -d --name box busybox sleep 600").ok();
    hoist(&host, "create --name own --stop-timeout 7 busybox").ok();
    assert_eq!(hoist(&host, "inspect -f {{.Config.StopTimeout}} box own").ok(), "3\n7\n");
    assert_eq!(hoist(&host, "inspect -f {{.NetworkSettings.IPv6Gateway}} box").ok(), "fd00:7::5\n");
}
