//! Build support for both APIs: the builder, uploaded contexts, and results that have not been fetched yet.

mod confine;
mod fetch;
mod logins;
mod order;
mod run;

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hoist_build::{
    BuildError, BuildEventSender, BuildRequest, BuildResult, CacheEntry, PruneOptions, PruneReport,
    context::{ContextError, ContextLease, ContextStore, IncomingContext},
};
use hoist_engine::{Engine, EngineError};
use tokio_util::sync::CancellationToken;

pub use confine::{confine, replace_own_images};
pub use fetch::{check_file_size, fetch_context, read_context_file, read_ignore_file, unpack_context};
pub use logins::ClientCredentialPrompt;
pub use order::{plan, plans, request};
pub use run::{RunningBuild, failure};

use super::{
    buildkit::{BuildkitSessions, SolveRegistry},
    error::ApiError,
};

type BuildBackendFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = Result<T, BuildError>> + Send + 'a>>;

/// The builder: the engine, or a simpler one in tests.
pub trait BuildBackend: Send + Sync + 'static {
    fn build(
        &self,
        request: BuildRequest,
        events: BuildEventSender,
        cancel: CancellationToken,
    ) -> BuildBackendFuture<'_, BuildResult>;
    fn cache(&self) -> BuildBackendFuture<'_, Vec<CacheEntry>>;
    fn prune(&self, options: PruneOptions) -> BuildBackendFuture<'_, PruneReport>;
}

impl BuildBackend for Engine {
    fn build(
        &self,
        request: BuildRequest,
        events: BuildEventSender,
        cancel: CancellationToken,
    ) -> BuildBackendFuture<'_, BuildResult> {
        Box::pin(async { Engine::build(self, request, events, cancel).await.map_err(build_error) })
    }

    fn cache(&self) -> BuildBackendFuture<'_, Vec<CacheEntry>> {
        Box::pin(async { self.build_cache().await.map_err(build_error) })
    }

    fn prune(&self, options: PruneOptions) -> BuildBackendFuture<'_, PruneReport> {
        Box::pin(async { self.prune_build_cache(options).await.map_err(build_error) })
    }
}

fn build_error(error: EngineError) -> BuildError {
    match error {
        EngineError::Build(error) => error,
        other => BuildError::Engine(other.message()),
    }
}

/// The state shared by the handlers of builds. Clones share it too.
#[derive(Clone)]
pub struct BuildApiState {
    pub door: Arc<dyn BuildBackend>,
    pub contexts: ContextStore,
    /// The directory for temporary files of builds: uploads and results.
    scratch: Arc<PathBuf>,
    waiting: Arc<Mutex<HashMap<String, (Instant, PendingBuildData)>>>,
    /// The sessions of BuildKit clients, and their current builds.
    pub sessions: BuildkitSessions,
    pub solves: SolveRegistry,
}

/// Data that a client will claim in a later request.
pub enum PendingBuildData {
    /// A context that still lacks files.
    Incoming(IncomingContext),
    /// A complete context.
    Ready(Arc<ReadyContext>),
    /// A build that waits for credentials, in the format of `X-Registry-Auth`.
    Login(tokio::sync::oneshot::Sender<Option<String>>),
    /// Results, in the order of the outputs.
    Results(Vec<Option<PathBuf>>, Arc<tempfile::TempDir>),
}

/// A directory to build from, which is kept as long as this value.
pub enum ReadyContext {
    Leased(ContextLease),
    Unpacked(tempfile::TempDir),
}

impl ReadyContext {
    pub fn path(&self) -> &Path {
        match self {
            Self::Leased(lease) => lease.path(),
            Self::Unpacked(dir) => dir.path(),
        }
    }
}

/// Data that a client does not claim within this time is dropped.
const PENDING_DATA_TTL: Duration = Duration::from_mins(15);

/// Creates a directory, or empties an existing one. The directory is not recreated, because that could fail on a full
/// disk.
fn emptied(dir: &Path) -> std::io::Result<()> {
    fs_err::create_dir_all(dir)?;
    for entry in fs_err::read_dir(dir)? {
        let path = entry?.path();
        if path.symlink_metadata()?.is_dir() { fs_err::remove_dir_all(path)? } else { fs_err::remove_file(path)? }
    }
    Ok(())
}

impl BuildApiState {
    /// Opens the daemon's directory for builds, `root`, and removes temporary files of an earlier daemon.
    ///
    /// # Errors
    /// Fails if the directory cannot be used.
    pub fn open(root: &Path, door: Arc<dyn BuildBackend>) -> Result<Self, ContextError> {
        let contexts = ContextStore::open(&root.join("contexts"))?;
        let scratch = root.join("scratch");
        emptied(&scratch).map_err(|source| ContextError::Io { action: "empty", path: scratch.clone(), source })?;
        Ok(Self {
            door,
            contexts,
            scratch: Arc::new(scratch),
            waiting: Arc::default(),
            sessions: BuildkitSessions::default(),
            solves: SolveRegistry::default(),
        })
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<String, (Instant, PendingBuildData)>> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.retain(|_, (since, _)| since.elapsed() < PENDING_DATA_TTL);
        waiting
    }

    /// Stores pending data for a client and returns its new id.
    pub fn store_pending(&self, what: PendingBuildData) -> String {
        let id = hoist_proto::id::ContainerId::random().to_string();
        self.waiting().insert(id.clone(), (Instant::now(), what));
        id
    }

    /// Stores pending data under an existing id, replacing the previous data.
    pub fn put(&self, id: &str, what: PendingBuildData) {
        self.waiting().insert(id.to_owned(), (Instant::now(), what));
    }

    /// Removes and returns the data stored under an id.
    ///
    /// # Errors
    /// 404 for an unknown id.
    pub fn take(&self, id: &str) -> Result<PendingBuildData, ApiError> {
        let found = self.waiting().remove(id).map(|(_, what)| what);
        found.ok_or_else(|| ApiError::not_found(format!("build data {id} not found; it may have expired")))
    }

    /// Returns an uploaded context; it can be used again until it expires.
    ///
    /// # Errors
    /// 404 for an unknown context, 409 for one that still lacks files.
    pub fn context(&self, id: &str) -> Result<Arc<ReadyContext>, ApiError> {
        match self.waiting().get(id) {
            Some((_, PendingBuildData::Ready(context))) => Ok(Arc::clone(context)),
            Some((_, PendingBuildData::Incoming(_))) => {
                Err(ApiError::conflict(format!("context {id} is incomplete: some of its files were not uploaded")))
            }
            _ => {
                Err(ApiError::not_found(format!("build context {id} not found: it may have expired; upload it again")))
            }
        }
    }

    /// Creates a directory for one build, which is removed with the returned value.
    ///
    /// # Errors
    /// Fails if the disk is full.
    pub fn scratch(&self) -> Result<tempfile::TempDir, ApiError> {
        tempfile::tempdir_in(self.scratch.as_path()).map_err(|error| {
            ApiError::internal(format!("cannot create a directory in {}: {error}", self.scratch.display()))
        })
    }
}

impl From<ContextError> for ApiError {
    fn from(error: ContextError) -> Self {
        let status = match &error {
            ContextError::Manifest(_)
            | ContextError::Stream(_)
            | ContextError::Cut(_)
            | ContextError::Changed { .. }
            | ContextError::Kind { .. } => axum::http::StatusCode::BAD_REQUEST,
            _ => axum::http::StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::from_error(status, &error)
    }
}

impl From<BuildError> for ApiError {
    fn from(error: BuildError) -> Self {
        let message = error.message();
        match error {
            BuildError::Dockerfile(_) | BuildError::Request(_) => Self::bad_request(message),
            BuildError::NotFound(_) => Self::not_found(message),
            _ => Self::internal(message),
        }
    }
}
