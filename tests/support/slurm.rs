//! The real Slurm on a [`TestSite`], with the same users and homes as a `hoist lab` there.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command},
};

use super::{CommandOutput, run, site::TestSite, wait_until};

/// A Slurm with the node `m1`, which has this machine's CPUs and two stand-in GPUs. Jobs in the partition `urgent`
/// preempt those in the default partition `shell`, which get their `--signal` and five seconds, and are requeued.
pub struct TestSlurm<'a> {
    site: &'a TestSite,
    config: PathBuf,
    daemons: Child,
}

impl<'a> TestSlurm<'a> {
    pub fn start(site: &'a TestSite) -> Self {
        let dir = site.path().join("slurm");
        fs::create_dir(&dir).unwrap();

        let mut command = site.command("env");
        command.arg("-C").arg(&dir).args(["unshare", "--pid", "--mount-proc", "--kill-child"]);
        command.args(["sh", "-c", include_str!("slurm.sh")]);
        let slurm = Self { site, config: dir.join("slurm.conf"), daemons: command.spawn().unwrap() };

        assert!(wait_until(|| dir.join("slurmd.pid").exists()));
        assert!(wait_until(|| slurm.user("root", "sinfo -h -p shell -o %t").stdout == "idle\n"));
        slurm
    }

    /// Returns a command that runs a line in a user's shell, in their home. It finds Slurm's commands before Hoist's.
    pub fn user_command(&self, name: &str, line: &str) -> Command {
        let home = if name == "root" { "/".to_owned() } else { format!("/home/{name}") };

        let mut command = self.site.command("setpriv");
        command.args(["--reuid", name, "--regid", name, "--init-groups", "env", "-i", "-C", &home]);
        command.args([format!("HOME={home}"), format!("USER={name}"), format!("SLURM_CONF={}", self.config.display())]);
        command.args(["PATH=/usr/bin:/bin:/usr/local/bin", "timeout", "--foreground", "240", "bash", "-ec", line]);
        command
    }

    pub fn user(&self, name: &str, line: &str) -> CommandOutput {
        run(&mut self.user_command(name, line))
    }
}

impl Drop for TestSlurm<'_> {
    fn drop(&mut self) {
        let _ = self.daemons.kill();
        let _ = self.daemons.wait();
    }
}
