//! A lab for one test: machines in network namespaces, controlled with `hoist lab` and removed at the end.

use std::{
    fs::Permissions,
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::OnceLock,
    thread,
};

use super::{CommandOutput, HOIST, disk::TestDisk, logs, namespace, run};

/// The address at which the machines reach the servers of the test.
pub const LAB_HOST: &str = "10.213.0.254";

/// A lab in its own directory; its outside is a separate network namespace.
pub struct TestLab {
    root: tempfile::TempDir,
    outside: Child,
    traces: OnceLock<tempfile::TempDir>,
}

impl TestLab {
    /// Runs `hoist lab up` with these flags.
    pub fn up(flags: &[&str]) -> Self {
        let lab = Self::empty();
        lab.lab(&[&["up"], flags].concat()).ok();
        lab
    }

    /// Starts a lab whose daemons have this configuration.
    pub fn with_config(config: &serde_json::Value, flags: &[&str]) -> Self {
        let lab = Self::empty();
        std::fs::write(lab.path().join("daemon.json"), config.to_string()).expect("the file can be written");
        lab.lab(&[&["up", "--daemon-config", "daemon.json"], flags].concat()).ok();
        lab
    }

    fn empty() -> Self {
        let root = tempfile::Builder::new().prefix("hl-").tempdir().expect("a temporary directory");
        Self { root, outside: namespace(), traces: OnceLock::new() }
    }

    /// Listens on a free port of [`LAB_HOST`].
    pub fn listen(&self) -> TcpListener {
        self.listen_on(0)
    }

    pub fn listen_on(&self, port: u16) -> TcpListener {
        let namespace = std::fs::File::open(format!("/proc/{}/ns/net", self.outside.id())).expect("the lab exists");
        let bind = || {
            nix::sched::setns(namespace, nix::sched::CloneFlags::CLONE_NEWNET).expect("the thread can enter the lab");
            TcpListener::bind((LAB_HOST, port)).expect("the address exists")
        };
        thread::scope(|scope| scope.spawn(bind).join().expect("the port is open"))
    }

    pub fn path(&self) -> &Path {
        self.root.path()
    }

    /// Returns a directory in which containers can leave traces. Hoist counts nothing below `/dev` as their data.
    pub fn traces(&self) -> &Path {
        let create = || {
            let directory = tempfile::Builder::new().prefix("hl-").tempdir_in("/dev/shm").expect("/dev/shm exists");
            std::fs::set_permissions(directory.path(), Permissions::from_mode(0o777)).expect("it is this test's");
            directory
        };
        self.traces.get_or_init(create).path()
    }

    /// Returns a command that runs outside the lab's machines.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.outside.id())).arg("--").arg(program);
        for name in ["DOCKER_HOST", "HOIST_HOST", "DOCKER_CONTEXT", "HOIST_CONTEXT", "DOCKER_CONFIG"] {
            command.env_remove(name);
        }
        command
            .current_dir(self.path())
            .env("HOIST_DATA_ROOT", self.path().join("d"))
            .env("HOIST_RUN_ROOT", self.path().join("r"))
            .env("HOIST_LOG", logs::DEBUG_FILTER)
            .env("HOME", self.path());
        command
    }

    /// Runs `hoist …`.
    pub fn hoist(&self, words: &[&str]) -> CommandOutput {
        run(self.command(HOIST).args(words))
    }

    /// Runs `hoist lab …`.
    pub fn lab(&self, words: &[&str]) -> CommandOutput {
        self.hoist(&[&["lab"], words].concat())
    }

    /// Sends a signal to a machine's daemon, such as `STOP` to make it hang.
    pub fn signal_daemon(&self, node: &str, signal: &str) {
        let file = self.path().join(format!("r/lab/lab/{node}/hoist.pid"));
        let pid = std::fs::read_to_string(file).expect("the daemon runs");
        run(Command::new("kill").args(["-s", signal, pid.trim()])).ok();
    }

    pub fn data_root(&self, node: &str) -> PathBuf {
        self.path().join("d/lab/lab").join(node)
    }

    /// Switches a machine off, and loses what it had not synced to `disk`, which has its data root.
    pub fn cut_power(&self, node: &str, disk: &TestDisk) {
        let config =
            std::fs::read(self.data_root(node).with_extension("json")).expect("the machine has a configuration");
        let config: serde_json::Value = serde_json::from_slice(&config).expect("it is JSON");
        let cgroup = config["cgroup-parent"].as_str().expect("the machine has a cgroup of its own");

        // The end of a container syncs the disk, so that goes first; and no process must notice.
        self.signal_daemon(node, "STOP");
        let stop_containers = "kill -STOP $(grep -lsF \"/$0/\" /proc/[0-9]*/cgroup | cut -d/ -f3)";
        run(Command::new("sh").args(["-c", stop_containers, cgroup]));
        disk.cut_power();

        self.lab(&["kill", node]).ok();
        disk.restore_power();
    }

    pub fn change_address(&self, node: &str, address: &str) {
        let script =
            format!("ip addr flush dev eth0; ip addr add {address}/24 dev eth0; ip route add default via {LAB_HOST}");
        self.lab(&["exec", node, "--", "sh", "-ec", &script]).ok();
    }

    /// Runs `hoist …` with a machine's daemon.
    pub fn on(&self, node: &str, words: &[&str]) -> CommandOutput {
        self.hoist(&[&["-c", &format!("lab-{node}")], words].concat())
    }

    /// Returns what the lab has left on the machine that runs the test.
    pub fn leftovers(&self) -> Vec<String> {
        let root = self.path().display().to_string();
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let mut found: Vec<String> =
            mounts.lines().filter(|line| line.contains(&root)).map(|line| format!("mount: {line}")).collect();
        for entry in std::fs::read_dir("/proc").expect("/proc is there").flatten() {
            let words = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let words = String::from_utf8_lossy(&words).replace('\0', " ");
            if words.contains(&format!("{root}/")) {
                found.push(format!("process: {words}"));
            }
        }
        let links = run(self.command("ip").args(["-o", "link"])).ok();
        found.extend(links.lines().filter(|line| line.contains("hl-")).map(|line| format!("link: {line}")));
        for dir in ["d/lab", "r/lab"] {
            if self.path().join(dir).exists() {
                found.push(format!("directory: {dir}"));
            }
        }
        found
    }
}

impl Drop for TestLab {
    fn drop(&mut self) {
        logs::keep_lab_if_failed(&self.path().join("r"));
        if self.path().join("d/lab/lab").exists() {
            let _ = self.lab(&["down"]);
        }
        let _ = self.outside.kill();
        let _ = self.outside.wait();
    }
}
