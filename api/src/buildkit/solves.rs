//! Builds that a client controls in several calls, and contexts that arrive in separate requests.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_build::BuildResult;
use hoist_proto::clock::Timestamp as Moment;
use tokio::sync::watch;
use tonic::Status;

use super::proto::control::{SolveRequest, StatusResponse};
use crate::build::ReadyContext;

/// How long to wait for a build: the calls that concern it may arrive in any order.
const SOLVE_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of finished builds to keep, which is as many as clients show.
const MAX_FINISHED_BUILDS: usize = 50;
/// The maximum size of a finished build's output in bytes.
const MAX_FINISHED_LOG_BYTES: usize = 1 << 20;
/// How long an uploaded context is kept if its build does not start.
const UPLOAD_TTL: Duration = Duration::from_mins(15);
/// The maximum number of bytes of output per step that are reported and kept. A build may have a thousand steps.
const MAX_STEP_LOG_BYTES: usize = 2 << 20;

/// One build.
pub struct Solve {
    pub request: SolveRequest,
    pub began: Moment,
    told: watch::Sender<ProgressHistory>,
    outcome: Mutex<Option<BuildResult>>,
    /// The client's own result, which it reports at the end.
    returned: watch::Sender<Option<Result<(), String>>>,
}

/// All progress messages so far, for clients that connect later.
#[derive(Default)]
struct ProgressHistory {
    all: Vec<Arc<StatusResponse>>,
    /// The number of bytes that each step has printed.
    printed: HashMap<String, usize>,
    end: Option<SolveCompletion>,
}

#[derive(Clone)]
pub struct SolveCompletion {
    pub at: Moment,
    /// Why the build failed; `Cancelled` if its client disconnected.
    pub error: Option<Status>,
}

impl ProgressHistory {
    /// Drops the output of a step beyond the limit, and reports that once.
    fn cut(&mut self, status: &mut StatusResponse) {
        status.logs.retain_mut(|log| {
            let printed = self.printed.entry(log.vertex.clone()).or_default();
            if *printed > MAX_STEP_LOG_BYTES {
                return false;
            }
            *printed += log.msg.len();
            if *printed > MAX_STEP_LOG_BYTES {
                log.msg =
                    format!("[output truncated: the limit per step is {} MiB]\n", MAX_STEP_LOG_BYTES >> 20).into();
            }
            true
        });
    }

    /// Truncates a long output.
    fn shorten(&mut self) {
        let mut left = MAX_FINISHED_LOG_BYTES;
        for status in &mut self.all {
            let size: usize = status.logs.iter().map(|log| log.msg.len()).sum();
            if size > left {
                Arc::make_mut(status).logs.clear();
            }
            left = left.saturating_sub(size);
        }
        self.all.retain(|status| **status != StatusResponse::default());
        self.printed = HashMap::new();
    }
}

impl Solve {
    pub fn publish_status(&self, mut status: StatusResponse) {
        self.told.send_modify(|told| {
            told.cut(&mut status);
            if status != StatusResponse::default() {
                told.all.push(Arc::new(status));
            }
        });
    }

    /// Returns how the build finished, or `None` while it is running.
    pub fn ended(&self) -> Option<SolveCompletion> {
        self.told.borrow().end.clone()
    }

    /// Returns all progress messages so far.
    pub fn status_history(&self) -> Vec<Arc<StatusResponse>> {
        self.told.borrow().all.clone()
    }

    /// Returns the progress messages from the first to the last.
    pub fn listen(&self) -> impl futures_util::Stream<Item = StatusResponse> + Send + use<> {
        let mut told = self.told.subscribe();
        async_stream::stream! {
            let mut next = 0;
            loop {
                let (news, ended) = {
                    let told = told.borrow_and_update();
                    (told.all[next..].to_vec(), told.end.is_some())
                };
                next += news.len();
                for status in news {
                    yield (*status).clone();
                }
                if ended || told.changed().await.is_err() {
                    break;
                }
            }
        }
    }

    pub fn finish(&self, result: BuildResult) {
        *self.outcome.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
    }

    pub fn outcome(&self) -> Option<BuildResult> {
        self.outcome.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the result that the client reports.
    pub fn set_client_result(&self, result: Result<(), String>) {
        self.returned.send_replace(Some(result));
    }

    /// Waits for the result that the client reports.
    pub async fn wait_for_client_result(&self) -> Result<(), String> {
        let mut returned = self.returned.subscribe();
        match returned.wait_for(Option::is_some).await {
            Ok(value) => value.clone().unwrap_or(Ok(())),
            Err(_) => Err("the client abandoned the build".to_owned()),
        }
    }
}

/// All builds. Clones share them.
#[derive(Clone, Default)]
pub struct SolveRegistry {
    solves: Arc<Mutex<HashMap<String, Arc<Solve>>>>,
    uploads: Arc<Mutex<HashMap<String, Arc<ReadyContext>>>>,
    news: Arc<tokio::sync::Notify>,
}

impl SolveRegistry {
    fn solves(&self) -> MutexGuard<'_, HashMap<String, Arc<Solve>>> {
        self.solves.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a build; returns `None` if one of that name is running.
    pub fn begin(&self, request: SolveRequest, now: Moment) -> Option<Arc<Solve>> {
        let mut solves = self.solves();
        if solves.get(&request.r#ref).is_some_and(|solve| solve.ended().is_none()) {
            return None;
        }
        let name = request.r#ref.clone();
        let (told, returned) = (watch::Sender::default(), watch::Sender::default());
        let solve = Arc::new(Solve { request, began: now, told, outcome: Mutex::default(), returned });
        solves.insert(name, Arc::clone(&solve));
        drop(solves);
        self.news.notify_waiters();
        Some(solve)
    }

    /// Returns a build, or waits a moment for it to begin.
    pub async fn find(&self, name: &str) -> Option<Arc<Solve>> {
        self.wait(|| self.solves().get(name).cloned()).await
    }

    /// Stores a context that was uploaded for a build.
    pub fn upload(&self, build: &str, context: Arc<ReadyContext>) {
        let uploads = || self.uploads.lock().unwrap_or_else(PoisonError::into_inner);
        uploads().insert(build.to_owned(), Arc::clone(&context));
        self.news.notify_waiters();
        let (solves, build, context) = (self.clone(), build.to_owned(), Arc::downgrade(&context));
        tokio::spawn(async move {
            tokio::time::sleep(UPLOAD_TTL).await;
            let mut uploads = solves.uploads.lock().unwrap_or_else(PoisonError::into_inner);
            if uploads.get(&build).is_some_and(|there| std::ptr::eq(Arc::as_ptr(there), context.as_ptr())) {
                uploads.remove(&build);
            }
        });
    }

    /// Records that a build has finished. Only the most recent builds are kept.
    pub fn end(&self, solve: &Arc<Solve>, end: SolveCompletion) {
        let mut solves = self.solves();
        solve.told.send_modify(|told| told.end = Some(end));
        let mut ended: Vec<_> =
            solves.iter().filter_map(|(name, solve)| Some((solve.ended()?.at, name.clone()))).collect();
        ended.sort();
        for (_, name) in ended.iter().rev().skip(MAX_FINISHED_BUILDS) {
            solves.remove(name);
        }
        // Clients of this build may still have to receive its last output, but the output of earlier builds has no
        // readers.
        let earlier = solves.values().filter(|other| !Arc::ptr_eq(other, solve) && other.ended().is_some());
        for other in earlier.filter(|other| other.told.receiver_count() == 0) {
            other.told.send_modify(ProgressHistory::shorten);
        }
        drop(solves);
        self.news.notify_waiters();
    }

    /// Returns all running and retained builds, newest first.
    pub fn all(&self) -> Vec<Arc<Solve>> {
        let mut all: Vec<_> = self.solves().values().cloned().collect();
        all.sort_by_key(|solve| std::cmp::Reverse(solve.began));
        all
    }

    /// Removes the record of a finished build; returns whether it existed.
    pub fn forget(&self, name: &str) -> bool {
        let mut solves = self.solves();
        let found = solves.get(name).is_some_and(|solve| solve.ended().is_some()) && solves.remove(name).is_some();
        drop(solves);
        self.news.notify_waiters();
        found
    }

    /// Returns the notifier that fires when a build starts, finishes or is removed.
    pub fn change_notifier(&self) -> Arc<tokio::sync::Notify> {
        Arc::clone(&self.news)
    }

    /// Waits for the context of a build; a large one takes a while to upload.
    pub async fn wait_for_upload(&self, build: &str) -> Arc<ReadyContext> {
        loop {
            let take = || self.uploads.lock().unwrap_or_else(PoisonError::into_inner).remove(build);
            if let Some(context) = self.wait(take).await {
                return context;
            }
        }
    }

    async fn wait<T>(&self, look: impl Fn() -> Option<T>) -> Option<T> {
        let found = async {
            loop {
                let mut news = std::pin::pin!(self.news.notified());
                news.as_mut().enable();
                if let Some(found) = look() {
                    return found;
                }
                news.await;
            }
        };
        tokio::time::timeout(SOLVE_LOOKUP_TIMEOUT, found).await.ok()
    }
}
