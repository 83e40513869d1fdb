//! A lab that runs every kind of data, and whose machines each have their own `host` directory.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader},
    ops::Deref,
    process::{Child, Stdio},
};

use super::{
    kinds::{KINDS, Kind, Release, SESSION, SESSION_TRACE, compose_file, create_session},
    writers::{self, IMPORT_IMAGES, RowWatch},
};
use crate::support::{
    CommandOutput, HOIST, disk::TestDisk, lab::TestLab, lab_registry::LabRegistry, observed, run, shop::ShopLab,
    wait_until,
};

/// Holds a mount namespace without the mounts of other tests, which it would keep busy.
const MACHINE_MOUNTS: &str = r#"awk -v own="$0/" '$5 ~ "^/tmp/" && index($5, own) != 1 { print $5 }' /proc/self/mountinfo |
    sort -r | xargs -r umount -l 2>/dev/null
mount --bind "$0/disks/$1" "$0/host" && echo ready && exec cat"#;

pub struct World {
    // The fields are dropped in this order.
    mount_namespaces: BTreeMap<&'static str, Child>,
    _shared: TestDisk,
    shop: ShopLab,
    pub machines: &'static [&'static str],
    /// The machine on which the data is at first.
    pub home: &'static str,
    pub release: Release,
}

impl Deref for World {
    type Target = ShopLab;

    fn deref(&self) -> &ShopLab {
        &self.shop
    }
}

impl World {
    pub fn on_one_machine() -> Self {
        let mut world = Self::prepare(&["m1"], "m1");
        world.deploy();
        world.work_in_session();
        world.assert_all_write();
        world
    }

    /// All data is on `w1`, and the scheduler would prefer the two other machines, which are idle.
    pub fn on_three_machines() -> Self {
        let mut world = Self::prepare(&["m1", "w1", "w2"], "w1");
        world.m1("swarm init --advertise-addr 10.213.0.1").ok();
        for worker in ["w1", "w2"] {
            world.join(worker);
        }

        world.shell("m1", "for node in m1 w2; do hoist node update --availability pause $node; done").ok();
        world.deploy();
        world.work_in_session();
        world.shell("m1", "for node in m1 w2; do hoist node update --availability active $node; done").ok();
        world.assert_all_write();
        world
    }

    fn prepare(machines: &'static [&'static str], home: &'static str) -> Self {
        let workers = (machines.len() - 1).to_string();
        let flags = ["--managers", "1", "--workers", &workers, "--no-swarm"];
        let shop = ShopLab::in_lab(TestLab::with_config(&LabRegistry::daemon_config(), &flags));
        shop.shell("m1", "mkdir host shared").ok();
        writers::build_archive(&shop);

        let shared = TestDisk::fuse(&shop.path().join("shared"));
        let mount_namespaces = machines.iter().map(|machine| (*machine, own_mounts(&shop, machine))).collect();
        let world = Self { mount_namespaces, _shared: shared, shop, machines, home, release: Release::default() };

        for machine in machines {
            world.lab(&["stop", machine]).ok();
            world.power("start", machine);
        }
        world.import_images("m1");
        world
    }

    pub fn import_images(&self, machine: &str) {
        self.shell(machine, IMPORT_IMAGES).ok();
    }

    /// Leaves a stopped session, whose files only its container has.
    fn work_in_session(&self) {
        self.succeeds(&create_session(self.traces()));
        self.assert_traces_grow([SESSION_TRACE.to_owned()]);
        self.succeeds(&format!("session stop {SESSION}"));
    }

    #[track_caller]
    pub fn assert_session_continues(&self) {
        self.succeeds(&format!("session start {SESSION}"));
        self.assert_traces_grow([SESSION_TRACE.to_owned()]);
    }

    /// Runs a script among a machine's mounts, with the lab's directory as `$0`.
    pub fn among_mounts(&self, machine: &str, script: &str) {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.mount_namespaces[machine].id());
        run(self.command("nsenter").args([&namespace, "sh", "-ec", script]).arg(self.path())).ok();
    }

    /// Runs `hoist lab start`, `stop` or `kill`.
    pub fn power(&self, verb: &str, machine: &str) {
        self.among_mounts(machine, &format!("'{HOIST}' lab {verb} {machine}"));
    }

    pub fn write_file(&self) {
        self.write("compose.yaml", &compose_file(&self.release, self.path(), self.traces()));
    }

    /// Runs `up` with a new release, and returns its messages.
    #[track_caller]
    pub fn deploy(&mut self) -> String {
        self.release.number += 1;
        self.write_file();
        self.succeeds("up -d --remove-orphans")
    }

    /// Runs a command on `m1`, and returns its messages.
    #[track_caller]
    pub fn succeeds(&self, line: &str) -> String {
        let done: CommandOutput = self.m1(line);
        self.assert_safe();
        assert_eq!(done.code, 0, "{line}: {}", done.stderr);
        done.stderr
    }

    pub fn is_cluster(&self) -> bool {
        self.machines.len() > 1
    }

    fn violations(&self) -> String {
        writers::violations(self)
    }

    /// Checks that no writer has missed a row or met another one.
    #[track_caller]
    pub fn assert_safe(&self) {
        assert_eq!(self.violations(), "");
    }

    /// Waits until the writers of these kinds acknowledge more rows.
    #[track_caller]
    pub fn assert_write(&self, is_chosen: impl Fn(&Kind) -> bool) {
        let chosen = KINDS.iter().filter(|kind| is_chosen(kind));
        self.assert_traces_grow(chosen.flat_map(|kind| kind.traces(&self.release, self.machines)));
    }

    #[track_caller]
    fn assert_traces_grow(&self, traces: impl IntoIterator<Item = String>) {
        let mut watch = RowWatch::begin(self, traces);
        wait_until(|| observed(&watch.silent()).is_empty() || !self.violations().is_empty());
        self.assert_safe();

        let silent = watch.silent();
        assert!(silent.is_empty(), "{silent:?} do not write:\n{}", self.describe_writers(&silent));
    }

    #[track_caller]
    pub fn assert_all_write(&self) {
        self.assert_write(|_| true);
    }

    /// Lists tasks and containers, first those of these traces: the summary of a run shows only a message's beginning.
    fn describe_writers(&self, traces: &[String]) -> String {
        let script = "hoist service ps --no-trunc $(hoist service ls -q) || true; hoist compose ps -a";
        let listed = self.shell("m1", script).stdout;
        let services: Vec<&str> = traces.iter().filter_map(|trace| trace.split(['-', '@']).next()).collect();

        let mut lines: Vec<&str> = listed.lines().collect();
        lines.sort_by_key(|line| !services.iter().any(|service| line.contains(service)));
        lines.join("\n")
    }

    /// Waits until every service with data on one machine is held back, for a reason with this text.
    #[track_caller]
    pub fn assert_tied_wait(&self, reason: &str) {
        for kind in KINDS.iter().filter(|kind| kind.is_tied()) {
            let errors = format!("service ps --no-trunc --format {{{{.Error}}}} shop_{}", kind.service);
            let is_explained = wait_until(|| !self.violations().is_empty() || self.m1(&errors).stdout.contains(reason));
            self.assert_safe();
            assert!(is_explained, "{} does not say {reason:?}", kind.service);
        }
    }

    #[track_caller]
    pub fn assert_stateless_fails_over(&self) {
        assert!(wait_until(|| self.nodes_of("shop_stateless").iter().any(|node| node != self.home)));
    }
}

fn own_mounts(lab: &TestLab, machine: &str) -> Child {
    for directory in ["relative", "absolute"] {
        fs::create_dir_all(lab.path().join("disks").join(machine).join(directory)).unwrap();
    }

    let mut command = lab.command("unshare");
    command.args(["--mount", "sh", "-c", MACHINE_MOUNTS]).arg(lab.path()).arg(machine);

    let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "ready\n");
    holder
}

impl Drop for World {
    fn drop(&mut self) {
        crate::support::logs::keep_lab_if_failed(&self.path().join("r"));
        for (machine, mut holder) in std::mem::take(&mut self.mount_namespaces) {
            let namespace = format!("--mount=/proc/{}/ns/mnt", holder.id());
            run(self.command("nsenter").args([&namespace, HOIST, "lab", "kill", machine]));
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}
