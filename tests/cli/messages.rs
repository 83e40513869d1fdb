//! The messages of the command line before it contacts a daemon: help, errors, refusals.

use std::process::Command;

/// Returns the exit code, standard output and standard error of one command line.
fn hoist(args: &[&str]) -> String {
    let home = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new(env!("CARGO_BIN_EXE_hoist"))
        .args(args)
        .env_clear()
        .env("HOME", home.path())
        .env("HOIST_HOST", "unix:///nowhere/hoist.sock")
        .output()
        .expect("the program runs");
    format!(
        "exit code: {}\n----- stdout -----\n{}\n----- stderr -----\n{}",
        output.status.code().unwrap_or(-1),
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[test]
fn help_output_matches_snapshots() {
    insta::assert_snapshot!("help", hoist(&["--help"]));
    insta::assert_snapshot!("help_ps", hoist(&["ps", "--help"]));
    insta::assert_snapshot!("help_run", hoist(&["run", "--help"]));
    insta::assert_snapshot!("help_network", hoist(&["network", "--help"]));
    assert_eq!(hoist(&["help"]), hoist(&["--help"]));
    assert_eq!(hoist(&["help", "network", "create"]), hoist(&["network", "create", "--help"]));
}

#[test]
fn every_command_has_help_with_an_example() {
    let listed = |args: &[&str]| -> Vec<String> {
        let text = hoist(args);
        let commands =
            text.split("Usage: ").nth(1).and_then(|rest| rest.split("Options:\n").next()).unwrap_or_default();
        // The continuation lines of a description are indented further.
        let names = commands.lines().filter(|line| line.starts_with("  ") && !line.starts_with("   "));
        names.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
    };
    let mut without = Vec::new();
    for command in listed(&["--help"]) {
        let nouns = [
            "access",
            "builder",
            "checkpoint",
            "config",
            "container",
            "context",
            "device",
            "image",
            "job",
            "lab",
            "manifest",
            "network",
            "node",
            "registry",
            "secret",
            "service",
            "stack",
            "swarm",
            "system",
            "token",
            "volume",
        ];
        if nouns.contains(&command.as_str()) {
            for verb in listed(&[&command, "--help"]) {
                let text = hoist(&[&command, &verb, "--help"]);
                if !text.contains("exit code: 0") || !text.contains("Example") {
                    without.push(format!("{command} {verb}"));
                }
            }
        } else if !["compose", "oci", "daemon", "up", "down", "watch"].contains(&command.as_str()) {
            let text = hoist(&[&command, "--help"]);
            if !text.contains("exit code: 0") || !text.contains("Example") {
                without.push(command);
            }
        }
    }
    assert_eq!(without, [] as [String; 0]);
}

#[test]
fn typos_are_reported_with_suggestions() {
    let cases: [&[&str]; 16] = [
        &["psuh"],
        &["frobnicate"],
        &["container", "lst"],
        &["builder", "prun"],
        &["build", "--gpus", "all", "."],
        &["build", "--nocache", "."],
        &["ps", "--al"],
        &["run", "--memmory", "5m", "busybox"],
        &["run"],
        &["rm"],
        &["pull", "--progress", "fancy", "x"],
        &["stop", "--timeout", "soon", "x"],
        &["inspect", "--type", "contaner", "x"],
        &["exec", "web"],
        &["logs", "--since", "yesterday", "x"],
        &["volume"],
    ];
    let said: Vec<String> = cases.iter().map(|args| format!("$ hoist {}\n{}\n", args.join(" "), hoist(args))).collect();
    insta::assert_snapshot!("mistyped", said.join("\n"));
}

#[test]
fn invalid_arguments_exit_with_125_before_any_action() {
    let cases: [&[&str]; 14] = [
        &["run", "--memory", "lots", "x"],
        &["run", "--cpus", "many", "x"],
        &["run", "-p", "99999:80", "x"],
        &["run", "-p", "80:80/icmp", "x"],
        &["run", "-v", "data", "x"],
        &["run", "--mount", "type=bind,dst=/x", "x"],
        &["run", "--ulimit", "nofiles=1", "x"],
        &["run", "--restart", "sometimes", "x"],
        &["run", "--rm", "--restart", "always", "x"],
        &["run", "--network", "host", "--ip", "10.0.0.1", "x"],
        &["run", "--env-file", "/nowhere/env", "x"],
        &["run", "--isolation", "hyperv", "x"],
        &["run", "--detach-keys", "ctrl-!", "x"],
        &["ps", "--filter", "running"],
    ];
    let said: Vec<String> = cases.iter().map(|args| format!("$ hoist {}\n{}\n", args.join(" "), hoist(args))).collect();
    assert!(said.iter().all(|text| text.contains("exit code: 125")), "{}", said.join("\n"));
    insta::assert_snapshot!("refused", said.join("\n"));
}

#[test]
fn unreachable_daemon_is_named_in_the_error() {
    let cases: [&[&str]; 4] =
        [&["ps"], &["-H", "npipe://host", "ps"], &["-H", "tcp://127.0.0.1:1", "ps"], &["run", "busybox"]];
    let said: Vec<String> = cases.iter().map(|args| format!("$ hoist {}\n{}\n", args.join(" "), hoist(args))).collect();
    insta::assert_snapshot!("unreachable", said.join("\n"));
}

#[test]
fn completion_scripts_are_generated_for_each_shell() {
    for (shell, mark) in [("bash", "complete -F _hoist"), ("zsh", "#compdef hoist"), ("fish", "complete -c hoist")] {
        let script = hoist(&["completion", shell]);
        assert!(script.starts_with("exit code: 0") && script.contains(mark), "{shell}");
    }
}

#[test]
fn closed_output_pipe_prints_no_error() {
    let output = Command::new("bash")
        .args(["-c", "set -o pipefail; \"$0\" completion bash | head -c 10 >/dev/null", env!("CARGO_BIN_EXE_hoist")])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}
