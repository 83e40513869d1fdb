//! Measures all containers in one pass, for metrics and charts.

use hoist_proto::{clock::Timestamp, id::ContainerId, label, spec::NetworkMode};
use hoist_runtime::cgroup::{Cgroup, CgroupPath, CgroupStats, MemoryStats};
use hoist_toolbox::blocking;

use super::Engine;
use crate::{container::ContainerHandle, inner::EngineInner, observe};

/// What a container is, and what it has used.
#[derive(Debug, Clone)]
pub struct ContainerUsage {
    pub id: ContainerId,
    pub name: String,
    pub image: String,
    pub project: Option<String>,
    /// The service's name in the compose file.
    pub compose_service: Option<String>,
    /// The service's name in the cluster.
    pub cluster_service: Option<String>,
    pub is_job: bool,
    /// Counts across restarts, because the kill that matters most also removes the cgroup with its counter.
    pub oom_events: u64,
    /// `None` if it is not running.
    pub run: Option<RunUsage>,
}

/// The counters of a container's current run. What cannot be measured is `None`, as without cgroups.
#[derive(Debug, Clone, Default)]
pub struct RunUsage {
    pub started: Option<Timestamp>,
    pub cpu_nanos: Option<u64>,
    pub throttled_nanos: Option<u64>,
    pub memory: Option<u64>,
    /// The memory without the page cache that the kernel reclaims first.
    pub working_set: Option<u64>,
    pub memory_limit: Option<u64>,
    pub received: Option<u64>,
    pub sent: Option<u64>,
    pub read: Option<u64>,
    pub written: Option<u64>,
}

impl Engine {
    /// Measures the running containers, and lists those that have run out of memory too.
    ///
    /// It takes no lock that a start or a network holds, and reads nothing about the machine.
    #[hoist_toolbox::boxed]
    pub async fn usage(&self) -> Vec<ContainerUsage> {
        let inner = self.inner.clone();
        blocking(move || inner.registry.loaded().iter().filter_map(|handle| measure(&inner, handle)).collect()).await
    }
}

fn measure(engine: &EngineInner, handle: &ContainerHandle) -> Option<ContainerUsage> {
    let cell = handle.cell();
    if !cell.is_reported() {
        return None;
    }

    let record = cell.record.clone();
    let pid = cell.state.pid;
    let started = cell.state.started_at;
    let mut oom_events = cell.oom_events.max(cell.state.oom_killed.into());
    drop(cell);

    let run = pid.and_then(|pid| {
        // The cgroup is gone if the container has just exited.
        let path = CgroupPath::new(engine.cgroup_path(&record)).ok()?;
        let stats = Cgroup::open(&path).ok()?.stats().ok()?;
        oom_events = oom_events.max(stats.memory.oom_kills);

        let mut run = RunUsage { started, ..cgroup_usage(&stats) };
        if matches!(record.spec.network_mode, NetworkMode::Networks | NetworkMode::None) {
            let interfaces = observe::interfaces(&fs_err::read_to_string(format!("/proc/{pid}/net/dev")).ok()?);
            run.received = Some(interfaces.values().map(|interface| interface.rx_bytes).sum());
            run.sent = Some(interfaces.values().map(|interface| interface.tx_bytes).sum());
        }
        Some(run)
    });
    if run.is_none() && oom_events == 0 {
        return None;
    }

    // A job's labels come from its user and its image, and must not add its load to a project.
    let is_job = record.spec.labels.contains_key(label::JOB);
    let owner = |name: &str| record.effective.labels.get(name).filter(|_| !is_job).cloned();
    Some(ContainerUsage {
        id: handle.id.clone(),
        name: record.name.to_string(),
        image: record.spec.image.clone(),
        project: owner(label::PROJECT),
        compose_service: owner(label::SERVICE),
        cluster_service: owner("com.docker.swarm.service.name"),
        is_job,
        oom_events,
        run,
    })
}

fn cgroup_usage(stats: &CgroupStats) -> RunUsage {
    // A missing controller reads as zero, which no process that has started can have.
    let has_cpu = stats.cpu.usage > 0;
    let has_memory = !stats.memory.stat.is_empty();
    let disks = &stats.blkio.devices;

    RunUsage {
        cpu_nanos: has_cpu.then_some(stats.cpu.usage),
        throttled_nanos: has_cpu.then_some(stats.cpu.throttled),
        memory: has_memory.then_some(stats.memory.usage),
        working_set: has_memory.then(|| working_set(&stats.memory)),
        memory_limit: stats.memory.limit,
        read: has_cpu.then(|| disks.iter().map(|disk| disk.read_bytes).sum()),
        written: has_cpu.then(|| disks.iter().map(|disk| disk.write_bytes).sum()),
        ..RunUsage::default()
    }
}

/// Computes what `hoist stats` shows. Cgroup v1 has both keys, and only the first includes the cgroups below.
fn working_set(memory: &MemoryStats) -> u64 {
    let cache = ["total_inactive_file", "inactive_file"].iter().find_map(|key| memory.stat.get(*key));
    memory.usage.checked_sub(cache.copied().unwrap_or(0)).unwrap_or(memory.usage)
}
