//! Where releases have behaved differently, the uses of each of them work.

use crate::support::{CommandOutput, TestHost, wait_until};

fn host() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

/// Runs `hoist` with arguments that contain no spaces.
fn hoist(host: &TestHost, line: &str) -> CommandOutput {
    host.hoist(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn health_check_passes_with_bin_sh_or_the_shell_of_the_image() {
    let host = host();
    let images = [
        ("needs-shell", r#"SHELL ["env", "OWN=1", "sh", "-c"]"#, r#"test -n "$OWN" || exit 1"#),
        ("lacks-sh", "SHELL [\"ash\", \"-c\"]\nRUN rm /bin/sh", "true"),
        ("needs-sh", r#"SHELL ["sh", "-o", "pipefail", "-c"]"#, "false | true"),
    ];

    for (name, shell, check) in images {
        let check = format!("HEALTHCHECK --interval=100ms CMD test ! -e /broken && {check}");
        host.write("context/Dockerfile", &format!("FROM busybox\n{shell}\n{check}\n"));
        hoist(&host, &format!("build -t {name} context")).ok();
        hoist(&host, &format!("run -d --name box {name} sleep 1000")).ok();
        let health = || hoist(&host, "inspect -f {{.State.Health.Status}} box").ok();
        assert!(wait_until(|| health() == "healthy\n"), "{name}");

        hoist(&host, "exec box touch /broken").ok();
        assert!(wait_until(|| health() == "unhealthy\n"), "{name}");
        hoist(&host, "rm -f box").ok();
    }
}

#[test]
fn rmi_by_id_removes_all_tags_of_one_repository_with_or_without_force() {
    let host = TestHost::new();
    for command in ["rmi", "rmi --force"] {
        host.busybox();
        hoist(&host, "tag busybox busybox:second").ok();
        let id = hoist(&host, "inspect -f {{.Id}} busybox").ok();

        hoist(&host, &format!("{command} {}", id.trim())).ok();
        assert_eq!(hoist(&host, "images -q busybox").ok(), "");
    }
}
