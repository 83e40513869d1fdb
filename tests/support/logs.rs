//! Keeps the daemons' logs of a failed test, whose own directories are removed.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

/// The value of `HOIST_LOG` for daemons that a test does not start itself: the same as `--log-level debug`.
pub const DEBUG_FILTER: &str = "info,hoist=debug,boringtun=off";

/// How many lines of each log the test's output shows.
const PRINTED_LINES: usize = 40;

/// Returns the directory for the logs of the test with this name.
pub fn directory_of(test: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("failed").join(test.replace("::", "."))
}

/// If the test has failed, copies a daemon's whole log and prints its end.
pub fn keep_if_failed(machine: &str, log: &Path) {
    if !thread::panicking() {
        return;
    }
    let Ok(content) = fs::read(log) else { return };

    let directory = directory_of(thread::current().name().unwrap_or("unnamed"));
    let copy = directory.join(format!("{machine}.log"));
    match fs::create_dir_all(&directory).and_then(|()| fs::write(&copy, &content)) {
        Ok(()) => eprintln!("--- the end of {} ---", copy.display()),
        Err(error) => eprintln!("--- the end of the log of {machine}, which cannot be kept: {error} ---"),
    }

    let text = String::from_utf8_lossy(&content);
    let lines: Vec<&str> = text.lines().collect();
    eprintln!("{}", lines[lines.len().saturating_sub(PRINTED_LINES)..].join("\n"));
}

/// If the test has failed, keeps the log of each machine of the lab below this run root.
pub fn keep_lab_if_failed(run_root: &Path) {
    for machine in fs::read_dir(run_root.join("lab/lab")).into_iter().flatten().flatten() {
        keep_if_failed(&machine.file_name().to_string_lossy(), &machine.path().join("daemon.log"));
    }
}
