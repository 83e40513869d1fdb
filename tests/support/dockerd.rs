//! Debian's dockerd for one test, in the network namespace of the test's Hoist, with its files beside Hoist's.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use super::{CommandOutput, TestHost, busybox_tar, postgres, run, wait_until};

/// Runs in new mount and PID namespaces, so that what dockerd and containerd write to fixed paths stays private, and
/// nothing outlives them.
const START_SCRIPT: &str = r#"
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /opt
mkdir /run/etc /run/etc-work
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/etc-work overlay /etc
mount --make-rshared /
echo '{}' >/run/daemon.json
# An image that is missing by mistake must not be looked for on Docker Hub.
export HTTPS_PROXY=http://127.0.0.1:9
/usr/sbin/dockerd --config-file /run/daemon.json --data-root "$PWD/docker" -H "unix://$PWD/docker.sock" \
    --iptables=false --exec-opt native.cgroupdriver=cgroupfs &
wait
"#;

/// Debian's client has no `compose` plugin, but Compose V1 takes the same commands.
const CLIENT_SCRIPT: &str = r#"#!/bin/sh
export DOCKER_HOST="unix://$(dirname "$(dirname "$0")")/docker.sock"
if [ "$1" = compose ]; then shift; exec /usr/bin/docker-compose "$@"; fi
exec /usr/bin/docker "$@"
"#;

pub struct Dockerd {
    root: PathBuf,
    process: Option<Child>,
}

impl Dockerd {
    /// Starts the daemon with the image `busybox`, and writes its client to `bin/docker` in the test's directory.
    pub fn start(host: &TestHost) -> Self {
        fs::set_permissions(host.write("bin/docker", CLIENT_SCRIPT), PermissionsExt::from_mode(0o755)).unwrap();
        let log = fs::File::create(host.path().join("dockerd.log")).unwrap();
        let mut command = host.command("unshare");
        command.args(["--mount-proc", "--pid", "--kill-child", "sh", "-ec", START_SCRIPT]);
        // With this variable, dockerd loads no AppArmor profile into the machine's kernel.
        command.env("container", "test").stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let docker = Self { root: host.path().to_owned(), process: Some(command.spawn().unwrap()) };
        let is_ready = wait_until(|| docker.run(&["version"]).code == 0);
        assert!(is_ready, "dockerd does not answer:\n{}", fs::read_to_string(host.path().join("dockerd.log")).unwrap());
        busybox_tar(&host.path().join("busybox.tar"));
        docker.run(&["import", "-c", "CMD [\"sh\"]", "busybox.tar", "busybox"]).ok();
        docker
    }

    /// Returns a command that runs in the test's directory, and finds this daemon's client as `docker`.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("env");
        let path = format!("{}/bin:{}", self.root.display(), std::env::var("PATH").unwrap());
        command.arg(program).current_dir(&self.root).env("HOME", &self.root).env("PATH", path);
        command
    }

    pub fn run(&self, args: &[&str]) -> CommandOutput {
        // Through the shell: while other threads fork, executing a file that was just written can fail.
        run(self.command("sh").arg(self.root.join("bin/docker")).args(args))
    }

    pub fn import_postgres(&self, name: &str) {
        let arguments = postgres::import_arguments(&self.root, name);
        self.run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).ok();
    }

    /// Creates a volume, and returns the directory of its files.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.run(&["volume", "create", name]).ok();
        self.run(&["volume", "inspect", "-f", "{{.Mountpoint}}", name]).ok().trim().into()
    }

    pub fn running(&self) -> Vec<String> {
        let mut names: Vec<String> = self.run(&["ps", "--format", "{{.Names}}"]).ok().lines().map(Into::into).collect();
        names.sort();
        names
    }

    /// Removes the containers, so that their cgroups do not stay, and ends the daemon.
    pub fn stop(&mut self) {
        let Some(mut process) = self.process.take() else { return };
        let ids = self.run(&["ps", "-aq"]).stdout;
        self.run(&["rm", "-f"].into_iter().chain(ids.split_whitespace()).collect::<Vec<_>>());
        let _ = process.kill();
        let _ = process.wait();
        wait_until(|| self.run(&["version"]).code != 0);
    }
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        self.stop();
    }
}
