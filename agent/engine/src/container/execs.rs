//! The execs of all containers.

use std::collections::{HashMap, VecDeque};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hoist_proto::id::{ContainerId, ExecId};
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use crate::io::SupervisorChannel;
use crate::model::ExecSpec;
use crate::{EngineError, Result};

/// The maximum number of execs to remember; the oldest results are dropped first.
const MAX_REMEMBERED_EXECS: usize = 512;

/// The execs of all containers. The results of those that have ended are remembered for a while.
#[derive(Default)]
pub(crate) struct ExecRegistry {
    known: Mutex<ExecTable>,
}

#[derive(Default)]
struct ExecTable {
    by_id: HashMap<ExecId, Arc<Exec>>,
    /// The IDs of the execs, oldest first.
    order: VecDeque<ExecId>,
}

/// An additional process of a container.
pub(crate) struct Exec {
    pub id: ExecId,
    pub container: ContainerId,
    pub spec: ExecSpec,
    live: Mutex<ExecRuntimeState>,
    /// The exit code, once the process has exited.
    pub exit: watch::Sender<Option<i32>>,
}

#[derive(Default)]
pub(crate) struct ExecRuntimeState {
    /// Whether a start was requested; an exec can only be started once.
    pub started: bool,
    pub pid: Option<i32>,
    pub channel: Option<Arc<SupervisorChannel>>,
    pub terminal: Option<Arc<AsyncFd<OwnedFd>>>,
}

impl ExecRegistry {
    fn lock(&self) -> MutexGuard<'_, ExecTable> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn find(&self, id: &str) -> Result<Arc<Exec>> {
        let known = self.lock();
        if let Some(exec) = known.by_id.get(id) {
            return Ok(exec.clone());
        }
        let mut matching = known.by_id.values().filter(|exec| !id.is_empty() && exec.id.as_str().starts_with(id));
        match (matching.next(), matching.next()) {
            (Some(exec), None) => Ok(exec.clone()),
            _ => Err(EngineError::NoSuchExec(id.to_owned())),
        }
    }

    pub(crate) fn insert(&self, exec: Arc<Exec>) {
        let mut known = self.lock();
        known.order.push_back(exec.id.clone());
        known.by_id.insert(exec.id.clone(), exec);
        while known.order.len() > MAX_REMEMBERED_EXECS {
            let over = known.order.iter().position(|id| known.by_id.get(id).is_none_or(|exec| exec.is_over()));
            let Some(id) = over.and_then(|index| known.order.remove(index)) else { break };
            known.by_id.remove(&id);
        }
    }

    /// Forgets a container's execs that have ended.
    pub(crate) fn remove_finished(&self, container: &ContainerId) {
        let mut known = self.lock();
        known.by_id.retain(|_, exec| exec.container != *container || !exec.is_over());
        let ExecTable { by_id, order } = &mut *known;
        order.retain(|id| by_id.contains_key(id));
    }
}

impl Exec {
    pub(crate) fn new(container: ContainerId, spec: ExecSpec) -> Self {
        Self { id: ExecId::random(), container, spec, live: Mutex::default(), exit: watch::Sender::new(None) }
    }

    pub(crate) fn live(&self) -> MutexGuard<'_, ExecRuntimeState> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_over(&self) -> bool {
        self.exit.borrow().is_some()
    }
}
