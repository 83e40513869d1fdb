//! Queries that change nothing: inspect, list, wait, stats, top.

mod cursor;

use std::collections::HashMap;
use std::sync::Arc;

use hoist_network::NetworkConnections;
use hoist_proto::{id::ExecId, spec::NetworkMode};
use hoist_runtime::cgroup::{Cgroup, CgroupError, CgroupPath};
use hoist_toolbox::blocking;

use crate::container::{ContainerCell, ContainerHandle};
use crate::inner::EngineInner;
use crate::lifecycle::mounts;
use crate::model::{
    Container, ContainerRunState, ContainerStats, ContainerStatus, ProcessTable, WaitCondition, WaitResult,
};
use crate::record::ContainerRecord;
use crate::{EngineError, Result, observe};
pub use cursor::{ContainerCursor, FinishedJobs};

/// A container's record and state at one moment.
struct ContainerView {
    record: Arc<ContainerRecord>,
    state: ContainerRunState,
    execs: Vec<ExecId>,
}

impl ContainerView {
    fn of(cell: &ContainerCell) -> Self {
        Self { record: cell.record.clone(), state: cell.state.clone(), execs: cell.execs.clone() }
    }
}

impl EngineInner {
    pub(crate) async fn inspect(&self, handle: &ContainerHandle) -> Container {
        let seen = ContainerView::of(&handle.cell());
        let ids = if seen.state.status.is_up() { vec![handle.id.to_string()] } else { Vec::new() };
        let connections = self.connections(ids).await.remove(handle.id.as_str());
        self.describe(handle, seen, connections.unwrap_or_default())
    }

    /// Returns the network connections of containers, by id. One call serves all: each may wait for containers that are
    /// being connected.
    async fn connections(&self, containers: Vec<String>) -> HashMap<String, NetworkConnections> {
        if containers.is_empty() {
            return HashMap::new();
        }
        let found = self.options.networks.connections(containers.clone()).await;
        containers.into_iter().zip(found).collect()
    }

    fn describe(&self, handle: &ContainerHandle, seen: ContainerView, connections: NetworkConnections) -> Container {
        let ContainerView { record, state, execs } = seen;
        let NetworkConnections { endpoints, ports, sandbox } = connections;
        Container {
            id: handle.id.clone(),
            name: record.name.clone(),
            created: record.created,
            spec: record.spec.clone(),
            image_id: record.image_id.clone(),
            mounted_images: record.mounted_images().collect(),
            effective: record.effective.clone(),
            state,
            mounts: mounts::mount_points(self, &record),
            sandbox: sandbox.filter(|_| !endpoints.is_empty()),
            endpoints,
            ports,
            paths: handle.paths(),
            execs,
            platform: record.platform.clone(),
            selinux: self.selinux.displayed_labels(record.selinux.as_ref(), &record.spec.security.selinux),
        }
    }

    pub(crate) async fn wait(&self, name: &str, condition: WaitCondition) -> Result<WaitResult> {
        let handle = self.registry.find(name)?;
        let exits = handle.cell().exits;
        let found = handle.wait_until(|cell| {
            let done = match condition {
                // Includes the end of a run that is followed by a restart, as in Docker.
                WaitCondition::NotRunning => {
                    !cell.state.status.is_up() && cell.state.status != ContainerStatus::Restarting || cell.exits > exits
                }
                WaitCondition::NextExit => cell.exits > exits || cell.removed,
                WaitCondition::Removed => cell.gone || cell.state.status == ContainerStatus::Dead,
            };
            // A caller that waits for the removal only gets errors that prevent the removal, not that of an earlier
            // failed start.
            let removed = condition == WaitCondition::Removed && cell.state.status != ContainerStatus::Dead;
            let error = if removed { String::new() } else { cell.state.error.clone() };
            // The container was removed while the caller waited for something else.
            (done || cell.gone).then(|| WaitResult { exit_code: cell.state.exit_code.unwrap_or(0), error })
        });
        Ok(found.await)
    }

    pub(crate) async fn stats(&self, name: &str) -> Result<Option<ContainerStats>> {
        let handle = self.registry.find(name)?;
        let (pid, record) = {
            let cell = handle.cell();
            (cell.state.pid, cell.record.clone())
        };
        let Some(pid) = pid else { return Ok(None) };
        let path = self.cgroup_path(&record);
        let own_network = matches!(record.spec.network_mode, NetworkMode::Networks | NetworkMode::None);
        let now = self.options.clock.now();
        let read = move || observe::stats(&Cgroup::open(&CgroupPath::new(path)?)?, pid, own_network, now);
        let stats = blocking(read).await;
        // The container may have exited while it was measured.
        if handle.cell().state.pid != Some(pid) { Ok(None) } else { stats.map(Some) }
    }

    pub(crate) async fn top(&self, name: &str, columns: &str) -> Result<ProcessTable> {
        let handle = self.registry.find(name)?;
        let (status, pid) = (handle.status(), handle.cell().state.pid);
        let Some(pid) = pid.filter(|_| status.is_up()) else {
            return Err(EngineError::Conflict(format!("container {name} is not running")));
        };
        let path = self.cgroup_path(&handle.record());
        let list = move || -> std::result::Result<Vec<i32>, CgroupError> {
            let cgroup = Cgroup::open(&CgroupPath::new(path)?)?;
            if cgroup.is_absent() { Ok(hoist_runtime::pids_in_same_namespace(pid)) } else { cgroup.procs() }
        };
        let pids = blocking(list).await?;
        let record = handle.record();
        // An init that could not execute its program has no room for the command in its command line.
        let init = record.has_init().then(|| {
            let command = [&record.effective.entrypoint[..], &record.effective.command].concat();
            (pid, format!("init -- {}", command.join(" ")))
        });
        let top = observe::top(&pids, init, columns, self.options.clock.now())?;
        self.publish(&handle, "top", &[]);
        Ok(top)
    }
}
