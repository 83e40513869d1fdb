//! A machine on which a test may add users and programs: it has its own `/etc`, `/home` and `/usr/local/bin`, which the
//! machines of a `hoist lab` on it share, like those of a lab with a directory service and a file server.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Child, Command},
};

use super::{CommandOutput, HOIST, logs, run, user::machine};

const SLURM_COMMANDS: [&str; 11] =
    ["sbatch", "srun", "salloc", "squeue", "sinfo", "scancel", "sacct", "scontrol", "sacctmgr", "sshare", "seff"];

/// The machine, with Hoist and Slurm's command names installed. `/home/clients` is the virtual environment of
/// `tests/clients/slurm.txt`.
pub struct TestSite {
    root: tempfile::TempDir,
    /// Holds the namespaces open.
    machine: Child,
}

impl TestSite {
    pub fn new() -> Self {
        let root = tempfile::Builder::new().prefix("hs-").tempdir_in("/var/tmp").unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        for dir in ["bin", "etc", "etc.work", "home/clients", "work"] {
            fs::create_dir_all(root.path().join(dir)).unwrap();
        }
        // The build's own directory may be closed to other users.
        let program = root.path().join("bin/hoist");
        fs::hard_link(HOIST, &program).or_else(|_| fs::copy(HOIST, &program).map(drop)).unwrap();
        for name in SLURM_COMMANDS {
            symlink("hoist", root.path().join("bin").join(name)).unwrap();
        }
        let script = format!(
            "mount -t overlay overlay -o lowerdir=/etc,upperdir=etc,workdir=etc.work /etc
             mount --bind -o ro '{}/target/slurm' home/clients; mount --rbind home /home; mount --bind bin /usr/local/bin
             mount -t tmpfs logs /var/log",
            env!("CARGO_MANIFEST_DIR")
        );
        Self { machine: machine(root.path(), &script), root }
    }

    pub fn path(&self) -> &Path {
        self.root.path()
    }

    /// Returns the path outside the machine of a file in its `/home`.
    pub fn in_home(&self, name: &str) -> PathBuf {
        self.path().join("home").join(name)
    }

    /// Returns a command that root runs in the directory `work`.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.machine.id().to_string(), "--net", "--mount", "--", "env", "-C"]);
        command.arg(self.path().join("work")).arg(program).env_clear();
        command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", self.path());
        command.env("HOIST_DATA_ROOT", self.path().join("d")).env("HOIST_RUN_ROOT", self.path().join("r"));
        command.env("HOIST_LOG", logs::DEBUG_FILTER);
        command
    }

    /// Runs a line in root's shell.
    pub fn shell(&self, line: &str) -> CommandOutput {
        run(self.command("sh").args(["-ec", line]))
    }
}

impl Drop for TestSite {
    fn drop(&mut self) {
        if self.path().join("d/lab/lab").exists() {
            logs::keep_lab_if_failed(&self.path().join("r"));
            self.shell("hoist lab down");
        }
        let _ = self.machine.kill();
        let _ = self.machine.wait();
    }
}
