//! Containers from the command line with a real daemon: output and exit codes.

use std::{io::Write, process::Stdio};

use crate::support::{self, TestHost, run, wait_until};

/// Returns the exit code, standard output and standard error.
fn said(host: &TestHost, args: &[&str]) -> String {
    let done = host.hoist(args);
    format!("exit code: {}\n----- stdout -----\n{}\n----- stderr -----\n{}", done.code, done.stdout, done.stderr)
}

/// Replaces ids, times and the test's own directory, which differ each time.
fn settings(host: &TestHost) -> insta::Settings {
    let mut settings = insta::Settings::clone_current();
    settings.add_filter(&host.path().display().to_string(), "[ROOT]");
    settings.add_filter(r"\b[0-9a-f]{64}\b", "[ID]");
    settings.add_filter(r"\b[0-9a-f]{12}\b", "[SHORT ID]");
    settings.add_filter(r"(About an? \w+|Less than a second|\d+ seconds?|\d+ minutes?) ago", "[AGE] ago");
    settings.add_filter(r"Up (About an? \w+|Less than a second|\d+ seconds?|\d+ minutes?)", "Up [AGE]");
    settings.add_filter(r"[^\S\n]{2,}", "  ");
    settings
}

#[test]
fn run_forwards_the_container_exit_code_and_streams() {
    let host = TestHost::new();
    host.busybox();
    settings(&host).bind(|| {
        insta::assert_snapshot!("run_echo", said(&host, &["run", "--rm", "busybox", "echo", "hi"]));
        insta::assert_snapshot!(
            "run_both_streams",
            said(&host, &["run", "--rm", "busybox", "sh", "-c", "echo out; echo err >&2; exit 7"])
        );
        insta::assert_snapshot!("run_not_found", said(&host, &["run", "--rm", "busybox", "nope"]));
        insta::assert_snapshot!("run_not_executable", said(&host, &["run", "--rm", "busybox", "/etc/passwd"]));
        insta::assert_snapshot!("run_no_image", said(&host, &["run", "--rm", "--pull", "never", "busybx", "true"]));
    });
    // None of the failed commands leaves a container behind.
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
    assert_eq!(host.leftovers(), [] as [String; 0]);
    // Flags after the image belong to the command.
    assert_eq!(host.hoist(&["run", "--rm", "busybox", "echo", "--rm", "-it"]).ok(), "--rm -it\n");
    // Boolean flags may have a value.
    assert_eq!(host.hoist(&["run", "--rm=true", "--tty=false", "busybox", "echo", "x"]).ok(), "x\n");
}

#[test]
fn stdin_is_forwarded_until_eof() {
    let host = TestHost::new();
    host.busybox();
    let mut child = host
        .command(support::HOIST)
        .args(["run", "--rm", "-i", "busybox", "wc", "-c"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    // Write more data than any pipe can buffer.
    let writer = std::thread::spawn(move || stdin.write_all(&vec![b'x'; 3 << 20]));
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), (3 << 20).to_string());
}

#[test]
fn a_container_is_listed_inspected_used_and_removed() {
    let host = TestHost::new();
    host.busybox();
    let id = host
        .hoist(&[
            "run", "-d", "--name", "web", "--label", "team=red", "-e", "A=1", "-p", "8080:80", "busybox", "httpd", "-f",
        ])
        .ok();
    assert_eq!(id.trim().len(), 64);
    settings(&host).bind(|| {
        insta::assert_snapshot!("ps", said(&host, &["ps"]));
        insta::assert_snapshot!(
            "ps_table",
            said(&host, &["ps", "--format", "table {{.Names}}\\t{{.State}}\\t{{.Label \"team\"}}"])
        );
        insta::assert_snapshot!("port", said(&host, &["port", "web"]));
        insta::assert_snapshot!("exec_code", said(&host, &["exec", "web", "sh", "-c", "echo $A; exit 3"]));
        insta::assert_snapshot!(
            "exec_env",
            said(&host, &["exec", "-e", "B=2", "-w", "/tmp", "web", "sh", "-c", "echo $B $PWD"])
        );
        insta::assert_snapshot!("exec_not_found", said(&host, &["exec", "web", "nope"]));
        insta::assert_snapshot!("no_such", said(&host, &["stop", "wob"]));
        insta::assert_snapshot!("template_mistake", said(&host, &["ps", "--format", "{{.Nmaes}}"]));
        insta::assert_snapshot!("inspect_mistake", said(&host, &["inspect", "-f", "{{.State.Statos}}", "web"]));
        insta::assert_snapshot!("name_taken", said(&host, &["run", "--name", "web", "busybox", "true"]));
        insta::assert_snapshot!("port_taken", said(&host, &["run", "--rm", "-p", "8080:81", "busybox", "true"]));
        insta::assert_snapshot!("rm_running", said(&host, &["rm", "web"]));
    });
    let format = "{{.State.Status}} {{index .Config.Labels \"team\"}} {{json .Config.Cmd}}";
    assert_eq!(host.hoist(&["inspect", "-f", format, "web"]).ok(), "running red [\"httpd\",\"-f\"]\n");
    assert_eq!(host.hoist(&["rename", "web", "www"]).ok(), "");
    assert_eq!(host.hoist(&["pause", "www"]).ok(), "www\n");
    assert!(host.hoist(&["ps"]).ok().contains("(Paused)"));
    assert_eq!(host.hoist(&["unpause", "www"]).ok(), "www\n");
    assert!(host.hoist(&["top", "www"]).ok().contains("httpd -f"));
    assert!(host.hoist(&["stats", "--no-stream"]).ok().contains("www"));
    assert_eq!(host.hoist(&["kill", "www"]).ok(), "www\n");
    assert_eq!(host.hoist(&["wait", "www"]).ok(), "137\n");
    assert_eq!(host.hoist(&["rm", "www"]).ok(), "www\n");
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
}

#[test]
fn logs_separate_streams_and_support_tail_and_until() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "--name", "talk", "busybox", "sh", "-c", "for i in 1 2 3; do echo out $i; done; echo err >&2"])
        .ok();
    let all = host.hoist(&["logs", "talk"]);
    assert_eq!((all.stdout.as_str(), all.stderr.as_str()), ("out 1\nout 2\nout 3\n", "err\n"));
    let last = host.hoist(&["logs", "--tail", "2", "talk"]);
    assert_eq!((last.stdout.as_str(), last.stderr.as_str()), ("out 3\n", "err\n"));
    assert_eq!(host.hoist(&["logs", "--until", "1h", "talk"]).ok(), "");
    let stamped = host.hoist(&["logs", "-t", "talk"]).ok();
    assert!(stamped.lines().all(|line| line.starts_with("20") && line.contains("Z out ")), "{stamped}");
    // A second run is followed until it ends.
    assert_eq!(host.hoist(&["start", "-a", "talk"]).ok(), "out 1\nout 2\nout 3\n");
    assert_eq!(host.hoist(&["logs", "-f", "--tail", "1", "talk"]).stderr, "err\n");
}

#[test]
fn cp_copies_files_in_and_out_with_docker_naming_rules() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--name", "box", "busybox", "sleep", "1000"]).ok();
    host.write("tree/sub/file", "inside\n");
    host.write("one", "1\n");
    host.hoist(&["cp", "one", "box:/tmp"]).ok();
    host.hoist(&["cp", "one", "box:/tmp/two"]).ok();
    host.hoist(&["cp", "tree", "box:/srv"]).ok();
    host.hoist(&["cp", "tree/.", "box:/tmp"]).ok();
    let found = host.hoist(&["exec", "box", "cat", "/tmp/one", "/tmp/two", "/srv/sub/file", "/tmp/sub/file"]).ok();
    assert_eq!(found, "1\n1\ninside\ninside\n");
    host.hoist(&["cp", "box:/tmp/two", "."]).ok();
    host.hoist(&["cp", "box:/tmp/two", "three"]).ok();
    host.hoist(&["cp", "box:/srv", "out"]).ok();
    let read = |name: &str| std::fs::read_to_string(host.path().join(name)).unwrap();
    assert_eq!((read("two"), read("three"), read("out/sub/file")), ("1\n".into(), "1\n".into(), "inside\n".into()));
    settings(&host).bind(|| {
        insta::assert_snapshot!("cp_missing", said(&host, &["cp", "box:/nope", "x"]));
        insta::assert_snapshot!("cp_missing_here", said(&host, &["cp", "nope", "box:/tmp"]));
        insta::assert_snapshot!("cp_no_directory", said(&host, &["cp", "one", "box:/no/such/"]));
        insta::assert_snapshot!("cp_two_containers", said(&host, &["cp", "box:/a", "box:/b"]));
    });
    let changes = host.hoist(&["diff", "box"]).ok();
    assert!(changes.contains("A /tmp/one\n") && changes.contains("A /srv/sub/file\n"), "{changes}");
    assert!(!changes.contains("/etc") && !changes.contains("/proc"), "the engine's own doing: {changes}");
}

#[test]
fn signals_reach_the_container() {
    let host = TestHost::new();
    host.busybox();
    let mut child = host
        .command(support::HOIST)
        .args([
            "run",
            "--rm",
            "--name",
            "trap",
            "busybox",
            "sh",
            "-c",
            "trap 'exit 9' TERM; echo ready; while :; do sleep 0.05; done",
        ])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(child.stdout.take().unwrap()), &mut line).unwrap();
    assert_eq!(line, "ready\n");
    // nsenter executes the program, so the child is the program itself.
    run(std::process::Command::new("kill").args(["-TERM", &child.id().to_string()])).ok();
    assert_eq!(child.wait().unwrap().code(), Some(9));
    assert!(wait_until(|| host.hoist(&["ps", "-aq"]).stdout.is_empty()));
}

#[test]
fn cidfile_gets_the_id_and_an_existing_file_aborts_the_run() {
    let host = TestHost::new();
    host.busybox();
    let id = host.hoist(&["create", "--cidfile", "cid", "busybox", "true"]).ok();
    assert_eq!(std::fs::read_to_string(host.path().join("cid")).unwrap(), id.trim());
    let refused = host.hoist(&["run", "--cidfile", "cid", "busybox", "true"]).fails(125);
    assert!(refused.contains("cid already exists"), "{refused}");
    host.hoist(&["run", "--cidfile", "other", "--pull", "never", "no-such-image"]).fails(125);
    assert!(!host.path().join("other").exists());
}

/// The reason why a container cannot start is reported, and clients that wait for its exit are notified.
#[test]
fn start_failure_is_reported_to_both_clients() {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["run", "-d", "--name", "web", "busybox", "sleep", "1000"]).ok();
    let docker = |args: &[&str]| host.other("docker", args);
    let hoist = |args: &[&str]| host.hoist(args);
    let cases: &[(&[&str], &str)] = &[
        // As in Docker, this is only noticed at the start: the namespace of the other container is private.
        (&["--ipc", "container:web"], "non-shareable IPC"),
        (&["--volumes-from", "nobody"], "No such container: nobody"),
        (&["--network", "container:nobody"], "No such container: nobody"),
        (&["--pid", "container:nobody"], "No such container: nobody"),
        (&["--link", "nobody:x"], "No such container: nobody"),
        (&["--cpus", "100000"], "CPUs available"),
        (&["--platform", "linux/s390x", "--pull", "never"], "linux/s390x"),
        (&["--userns", "private"], "user"),
        (&["--storage-opt", "colour=red"], "the only option is \"size\""),
    ];
    for (flags, why) in cases {
        let args = [&["run", "--rm"], *flags, &["busybox", "true"]].concat();
        for (client, done) in [("docker", docker(&args)), ("hoist", hoist(&args))] {
            assert_eq!(done.code, 125, "{client} {flags:?}: {}", done.stderr);
            let said = done.stderr.to_lowercase();
            assert!(said.contains(&why.to_lowercase()), "{client} {flags:?}: {said}");
            // A missing container must not be reported as a missing image.
            assert!(flags[0] == "--platform" || !said.contains("unable to find image"), "{client} {flags:?}: {said}");
            assert!(!said.contains("error waiting"), "{client} {flags:?}: {said}");
        }
    }
    assert_eq!(host.hoist(&["ps", "-a", "--format", "{{.Names}}"]).ok(), "web\n");
    let tree = host.hoist(&["images", "--tree"]).ok();
    assert!(tree.lines().any(|line| line.starts_with("└─ linux/")), "{tree}");
    host.hoist(&["rm", "-f", "web"]).ok();
}

#[test]
#[ignore = "needs a kernel that CRIU works with; tests/run --vm runs it"]
fn a_container_continues_from_a_checkpoint() {
    checkpoint_counter(|host| {
        // Docker's own client supports checkpoints if the daemon allows experimental features.
        assert_eq!(host.other("docker", &["checkpoint", "create", "box", "one"]).ok(), "one\n");
        assert_eq!(host.hoist(&["inspect", "-f", "{{.State.Status}}", "box"]).ok(), "exited\n");
        assert_eq!(host.hoist(&["checkpoint", "ls", "box"]).ok(), "CHECKPOINT NAME\none\n");
        host.hoist(&["start", "--checkpoint", "one", "box"]).ok();
        host.hoist(&["checkpoint", "rm", "box", "one"]).ok();
    });
}

#[test]
fn checkpoint_with_unusable_criu_is_refused_and_container_keeps_running() {
    checkpoint_counter(|host| {
        host.break_criu();
        let error = host.other("docker", &["checkpoint", "create", "box", "one"]).fails(1);
        assert!(error.contains("criu does not work with this kernel: "), "{error}");
        assert_eq!(host.other("docker", &["checkpoint", "ls", "box"]).ok(), "CHECKPOINT NAME\n");
    });
}

/// Runs `step` on the container `box`, and checks that it then continues to count where it was.
fn checkpoint_counter(step: impl FnOnce(&TestHost)) {
    let host = TestHost::new();
    host.busybox();
    let count = "i=0; while true; do i=$((i+1)); echo $i; sleep 0.1; done";
    host.hoist(&["run", "-d", "--name", "box", "busybox", "sh", "-c", count]).ok();
    let lines = || host.hoist(&["logs", "box"]).ok().lines().map(str::to_owned).collect::<Vec<_>>();
    assert!(wait_until(|| lines().len() > 2), "the container counts");
    assert_eq!(host.hoist(&["checkpoint", "ls", "box"]).ok(), "CHECKPOINT NAME\n");
    for (args, words) in [
        (&["checkpoint", "create", "nobody", "one"][..], "no such container: nobody"),
        (&["checkpoint", "rm", "box", "one"], "checkpoint one does not exist for container box"),
        (&["start", "--checkpoint", "one", "box"], "checkpoint one does not exist for container box"),
        (&["checkpoint", "create", "box", "../one"], "invalid checkpoint name"),
    ] {
        let said = host.hoist(args).fails(1);
        assert!(said.to_lowercase().contains(words), "{args:?}: {said}");
    }
    step(&host);
    let before = lines().len();
    assert!(wait_until(|| lines().len() > before + 2), "the container goes on");
    let wanted: Vec<String> = (1..=lines().len()).map(|number| number.to_string()).collect();
    let seen = lines();
    assert_eq!(seen[..wanted.len()], wanted, "no number is missing and none is there twice");
    host.hoist(&["rm", "-f", "box"]).ok();
}

#[test]
fn auto_removed_container_uses_volatile_overlay_and_can_restart() {
    let host = TestHost::new();
    host.busybox();
    let options = |flags: &[&str]| {
        host.hoist(&[&["run"], flags, &["busybox", "grep", "^overlay / ", "/proc/mounts"]].concat()).ok()
    };
    assert!(options(&["--rm"]).contains("volatile"));
    assert!(!options(&[]).contains("volatile"));
    assert!(options(&["--read-only"]).contains("volatile"));

    host.hoist(&["run", "-d", "--rm", "--name", "brief", "busybox", "sh", "-c", "echo run >>/runs; exec sleep 600"])
        .ok();
    let runs = || host.hoist(&["exec", "brief", "cat", "/runs"]).stdout;
    assert!(support::wait_until(|| runs() == "run\n"));
    host.hoist(&["restart", "-t", "0", "brief"]).ok();
    assert!(support::wait_until(|| runs() == "run\nrun\n"), "{}", runs());
    host.hoist(&["rm", "-f", "brief"]).ok();
}
