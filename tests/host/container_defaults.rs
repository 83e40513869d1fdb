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
