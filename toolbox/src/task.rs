//! Starts tasks without compiling tokio's task code again for each of them.
//!
//! That code is generic over the future. These functions put the work on the heap, so that
//! all tasks with the same result share one copy.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};
use tokio_util::task::TaskTracker;

/// A future whose type does not say what it does.
pub type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// As [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<Boxed<T>>(Box::pin(work))
}

/// Starts a task in a [`JoinSet`].
pub trait InSet<T> {
    /// As [`JoinSet::spawn`].
    fn start(&mut self, work: impl Future<Output = T> + Send + 'static) -> AbortHandle;
}

impl<T: Send + 'static> InSet<T> for JoinSet<T> {
    fn start(&mut self, work: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn::<Boxed<T>>(Box::pin(work))
    }
}

/// Starts a task that a [`TaskTracker`] waits for.
pub trait Tracked {
    /// As [`TaskTracker::spawn`].
    fn start<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T>;
}

impl Tracked for TaskTracker {
    fn start<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        spawn(self.track_future::<Boxed<T>>(Box::pin(work)))
    }
}

/// As [`tokio::task::spawn_blocking`]: the work starts at once, and goes on if the result is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking { task: start(Box::new(move || Box::new(work()))), result: PhantomData }
}

fn start(work: Work) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

/// The result of [`spawn_blocking`].
pub struct Blocking<T> {
    task: JoinHandle<Box<dyn Any + Send>>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match Pin::new(&mut self.task).poll(context) {
            Poll::Ready(Ok(value)) => Poll::Ready(Ok(typed(value))),
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Pending => Poll::Pending,
        }
    }
}

/// Runs blocking work, such as file operations, on a thread for such work. A panic in it continues in the caller.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
    run(Box::new(move || Box::new(work())))
}

async fn run<T: 'static>(work: Work) -> T {
    typed(run_untyped(work).await)
}

#[crate::boxed]
async fn run_untyped(work: Work) -> Box<dyn Any + Send> {
    match start(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down and drops this future too.
            Err(_) => std::future::pending().await,
        },
    }
}

fn typed<T: 'static>(value: Box<dyn Any + Send>) -> T {
    *value.downcast().expect("the work returns a T")
}

/// Generates the code for tasks without a result here, where every other crate finds it.
#[doc(hidden)]
pub fn shared_code(set: &mut JoinSet<()>, tracker: &TaskTracker) {
    set.start(async {});
    tracker.start(async {});
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn results_and_panics_reach_the_caller() {
        assert_eq!(blocking(|| 2 + 2).await, 4);
        let failed = spawn(blocking(|| -> u8 { panic!("a fault") })).await.unwrap_err();
        assert_eq!(failed.into_panic().downcast_ref::<&str>(), Some(&"a fault"));
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        assert!(spawn_blocking(|| -> u8 { panic!("a fault") }).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn a_tracker_waits_for_its_tasks() {
        let (tracker, (go, wait)) = (TaskTracker::new(), tokio::sync::oneshot::channel());
        let task = tracker.start(wait);
        assert_eq!(tracker.len(), 1);
        go.send(7).unwrap();
        tracker.close();
        tracker.wait().await;
        assert_eq!(task.await.unwrap(), Ok(7));
    }
}
