//! The threads that serve connections.
//!
//! Each has its own runtime, and its own connections to tasks. A request passes through several futures, and moving
//! these between threads costs more than sharing the work gains.

use std::{
    cell::Cell,
    io,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use tokio::runtime::{Builder, Handle, Runtime};

use crate::control::PROCESS_NAME;

pub(crate) const MAX_WORKERS: usize = 8;

thread_local! {
    static NUMBER: Cell<usize> = const { Cell::new(0) };
}

/// Returns the number of the calling worker, which is below [`MAX_WORKERS`].
pub(crate) fn current() -> usize {
    NUMBER.get()
}

pub(crate) fn new_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().thread_name(PROCESS_NAME).enable_all().build()
}

pub(crate) struct Workers {
    runtimes: Vec<Handle>,
    turn: AtomicUsize,
}

impl Workers {
    /// The threads last as long as the process.
    pub fn start(processors: usize) -> io::Result<Self> {
        let mut runtimes = Vec::new();
        for number in 0..processors.clamp(1, MAX_WORKERS) {
            let runtime = new_runtime()?;
            runtimes.push(runtime.handle().clone());

            std::thread::Builder::new().name(PROCESS_NAME.to_owned()).spawn(move || {
                NUMBER.set(number);
                runtime.block_on(std::future::pending::<()>());
            })?;
        }
        Ok(Self { runtimes, turn: AtomicUsize::new(0) })
    }

    pub fn next_in_turn(&self) -> &Handle {
        &self.runtimes[self.turn.fetch_add(1, Relaxed) % self.runtimes.len()]
    }
}
