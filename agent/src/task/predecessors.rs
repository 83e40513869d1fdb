//! Lets a task wait for a container, a name, a host port or an address that another one is giving up.

use std::net::IpAddr;

use hoist_proto::spec::{Protocol, Task, TaskState, TaskStatus};

use super::{TaskDriver, driver::NextStep};

/// Something that only one running container on a node can have.
#[derive(PartialEq)]
enum Claim<'a> {
    Port(Protocol, u16),
    Address { network: &'a str, address: IpAddr },
}

fn claims(task: &Task) -> impl Iterator<Item = Claim<'_>> {
    let container = &task.spec.container;
    let published_here = container.ports.iter().filter(|port| task.mesh().is_none() || !port.is_meshed());
    let ports = published_here.filter_map(|port| {
        let (first, last) = port.host_port?;
        (first == last && first != 0).then_some(Claim::Port(port.protocol, first))
    });
    let addresses = container.networks.iter().flat_map(|attachment| {
        let fixed = [attachment.ipv4.map(IpAddr::V4), attachment.ipv6.map(IpAddr::V6)];
        fixed.into_iter().flatten().map(|address| Claim::Address { network: &attachment.network, address })
    });
    ports.chain(addresses)
}

impl TaskDriver {
    /// Renames a container that has started beside its predecessor, once the managers have passed that one's name on.
    pub(super) async fn take_slot_name(&mut self, task: &Task) {
        if self.status.has_interim_name == task.has_interim_name {
            return;
        }

        if let Some(id) = self.status.container_id.as_ref().filter(|_| !task.has_interim_name) {
            if let Err(error) = self.machine().rename(id, task).await {
                tracing::warn!(task = %task.id, name = task.name, error, "cannot rename the task's container");
            }
            self.container = self.find_container(task).await;
        }
        self.set(TaskStatus { has_interim_name: task.has_interim_name, ..self.status.clone() });
    }

    /// Keeps a task that is wanted, whatever its state, from a container that a task taken from the node is getting rid of.
    /// Returns how to go on if it had to wait.
    pub(super) async fn wait_for_held_name(&mut self, task: &Task) -> Option<NextStep> {
        if task.desired > TaskState::Running {
            return None;
        }
        let released = self.worker.release_of_name(&task.name)?;

        tracing::debug!("waiting for a task of the same name that is no longer assigned");
        tokio::select! {
            biased;
            _ = self.desired.changed() => {}
            () = released.cancelled() => {}
        }
        Some(NextStep::Again)
    }

    /// Returns whether another task is still stopping the container of this name, which belongs to one task at a time.
    pub(super) fn is_namesake_stopping(&self, task: &Task) -> bool {
        let mut namesakes = self.worker.namesakes(task).into_iter();
        namesakes.any(|(desired, status)| desired > TaskState::Running && !status.state.is_final())
    }

    /// Returns whether a task has to stop, but the container of its name is another's by now. The last agent may not have
    /// saved that it had stopped.
    pub(super) fn has_passed_container_on(&self, task: &Task) -> bool {
        let mut namesakes = self.worker.namesakes(task).into_iter();
        task.desired == TaskState::Shutdown
            && namesakes.any(|(desired, status)| desired <= TaskState::Running && status.container_id.is_some())
    }

    /// Returns whether a task that should run has taken over this one's container. After a power cut, the saved
    /// assignments may lack that task, so it appears together with the order to stop this one.
    pub(super) fn shares_container_with_successor(&self, task: &Task) -> bool {
        let Some(own) = &self.status.container_id else { return false };

        self.worker.namesakes(task).into_iter().any(|(desired, status)| {
            desired <= TaskState::Running
                && status.state >= TaskState::Ready
                && status.container_id.as_ref() == Some(own)
        })
    }

    /// Ends a task without touching its container, which is another task's now.
    pub(super) fn give_up_container(&mut self) {
        self.container = None;
        self.status.pid = None;
        self.report(TaskState::Shutdown, "stopped");
    }

    /// Returns whether a task that is being stopped still has one of this task's ports or addresses.
    pub(super) fn waits_for_predecessor(&self, task: &Task) -> bool {
        let needed: Vec<_> = claims(task).collect();
        if needed.is_empty() {
            return false;
        }
        let is_running = |other: &Task| {
            self.worker.reports().get(&other.id).is_some_and(|status| status.state == TaskState::Running)
        };
        let known = self.worker.inner.records.lock_state();
        known.assigned.tasks.values().any(|other| {
            other.desired > TaskState::Running
                && claims(other).any(|claim| needed.contains(&claim))
                && is_running(other)
        })
    }
}
