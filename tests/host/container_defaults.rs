//! What programs expect of any container: a marker file, a console, limits that fit the kernel.

use crate::support::{TestHost, wait_until};

#[test]
fn dockerenv_exists_and_is_not_a_change() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "--name", "box", "--read-only", "-v", "/data", "busybox", "test", "-f", "/.dockerenv"]).ok();
    assert!(!host.hoist(&["diff", "box"]).ok().contains("dockerenv"));
    host.hoist(&["commit", "box", "copy"]).ok();
    assert_eq!(host.hoist(&["inspect", "-f", "{{json .Config.Volumes}}", "copy"]).ok(), "{\"/data\":{}}\n");
    host.write("context/Dockerfile", "FROM copy\nRUN test ! -e /.dockerenv\n");
    host.hoist(&["build", "context"]).ok();
}

#[test]
fn console_works_after_all_processes_have_closed_it() {
    let host = TestHost::new();
    host.busybox();
    let script = "exec </dev/null >/dev/null 2>&1; touch /closed; while [ ! -e /end ]; do sleep 0.05; done; \
        echo late >/dev/console";
    host.hoist(&["run", "-d", "-t", "--name", "box", "busybox", "sh", "-c", script]).ok();
    assert!(wait_until(|| host.hoist(&["exec", "box", "test", "-e", "/closed"]).code == 0));
    host.hoist(&["cp", &host.write("end", "").display().to_string(), "box:/end"]).ok();
    assert_eq!(host.hoist(&["wait", "box"]).ok(), "0\n");
    assert_eq!(host.hoist(&["logs", "box"]).ok(), "late\r\n");
}

/// Which hints a kernel supports varies, so each must be either applied or reported.
#[test]
fn hints_never_keep_a_container_from_starting() {
    let host = TestHost::new();
    host.busybox();
    for (flag, files) in [
        ("--memory-swappiness=7", "memory/memory.swappiness"),
        ("--oom-kill-disable", "memory/memory.oom_control"),
        ("--blkio-weight=300", "blkio/blkio*.weight io*.weight"),
    ] {
        let script = format!("cd /sys/fs/cgroup; cat {files} 2>/dev/null; true");
        let done = host.hoist(&["run", "--rm", "-m", "64m", flag, "busybox", "sh", "-c", &script]);
        let warned = done.stderr.lines().any(|line| line.contains("is ignored") && !line.contains("swap limit"));
        assert_eq!(done.ok().is_empty(), warned, "{flag}");
    }
}

#[test]
fn top_shows_the_command_of_init() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--init", "--name", "box", "busybox", "sleep", "1000"]).ok();
    let processes = host.hoist(&["top", "box"]).ok();
    assert!(processes.contains("init -- sleep 1000"), "{processes}");
}

#[test]
fn import_accepts_zstd_with_a_long_window() {
    let host = TestHost::new();
    // A frame that declares a window of 512 MiB, with one raw block: an empty archive of 1024 bytes.
    let frame = [&[0x28, 0xb5, 0x2f, 0xfd, 0x00, 0x98, 0x01, 0x20, 0x00][..], &[0; 1024]].concat();
    std::fs::write(host.path().join("long.tar.zst"), frame).unwrap();
    host.hoist(&["import", "long.tar.zst", "long"]).ok();
}

#[test]
fn mtab_exists_unless_the_image_has_its_own_and_is_not_a_change() {
    let host = TestHost::new();
    host.busybox();
    host.write("context/Dockerfile", "FROM busybox\nRUN chown 5:6 /etc && chmod 751 /etc\n");
    host.hoist(&["build", "-t", "plain", "context"]).ok();
    let shown =
        host.hoist(&["run", "--name", "box", "plain", "sh", "-c", "readlink /etc/mtab; stat -c '%u:%g %a' /etc"]);
    assert_eq!(shown.ok(), "/proc/mounts\n5:6 751\n");
    assert_eq!(host.hoist(&["diff", "box"]).ok(), "");
    host.hoist(&["commit", "box", "copy"]).ok();
    host.write("context/Dockerfile", "FROM copy\nRUN test ! -L /etc/mtab && echo own >/etc/mtab\n");
    host.hoist(&["build", "-t", "own", "context"]).ok();
    assert_eq!(host.hoist(&["run", "--rm", "own", "cat", "/etc/mtab"]).ok(), "own\n");
}

#[test]
fn defaults_of_the_daemon_apply_to_builds_and_outlast_a_change() {
    let mut host = TestHost::with_flags(&["--init", "--default-cgroupns-mode", "host"]);
    host.busybox();
    let namespace = std::fs::read_link("/proc/self/ns/cgroup").unwrap();
    let check = format!("FROM busybox\nRUN test \"$(readlink /proc/self/ns/cgroup)\" = '{}'\n", namespace.display());
    host.write("context/Dockerfile", &check);
    host.hoist(&["build", "context"]).ok();
    host.hoist(&["create", "--name", "box", "busybox", "sh", "-c", "test $$ != 1"]).ok();
    assert_eq!(host.hoist(&["inspect", "-f", "{{json .HostConfig.Init}}", "box"]).ok(), "null\n");
    host.restart_with(&[]);
    host.hoist(&["start", "-a", "box"]).ok();
    host.hoist(&["run", "--rm", "busybox", "sh", "-c", "test $$ = 1"]).ok();
}

#[test]
fn paths_that_inspect_lists_as_masked_are_masked() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--init", "--name", "box", "busybox", "sleep", "1000"]).ok();
    let listed = host.hoist(&["inspect", "-f", "{{join .HostConfig.MaskedPaths \" \"}}", "box"]).ok();
    let script =
        format!("for p in {}; do [ ! -e $p ] || grep -q \" $p \" /proc/mounts || echo $p; done", listed.trim());
    assert!(listed.contains("/proc/kcore"), "{listed}");
    assert_eq!(host.hoist(&["exec", "box", "sh", "-c", &script]).ok(), "");
}
