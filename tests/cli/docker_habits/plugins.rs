//! Plugins of Docker's command line.

use super::run;
use crate::support::{HOIST, TestHost};

const METADATA: &str =
    r#"[ "$1" != docker-cli-plugin-metadata ] || exec echo '{"SchemaVersion": "0.1.0", "Vendor": "x"}'"#;

fn install(host: &TestHost, path: &str, lines: &[&str]) {
    // By another process: while other threads fork, executing a file that this one has just written can fail.
    host.write("script", &format!("#!/bin/sh\n{}\n", lines.join("\n")));
    host.other("install", &["-D", "script", path]).ok();
}

#[test]
fn plugin_gets_the_command_line_and_reaches_the_same_daemon() {
    let host = TestHost::new();
    install(
        &host,
        ".docker/cli-plugins/docker-show",
        &[METADATA, "echo \"$*\"; docker volume ls -q; docker -v; exit 7"],
    );
    run(&host, "volume create mine");
    run(&host, &format!("context create own --docker host={}", host.docker_host()));
    let other_daemon = format!("HOIST_HOST=unix://{}/absent.sock", host.path().display());

    for flag in [format!("--host={}", host.docker_host()), "--context=own".to_owned()] {
        let output = host.other("env", &[&other_daemon, HOIST, &flag, "show", "-f", "--help"]);

        assert!(output.stdout.starts_with(&format!("{flag} show -f --help\nmine\n")), "{}", output.stderr);
        assert!(output.stdout.ends_with("build hoist\n"), "{}", output.stdout);
        assert_eq!(output.code, 7);
    }
}

#[test]
fn plugins_are_checked_and_never_replace_a_command() {
    let host = TestHost::without_daemon();
    install(&host, ".docker/cli-plugins/docker-buildx", &[METADATA, "echo plugin"]);
    install(&host, ".docker/cli-plugins/docker-show", &["echo text"]);

    assert!(run(&host, "buildx version").starts_with("hoist/"));
    assert!(host.hoist(&["buildx", "show"]).fails(1).contains("is not a command"));
    assert!(host.hoist(&["show"]).fails(1).contains("SchemaVersion and Vendor"));

    install(&host, "extra/docker-show", &[METADATA, "echo extra"]);
    host.write(".docker/config.json", r#"{"cliPluginsExtraDirs": ["extra"]}"#);
    assert_eq!(run(&host, "show"), "extra");
}

#[test]
fn plugin_gets_the_signal_that_ends_the_command() {
    let host = TestHost::without_daemon();
    install(&host, ".docker/cli-plugins/docker-slow", &[METADATA, "kill $PPID; exec sleep 30"]);

    host.hoist(&["slow"]).fails(143);
}
