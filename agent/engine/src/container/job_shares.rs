//! Divides this machine's CPUs and process ids among its running jobs.
//!
//! Each share is also in a file in its container's run directory, which lasts exactly as long as the run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hoist_runtime::cgroup::{Cgroup, CgroupError, CgroupPath};
use oci_spec::runtime::{LinuxCpu, LinuxResources};
use serde::{Deserialize, Serialize};

use super::cpu_topology::{self, Cpu, CpuLoad, WHOLE_CPU};
use super::persist::{read_json, write_json};

const SHARE_FILE: &str = "job-share.json";
/// The least distance between the pid positions of two jobs: 2,048 of Linux's four million ids.
const MIN_PID_DISTANCE: u32 = 1 << 21;

/// What a job asks of the machine.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ShareRequest {
    /// Thousandths of a CPU. With 0, the job uses the CPUs that no other job holds.
    pub amount: u64,
    /// The CPUs near the job's devices.
    pub near: BTreeSet<usize>,
    pub binding: CpuBinding,
    pub pid_position: u32,
}

/// How a job is kept on its CPUs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CpuBinding {
    /// By this cgroup, so that the set can change while the job runs.
    Cgroup(String),
    /// By the affinity that its processes inherit.
    #[default]
    Affinity,
    /// The job has named its CPUs itself.
    Named(BTreeSet<usize>),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct JobShare {
    pub request: ShareRequest,
    cpus: CpuLoad,
    /// The container has yet to start with these CPUs, so they cannot change.
    #[serde(skip)]
    is_starting: bool,
}

impl JobShare {
    /// Returns the CPUs as the kernel reads them; `None` if the job is not confined.
    pub(crate) fn cpu_list(&self) -> Option<String> {
        let ids: Vec<String> = self.cpus.keys().map(usize::to_string).collect();
        (!ids.is_empty()).then(|| ids.join(","))
    }

    /// Returns the CPUs to which each new process must be bound.
    pub(crate) fn affinity(&self) -> Option<String> {
        self.cpu_list().filter(|_| matches!(self.request.binding, CpuBinding::Affinity))
    }

    /// Reads the share of a running container.
    pub(crate) fn read(run_dir: &Path) -> Option<Self> {
        read_json(&run_dir.join(SHARE_FILE))
    }

    fn can_move(&self) -> bool {
        !self.is_starting && matches!(self.request.binding, CpuBinding::Cgroup(_))
    }

    fn update_cgroup(&self) -> Result<(), CgroupError> {
        let CpuBinding::Cgroup(path) = &self.request.binding else { return Ok(()) };

        let mut cpu = LinuxCpu::default();
        cpu.set_cpus(self.cpu_list());
        let mut resources = LinuxResources::default();
        resources.set_cpu(Some(cpu));

        Cgroup::open(&CgroupPath::new(path.as_str())?)?.apply(&resources)
    }

    fn save(&self, run_dir: &Path) {
        if let Err(error) = write_json(&run_dir.join(SHARE_FILE), self, false) {
            tracing::warn!(%error, "cannot record a job's CPUs; after a restart, they may go to another job too");
        }
    }
}

/// The shares of all running jobs. Its methods block.
#[derive(Clone, Default)]
pub(crate) struct JobShares(Arc<Mutex<ShareTable>>);

impl JobShares {
    /// Gives a share to a job that is about to start. `allowed` are the CPUs of its parent cgroup, if they are known.
    pub(crate) fn claim(&self, run_dir: &Path, request: ShareRequest, allowed: Option<&str>) -> JobShare {
        let mut table = self.table();
        table.find_cpus(allowed);

        let share = table.add(run_dir, request);
        share.save(run_dir);
        table.move_jobs();
        share
    }

    /// Notes that a job's container runs.
    pub(crate) fn confirm(&self, run_dir: &Path) {
        let mut table = self.table();
        if let Some(share) = table.shares.get_mut(run_dir) {
            share.is_starting = false;
            table.move_jobs();
        }
    }

    /// Takes over the share of a job that an earlier engine has started.
    pub(crate) fn adopt(&self, run_dir: &Path, allowed: Option<&str>) {
        let mut table = self.table();
        table.find_cpus(allowed);
        table.shares.extend(JobShare::read(run_dir).map(|share| (run_dir.to_owned(), share)));
    }

    pub(crate) fn release(&self, run_dir: &Path) {
        let mut table = self.table();
        table.shares.remove(run_dir);
        table.move_jobs();
    }

    fn table(&self) -> MutexGuard<'_, ShareTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct ShareTable {
    cpus: Vec<Cpu>,
    /// By the run directories of the containers.
    shares: BTreeMap<PathBuf, JobShare>,
}

impl ShareTable {
    fn find_cpus(&mut self, allowed: Option<&str>) {
        let mut ids = cpu_topology::usable_ids();
        if let Some(allowed) = allowed.map(cpu_topology::parse_cpu_list) {
            ids.retain(|id| allowed.contains(id));
        }

        if !self.cpus.iter().map(|cpu| &cpu.id).eq(&ids) {
            self.cpus = ids.into_iter().map(cpu_topology::describe).collect();
        }
    }

    fn add(&mut self, run_dir: &Path, mut request: ShareRequest) -> JobShare {
        request.pid_position = self.free_pid_position(request.pid_position);

        let cpus = match (&request.binding, request.amount) {
            (CpuBinding::Named(ids), amount) => ids.iter().map(|id| (*id, amount / ids.len() as u64)).collect(),
            // It could not be given the CPUs that become free later.
            (CpuBinding::Affinity, 0) => CpuLoad::new(),
            (CpuBinding::Cgroup(_), 0) => self.spare_cpus(),
            (_, amount) => {
                let rotation = u32::from_ne_bytes(hoist_toolbox::random());
                cpu_topology::choose(&self.cpus, &self.load(), amount, &request.near, rotation)
            }
        };

        let share = JobShare { request, cpus, is_starting: true };
        self.shares.insert(run_dir.to_owned(), share.clone());
        share
    }

    fn free_pid_position(&self, wanted: u32) -> u32 {
        let is_free = |position: &u32| {
            self.shares.values().all(|other| other.request.pid_position.abs_diff(*position) >= MIN_PID_DISTANCE)
        };

        let offsets = (0..=u32::MAX).step_by(MIN_PID_DISTANCE as usize);
        offsets.map(|offset| wanted.wrapping_add(offset)).find(is_free).unwrap_or(wanted)
    }

    fn load(&self) -> CpuLoad {
        let mut load = CpuLoad::new();
        for share in self.shares.values() {
            add_load(&mut load, &share.cpus);
        }
        load
    }

    /// Returns the CPUs for the jobs that have requested none: the free ones, or all if there is not one for each job.
    fn spare_cpus(&self) -> CpuLoad {
        let load = self.load();
        let all = self.cpus.iter().map(|cpu| (cpu.id, 0));
        let free: CpuLoad = all.clone().filter(|(id, _)| load.get(id).is_none_or(|taken| *taken == 0)).collect();

        let jobs = self.shares.values().filter(|share| share.request.amount == 0).count();
        if free.len() >= jobs.max(1) { free } else { all.collect() }
    }

    /// Takes jobs off overloaded CPUs where there is room, and updates the spare CPUs. Returns the jobs that have changed.
    fn rebalance(&mut self) -> Vec<PathBuf> {
        let mut moved = Vec::new();
        let mut load = self.load();
        for (run_dir, share) in self.shares.iter_mut().filter(|(_, share)| share.can_move() && share.request.amount > 0)
        {
            if share.cpus.keys().all(|id| load[id] <= WHOLE_CPU) {
                continue;
            }

            for (id, part) in &share.cpus {
                *load.entry(*id).or_default() -= part;
            }
            let other = cpu_topology::choose(&self.cpus, &load, share.request.amount, &share.request.near, 0);
            if other.iter().all(|(id, part)| load.get(id).unwrap_or(&0) + part <= WHOLE_CPU) {
                share.cpus = other;
                moved.push(run_dir.clone());
            }
            add_load(&mut load, &share.cpus);
        }

        let spare = self.spare_cpus();
        for (run_dir, share) in &mut self.shares {
            if share.can_move() && share.request.amount == 0 && share.cpus != spare {
                share.cpus.clone_from(&spare);
                moved.push(run_dir.clone());
            }
        }
        moved
    }

    fn move_jobs(&mut self) {
        for run_dir in self.rebalance() {
            let share = &self.shares[&run_dir];
            let container = run_dir.file_name().unwrap_or_default().to_string_lossy();

            match share.update_cgroup() {
                Ok(()) => tracing::debug!(%container, cpus = share.cpu_list(), "changed a job's CPUs"),
                Err(error) => tracing::warn!(%container, %error, "cannot change a job's CPUs"),
            }
            share.save(&run_dir);
        }
    }
}

fn add_load(load: &mut CpuLoad, more: &CpuLoad) {
    for (id, part) in more {
        *load.entry(*id).or_default() += part;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ShareTable {
        fn with_two_cpus() -> Self {
            Self { cpus: (0..2).map(|id| Cpu { id, core: id, socket: 0 }).collect(), ..Self::default() }
        }

        fn start(&mut self, name: &str, amount: u64, near: usize) {
            let binding = CpuBinding::Cgroup(name.into());
            self.add(Path::new(name), ShareRequest { amount, near: [near].into(), binding, pid_position: 7 });
            self.shares.get_mut(Path::new(name)).unwrap().is_starting = false;
            self.rebalance();
        }

        fn end(&mut self, name: &str) {
            self.shares.remove(Path::new(name));
            self.rebalance();
        }

        fn lists(&self) -> Vec<String> {
            self.shares.values().filter_map(JobShare::cpu_list).collect()
        }
    }

    #[test]
    fn fractions_move_together_to_free_a_whole_cpu() {
        let mut table = ShareTable::with_two_cpus();
        table.start("a", 500, 0);
        table.start("b", 500, 1);
        table.start("c", 1000, 0);

        assert_eq!(table.lists(), ["1", "1", "0"]);
    }

    #[test]
    fn overcommitted_jobs_separate_once_there_is_room() {
        let mut table = ShareTable::with_two_cpus();
        for name in ["a", "b", "c"] {
            table.start(name, 1000, 0);
        }
        assert_eq!(table.lists(), ["0", "1", "0"]);

        table.end("b");
        assert_eq!(table.lists(), ["1", "0"]);
    }

    #[test]
    fn job_without_a_request_follows_the_free_cpus() {
        let mut table = ShareTable::with_two_cpus();
        table.start("a", 0, 0);
        table.start("b", 1000, 0);
        assert_eq!(table.lists(), ["1", "0"]);

        table.start("c", 1000, 0);
        assert_eq!(table.lists(), ["0,1", "0", "1"]);

        table.end("b");
        assert_eq!(table.lists(), ["0", "1"]);
    }

    #[test]
    fn named_cpus_and_taken_process_ids_are_avoided() {
        let mut table = ShareTable::with_two_cpus();
        let binding = CpuBinding::Named([0].into());
        table.add(Path::new("a"), ShareRequest { amount: 1000, binding, ..ShareRequest::default() });
        table.start("b", 1000, 0);

        assert_eq!(table.lists(), ["0", "1"]);
        assert_eq!(table.shares[Path::new("b")].request.pid_position, 7 + MIN_PID_DISTANCE);
    }
}
