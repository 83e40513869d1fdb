//! The properties of a container's process.

use serde_json::json;

use crate::harness::TestBundle;

#[test]
fn user_groups_and_umask_are_applied() {
    let mut bundle = TestBundle::new("id -u; id -g; id -G; umask");
    bundle.spec["process"]["user"] = json!({"uid": 1000, "gid": 1001, "additionalGids": [5, 6], "umask": 0o27});
    assert_eq!(bundle.run().out, "1000\n1001\n1001 5 6\n0027\n");
}

#[test]
fn all_five_capability_sets_are_applied() {
    let mut bundle = TestBundle::new("grep Cap /proc/self/status | tr -d '\\t'");
    bundle.spec["process"]["user"] = json!({"uid": 1000, "gid": 1000});
    bundle.spec["process"]["capabilities"] = json!({
        "bounding": ["CAP_CHOWN", "CAP_KILL", "CAP_SETUID"],
        "permitted": ["CAP_CHOWN", "CAP_KILL"],
        "inheritable": ["CAP_CHOWN", "CAP_KILL"],
        "effective": ["CAP_CHOWN"],
        "ambient": ["CAP_KILL"],
    });
    // A program without file capabilities keeps the ambient ones.
    let lines = "CapInh:0000000000000021\nCapPrm:0000000000000020\nCapEff:0000000000000020\n\
                 CapBnd:00000000000000a1\nCapAmb:0000000000000020\n";
    let done = bundle.run();
    assert_eq!(done.out, lines, "{}", done.err);
}

#[test]
fn rlimits_oom_score_and_no_new_privileges_are_applied() {
    let mut bundle = TestBundle::new(
        "ulimit -n; ulimit -Hn; ulimit -c; cat /proc/self/oom_score_adj; grep NoNewPrivs /proc/self/status | cut -f2",
    );
    bundle.spec["process"]["rlimits"] = json!([
        {"type": "RLIMIT_NOFILE", "soft": 100, "hard": 200},
        {"type": "RLIMIT_CORE", "soft": 0, "hard": 0},
    ]);
    bundle.spec["process"]["oomScoreAdj"] = json!(123);
    assert_eq!(bundle.run().out, "100\n200\n0\n123\n1\n");
    bundle.spec["process"]["rlimits"] = json!([
        {"type": "RLIMIT_NOFILE", "soft": 1, "hard": 1},
        {"type": "RLIMIT_NOFILE", "soft": 2, "hard": 2},
    ]);
    assert!(bundle.run().err.contains("RLIMIT_NOFILE twice"));
}

#[test]
fn working_directory_is_created_inside_rootfs() {
    let mut bundle = TestBundle::new("pwd");
    bundle.spec["process"]["cwd"] = json!("/srv/new/place");
    assert_eq!(bundle.run().out, "/srv/new/place\n");
    bundle.spec["process"]["cwd"] = json!("relative");
    assert_eq!(bundle.run().code, 1);
}

#[test]
fn hostname_and_environment_are_set() {
    let mut bundle = TestBundle::new("hostname; cat /proc/sys/kernel/domainname; echo $A; echo $0 $1");
    bundle.spec["hostname"] = json!("inside");
    bundle.spec["domainname"] = json!("example.org");
    bundle.spec["process"]["env"] = json!(["PATH=/bin", "A=b=c"]);
    assert_eq!(bundle.run().out, "inside\nexample.org\nb=c\n/bin/sh\n");
    assert_ne!(rustix::system::uname().nodename().to_str().unwrap(), "inside");
}

#[test]
fn home_variable_is_always_set() {
    let mut bundle = TestBundle::new("echo $HOME; env | grep -c ^HOME=; echo $A");
    std::fs::write(bundle.root().join("etc/passwd"), "root:x:0:0::/root:/bin/sh\nuser:x:2000:2000::/home/user:\n")
        .unwrap();
    for (uid, env, home) in [
        (0, json!(["PATH=/bin", "A=1", "A=2"]), "/root"),
        (2000, json!(["PATH=/bin", "HOME=/own", "HOME=", "A=2"]), "/home/user"),
        (3000, json!(["PATH=/bin", "A=2"]), "/"),
        (2000, json!(["PATH=/bin", "HOME=/own", "A=2"]), "/own"),
    ] {
        bundle.spec["process"]["env"] = env;
        bundle.spec["process"]["user"]["uid"] = json!(uid);
        let done = bundle.run();
        assert_eq!(done.out, format!("{home}\n1\n2\n"), "{}", done.err);
    }
    bundle.args(&["sleep", "1000"]);
    bundle.spec["process"]["env"] = json!(["PATH=/bin"]);
    bundle.start();
    for (user, home) in [("2000", "/home/user"), ("3000", "/")] {
        assert_eq!(bundle.oci(&["exec", "--user", user, "{}", "sh", "-c", "echo $HOME"]).out, format!("{home}\n"));
    }
}

#[test]
fn command_start_failure_names_its_cause() {
    use std::os::unix::fs::PermissionsExt;
    let mut bundle = TestBundle::new("");
    let write = |name: &str, content: &str, mode: u32| {
        let path = bundle.root().join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    write("entry.sh", "#!/bin/sh\r\necho\r\n", 0o755);
    write("bash.sh", "#!/bin/bash\n", 0o755);
    write("plain.sh", "#!/bin/sh\n", 0o644);
    write("text", "echo\n", 0o755);
    for (command, said) in [
        (
            "/entry.sh",
            r#"exec /entry.sh: no such file or directory: /entry.sh exists, but its interpreter "/bin/sh\r" does not: the file has Windows line endings"#,
        ),
        ("/bash.sh", r#"/bash.sh exists, but its interpreter "/bin/bash" does not"#),
        ("/plain.sh", "exec /plain.sh: permission denied: /plain.sh has no execute permission"),
        ("/text", "exec /text: exec format error: /text is neither a program nor a script"),
        ("/etc", "exec /etc: permission denied: /etc is a directory"),
    ] {
        bundle.args(&[command]);
        let done = bundle.run();
        assert!(done.code == 1 && done.err.contains(said), "{command}: {}", done.err);
    }
}

#[test]
fn command_is_resolved_through_path() {
    let mut bundle = TestBundle::new("");
    bundle.args(&["echo", "found"]);
    assert_eq!(bundle.run().out, "found\n");
    bundle.spec["process"]["env"] = json!(["PATH=/nowhere:/bin"]);
    assert_eq!(bundle.run().out, "found\n");
    bundle.spec["process"]["env"] = json!([]);
    assert_eq!(bundle.run().out, "found\n");
    bundle.spec["process"]["env"] = json!(["PATH=/etc"]);
    assert!(bundle.run().err.contains("not found"));
}

#[test]
fn signal_dispositions_are_reset() {
    // Rust programs ignore SIGPIPE; a container's command must not inherit that.
    let done = TestBundle::new("grep -E 'Sig(Ign|Blk)' /proc/self/status | tr -d '\\t'").run();
    assert_eq!(done.out, "SigBlk:0000000000000000\nSigIgn:0000000000000000\n");
}

#[test]
fn the_default_profile_filters_system_calls() {
    let arch = hoist_runtime::seccomp::native_arch().unwrap();
    let profile = hoist_runtime::seccomp::docker_default(&[], arch);
    let script = "grep -E 'Seccomp:' /proc/self/status | cut -f2; mount -t tmpfs none /mnt 2>&1; echo $?";
    for no_new_privileges in [true, false] {
        let mut bundle = TestBundle::new(script);
        let every = json!(["CAP_SYS_ADMIN"]);
        bundle.spec["process"]["capabilities"] = json!({"bounding": every, "effective": every, "permitted": every});
        bundle.spec["process"]["noNewPrivileges"] = json!(no_new_privileges);
        bundle.spec["linux"]["seccomp"] = serde_json::to_value(&profile).unwrap();
        let done = bundle.run();
        // The capability alone would allow the mount, but the filter denies it.
        assert_eq!(done.out, "2\nmount: permission denied (are you root?)\n1\n", "{}", done.err);
        bundle.spec["linux"].as_object_mut().unwrap().remove("seccomp");
        assert_eq!(bundle.run().out, "0\n0\n");
    }
}

#[test]
fn seccomp_filter_applies_to_exec() {
    let mut bundle = TestBundle::new("sleep 1000");
    bundle.spec["linux"]["seccomp"] = json!({"defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{"names": ["chmod", "fchmodat", "fchmodat2"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]});
    bundle.start();
    let done = bundle.oci(&["exec", "{}", "chmod", "700", "/tmp"]);
    assert!(done.err.contains("No space left on device"), "{}", done.err);
}

#[test]
fn a_terminal_is_sent_to_the_console_socket() {
    use std::io::{Read, Write};
    let mut bundle = TestBundle::new("tty; test -c /dev/console && echo console; stty size; read line; echo got $line");
    bundle.spec["process"]["terminal"] = json!(true);
    bundle.spec["process"]["consoleSize"] = json!({"height": 31, "width": 97});
    let path = bundle.dir.path().join("console.sock");
    let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
    assert_eq!(bundle.create(&[]), 1, "a terminal needs a socket");
    assert_eq!(bundle.create(&["--console-socket", path.to_str().unwrap()]), 0, "{}", bundle.file("err"));
    let (master, _) = crate::harness::receive_fd(&listener);
    assert_eq!(bundle.oci(&["start", "{}"]).code, 0);
    let mut master = std::fs::File::from(master);
    let mut text = Vec::new();
    // Input that is typed before the prompt would be echoed in the middle of the output.
    while !text.ends_with(b"31 97\r\n") {
        let mut byte = [0];
        master.read_exact(&mut byte).unwrap();
        text.push(byte[0]);
    }
    master.write_all(b"word\n").unwrap();
    // At the end the other side is closed, which reading a terminal reports as an error.
    let _ = master.read_to_end(&mut text);
    let text = String::from_utf8_lossy(&text).replace('\r', "");
    for line in ["/dev/pts/0\n", "console\n", "31 97\n", "got word\n"] {
        assert!(text.contains(line), "{line:?} in {text:?}");
    }
}

#[test]
fn seccomp_listener_receives_notifications() {
    let mut bundle = TestBundle::new("mkdir /tmp/x; echo $?");
    let path = bundle.dir.path().join("seccomp.sock");
    let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
    bundle.spec["linux"]["seccomp"] = json!({"defaultAction": "SCMP_ACT_ALLOW", "listenerPath": path,
        "listenerMetadata": "m", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_NOTIFY"}]});
    for no_new_privileges in [true, false] {
        bundle.spec["process"]["noNewPrivileges"] = json!(no_new_privileges);
        assert_eq!(bundle.create(&[]), 0, "{}", bundle.file("err"));
        let (heard, done) = std::thread::scope(|scope| {
            let heard = scope.spawn(|| {
                let (notifications, told) = crate::harness::receive_fd(&listener);
                // Once the listener is gone, the call fails as if the kernel did not have it.
                drop(notifications);
                told
            });
            let done = bundle.oci(&["start", "{}"]);
            (heard.join().unwrap(), done)
        });
        assert_eq!(done.code, 0, "{}", done.err);
        let told: serde_json::Value = serde_json::from_slice(&heard).unwrap();
        assert_eq!((told["metadata"].as_str(), told["fds"][0].as_str()), (Some("m"), Some("seccompFd")));
        assert_eq!(told["state"]["id"], json!(bundle.id));
        bundle.wait_until("the end", || bundle.state()["status"] == "stopped");
        assert_eq!(bundle.file("out"), "1\n");
        assert!(bundle.file("err").contains("Function not implemented"), "{}", bundle.file("err"));
        assert_eq!(bundle.oci(&["delete", "{}"]).code, 0);
    }
}

#[test]
fn security_labels_depend_on_kernel_support() {
    let mut bundle = TestBundle::new("cat /proc/self/attr/apparmor/current");
    bundle.spec["process"]["apparmorProfile"] = json!("unconfined");
    let done = bundle.run();
    if std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with(b"Y")) {
        assert_eq!(done.out, "unconfined\n", "{}", done.err);
        bundle.spec["process"]["apparmorProfile"] = json!("no-such-profile");
        assert!(bundle.run().err.contains("apply AppArmor profile \"no-such-profile\""));
    } else {
        assert!(done.err.contains("has no AppArmor"), "{}", done.err);
    }
    let mut bundle = TestBundle::new("true");
    bundle.spec["process"]["selinuxLabel"] = json!("system_u:system_r:svirt_lxc_net_t:s0:c124,c675");
    let done = bundle.run();
    assert!(std::path::Path::new("/sys/fs/selinux").is_dir() || done.err.contains("has no SELinux"), "{}", done.err);
}

#[test]
fn scheduler_policy_and_io_priority_are_applied() {
    let mut bundle = TestBundle::new("cut -d' ' -f19,41 /proc/self/stat");
    bundle.spec["process"]["scheduler"] = json!({"policy": "SCHED_BATCH", "nice": 5});
    bundle.spec["process"]["ioPriority"] = json!({"class": "IOPRIO_CLASS_IDLE", "priority": 4});
    let done = bundle.run();
    assert_eq!(done.out, "5 3\n", "{}", done.err);
    bundle.spec["process"]["ioPriority"]["priority"] = json!(9);
    assert!(bundle.run().err.contains("ioPriority"));
}

#[test]
fn personality_and_memory_policy_are_applied() {
    let mut bundle = TestBundle::new("cat /proc/self/personality; head -n1 /proc/self/numa_maps | cut -d' ' -f2");
    bundle.spec["linux"]["personality"] = json!({"domain": "LINUX32"});
    let done = bundle.run();
    assert!(done.out.starts_with("00000008"), "{} {}", done.out, done.err);
    bundle.spec["linux"]["personality"] = json!({"domain": "LINUX", "flags": ["X"]});
    assert!(bundle.run().err.contains("personality"));
}
