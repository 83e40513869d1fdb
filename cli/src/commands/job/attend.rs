//! Ties a job to the command that waits for it: `srun`, `salloc` or `hoist job run`. The job gets the command's input
//! and signals, and ends with it.

use std::{cell::RefCell, convert::Infallible, pin::pin, time::Duration};

use hoist_proto::spec::Job;
use tokio::time::{Instant, sleep, timeout};

use super::{
    change::job_exit_code,
    end_wait::JobEndWait,
    follow::{self, START_POLL_INTERVAL},
    output::JobOutput,
    path,
    retry::{RETRY_INTERVAL, is_permanent},
    signals::{CaughtSignal, JobSignals},
    streams::JobStreams,
};
use crate::{CommandResult, Context, Exit, failure::Failure};

/// The queue keeps the job of a command that cannot reach it for this long.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(5);
/// An open request does not move to a new leader, so it is replaced this often.
const ATTENDANCE_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause between two looks for a new attempt.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A job that this command has just submitted.
pub struct AttendedJob<'a> {
    cx: &'a Context,
    name: String,
    streams: JobStreams,
    /// The container of the current attempt's first task.
    container: RefCell<Option<String>>,
}

impl<'a> AttendedJob<'a> {
    pub fn new(cx: &'a Context, name: String, streams: JobStreams) -> Self {
        Self { cx, name, streams, container: RefCell::default() }
    }

    /// Follows the job to its end, and returns its exit code. The result of `on_start`, which gets the first
    /// container, is kept until then.
    pub async fn run<T>(
        &self,
        mut signals: JobSignals,
        on_start: impl FnOnce(&str) -> Result<T, Failure>,
    ) -> CommandResult {
        let mut following = pin!(self.follow(on_start));
        let mut attending = pin!(self.show_presence());
        let code = loop {
            tokio::select! {
                biased;
                signal = signals.next() => match signal {
                    CaughtSignal::End { code } => break code,
                    CaughtSignal::Forward(name) => self.forward(name).await,
                },
                followed = &mut following => return match followed {
                    Ok(exit) => Ok(exit),
                    Err(failure) => {
                        if let Err(also) = cancel(self.cx, &self.name).await
                            && !also.is_not_found()
                        {
                            self.cx.printer.warn(also.message);
                        }
                        Err(failure)
                    }
                },
                never = &mut attending => match never {},
            }
        };

        cancel(self.cx, &self.name).await?;
        // The job's last words are shown, unless the user insists.
        tokio::select! {
            _ = signals.next() => {}
            _ = following => {}
        }
        Ok(Exit(code))
    }

    async fn forward(&self, signal: &str) {
        let Some(container) = self.container.borrow().clone() else { return };
        let request = self.cx.client.post(format!("/containers/{container}/kill")).query("signal", signal);
        if !matches!(timeout(CANCEL_TIMEOUT, request.done()).await, Ok(Ok(()))) {
            self.cx.printer.warn(format!("cannot send SIG{signal} to job {}; try scancel --signal", self.name));
        }
    }

    /// Keeps a request open, whose end tells the queue that this process is gone. It also lasts while this process is
    /// suspended.
    async fn show_presence(&self) -> Infallible {
        let mut open = None;
        loop {
            let request = self.cx.client.get(format!("{}/attend", path(&self.name))).lines();
            // An older manager does not have this route, and does not cancel abandoned jobs either.
            if let Ok(Ok(lines)) = timeout(ATTENDANCE_RENEWAL_INTERVAL, request).await {
                let _ = timeout(ATTENDANCE_RENEWAL_INTERVAL, open.insert(lines).next::<()>()).await;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Shows the output of all attempts. It continues after a restart of a daemon, which the job survives.
    async fn follow<T>(&self, on_start: impl FnOnce(&str) -> Result<T, Failure>) -> CommandResult {
        let mut on_start = Some(on_start);
        let mut kept = None;
        let mut output = JobOutput::new(self.cx, &self.name, self.streams);
        let mut end = JobEndWait::new(self.cx, &self.name);
        let mut last_contact = Instant::now();
        let mut pause = START_POLL_INTERVAL;
        loop {
            let asked_at = Instant::now();
            let started = follow::start_progress(self.cx, &self.name).await;
            // A request that fails after a long time has been waiting for the start.
            if started.is_ok() || asked_at.elapsed() > CANCEL_TIMEOUT {
                last_contact = Instant::now();
            }

            match started {
                Ok(progress) => {
                    if let Some(container) = &progress.container {
                        kept = kept.or(on_start.take().map(|call| call(container)).transpose()?);
                        self.container.replace(Some(container.clone()));
                    }
                    if output.turn_to(progress) {
                        pause = START_POLL_INTERVAL;
                    }

                    output.show().await?;
                    last_contact = Instant::now();
                }
                Err(failure) if is_permanent(&failure) || last_contact.elapsed() > OUTAGE_TIMEOUT => {
                    return Err(failure);
                }
                Err(_) => {}
            }

            if let Some(job) = end.within(pause).await {
                output.finish(&job).await?;
                return Ok(self.report(&job));
            }
            // The next attempt often follows at once, but a user who has detached may wait for hours.
            pause = MAX_POLL_INTERVAL.min(pause * 2);
        }
    }

    fn report(&self, job: &Job) -> Exit {
        let state = job.status.state.to_string();
        match job.status.reason.as_str() {
            "" => {}
            reason if reason == state => self.cx.printer.say(format!("job {} {state}", self.name)),
            reason => self.cx.printer.say(format!("job {} {state}: {reason}", self.name)),
        }
        job_exit_code(job)
    }
}

/// Cancels a job whose command is about to exit.
pub async fn cancel(cx: &Context, job: &str) -> Result<(), Failure> {
    cx.printer.say(format!("cancelling job {job}"));
    let cause = match timeout(CANCEL_TIMEOUT, cx.client.post(format!("{}/cancel", path(job))).done()).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => Failure::from(error),
        Err(_) => Failure::new("the queue does not answer"),
    };
    let message = format!("cannot cancel job {job}: {}; try hoist job cancel {job}", cause.message);
    Err(Failure { status: cause.status, ..Failure::new(message) })
}
