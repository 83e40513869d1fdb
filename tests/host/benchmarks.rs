//! `benches/compare` on a machine that lacks programs.

use std::{os::unix::fs::symlink, process::Command};

use crate::support::{CommandOutput, HOIST, run};

const ESSENTIAL_PROGRAMS: [&str; 4] = ["sh", "unshare", "ip", "umount"];

/// Runs the benchmark with only these programs in its `PATH`.
fn compare(programs: &[&str], groups: &[&str]) -> CommandOutput {
    let bin = tempfile::tempdir().unwrap();
    for name in programs {
        let path = run(Command::new("sh").args(["-c", "command -v \"$0\"", name])).ok();
        symlink(path.trim(), bin.path().join(name)).unwrap();
    }

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare");
    let options = ["--hoist", HOIST, "--traffic-rounds", "1", "--traffic-seconds", "1"];
    run(Command::new("/usr/bin/python3").arg(script).args(options).args(groups).env("PATH", bin.path()))
}

#[test]
fn compare_names_missing_programs_and_measures_the_rest() {
    let programs = [&ESSENTIAL_PROGRAMS[..], &["openssl", "pgrep", "curl", "wrk"]].concat();
    let output = compare(&programs, &["pull", "mesh", "backup", "proxy"]);
    assert_eq!(output.code, 0, "{}", output.stderr);

    for line in [
        "dockerd, docker are not installed: Docker left out",
        "docker-registry, gzip are not installed: pull left out",
        "iperf3, ldd are not installed: mesh left out",
        "restic is not installed: backup left out",
        "caddy is not installed: caddy left out",
        "h2load is not installed: HTTP/2 left out",
    ] {
        assert!(output.stderr.lines().any(|printed| printed == line), "{line}: {}", output.stderr);
    }
    assert!(output.stdout.contains("HTTP/1.1 (wrk) | hoist |"), "{}", output.stdout);
    assert!(!output.stdout.contains("HTTP/2"), "{}", output.stdout);
}

#[test]
fn compare_names_a_missing_program_that_every_group_needs() {
    let message = compare(&["sh", "ip", "umount"], &["run"]).fails(1);
    assert_eq!(message.trim(), "benches/compare: cannot measure anything: unshare is not installed");
}
