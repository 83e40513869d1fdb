//! Ordinary users, who exist only in a test.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use super::{CommandOutput, HOIST, busybox_tar, logs, observed, run, wait_until};

/// Shell code for a test's own mount namespace. A user's commands look for the machine's daemon first: without this, they
/// would send jobs to the developer's real queue, or refuse to run because its daemon has stopped.
pub const HIDE_INSTALLED_HOIST: &str = "for installed in /run/hoist /etc/hoist; do
    [ ! -d $installed ] || mount -t tmpfs -o mode=755 hidden $installed
done";

/// A user without special rights, with a home directory, in the test's own network and mount namespaces.
pub struct TestUser {
    pub root: tempfile::TempDir,
    pub id: u32,
    /// Holds the namespaces open.
    pub machine: Child,
    pub program: PathBuf,
}

impl TestUser {
    /// Creates a user with a single id.
    pub fn plain(id: u32) -> Self {
        Self::new(id, "")
    }

    /// Creates a user; `subordinate` is the text of `/etc/subuid` and `/etc/subgid`.
    pub fn new(id: u32, subordinate: &str) -> Self {
        Self::on(id, subordinate, "true")
    }

    /// Creates a user on a machine that root prepares with `script`, beside the directory `home`.
    pub fn on(id: u32, subordinate: &str, script: &str) -> Self {
        let root = tempfile::Builder::new().prefix("hoist-user-").tempdir_in("/var/tmp").unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        for dir in ["home", "run"] {
            fs::create_dir(root.path().join(dir)).unwrap();
            chown(root.path().join(dir), Some(id), Some(id)).unwrap();
            fs::set_permissions(root.path().join(dir), fs::Permissions::from_mode(0o700)).unwrap();
        }
        // The build's own directory may be closed to other users.
        let program = root.path().join("hoist");
        fs::hard_link(HOIST, &program).or_else(|_| fs::copy(HOIST, &program).map(drop)).unwrap();
        let passwd = fs::read_to_string("/etc/passwd").unwrap() + &format!("tester:x:{id}:{id}::/home:/bin/sh\n");
        fs::write(root.path().join("passwd"), passwd).unwrap();
        fs::write(root.path().join("sub"), subordinate).unwrap();
        let files = "mount --bind passwd /etc/passwd; mount --bind sub /etc/subuid; mount --bind sub /etc/subgid";
        let machine = machine(root.path(), &format!("{files}; {script}"));
        let user = Self { root, id, machine, program };
        let tar = user.root.path().join("busybox.tar");
        busybox_tar(&tar);
        user.hoist(&["import", "-c", "CMD [\"sh\"]", tar.to_str().unwrap(), "busybox"]).ok();
        user
    }

    pub fn home(&self) -> PathBuf {
        self.root.path().join("home")
    }

    pub fn data_root(&self) -> PathBuf {
        self.home().join(".local/share/hoist")
    }

    /// Returns a command that root runs on the user's machine.
    pub fn as_root(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.machine.id().to_string(), "--net", "--mount"]).arg("--").arg(program);
        command
    }

    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        self.command_in_groups("", program)
    }

    /// Returns a command of the user with supplementary groups, which are separated by commas.
    pub fn command_in_groups(&self, groups: &str, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = self.as_root("setpriv");
        let id = self.id.to_string();
        let groups = if groups.is_empty() { "--clear-groups".to_owned() } else { format!("--groups={groups}") };
        command.args(["--reuid", &id, "--regid", &id, &groups, "env", "-i", "-C"]).arg(self.home());
        command.arg("PATH=/usr/sbin:/usr/bin:/sbin:/bin").arg(format!("HOME={}", self.home().display()));
        command.arg(format!("XDG_RUNTIME_DIR={}", self.root.path().join("run").display())).arg(program);
        command
    }

    pub fn hoist(&self, args: &[&str]) -> CommandOutput {
        run(self.command(&self.program).args(args))
    }

    pub fn write(&self, name: &str, text: &str) {
        let path = self.home().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        chown(&path, Some(self.id), Some(self.id)).unwrap();
    }

    pub fn daemon(&self) -> String {
        observed(fs::read_to_string(self.root.path().join("run/hoist/hoist.pid"))).unwrap_or_default().trim().to_owned()
    }
}

pub fn processes(user: u32) -> Vec<String> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let own = entries.filter(|entry| fs::metadata(entry.path().join("stat")).is_ok_and(|found| found.uid() == user));
    own.map(|entry| entry.file_name().to_string_lossy().into_owned()).filter(|pid| pid.parse::<u32>().is_ok()).collect()
}

/// Starts a process that holds new namespaces open; returns once `script` reports that it is ready.
pub fn machine(dir: &Path, script: &str) -> Child {
    // Hidden last, because an overlay that `script` mounts would show the files again.
    let script = format!("ip link set lo up; {script}; {HIDE_INSTALLED_HOIST}; echo ready; exec sleep 3600");
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "sh", "-ec", &script]).current_dir(dir).stdout(Stdio::piped());
    let mut machine = command.spawn().unwrap();
    let mut line = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(machine.stdout.take().unwrap()), &mut line).unwrap();
    assert_eq!(line, "ready\n");
    machine
}

impl Drop for TestUser {
    fn drop(&mut self) {
        logs::keep_if_failed(&format!("user-{}", self.id), &self.root.path().join("run/hoist/daemon.log"));
        // All processes of this user belong to the test.
        wait_until(|| {
            let own = observed(processes(self.id));
            own.iter().for_each(|pid| drop(Command::new("kill").args(["-9", pid]).status()));
            own.is_empty()
        });
        // A FUSE process exits when its file system is unmounted.
        let _ = self.as_root("umount").arg("-l").arg(self.home()).output();
        let _ = self.machine.kill();
        let _ = self.machine.wait();
    }
}
