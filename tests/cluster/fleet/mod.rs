//! `hoist node add` and `hoist swarm upgrade`, from a laptop, on machines that have only sshd and sudo.

mod add;
mod daemon;
mod upgrade;
mod upgrade_faults;

use std::{
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    process::Command,
};

use hoist_proto::protocol::Protocol;

use crate::support::{
    CommandOutput, HOIST,
    machines::{ADMIN, LaptopCommand, TestMachine, TestMachines},
    observed, run, wait_until,
};

const SCRIPTS: &str = "tests/cluster/fleet";

/// Returns the directory with the binary and its releases; see `releases.sh`. The first test makes it for all of them.
fn releases() -> PathBuf {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("fleet");
    fs::create_dir_all(&cache).unwrap();
    let lock = fs::File::create(cache.with_extension("lock")).unwrap();
    lock.lock().unwrap();

    let earlier = std::env::var_os("HOIST_EARLIER_BUILD").map(PathBuf::from);
    let scripts = ["contrib", SCRIPTS].into_iter().flat_map(|directory| fs::read_dir(directory).unwrap());
    let scripts = scripts.map(|entry| entry.unwrap().path()).filter(|path| path.extension() != Some("rs".as_ref()));
    let mut inputs = DefaultHasher::new();
    for file in scripts.chain([HOIST.into()]).chain(earlier.clone()) {
        fs::metadata(&file).unwrap().modified().unwrap().hash(&mut inputs);
    }

    let directory = cache.join(format!("{:016x}", inputs.finish()));
    if !directory.exists() {
        fs::remove_dir_all(&cache).unwrap();
        let unfinished = cache.join("unfinished");
        let mut script = Command::new(Path::new(SCRIPTS).join("releases.sh"));
        run(script.arg(&unfinished).arg(HOIST).arg(Protocol::NEWEST.to_string()).args(earlier)).ok();
        fs::rename(unfinished, &directory).unwrap();
    }
    directory
}

/// Test machines, with the laptop's context `prod` once the first of them is a manager.
struct Fleet {
    machines: TestMachines,
}

impl Fleet {
    fn new(names: &[&str]) -> Self {
        let releases = releases();
        let machines = TestMachines::new(names, &releases);
        for name in names {
            machines.get(name).provide(&releases.join("hoist"), "/usr/local/lib/hoist-under-test");
        }
        Self { machines }
    }

    /// Returns a cluster whose nodes run a release.
    fn cluster(release: &str, managers: &[&str], workers: &[&str]) -> Self {
        let fleet = Self::new(&[managers, workers].concat());
        fleet.form_cluster(release, managers, workers);
        fleet
    }

    fn form_cluster(&self, release: &str, managers: &[&str], workers: &[&str]) {
        let from = format!("--yes --from /mnt/{release}");
        self.machines.on_laptop(&format!("hoist node add --init prod {from} {}", addresses(&managers[..1]))).ok();

        for (role, names) in [("manager", &managers[1..]), ("worker", workers)] {
            if !names.is_empty() {
                self.hoist(&format!("node add --role {role} {from} {}", addresses(names))).ok();
            }
        }
    }

    fn machine(&self, name: &str) -> &TestMachine {
        self.machines.get(name)
    }

    fn start(&self, arguments: &str) -> LaptopCommand {
        self.machines.start_on_laptop(&format!("hoist -c prod {arguments}"), "")
    }

    fn hoist(&self, arguments: &str) -> CommandOutput {
        self.start(arguments).finish()
    }

    /// Starts a command, and kills it when it is about to send something over SSH that matches a regular expression.
    #[track_caller]
    fn interrupt(&self, arguments: &str, pattern: &str) {
        let laptop = self.machines.laptop();
        let held = laptop.path(&format!("/home/{ADMIN}/held"));
        laptop.sh("ln -sf /mnt/ssh.py /usr/local/bin/ssh").ok();
        laptop.write(&format!("/home/{ADMIN}/hold"), pattern);

        let mut command = self.start(arguments);
        assert!(wait_until(|| held.exists() || command.has_exited()));
        assert!(held.exists(), "the command has not sent {pattern:?}: {:#?}", command.finish());

        self.machines.kill_laptop_command();
        command.finish();
        laptop.sh(&format!("rm /usr/local/bin/ssh /home/{ADMIN}/held")).ok();
    }

    /// Returns a line for each node, sorted, as the machine `m1` shows them.
    fn nodes(&self, format: &str) -> Vec<String> {
        let shown = self.machine("m1").hoist(&format!("node ls --format '{format}'")).stdout;
        let mut lines: Vec<String> = shown.lines().map(|line| line.trim().to_owned()).collect();
        lines.sort();
        lines
    }

    /// Waits until exactly these nodes exist, and all are ready, active and connected to the leader.
    #[track_caller]
    fn wait_for_nodes(&self, names: &[&str]) {
        let mut expected: Vec<String> = names.iter().map(|name| format!("{name} Ready Active")).collect();
        expected.sort();
        assert!(wait_until(|| observed(self.nodes("{{.Hostname}} {{.Status}} {{.Availability}}")) == expected));

        // A node that is being restarted stays ready in the records.
        for name in names {
            let session = || self.machine(name).hoist("info --format json");
            assert!(wait_until(|| {
                let info = session();
                info.code == 0 && !info.stdout.contains(r#""HasSession":false"#)
            }));
        }
    }

    /// Returns whether a machine has a release installed, and its daemon runs that binary.
    fn runs(&self, name: &str, release: &str) -> bool {
        let installed = format!("tar -xzOf /mnt/{release}/*.tar.gz --wildcards '*/hoist' | cmp - /usr/local/bin/hoist");
        let installed = if release == "later" { "cmp /mnt/hoist /usr/local/bin/hoist" } else { &installed };
        let running = "readlink /proc/$(cat /run/hoist/hoist.pid)/exe | grep -x '/usr/local/.*/hoist'";

        self.machine(name).sh(&format!("{installed} && {running}")).code == 0
    }

    fn daemon_process(&self, name: &str) -> String {
        self.machine(name).sh("cat /run/hoist/hoist.pid").ok()
    }

    /// Returns the running containers of these machines, with their processes and start times.
    fn containers(&self, names: &[&str]) -> Vec<String> {
        let mut containers = Vec::new();
        for machine in names.iter().map(|name| self.machine(name)) {
            for id in machine.hoist("ps -q").ok().lines() {
                containers.push(
                    machine
                        .hoist(&format!("inspect -f '{{{{.Name}}}} {{{{.State.Pid}}}} {{{{.State.StartedAt}}}}' {id}"))
                        .ok(),
                );
            }
        }
        containers.sort();
        containers
    }

    /// Imports busybox on `m1`, from where the other nodes fetch it.
    fn import_busybox(&self) {
        let manager = self.machine("m1");
        crate::support::busybox_tar(&manager.path("/tmp/busybox.tar"));
        manager.hoist("import /tmp/busybox.tar busybox:latest").ok();
    }

    /// Returns the version of the protocol that the cluster uses.
    fn protocol(&self) -> u32 {
        let info: serde_json::Value =
            serde_json::from_str(&self.machine("m1").hoist("info --format json").ok()).unwrap();
        serde_json::from_value(info["Swarm"]["Cluster"]["Protocol"].clone()).unwrap()
    }
}

fn addresses(names: &[&str]) -> String {
    let addresses: Vec<String> = names.iter().map(|name| format!("ssh://{ADMIN}@{name}")).collect();
    addresses.join(" ")
}
