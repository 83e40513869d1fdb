//! The engine's public API for additional processes in containers.

use hoist_proto::id::ExecId;

use super::Engine;
use crate::Result;
use crate::model::{ExecInfo, ExecSpec, TerminalSize};
use crate::streams::AttachedStreams;

impl Engine {
    /// Prepares another process in a running container.
    ///
    /// # Errors
    /// `Conflict` if the container is not running.
    #[hoist_toolbox::boxed]
    pub async fn exec_create(&self, name: &str, spec: ExecSpec) -> Result<ExecId> {
        self.inner.exec_create(name, spec).await
    }

    /// Starts an exec; returns when its command is running.
    ///
    /// # Errors
    /// `Start` with the exit code 125, 126 or 127; `Conflict` if it was already started.
    #[hoist_toolbox::boxed]
    pub async fn exec_start(&self, id: &str, size: Option<TerminalSize>) -> Result<AttachedStreams> {
        self.inner.exec_start(id, size).await
    }

    /// Waits for an exec to end; returns its exit code.
    ///
    /// # Errors
    /// Fails with `NoSuchExec`.
    #[hoist_toolbox::boxed]
    pub async fn exec_wait(&self, id: &str) -> Result<i32> {
        self.inner.exec_wait(id).await
    }

    /// Returns the details of an exec.
    ///
    /// # Errors
    /// Fails with `NoSuchExec`.
    #[hoist_toolbox::boxed]
    pub async fn exec_inspect(&self, id: &str) -> Result<ExecInfo> {
        self.inner.exec_inspect(id)
    }

    /// Sets the size of an exec's terminal.
    ///
    /// # Errors
    /// `Conflict` if the exec is not running.
    #[hoist_toolbox::boxed]
    pub async fn exec_resize(&self, id: &str, size: TerminalSize) -> Result<()> {
        self.inner.exec_resize(id, size)
    }

    /// Sends a signal to an exec's process.
    ///
    /// # Errors
    /// `Conflict` if the exec is not running.
    #[hoist_toolbox::boxed]
    pub async fn exec_kill(&self, id: &str, signal: &str) -> Result<()> {
        self.inner.exec_kill(id, signal).await
    }

    /// Like [`detached`](Self::detached), for an exec.
    pub fn exec_detached(&self, id: &str) {
        self.inner.exec_detached(id);
    }
}
