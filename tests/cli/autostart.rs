//! The daemon that a command starts if none is running.

use std::{
    fs::File,
    path::Path,
    process::{Command, Output, Stdio},
    time::Duration,
};

const HOIST: &str = env!("CARGO_BIN_EXE_hoist");

/// The data and run roots of a test; dropping them ends the daemon that was started there.
struct TestRoots(tempfile::TempDir);

impl TestRoots {
    fn new() -> Self {
        Self(tempfile::Builder::new().prefix("hoist-test-").tempdir().expect("a temporary directory"))
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Uses a separate network namespace, so that the machine's bridges stay unchanged.
    fn hoist(&self, args: &[&str]) -> Command {
        let mut command = Command::new("unshare");
        command
            .args(["--net", HOIST])
            .args(args)
            .env_remove("HOIST_HOST")
            .env_remove("DOCKER_HOST")
            .env("HOME", self.path())
            .env("HOIST_DATA_ROOT", self.path().join("data"))
            .env("HOIST_RUN_ROOT", self.path().join("run"))
            .stdin(Stdio::null());
        command
    }

    fn pid(&self) -> Option<String> {
        std::fs::read_to_string(self.path().join("run/hoist.pid")).ok().map(|text| text.trim().to_owned())
    }
}

impl Drop for TestRoots {
    fn drop(&mut self) {
        let Some(pid) = self.pid() else { return };
        let _ = Command::new("kill").args(["-9", &pid]).status();
        // The killed daemon has left its mounts below this directory.
        let root = self.path().display().to_string();
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        for point in mounts.lines().rev().filter_map(|line| line.split(' ').nth(1)).filter(|p| p.starts_with(&root)) {
            let _ = Command::new("umount").args(["-l", point]).status();
        }
    }
}

fn text(output: &Output) -> (i32, String, String) {
    (
        output.status.code().unwrap_or(-1),
        String::from_utf8_lossy(&output.stdout).into_owned(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

#[test]
fn a_command_starts_the_daemon_and_the_next_one_finds_it() {
    let roots = TestRoots::new();
    let (code, out, err) = text(&roots.hoist(&["ps", "-q"]).output().unwrap());
    assert_eq!((code, out.as_str(), err.as_str()), (0, "", ""));
    let first = roots.pid().unwrap();
    assert!(Path::new(&format!("/proc/{first}")).exists());
    roots.hoist(&["ps"]).output().unwrap();
    assert_eq!(roots.pid().unwrap(), first);
    assert!(std::fs::read_to_string(roots.path().join("run/daemon.log")).unwrap().contains("the daemon is ready"));
}

#[test]
fn concurrent_commands_start_only_one_daemon() {
    let roots = TestRoots::new();
    let children: Vec<_> = (0..4)
        .map(|_| {
            roots
                .hoist(&["version", "-f", "{{.Server.Os}}"])
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap()
        })
        .collect();
    for child in children {
        let (code, out, err) = text(&child.wait_with_output().unwrap());
        assert_eq!((code, out.as_str(), err.as_str()), (0, "linux\n", ""));
    }
}

/// Stands in for a daemon that has closed its socket, but has yet to exit.
fn occupy(roots: &TestRoots) -> File {
    std::fs::create_dir(roots.path().join("data")).unwrap();

    let lock = File::create(roots.path().join("data/daemon.lock")).unwrap();
    lock.lock().unwrap();
    lock
}

#[test]
fn a_command_starts_the_daemon_once_the_last_one_has_exited() {
    let roots = TestRoots::new();
    let lock = occupy(&roots);

    let command = roots.hoist(&["ps", "-q"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    std::thread::sleep(Duration::from_secs(2));
    drop(lock);

    let (code, out, err) = text(&command.wait_with_output().unwrap());
    assert_eq!((code, out.as_str(), err.as_str()), (0, "", ""));
}

#[test]
fn a_daemon_that_keeps_the_directories_without_answering_is_reported() {
    let roots = TestRoots::new();
    let _lock = occupy(&roots);

    let (code, _, err) = text(&roots.hoist(&["ps"]).output().unwrap());
    assert_eq!(code, 1);
    assert!(err.contains("another daemon is using") && err.contains("run/hoist.sock"), "{err}");
}

#[test]
fn the_daemon_holds_none_of_the_callers_pipes_open() {
    let roots = TestRoots::new();
    // `cat` ends only when no process holds the writing end of descriptor 9 any more.
    let script = "{ \"$@\" ps -q; } 9>&1 | cat";
    let hoist = roots.hoist(&[]);
    let mut command = Command::new("bash");
    command.args(["-c", script, "bash", "unshare", "--net", HOIST]);
    command.envs(hoist.get_envs().filter_map(|(key, value)| Some((key, value?))));
    command.env_remove("HOIST_HOST").env_remove("DOCKER_HOST").stdin(Stdio::null());
    let (code, out, err) = text(&command.output().unwrap());
    assert_eq!((code, out.as_str(), err.as_str()), (0, "", ""));
    assert!(roots.pid().is_some());
}

#[test]
fn daemon_start_failure_is_reported_with_its_cause() {
    let roots = TestRoots::new();
    std::fs::create_dir(roots.path().join("run")).unwrap();
    std::fs::write(roots.path().join("data"), "a file where a directory is needed").unwrap();
    let (code, out, err) = text(&roots.hoist(&["ps"]).output().unwrap());
    assert_eq!((code, out.as_str()), (1, ""));
    assert!(err.starts_with("hoist: the daemon did not start: ") && err.contains("/data"), "{err}");
    assert!(err.contains("hint: see its log: "), "{err}");
}
