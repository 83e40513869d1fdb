//! The control plane's public API.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{ProjectEvent, UserRights},
};
use hoist_store::Store;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{ImageSource, backups::BackupBoard, image_keeper::CopyBoard};
use crate::{ProgressBroadcaster, deletion_orders::DeletionOrders, image_copies::SharedCatalog, routes::RouteHub};

/// The progress of a request, line by line; the last line is [`ProjectEvent::Done`] or [`ProjectEvent::Error`].
pub type EventStream = ReceiverStream<ProjectEvent>;

/// How long to wait for this manager to catch up with the leader before a query is answered anyway.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The control plane's API for clients. Clones share the same state.
#[derive(Clone)]
pub struct ControlApi {
    pub(crate) inner: Arc<ControlApiInner>,
    pub(super) is_interruptible: bool,
    pub(super) author: Option<Arc<str>>,
    /// `None` for admins, and for the daemon itself.
    pub(super) rights: Option<Arc<UserRights>>,
}

pub(crate) struct ControlApiInner {
    pub(crate) store: Store,
    pub(crate) progress: ProgressBroadcaster,
    pub(crate) routes: RouteHub,
    pub(crate) deletions: DeletionOrders,
    pub(crate) attendance: crate::jobs::attendance::Attendance,
    pub(super) backups: BackupBoard,
    pub(super) channel_tests: super::notifications::test_message::ChannelTests,
    pub(crate) catalog: SharedCatalog,
    pub(super) image_copies: CopyBoard,
    pub(super) starts: super::operations::RunningStarts,
    pub(super) gpu_turns: super::confine::GpuTurns,
    /// This machine's node.
    pub(crate) node: NodeId,
    pub(crate) images: Arc<dyn ImageSource>,
    /// The requests in progress. They continue after the client has disconnected, and are cancelled when the manager
    /// stops.
    pub(crate) requests: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

impl std::fmt::Debug for ControlApi {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Control").finish_non_exhaustive()
    }
}

impl ControlApi {
    pub(crate) fn new(
        store: Store,
        progress: ProgressBroadcaster,
        node: NodeId,
        images: Arc<dyn ImageSource>,
        cancel: CancellationToken,
    ) -> Self {
        let inner = ControlApiInner {
            store,
            progress,
            routes: RouteHub::default(),
            deletions: DeletionOrders::default(),
            attendance: Default::default(),
            backups: BackupBoard::default(),
            channel_tests: Default::default(),
            catalog: SharedCatalog::default(),
            image_copies: CopyBoard::default(),
            starts: Default::default(),
            gpu_turns: Default::default(),
            node,
            images,
            requests: TaskTracker::new(),
            cancel,
        };
        Self { inner: Arc::new(inner), is_interruptible: false, author: None, rights: None }
    }

    /// Chooses whether a change to a project on one machine ends when its events are dropped.
    #[must_use]
    pub fn interruptible(self, is_interruptible: bool) -> Self {
        Self { is_interruptible, ..self }
    }

    /// Names the author of the revisions that this handle makes.
    #[must_use]
    pub fn on_behalf_of(self, author: Option<Arc<str>>) -> Self {
        Self { author, ..self }
    }

    /// Returns the index of the last log entry that this manager has applied.
    pub fn index(&self) -> u64 {
        self.inner.store.index()
    }

    /// Waits until this manager has applied that log entry, or a short time has passed.
    #[hoist_toolbox::boxed]
    pub async fn caught_up(&self, index: u64) {
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, self.inner.store.applied(index)).await;
    }

    /// Waits for the requests in progress to end; they have already been cancelled.
    pub(crate) async fn drain(&self) {
        self.inner.requests.close();
        self.inner.requests.wait().await;
    }
}
