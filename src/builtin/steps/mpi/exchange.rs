//! The data that the tasks of a step publish for each other, and the barriers at which they wait for it.

use std::{
    collections::{HashMap, HashSet},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
};

use super::super::{sys, task::StepTask};

/// The state that all connections of a step share.
pub struct Exchange {
    /// The step's name in both protocols. It is random, and a connection must know it.
    pub name: String,
    /// The tasks by rank. Those of one node have consecutive ranks.
    pub tasks: Vec<StepTask>,
    pub nodes: Vec<String>,
    state: Mutex<ExchangeState>,
    changed: Condvar,
}

#[derive(Default)]
pub struct ExchangeState {
    /// The ranks that have initialised their library and not finalised it yet.
    pub active: HashSet<u32>,
    pub abort_code: Option<u8>,
    /// PMI's values by key, and by node for those that only one node sees.
    pub values: HashMap<(Option<u32>, String), String>,
    /// PMIx's packed values by rank.
    pub committed: HashMap<u32, CommittedValues>,
    /// The barriers by their participants; an empty list means all tasks.
    barriers: HashMap<Vec<u32>, Barrier>,
}

/// The values that a task has published for the tasks on its own node, and for the others.
#[derive(Debug, Default, Clone)]
pub struct CommittedValues {
    pub local: Vec<u8>,
    pub remote: Vec<u8>,
}

#[derive(Default)]
struct Barrier {
    arrived: usize,
    completed: u64,
}

impl Exchange {
    pub fn new(name: String, tasks: Vec<StepTask>, nodes: Vec<String>) -> Self {
        Self { name, tasks, nodes, state: Mutex::default(), changed: Condvar::new() }
    }

    pub fn lock(&self) -> MutexGuard<'_, ExchangeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes those who wait for it.
    pub fn change(&self, change: impl FnOnce(&mut ExchangeState)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    /// Waits until `find` finds something.
    pub fn wait_for<T>(&self, find: impl Fn(&ExchangeState) -> Option<T>) -> T {
        let mut state = self.lock();
        loop {
            if let Some(found) = find(&state) {
                return found;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Waits until all of these ranks have called this; without ranks, until all tasks have.
    pub fn barrier(&self, ranks: &[u32]) {
        let count = if ranks.is_empty() { self.tasks.len() } else { ranks.len() };
        let mut state = self.lock();
        let barrier = state.barriers.entry(ranks.to_vec()).or_default();
        let round = barrier.completed;
        barrier.arrived += 1;
        if barrier.arrived == count {
            (barrier.arrived, barrier.completed) = (0, round + 1);
            self.changed.notify_all();
        }
        drop(state);
        self.wait_for(|state| state.barriers.get(ranks).filter(|barrier| barrier.completed > round).map(drop));
    }

    /// Records that a task wants the whole step to end, and wakes the main thread, which ends it.
    pub fn abort(&self, code: i32) {
        self.lock().abort_code.get_or_insert((code & 0xff) as u8);
        sys::wake_main_thread();
    }

    /// Returns the tasks, grouped by node.
    pub fn by_node(&self) -> impl Iterator<Item = &[StepTask]> {
        self.tasks.chunk_by(|one, next| one.node == next.node)
    }
}
