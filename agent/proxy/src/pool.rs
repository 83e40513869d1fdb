//! The tasks behind a route: which one gets a request, and when it is offered to another.

use std::{
    io,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use http::{Request, Response};
use hyper::body::{Body, Incoming};
use tokio::sync::{Notify, watch};

use crate::{
    lock::lock,
    transport::Transport,
    upload::RequestBody,
    upstream::{AttemptError, Lease, Reuse, TaskAddress, Upstream},
};

const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// Few, because it may be the request that makes tasks crash.
const MAX_REPETITIONS: u32 = 2;

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("no task has become ready within {} seconds", .0.as_secs_f32())]
    NoTask(Duration),
    #[error("cannot connect to port {port}")]
    Unreachable { port: u16, source: io::Error },
    #[error("TLS with port {port} has failed")]
    Tls { port: u16, source: io::Error },
    #[error(transparent)]
    Failed(hyper::Error),
}

/// The tasks of a service at one port. It outlives the tables, so that requests that wait see new tasks.
#[derive(Debug)]
pub(crate) struct TaskPool {
    pub transport: Transport,
    upstreams: watch::Sender<Vec<Arc<Upstream>>>,
    /// The tasks that have left, for as long as they have requests.
    leaving: Mutex<Vec<Weak<Upstream>>>,
    turn: AtomicUsize,
    news: Arc<Notify>,
}

impl TaskPool {
    pub fn new(transport: Transport, news: Arc<Notify>) -> Self {
        Self {
            transport,
            upstreams: watch::Sender::default(),
            leaving: Mutex::default(),
            turn: AtomicUsize::new(0),
            news,
        }
    }

    pub fn tasks(&self) -> Vec<Arc<Upstream>> {
        self.upstreams.borrow().clone()
    }

    /// Replaces the tasks, and returns those that have left. These get no further requests.
    pub fn set_tasks(&self, tasks: impl Iterator<Item = TaskAddress>) -> Vec<Arc<Upstream>> {
        let mut left = self.tasks();
        let upstream = |task: TaskAddress| match left.iter().position(|known| known.task == task) {
            Some(at) => left.swap_remove(at),
            None => Arc::new(Upstream::new(task, self.news.clone())),
        };
        self.upstreams.send_replace(tasks.map(upstream).collect());
        left.iter().for_each(|upstream| upstream.begin_draining());

        let mut leaving = lock(&self.leaving);
        leaving.retain(|upstream| upstream.strong_count() > 0);
        leaving.extend(left.iter().map(Arc::downgrade));
        left
    }

    pub fn has_tasks(&self) -> bool {
        !self.upstreams.borrow().is_empty()
    }

    pub fn has_waiting_requests(&self) -> bool {
        // Only those subscribe.
        self.upstreams.receiver_count() > 0
    }

    pub fn end_streams_of_leaving_tasks(&self) {
        for upstream in lock(&self.leaving).iter().filter_map(Weak::upgrade) {
            upstream.in_the_way.cancel();
        }
    }

    /// Chooses the preferred task, or else the one with the fewest requests. The request is counted before the list is
    /// released, so that a task is never reported as drained while one is on its way.
    fn choose(&self, preferred: Option<&str>) -> Option<Lease> {
        let upstreams = self.upstreams.borrow();
        let (later, first) = upstreams.split_at(self.turn.fetch_add(1, Relaxed).checked_rem(upstreams.len())?);
        let rank = |upstream: &&Arc<Upstream>| {
            (upstream.is_avoided(), Some(&*upstream.task.id) != preferred, upstream.open_requests())
        };
        first.iter().chain(later).min_by_key(rank).map(Upstream::lease)
    }

    async fn wait_for_task(&self, timeout: Duration) {
        let mut upstreams = self.upstreams.subscribe();
        // The service may be asleep.
        self.news.notify_one();
        let _ = tokio::time::timeout(timeout, upstreams.wait_for(|all| !all.is_empty())).await;
    }

    /// Sends a request to a task, and waits for one if necessary. It is sent again only if nothing of it has left, or if
    /// it is idempotent, has no body, and has met a closing connection.
    pub async fn send(
        &self,
        mut request: Box<Request<RequestBody>>,
        preferred: Option<&str>,
        wait: Duration,
    ) -> Result<(Response<Incoming>, Lease), SendError> {
        let began = Instant::now();
        let mut failure = SendError::NoTask(wait);
        let mut repetitions = 0;

        while let Some(left) = wait.checked_sub(began.elapsed()) {
            let Some(mut lease) = self.choose(preferred) else {
                self.wait_for_task(left).await;
                continue;
            };
            let port = lease.upstream.task.address.port();
            let is_last_resort = lease.upstream.is_avoided();

            let copy = repeatable_copy(&request).filter(|_| repetitions < MAX_REPETITIONS);
            let reuse = match repetitions {
                // An HTTP/2 server announces that it closes a connection.
                0 if copy.is_some() || self.transport.protocol.is_http2() => Reuse::Any,
                0 => Reuse::Proven,
                _ => Reuse::None,
            };

            match (lease.send(request, &self.transport, reuse).await, copy) {
                (Ok(response), _) => return Ok((response, lease)),
                (Err(AttemptError::Dropped(error)), Some(copy)) => {
                    request = copy;
                    repetitions += 1;
                    failure = SendError::Failed(error);
                }
                (Err(AttemptError::Dropped(error) | AttemptError::Failed(error)), _) => {
                    return Err(SendError::Failed(error));
                }
                // Waiting does not cure a wrong certificate or protocol.
                (Err(AttemptError::NotSent(_, source)), _) if is_last_resort && is_from_tls(&source) => {
                    return Err(SendError::Tls { port, source });
                }
                (Err(AttemptError::NotSent(unsent, source)), _) => {
                    drop(lease);
                    if is_last_resort || matches!(failure, SendError::Unreachable { .. }) {
                        tokio::time::sleep(RECONNECT_DELAY).await;
                    }
                    request = unsent;
                    failure = SendError::Unreachable { port, source };
                }
            }
        }
        Err(failure)
    }
}

fn is_from_tls(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>())
}

fn repeatable_copy(request: &Request<RequestBody>) -> Option<Box<Request<RequestBody>>> {
    if !request.method().is_idempotent() || !request.body().is_end_stream() {
        return None;
    }

    let mut copy = Box::new(Request::new(RequestBody::default()));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}
