//! Closes a client's connection from outside, whatever reads and writes it by then.

use std::{
    os::fd::{BorrowedFd, OwnedFd},
    sync::{
        Arc, Mutex, OnceLock, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use rustix::net::Shutdown;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

/// Clones refer to the same connection, and do not keep it open.
#[derive(Debug, Clone, Default)]
pub struct ConnectionHandle(Arc<HandleState>);

#[derive(Debug, Default)]
struct HandleState {
    socket: OnceLock<Weak<AttachedSocket>>,
    /// Waits here for the socket, with which it ends.
    slot: Mutex<Option<OwnedSemaphorePermit>>,
    admissions: AtomicU64,
    admitted: CancellationToken,
    closed: CancellationToken,
}

/// What belongs to an open connection.
#[derive(Debug)]
pub struct AttachedSocket {
    fd: OwnedFd,
    _slot: Option<OwnedSemaphorePermit>,
}

impl ConnectionHandle {
    /// Returns the handle of a connection that counts against a limit.
    pub fn with_slot(slot: OwnedSemaphorePermit) -> Self {
        Self(Arc::new(HandleState { slot: Mutex::new(Some(slot)), ..HandleState::default() }))
    }

    pub(super) fn attach(&self, socket: BorrowedFd<'_>) -> Option<Arc<AttachedSocket>> {
        let slot = self.0.slot.lock().unwrap_or_else(PoisonError::into_inner).take();
        let attached = Arc::new(AttachedSocket { fd: socket.try_clone_to_owned().ok()?, _slot: slot });
        self.0.socket.get_or_init(|| Arc::downgrade(&attached));
        Some(attached)
    }

    fn socket(&self) -> Option<Arc<AttachedSocket>> {
        self.0.socket.get()?.upgrade()
    }

    pub fn is_open(&self) -> bool {
        self.socket().is_some()
    }

    /// Notes that a request has proved who its caller is, and returns its number.
    pub fn admit(&self) -> u64 {
        self.0.admitted.cancel();
        self.0.admissions.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns whether no later request has been admitted.
    pub fn is_latest(&self, admission: u64) -> bool {
        self.0.admissions.load(Ordering::Relaxed) == admission
    }

    /// Waits for the first request that is admitted.
    pub async fn admitted(&self) {
        self.0.admitted.cancelled().await;
    }

    pub fn close(&self) {
        self.0.closed.cancel();
        if let Some(socket) = self.socket() {
            // This only fails if the client has gone already.
            let _ = rustix::net::shutdown(&socket.fd, Shutdown::Both);
        }
    }

    pub async fn closed(&self) {
        self.0.closed.cancelled().await;
    }
}
