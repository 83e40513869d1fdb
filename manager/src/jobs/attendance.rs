//! Tracks whether the `srun` or `salloc` that has submitted a job is still there.
//!
//! Such a command keeps a request to the leader open. That is not stored: it connects to the next leader again.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::{
    id::{JobId, NodeId},
    protocol::Protocol,
    spec::{Job, JobSpec, NodeState},
};
use hoist_store::Tables;
use tokio::time::Instant;

/// The time in which a command must connect again. A node that is cut off counts as down before it is over.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for a command whose node is down or unknown: a restart of its daemon must not end the job.
const LOST_NODE_TIMEOUT: Duration = Duration::from_mins(5);

/// The commands that wait for their jobs.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attendance(Arc<Mutex<BTreeMap<JobId, Attendant>>>);

/// Keeps a job alive for as long as it exists.
#[derive(Debug)]
pub struct AttendanceGuard {
    _connection: Arc<()>,
}

#[derive(Debug)]
struct Attendant {
    /// Each open request has a reference.
    connections: Arc<()>,
    node: Option<NodeId>,
    last_seen: Instant,
    /// When it was last connected, or could not be because of its node.
    last_excused: Instant,
}

impl Attendant {
    fn new(now: Instant) -> Self {
        Self { connections: Arc::default(), node: None, last_seen: now, last_excused: now }
    }

    /// Records the command's present state, and returns whether it has been away for too long.
    fn is_gone(&mut self, is_node_ready: bool, now: Instant) -> bool {
        // The connection from a node that has lost power may still look open.
        if !is_node_ready {
            self.last_excused = now;
        } else if Arc::strong_count(&self.connections) > 1 {
            self.last_excused = now;
            self.last_seen = now;
        }
        now - self.last_excused >= RECONNECT_TIMEOUT || now - self.last_seen >= LOST_NODE_TIMEOUT
    }
}

impl Attendance {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobId, Attendant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Records that a command on this node waits for a job.
    pub(crate) fn attend(&self, job: &Job, node: NodeId) -> AttendanceGuard {
        let mut attendants = self.lock();
        let known = attendants.remove(&job.id).map(|attendant| attendant.connections);
        let connections = known.unwrap_or_default();

        let guard = AttendanceGuard { _connection: connections.clone() };
        if needs_attendant(job) {
            let attendant = Attendant { connections, node: Some(node), ..Attendant::new(Instant::now()) };
            attendants.insert(job.id.clone(), attendant);
        }
        guard
    }

    pub(crate) fn track(&self, job: &Job) {
        if needs_attendant(job) {
            self.lock().entry(job.id.clone()).or_insert_with(|| Attendant::new(Instant::now()));
        }
    }

    /// Gives all commands their full time: nothing is known about the period in which another manager was the leader.
    pub(crate) fn track_all(&self, tables: &Tables) {
        for attendant in self.lock().values_mut() {
            attendant.last_seen = Instant::now();
            attendant.last_excused = Instant::now();
        }
        tables.open_jobs().for_each(|job| self.track(job));
    }

    pub(crate) fn abandoned(&self, tables: &Tables) -> Vec<JobId> {
        let mut attendants = self.lock();
        attendants.retain(|id, _| tables.jobs().get(id).is_some_and(|job| needs_attendant(job)));

        let gone = attendants.iter_mut().filter_map(|(id, attendant)| {
            let node = attendant.node.as_ref().and_then(|node| tables.nodes().get(node));
            let is_ready = node.is_some_and(|node| node.status.state == NodeState::Ready);
            attendant.is_gone(is_ready, Instant::now()).then(|| id.clone())
        });
        gone.collect()
    }
}

pub(crate) fn needs_attendant(job: &Job) -> bool {
    let is_ending = job.status.leaving.unwrap_or(job.status.state).is_final();
    !is_ending && job.spec.batch.as_ref().is_some_and(|batch| batch.attended)
}

/// Removes the settings of Slurm's commands that an older manager would drop. The job then runs as it would there.
pub(super) fn limit_to_protocol(tables: &Tables, spec: &mut JobSpec) {
    if let Some(batch) = spec.batch.as_mut().filter(|_| tables.protocol() < Protocol::SHARED_LAB) {
        batch.attended = false;
        batch.without_rank_variables = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_has_more_time_to_return_while_its_node_is_down() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut attendant = Attendant::new(start);

        let connection = attendant.connections.clone();
        assert!(!attendant.is_gone(true, at(1000)));
        drop(connection);
        assert!(!attendant.is_gone(false, at(1200)));
        assert!(!attendant.is_gone(true, at(1210)));
        assert!(attendant.is_gone(true, at(1220)));

        let mut lost = Attendant::new(start);
        let _looks_open = lost.connections.clone();
        assert!(!lost.is_gone(false, at(299)) && lost.is_gone(false, at(300)));
    }
}
