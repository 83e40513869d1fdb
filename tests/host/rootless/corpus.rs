//! The compose files that other tests and the examples use, brought up by root and by an ordinary user.

use std::{path::Path, process::Command};

use crate::support::{CommandOutput, HOIST, TestHost, busybox_tar, run, user::TestUser, wait_until};

/// Each file that needs nothing but images, with the states in which its containers settle.
const COMPOSE_CORPUS: [(&str, &str); 20] = [
    ("examples/files/compose.yaml", "web running"),
    ("examples/hello/compose.yaml", "store running, web running"),
    ("compose/tests/cases/as-written/compose.yaml", "brackets 2, labelled 0, twice 0"),
    (
        "compose/tests/cases/build/compose.yaml",
        "backend running, custom running, frontend running, git running, inline running",
    ),
    ("compose/tests/cases/develop/compose.yaml", "frontend running"),
    ("compose/tests/cases/env-files/compose.yaml", "one running"),
    ("compose/tests/cases/extension/compose.yaml", "nodeinfo running"),
    ("compose/tests/cases/fragments/compose.yaml", "first running, fourth running, second running, third running"),
    (
        "compose/tests/cases/include/compose.yaml",
        "from-other running, included-service running, nested running, webapp running",
    ),
    ("compose/tests/cases/profiles/compose.yaml", "foo running"),
    ("compose/tests/cases/version-and-name/compose.yaml", "foo 0"),
    ("tests/data/projects/entries-twice.yaml", "app 0"),
    ("tests/data/projects/healthy.yaml", "web running"),
    ("tests/data/projects/labelled-volumes.yaml", "db 0"),
    ("tests/data/projects/links.yaml", "db running, web 0"),
    ("tests/data/projects/migration.yaml", "app running, migrate 0"),
    ("tests/data/projects/one-job.yaml", "job 0"),
    ("tests/data/projects/one-service.yaml", "web running"),
    ("tests/data/projects/seed-first.yaml", "app 7, seed 0"),
    ("tests/data/projects/two-services.yaml", "noop running, test running"),
];

/// Copies the files to `to`, and brings each up with `hoist`, which runs there.
fn bring_up(to: &Path, owner: u32, hoist: &dyn Fn(&[&str]) -> CommandOutput) {
    let mut copy = Command::new("cp");
    copy.args(["-r", "--parents", "examples", "compose/tests/cases", "tests/data/projects"]).arg(to);
    run(copy.current_dir(env!("CARGO_MANIFEST_DIR"))).ok();
    run(Command::new("chown").args(["-R", &owner.to_string(), "examples", "compose", "tests"]).current_dir(to)).ok();
    busybox_tar(&to.join("busybox.tar"));
    hoist(&["import", "-c", "CMD [\"sleep\", \"1000\"]", "busybox.tar", "stand-in"]).ok();
    for (file, wanted) in COMPOSE_CORPUS {
        let compose = |args: &[&str]| hoist(&[&["compose", "-f", file], args].concat());
        for image in compose(&["config", "--images"]).ok().lines() {
            if image != "busybox" && !image.starts_with("hoist/") {
                hoist(&["tag", "stand-in", image]).ok();
            }
        }
        let up = compose(&["up", "-d"]);
        assert_eq!(up.code, 0, "{file}: {up:?}");
        let states = || {
            let listed = compose(&["ps", "-a", "--format", "{{.Service}} {{.State}} {{.ExitCode}}"]).ok();
            let mut lines: Vec<_> =
                listed.lines().map(|line| line.replace("running 0", "running").replace("exited ", "")).collect();
            lines.sort();
            lines.join(", ")
        };
        assert!(wait_until(|| states() == wanted), "{file}: {}", states());
        compose(&["down", "-v", "-t", "0"]).ok();
    }
}

#[test]
fn twenty_compose_files_come_up_for_root() {
    let host = TestHost::new();
    host.busybox();
    bring_up(host.path(), 0, &|args| run(host.command(HOIST).env("TOKEN", "x").args(args).current_dir(host.path())));
}

#[test]
fn twenty_compose_files_come_up_with_one_id() {
    // One of the files publishes port 81. The setting belongs to the user's network namespace.
    let user = TestUser::on(64112, "", "sysctl -qw net.ipv4.ip_unprivileged_port_start=80");
    bring_up(&user.home(), user.id, &|args| run(user.command("env").arg("TOKEN=x").arg(&user.program).args(args)));
}
