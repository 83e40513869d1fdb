//! The client without the daemon, as far as it needs no cluster. `tests/cluster/gpu_lab/client.rs` has the rest.

use crate::support::{CommandOutput, HOIST, TestHost, client_binary, run};

/// Begins a script whose `freeze` stops the daemon `$1` until the script ends. Its threads do not stop at once.
const FREEZER: &str = r#"daemon=$1; trap 'kill -CONT $daemon' EXIT
    freeze() {
        kill -STOP $daemon
        for _ in $(seq 1200); do grep -qs '^State:.[RSD]' /proc/$daemon/task/*/status || break; sleep 0.1; done
    }"#;

fn client(host: &TestHost, words: &[&str]) -> CommandOutput {
    let mut command = host.command(client_binary().to_str().unwrap());
    run(command.env_remove("HOIST_HOST").env("HOIST_RUN_ROOT", host.run_root()).args(words))
}

#[test]
fn client_without_a_context_says_how_to_create_one() {
    let host = TestHost::without_daemon();
    host.write("compose.yaml", "services: { web: { image: busybox } }\n");

    for line in ["ps", "up -d", "job ls", "squeue", "run busybox", "node add ssh://127.0.0.1", "swarm upgrade --finish"]
    {
        let refusal = client(&host, &line.split(' ').collect::<Vec<_>>());
        assert!(refusal.code != 0 && refusal.stderr.contains("hoist context create lab"), "{line}: {refusal:?}");
    }

    let project = client(&host, &["compose", "config"]);
    assert_eq!((project.code, project.stderr.as_str()), (0, ""));
    assert!(project.stdout.contains("image: busybox"), "{project:?}");
}

#[test]
fn client_says_where_to_run_what_needs_the_machine() {
    let host = TestHost::without_daemon();

    for line in ["daemon", "lab up", "oci list", "unshare", "apptainer exec", "migrate", "system check"] {
        let refusal = client(&host, &line.split(' ').collect::<Vec<_>>()).fails(1);
        let command = if line == "system check" { line } else { line.split(' ').next().unwrap() };
        assert!(refusal.contains(&format!("hoist {command} needs the full Hoist on Linux")), "{line}: {refusal}");
        assert!(refusal.contains("ssh USER@HOST"), "{line}: {refusal}");
    }
    assert!(client(&host, &["--help"]).ok().contains("This is only the client"));
    assert!(client(&host, &["version"]).stdout.contains("client only"));
}

#[test]
fn platform_is_that_of_the_remote_daemon() {
    let mut host = TestHost::without_daemon();
    host.write("daemon/version", r#"{"Os": "linux", "Arch": "riscv64"}"#);
    host.write("docker-bake.hcl", r#"target "default" { platforms = [BAKE_LOCAL_PLATFORM] }"#);
    let answers = host.path().join("daemon");
    host.serve(&["busybox", "httpd", "-f", "-p", "127.0.0.1:8000", "-h", answers.to_str().unwrap()], 8000);

    for command in [["buildx", "ls"], ["bake", "--print"]] {
        let shown = client(&host, &[&["-H", "tcp://127.0.0.1:8000"], &command[..]].concat()).ok();
        assert!(shown.contains("linux/riscv64"), "{shown}");
    }
}

#[test]
fn ssh_entry_keeps_the_chosen_daemon() {
    let host = TestHost::without_daemon();
    let command = |words: &[&str]| {
        let entry = client(&host, &[words, &["session", "ssh-config"]].concat()).ok();
        entry.lines().find_map(|line| line.trim().strip_prefix("ProxyCommand ")).unwrap().to_owned()
    };

    assert_eq!(command(&[]), "hoist session proxy %h");
    assert_eq!(command(&["-H", "ssh://[fe80::1%eth0]"]), "hoist --host 'ssh://[fe80::1%%eth0]' session proxy %h");

    client(&host, &["context", "create", "lab", "--docker", "host=ssh://login"]).ok();
    assert!(client(&host, &["__complete", "-c", "l"]).ok().starts_with("lab"));
    client(&host, &["context", "use", "lab"]).ok();
    assert_eq!(command(&[]), "hoist --context 'lab' session proxy %h");
}

#[test]
fn far_end_of_ssh_reports_a_daemon_that_hangs_between_two_requests() {
    let host = TestHost::new();
    let script = r#"ping() { printf 'GET /_ping HTTP/1.1\r\nHost: hoist\r\n\r\n'; }
        { ping; until grep -qs OK answers; do sleep 0.1; done; freeze; ping; } |
            timeout 200 "$0" system dial-stdio >answers"#;
    let script = format!("{FREEZER}\n{script}");

    let daemon = host.daemon_pid().to_string();
    let error = host.other("bash", &["-c", &script, client_binary().to_str().unwrap(), &daemon]).fails(1);
    assert!(error.contains("does not answer"), "{error}");
}

#[test]
fn repeated_ctrl_c_ends_a_command_whose_daemon_hangs() {
    let host = TestHost::new();
    host.busybox();
    host.write("shop/compose.yaml", "services: { web: { image: busybox, command: sh -c 'echo ready; sleep 600' } }");

    let script = r#"rm -f shown; set -m
        "$0" "${@:2}" >shown &
        for _ in $(seq 1200); do grep -qs ready shown && break; sleep 0.1; done
        freeze
        for _ in 1 2 3 4 5; do kill -INT $!; sleep 0.3; done
        wait $!"#;
    let script = format!("{FREEZER}\n{script}");

    let daemon = host.daemon_pid().to_string();
    let work = ["busybox", "sh", "-c", "echo ready; exec sleep 600"];

    for command in [&["run", "--init"][..], &["job", "run"], &["compose", "-f", "shop/compose.yaml", "up"]] {
        let program: &[&str] = if command.contains(&"run") { &work } else { &[] };
        let words = [&["-c", &script, HOIST, &daemon], command, program].concat();

        let error = host.other("bash", &words).fails(130);
        assert!(error.contains("does not answer") && error.contains("may still run"), "{command:?}: {error}");
    }
}
