//! The steps that change who manages the cluster, with which keys and at which addresses, and those that restore.

use super::{Operator, succeeded};
use crate::{
    operator::{MANAGERS, NODES, all_kinds, checks, client, plan::Recovery},
    support::{CommandOutput, HOIST, run},
};

impl Operator<'_> {
    pub(super) fn recover(&mut self, recovery: Recovery) {
        match recovery {
            Recovery::ForceNewCluster(manager) => self.force_new_cluster(manager),
            Recovery::RestoreSnapshot(manager) => self.restore_snapshot(manager),
            Recovery::RestoreInPlace(service) => self.restore_in_place(service),
            Recovery::SwitchLock => self.switch_lock(),
            Recovery::Demote(manager) => self.demote(manager),
            Recovery::ChangeAddress(target) => self.change_address(self.node(target)),
        }
    }

    /// They return with the next repair, or with any reboot before that.
    fn lose_managers_but(&mut self, survivor: &str) {
        for manager in MANAGERS.into_iter().filter(|manager| *manager != survivor) {
            self.switch_off("kill", manager);
        }
    }

    fn force_new_cluster(&mut self, manager: &str) {
        self.reconnect();
        self.lose_managers_but(manager);
        self.lab.on(manager, &["swarm", "init", "--force-new-cluster"]).ok();
        self.round.has_faults = true;
    }

    fn restore_snapshot(&mut self, manager: &'static str) {
        self.repair();
        let former = self.on(manager, &["info", "-f", "{{.Swarm.NodeID}}"]).ok();
        let key = self.on(manager, &["swarm", "snapshot", "save", "--quiet", "snapshot"]).ok();
        self.update_all_kinds(false, manager).ok();

        self.lose_managers_but(manager);
        self.on(manager, &["swarm", "leave", "--force"]).ok();
        self.with_input(manager, "swarm snapshot restore snapshot", &key).ok();
        self.wait_for(|| succeeded(self.on(manager, &["node", "rm", former.trim()])));

        self.round.interrupted.insert(manager);
        self.round.has_faults = true;
    }

    /// The writers check that they find every row again.
    fn restore_in_place(&mut self, service: &str) {
        self.repair();
        let name = format!("{}_{service}", all_kinds::PROJECT);

        self.manage(&["compose", "-p", all_kinds::PROJECT, "stop", service]).ok();
        self.manage(&["backup", "run", &name]).ok();
        self.manage(&["backup", "restore", &name]).ok();
        self.manage(&["compose", "-p", all_kinds::PROJECT, "start", service]).ok();
    }

    fn switch_lock(&mut self) {
        self.reconnect();
        let ask = |words: &[&str]| self.lab.on(MANAGERS[0], words).ok();
        let is_locked = ask(&["info", "-f", "{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}"]) == "true\n";

        ask(&["swarm", "update", &format!("--autolock={}", !is_locked)]);
        if !is_locked {
            self.unlock_keys.push(ask(&["swarm", "unlock-key", "-q"]));
        }
    }

    fn demote(&mut self, manager: &str) {
        self.reconnect();
        self.lab.on(manager, &["node", "demote", manager]).ok();
        self.round.has_faults = true;
    }

    /// The lab disconnects machines by their first addresses, so the node gets its own back in the end.
    fn change_address(&mut self, node: &str) {
        self.repair();
        let index = NODES.iter().position(|other| *other == node).unwrap();

        for address in [41, 1].map(|first| format!("10.213.0.{}", first + index)) {
            self.lab.change_address(node, &address);
            self.wait_for(|| {
                checks::all_nodes_ready(self.lab)?;
                let known = self.manage(&["node", "inspect", "-f", "{{.Status.Addr}}", node]).stdout;
                let answers = (0..NODES.len()).all(|other| other == index || client::send(self.lab, other, 0));
                (known.trim() == address && answers).then_some(()).ok_or(format!("{node} is not reached at {address}"))
            });
        }
        self.round.has_faults = true;
    }

    /// Does what only a person can: enters keys, and promotes former managers. Says what is still missing.
    pub(super) fn reinstate_managers(&self) -> Result<(), String> {
        let info = |node: &str, field: &str| self.on(node, &["info", "-f", &format!("{{{{.Swarm.{field}}}}}")]).stdout;

        for manager in MANAGERS.into_iter().filter(|manager| info(manager, "LocalNodeState") == "locked\n") {
            // One that was off when the key changed has an earlier one.
            let fits = |key: &String| self.with_input(manager, "swarm unlock", key).code == 0;
            assert!(self.unlock_keys.iter().rev().any(fits), "no key unlocks {manager}");
        }

        let (acting, former): (Vec<&str>, _) =
            MANAGERS.iter().partition(|node| info(node, "ControlAvailable") == "true\n");
        if let Some(manager) = acting.first().filter(|_| !former.is_empty()) {
            self.on(manager, &[&["node", "promote"], &former[..]].concat());
        }

        checks::all_nodes_ready(self.lab)?;
        let is_rotating = info(MANAGERS[0], "Cluster.RootRotationInProgress") != "false\n";
        if is_rotating { Err("the rotation has not ended".into()) } else { Ok(()) }
    }

    fn with_input(&self, node: &str, line: &str, input: &str) -> CommandOutput {
        run(self.lab.command("sh").args(["-c", &format!("echo $1 | \"$0\" -c lab-{node} {line}"), HOIST, input]))
    }
}
