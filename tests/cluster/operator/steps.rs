//! Carries out the steps, and repairs what they broke.

mod recovery;

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::Duration,
};

use super::{
    MANAGERS, NODES, all_kinds, checks,
    client::Client,
    plan::{Quality, Step, Target},
    project,
};
use crate::{
    data::kinds::{Release, SESSION, create_session},
    support::{CommandOutput, HOIST, disk::TestDisk, lab::TestLab, run, wait_until},
};

/// After how many seconds the operator interrupts a command, while something is broken and otherwise.
const TIMEOUT_WITH_FAULTS: &str = "5";
const TIMEOUT: &str = "90";

pub struct Operator<'a> {
    lab: &'a TestLab,
    client: &'a Client,
    disks: BTreeMap<&'static str, TestDisk>,
    unlock_keys: Vec<String>,
    last_release: u32,
    good_releases: Vec<u32>,
    release_of_kinds: Release,
    /// How many jobs and restores were requested, successfully or not.
    submissions: u32,
    round: Round,
}

/// What has happened since the last repair.
#[derive(Default)]
struct Round {
    /// The nodes of the database and the writer at the beginning.
    homes: BTreeMap<&'static str, &'static str>,
    database_runs: usize,
    has_faults: bool,
    /// The volumes whose move was requested, each with a service that follows it.
    moved: BTreeMap<String, String>,
    off: BTreeSet<&'static str>,
    drained: BTreeSet<&'static str>,
    /// The nodes whose containers had a reason to stop.
    interrupted: BTreeSet<&'static str>,
    /// The numbers of the acknowledged jobs, and the names of their traces.
    jobs: Vec<String>,
    job_traces: Vec<String>,
}

impl<'a> Operator<'a> {
    /// Brings the first release up.
    pub fn deploy(lab: &'a TestLab, client: &'a Client) -> Self {
        let mut operator = Self {
            lab,
            client,
            disks: project::give_disks(lab),
            unlock_keys: Vec::new(),
            last_release: 1,
            good_releases: vec![1],
            release_of_kinds: Release::default(),
            submissions: 0,
            round: Round::default(),
        };
        operator.reconnect();
        operator.up(MANAGERS[0], 1, Quality::Good).ok();
        all_kinds::save_images(lab);
        operator.update_all_kinds(false, MANAGERS[0]).ok();
        operator.manage(&create_session(lab.traces()).split(' ').collect::<Vec<_>>()).ok();

        operator
            .manage(&["backup", "target", "add", "offsite", &lab.path().join("offsite").display().to_string()])
            .ok();
        operator.wait_for(|| checks::converged(lab, &[]));
        operator.wait_until_all_kinds_write();
        operator.begin_round();
        operator
    }

    /// Takes a step; returns the error of a command that was allowed to fail.
    pub fn take(&mut self, step: Step) -> Option<String> {
        let (done, may_fail) = match step {
            Step::Up { on } => (self.up(on, *self.good_releases.last().unwrap(), Quality::Good), false),
            Step::Release { quality, on } => (self.release(quality, on), quality != Quality::Good),
            // There may be no earlier release.
            Step::Rollback => (self.manage(&["service", "rollback", "-q", "shop_web"]), true),
            Step::RollbackProject => (self.roll_project_back(), true),
            // A prune may have removed the image from the managers.
            Step::PullEverywhere => (self.manage(&["pull", "--nodes", "all", "busybox"]), true),
            Step::Scale(replicas) => (self.manage(&["service", "scale", "-d", &format!("shop_web={replicas}")]), false),
            Step::Drain(target) => (self.drain(self.node(target)), false),
            Step::Prune(target) => (self.prune(self.node(target)), false),
            Step::Job(target) => (self.job(self.node(target)), false),
            Step::BackupJob => (self.submit(&["-v", "shop_data:/data:ro"], &["/trace/check-volume", "a job"]), false),
            // It is refused on nodes that do not have the volume.
            Step::BackupContainer(target) => (self.backup_container(self.node(target)), true),
            // They are refused while a job starts or uses the volume.
            Step::BackUpAndRestore => (self.back_up_and_restore(), true),
            Step::MoveDatabase(target) => (self.move_database(self.node(target)), true),
            Step::MoveKind { service, to } => (self.move_kind(service, self.node(to)), true),
            Step::UpdateAllKinds { starts_first, on } => (self.update_all_kinds(starts_first, on), false),
            Step::StopSession => (self.manage(&["session", "stop", SESSION]), false),
            Step::Rejoin(node) => (self.rejoin(node), false),
            Step::RotateRoot => (self.manage(&["swarm", "ca", "--rotate", "--detach"]), false),
            Step::Recover(recovery) => {
                self.recover(recovery);
                return None;
            }
            Step::WaitSeconds(seconds) => {
                thread::sleep(Duration::from_secs(seconds));
                return None;
            }
            fault => {
                self.cause(fault);
                return None;
            }
        };
        let error = format!("exit code {}: {}", done.code, done.stderr.trim().lines().next_back().unwrap_or_default());
        assert!(done.code == 0 || may_fail || self.round.has_faults, "the command failed: {done:?}");
        (done.code != 0).then_some(error)
    }

    fn cause(&mut self, fault: Step) {
        self.round.has_faults = true;
        match fault {
            Step::StopDaemon(target) => self.switch_off("stop", self.node(target)),
            Step::PowerCut(target) => self.switch_off("kill", self.node(target)),
            Step::RestartDaemon(target) => self.restart("stop", &[self.node(target)]),
            Step::Reboot(target) => self.restart("kill", &[self.node(target)]),
            Step::RebootAll => self.restart("kill", &NODES),
            Step::Disconnect(target) => drop(self.lab.lab(&["cut", self.node(target)]).ok()),
            Step::DisconnectFromManagers(target) => {
                let node = self.node(target);
                for manager in MANAGERS.into_iter().filter(|manager| *manager != node) {
                    self.lab.lab(&["cut", node, "--from", manager]).ok();
                }
            }
            other => unreachable!("{other:?} is not a fault"),
        }
    }

    fn switch_off(&mut self, how: &str, node: &'static str) {
        if !self.round.off.insert(node) {
            return;
        }

        if how == "kill" {
            self.lab.cut_power(node, &self.disks[node]);
            self.round.interrupted.insert(node);
        } else {
            self.lab.lab(&[how, node]).ok();
        }
    }

    fn restart(&mut self, how: &str, nodes: &[&'static str]) {
        nodes.iter().for_each(|node| self.switch_off(how, node));
        self.lab.lab(&[&["start"], nodes].concat()).ok();
        self.round.off.retain(|node| !nodes.contains(node));
    }

    /// Ends all faults and drains, and checks that the cluster recovers by itself.
    pub fn repair(&mut self) {
        self.reconnect();
        for node in std::mem::take(&mut self.round.drained) {
            self.wait_for(|| succeeded(self.manage(&["node", "update", "--availability", "active", node])));
        }
        for (volume, service) in &self.round.moved {
            self.wait_for(|| self.has_settled(volume, service));
        }
        self.wait_for(|| checks::converged(self.lab, &self.round.jobs));
        self.wait_until_all_kinds_write();

        if !self.round.interrupted.contains(self.round.homes["db"]) {
            let runs = checks::runs(self.lab, "db").len();
            assert_eq!(runs, self.round.database_runs, "the database was restarted without a reason");
        }
        for name in self.round.job_traces.iter().filter(|_| self.round.interrupted.is_empty()) {
            let counts = (checks::runs(self.lab, name).len(), checks::completions(self.lab, name));
            assert_eq!(counts, (1, 1), "how often {name} started and finished");
        }
        self.begin_round();
    }

    fn reconnect(&mut self) {
        self.lab.lab(&["heal"]).ok();
        for node in std::mem::take(&mut self.round.off) {
            self.lab.lab(&["start", node]).ok();
        }
        self.wait_for(|| self.reinstate_managers());
    }

    fn begin_round(&mut self) {
        let home = |service: &'static str| {
            let nodes = checks::reported_nodes(self.lab, &format!("shop_{service}"));
            (service, NODES.into_iter().find(|node| nodes == [*node]).expect("the service has one task"))
        };
        let homes = BTreeMap::from(["db", "writer"].map(home));
        self.round = Round { homes, database_runs: checks::runs(self.lab, "db").len(), ..Round::default() };
    }

    fn wait_for(&self, mut check: impl FnMut() -> Result<(), String>) {
        let mut result = Ok(());
        wait_until(|| {
            result = check();
            result.is_ok()
        });
        if let Err(why) = result {
            checks::assert_safe(self.lab, self.client);
            let services = self.manage(&["service", "ls", "-q"]).stdout;
            let list: Vec<&str> = ["service", "ps", "--no-trunc"].into_iter().chain(services.lines()).collect();
            let tasks = self.manage(&list);
            panic!("the cluster does not converge: {why}\n{}{}", tasks.stdout, checks::way_to_database(self.lab));
        }
    }

    fn wait_until_all_kinds_write(&self) {
        let mut watch = all_kinds::watch_rows(self.lab, &self.release_of_kinds);
        self.wait_for(|| {
            // A session stays stopped after its machine has gone down.
            succeeded(self.manage(&["session", "start", SESSION]))?;
            let silent = watch.silent();
            if silent.is_empty() { Ok(()) } else { Err(format!("{silent:?} do not write")) }
        });
    }

    fn node(&self, target: Target) -> &'static str {
        match target {
            Target::Node(node) => node,
            Target::NodeOf(service) => self.round.homes[service],
        }
    }

    fn on(&self, node: &str, words: &[&str]) -> CommandOutput {
        let timeout = if self.round.has_faults { TIMEOUT_WITH_FAULTS } else { TIMEOUT };
        run(self.lab.command("timeout").args(["-k1", timeout, HOIST, "-c", &format!("lab-{node}")]).args(words))
    }

    /// Runs a command on a manager whose daemon is running, if there is one.
    fn manage(&self, words: &[&str]) -> CommandOutput {
        self.on(self.manager(), words)
    }

    fn manager(&self) -> &'static str {
        MANAGERS.into_iter().find(|node| !self.round.off.contains(node)).unwrap_or(MANAGERS[0])
    }

    fn release(&mut self, quality: Quality, on: &str) -> CommandOutput {
        self.last_release += 1;
        if quality == Quality::Good {
            self.good_releases.push(self.last_release);
        }
        self.up(on, self.last_release, quality)
    }

    fn up(&self, on: &str, release: u32, quality: Quality) -> CommandOutput {
        project::write_release(self.lab, release, quality);
        self.on(on, &["load", "-i", "busybox.tar"]);
        let image = format!("web:{release}");
        if self.on(on, &["image", "inspect", &image]).code != 0 {
            self.on(on, &["import", "-c", &format!("LABEL release={release}"), "root.tar", &image]);
        }
        self.on(on, &["compose", "-f", &project::compose_file(self.lab), "up", "-d"])
    }

    fn update_all_kinds(&mut self, starts_first: bool, on: &str) -> CommandOutput {
        self.release_of_kinds.number += 1;
        self.release_of_kinds.starts_first = starts_first;
        let file = all_kinds::write_release(self.lab, &self.release_of_kinds);

        self.on(on, &["load", "-i", all_kinds::IMAGES]);
        self.on(on, &["compose", "-f", &file, "up", "-d"])
    }

    /// Returns to the newest revision of a good release before the present one.
    fn roll_project_back(&self) -> CommandOutput {
        let history = self.manage(&["compose", "-p", "shop", "history", "--format", "{{.Revision}} {{.Images.web}}"]);
        let mut earlier = history.stdout.lines().rev().skip(1).filter_map(|line| line.split_once(" web:"));
        match earlier.find(|(_, release)| release.parse().is_ok_and(|release| self.good_releases.contains(&release))) {
            Some((revision, _)) => self.manage(&["compose", "-p", "shop", "rollback", revision]),
            None => history,
        }
    }

    fn drain(&mut self, node: &'static str) -> CommandOutput {
        let done = self.manage(&["node", "update", "--availability", "drain", node]);
        // From now on, tasks may have nowhere to run.
        self.round.has_faults = true;
        self.round.drained.insert(node);
        self.round.interrupted.insert(node);
        done
    }

    fn prune(&self, node: &str) -> CommandOutput {
        self.on(node, &["system", "prune", "--all", "--force"]);
        self.on(node, &["volume", "prune", "--all", "--force"])
    }

    /// Submits a job for a node, and gives it a moment to start.
    fn job(&mut self, node: &str) -> CommandOutput {
        self.submissions += 1;
        let name = format!("job{}", self.submissions);
        // It can also run on a manager, so that a second attempt would have somewhere to go.
        let avoided = NODES.into_iter().filter(|other| *other != node && *other != MANAGERS[2]);
        let flags: Vec<String> = avoided.map(|other| format!("--constraint=node.hostname!={other}")).collect();
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let done = self.submit(&flags, &["/trace/beat", &name, "32"]);
        if done.code == 0 {
            self.round.job_traces.push(name);
            thread::sleep(Duration::from_secs(1));
        }
        done
    }

    fn submit(&mut self, flags: &[&str], script: &[&str]) -> CommandOutput {
        self.manage(&["load", "-i", "busybox.tar"]);
        let traces = format!("--volume={}:/trace", project::traces(self.lab).display());
        let submit = ["job", "submit", "--init", "--cpus=0.1", &traces];
        let done = self.manage(&[&submit, flags, &["busybox", "sh"], script].concat());
        self.round.jobs.extend((done.code == 0).then(|| done.stdout.trim().to_owned()));
        done
    }

    fn move_database(&mut self, node: &'static str) -> CommandOutput {
        self.round.moved.insert("shop_data".into(), "shop_db".into());
        self.round.interrupted.insert(self.round.homes["db"]);
        self.manage(&["volume", "move", "shop_data", node])
    }

    fn move_kind(&mut self, service: &str, node: &str) -> CommandOutput {
        let data = self.manage(&["compose", "-p", all_kinds::PROJECT, "data", "--format", "{{.Service}} {{.Source}}"]);
        let Some(volume) = data.stdout.lines().find_map(|line| line.strip_prefix(&format!("{service} "))) else {
            return data;
        };

        self.round.moved.insert(volume.to_owned(), format!("{}_{service}", all_kinds::PROJECT));
        self.manage(&["volume", "move", volume, node])
    }

    /// A move goes on after its command was interrupted.
    fn has_settled(&self, volume: &str, service: &str) -> Result<(), String> {
        let node = checks::reported_nodes(self.lab, service).pop().ok_or(format!("{service} does not run"))?;
        let why = self.manage(&["volume", "move", volume, &node]).stderr;
        if why.contains("there already") { Ok(()) } else { Err(why) }
    }

    fn back_up_and_restore(&mut self) -> CommandOutput {
        let (rows, stored) = (self.client.acknowledged(), self.manage(&["backup", "run", "shop_data"]));
        if stored.code != 0 {
            return stored;
        }
        self.submissions += 1;
        let name = format!("copy{}", self.submissions);
        let restored = self.manage(&["backup", "restore", "shop_data", "--as", &name]);
        if restored.code == 0 {
            checks::assert_restored(self.lab, &name, &rows);
        }
        restored
    }

    fn backup_container(&self, node: &str) -> CommandOutput {
        self.on(node, &["load", "-i", "busybox.tar"]);
        let traces = format!("--volume={}:/trace", project::traces(self.lab).display());
        let run = ["run", "--rm", "--pull=never", "--volume=shop_data:/data:ro", &traces, "busybox"];
        self.on(node, &[&run[..], &["sh", "/trace/check-volume", "a container"]].concat())
    }

    /// Lets a worker leave the cluster and join it again, and removes the node that it was.
    fn rejoin(&mut self, node: &'static str) -> CommandOutput {
        self.reconnect();
        let lab = self.lab;
        let former = lab.on(node, &["info", "-f", "{{.Swarm.NodeID}}"]).ok();
        let token = lab.on(MANAGERS[0], &["swarm", "join-token", "-q", "worker"]).ok();
        lab.on(node, &["swarm", "leave", "--force"]).ok();
        let joined = lab.on(node, &["swarm", "join", "--token", token.trim(), "10.213.0.1:2377"]);
        self.wait_for(|| succeeded(self.manage(&["node", "rm", former.trim()])));
        self.round.interrupted.insert(node);
        joined
    }
}

fn succeeded(done: CommandOutput) -> Result<(), String> {
    if done.code == 0 { Ok(()) } else { Err(done.stderr) }
}
