//! What engines expect of a runtime because runc does it.

use serde_json::json;

use crate::harness::{TestBundle, program};

#[test]
fn foreground_terminal_keeps_line_ends_and_works_with_read_only_dev() {
    let mut bundle =
        TestBundle::new("test -c /dev/console && echo console; touch /dev/new 2>/dev/null || echo refused");
    bundle.spec["process"]["terminal"] = json!(true);
    let mounts = bundle.spec["mounts"].as_array_mut().unwrap();
    let dev = mounts.iter_mut().find(|mount| mount["destination"] == "/dev").unwrap();
    dev["options"] = json!(["mode=755", "ro"]);
    let done = bundle.run();
    assert_eq!(done.out, "console\nrefused\n", "{}", done.err);
}

#[test]
fn created_container_holds_no_files_of_the_host() {
    let bundle = TestBundle::new("true");
    assert_eq!(bundle.create(&[]), 0, "{}", bundle.file("err"));
    for entry in std::fs::read_dir(format!("/proc/{}/fd", bundle.pid())).unwrap() {
        let entry = entry.unwrap();
        let target = std::fs::read_link(entry.path()).unwrap().display().to_string();
        let is_stream = ["0", "1", "2"].iter().any(|name| entry.file_name() == *name);
        assert!(is_stream || target.starts_with("socket:"), "{target}");
    }
}

#[test]
fn exec_has_the_personality_of_the_container_and_no_new_inheritable_capabilities() {
    let mut bundle = TestBundle::new("sleep 1000");
    bundle.spec["linux"]["personality"] = json!({"domain": "LINUX32"});
    bundle.spec["process"]["capabilities"] = json!({});
    bundle.start();
    assert_eq!(bundle.oci(&["exec", "{}", "cat", "/proc/self/personality"]).out, "00000008\n");
    let done = bundle.oci(&["exec", "--cap", "CAP_KILL", "{}", "grep", "-E", "Cap(Inh|Eff)", "/proc/self/status"]);
    assert_eq!(done.out, "CapInh:\t0000000000000000\nCapEff:\t0000000000000020\n");
}

#[test]
fn start_container_hook_runs_under_the_seccomp_filter() {
    let mut bundle = TestBundle::new("true");
    bundle.spec["process"]["noNewPrivileges"] = json!(true);
    bundle.spec["linux"]["seccomp"] = json!({"defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]});
    let hook = json!({"path": "/bin/grep", "args": ["grep", "-q", "^Seccomp:.2", "/proc/self/status"]});
    bundle.spec["hooks"] = json!({"startContainer": [hook]});
    let done = bundle.run();
    assert_eq!(done.code, 0, "{}", done.err);
}

#[test]
fn scheduler_flags_and_repeated_masked_paths_are_accepted() {
    let mut bundle = TestBundle::new("grep -c ' /data ' /proc/self/mountinfo");
    bundle.spec["process"]["scheduler"] = json!({"policy": "SCHED_BATCH", "flags": ["SCHED_FLAG_RESET_ON_FORK"]});
    bundle.spec["linux"]["maskedPaths"] = json!(["/data", "/data"]);
    let done = bundle.run();
    assert_eq!(done.out, "1\n", "{}", done.err);
}

#[test]
fn container_does_not_inherit_the_cpu_affinity_of_the_caller() {
    let bundle = TestBundle::new("grep Cpus_allowed_list /proc/self/status");
    let unpinned = bundle.run().out;
    let own = rustix::thread::sched_getaffinity(None).unwrap();
    let cpu = (0..).find(|cpu| own.is_set(*cpu)).unwrap();
    let mut pinned = std::process::Command::new("taskset");
    pinned.args(["-c", &cpu.to_string()]).arg(program()).args(bundle.command(&["run", &bundle.id]).get_args());
    let output = pinned.current_dir(bundle.dir.path()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), unpinned);
    assert!(unpinned.starts_with("Cpus_allowed_list"), "{unpinned}");
}
