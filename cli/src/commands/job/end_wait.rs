//! Waits for a job's end in short steps, between which its command can do something else.

use std::{pin::Pin, time::Duration};

use hoist_proto::spec::Job;
use tokio::time::{sleep, timeout};

use super::{path, retry::RETRY_INTERVAL};
use crate::Context;

pub struct JobEndWait<'a> {
    cx: &'a Context,
    job: &'a str,
    /// Kept for the next step, because a daemon does not notice that a client has stopped waiting.
    request: Option<Pin<Box<dyn Future<Output = Option<Job>> + 'a>>>,
}

impl<'a> JobEndWait<'a> {
    pub fn new(cx: &'a Context, job: &'a str) -> Self {
        Self { cx, job, request: None }
    }

    /// Returns the job if it ends within this time.
    pub async fn within(&mut self, limit: Duration) -> Option<Job> {
        let cx = self.cx;
        let route = format!("{}/wait", path(self.job));
        let ask = async move { cx.client.post(route).read::<Vec<Job>>().await.ok()?.pop() };
        let mut request = self.request.take().unwrap_or_else(|| Box::pin(ask));

        let Ok(job) = timeout(limit, &mut request).await else {
            self.request = Some(request);
            return None;
        };
        if job.is_none() {
            sleep(RETRY_INTERVAL).await;
        }
        job
    }
}
