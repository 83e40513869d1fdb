//! Ties a job to the command that waits for it: `srun`, `salloc` or `hoist job run`. The job gets the command's input
//! and signals, and ends with it.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    pin::{Pin, pin},
    time::Duration,
};

use hoist_cli_base::follow::{Outage, RECONNECT_TIMEOUT};
use hoist_proto::spec::Job;
use jiff::Timestamp;
use tokio::time::{Instant, sleep, timeout};

use super::{
    change::job_exit_code,
    follow, path,
    retry::{RETRY_INTERVAL, RetryPeriod, is_permanent},
    signals::{CaughtSignal, JobSignals},
    streams::JobStreams,
};
use crate::{CommandResult, Context, Exit, commands::container::attach, failure::Failure};

/// How long to wait for a job to finish after its output has ended, before looking for another cause.
const JOB_FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// The queue keeps the job of a command that cannot reach it for this long.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// How long to ask for the output of a job that has ended. This is short, because its node may be lost.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);
/// An open request does not move to a new leader, so it is replaced this often.
const ATTENDANCE_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);

/// A job that this command has just submitted.
pub struct AttendedJob<'a> {
    cx: &'a Context,
    name: String,
    streams: JobStreams,
    /// The container of the current attempt's first task.
    container: RefCell<Option<String>>,
    wait: Cell<Option<PendingEnd<'a>>>,
    has_warned_of_delay: Cell<bool>,
}

type PendingEnd<'a> = Pin<Box<dyn Future<Output = Option<Job>> + 'a>>;

/// How much of an attempt's output has been shown.
#[derive(Clone, Copy)]
enum Shown {
    Nothing,
    Until(Timestamp),
    All,
}

/// How a try to show an attempt's output has ended.
enum ShowOutcome {
    Reached(Shown),
    /// Nothing was shown, so the next try begins at the same place.
    NotOpened(Failure),
}

impl<'a> AttendedJob<'a> {
    pub fn new(cx: &'a Context, name: String, streams: JobStreams) -> Self {
        Self {
            cx,
            name,
            streams,
            container: RefCell::default(),
            wait: Cell::default(),
            has_warned_of_delay: Cell::default(),
        }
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
                        if let Err(also) = cancel(self.cx, &self.name).await {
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
        let mut shown = Shown::Nothing;
        let mut last_contact = Instant::now();
        loop {
            let asked_at = Instant::now();
            let started = follow::until_started(self.cx, &self.name).await;
            // A request that fails after a long time has been waiting for the start.
            if started.is_ok() || asked_at.elapsed() > CANCEL_TIMEOUT {
                last_contact = Instant::now();
            }

            match started {
                Ok(Some(container)) => {
                    kept = kept.or(on_start.take().map(|call| call(&container)).transpose()?);
                    if self.container.replace(Some(container.clone())).as_ref() != Some(&container) {
                        shown = Shown::Nothing;
                    }
                    if let ShowOutcome::Reached(further) = self.show(&container, shown).await? {
                        shown = further;
                    }
                    last_contact = Instant::now();
                }
                Ok(None) => shown = Shown::All,
                Err(failure) if is_permanent(&failure) || last_contact.elapsed() > OUTAGE_TIMEOUT => {
                    return Err(failure);
                }
                Err(_) => {}
            }

            if let Some(job) = self.ended().await {
                self.show_rest(shown).await?;
                return Ok(self.report(&job));
            }
        }
    }

    /// Shows what is left of the output of a job that has ended, or says that it is missing.
    async fn show_rest(&self, shown: Shown) -> Result<(), Failure> {
        let Some(container) = self.container.borrow().clone() else { return Ok(()) };
        let retries = RetryPeriod::begin(LAST_OUTPUT_TIMEOUT);

        while let ShowOutcome::NotOpened(failure) = self.show(&container, shown).await? {
            if let Err(failure) = retries.pause_after(failure).await {
                self.warn_of_missing_output(&failure);
                break;
            }
        }
        Ok(())
    }

    /// Shows an attempt's output until it ends or the connection is lost.
    async fn show(&self, container: &str, shown: Shown) -> Result<ShowOutcome, Failure> {
        let since = match shown {
            Shown::Nothing => None,
            Shown::Until(time) => Some(time),
            Shown::All => return Ok(ShowOutcome::Reached(shown)),
        };
        let is_running = async || match attach::target(self.cx, container).await {
            // A requeue removes the container; a worker may then no longer ask about it.
            Err(failure) if is_permanent(&failure) => Ok(false),
            found => found.map(|target| target.state.running),
        };
        let streams = match attach::target(self.cx, container).await.map(|target| target.state.running) {
            _ if self.streams == JobStreams::LogsOfAllTasks => self.streams,
            Ok(true) => self.streams,
            Ok(false) => JobStreams::Log,
            Err(failure) => return Ok(ShowOutcome::NotOpened(failure)),
        };

        let name = &self.name;
        let result = match Box::pin(streams.open(self.cx, container, since)).await {
            Ok(open) => Box::pin(open.show(self.cx, name)).await,
            Err(failure) if is_permanent(&failure) => Err(failure),
            // After an exit, the next try reads the log.
            Err(failure) => {
                let needs_process = streams != JobStreams::Log;
                let has_exited = needs_process && (failure.status == Some(409) || is_running().await == Ok(false));
                if !has_exited && since.is_none() {
                    self.warn_of_delay(&failure);
                }
                return Ok(ShowOutcome::NotOpened(failure));
            }
        };

        let lost_at = match &result {
            Err(failure) if Outage::has_timed_out(failure) => Timestamp::now() - RECONNECT_TIMEOUT,
            _ => Timestamp::now(),
        };
        let is_attached = matches!(streams, JobStreams::Attached { .. });
        match result {
            Err(failure) if failure.is_quiet() || is_output_closed() => return Err(failure),
            // The container was removed since it was looked at.
            Err(failure) if is_permanent(&failure) && is_attached && is_running().await == Ok(false) => {
                return Ok(ShowOutcome::NotOpened(failure));
            }
            // The script would wait for its line forever.
            Err(failure) if is_permanent(&failure) && streams == JobStreams::Piped => return Err(failure),
            Err(failure) if is_permanent(&failure) => {
                self.warn_of_missing_output(&failure);
                return Ok(ShowOutcome::Reached(Shown::All));
            }
            // The user may have detached.
            Ok(()) if is_attached => return Ok(ShowOutcome::Reached(Shown::All)),
            Ok(()) if self.ended().await.is_some() || is_running().await == Ok(false) => {
                return Ok(ShowOutcome::Reached(Shown::All));
            }
            Ok(()) | Err(_) => {}
        }

        if since.is_none() {
            self.cx.printer.warn(format!(
                "lost the streams of job {name}, and reconnecting; piped input ends here, and hoist job logs {name} has \
                 the exact output"
            ));
        }
        Ok(ShowOutcome::Reached(Shown::Until(lost_at)))
    }

    fn warn_of_missing_output(&self, failure: &Failure) {
        self.cx.printer.warn(format!("cannot show the output of job {}: {failure}", self.name));
    }

    fn warn_of_delay(&self, failure: &Failure) {
        if !self.has_warned_of_delay.replace(true) {
            let name = &self.name;
            self.cx.printer.warn(format!(
                "cannot show the output of job {name} yet: {failure}; if it does not follow, see hoist job logs {name}"
            ));
        }
    }

    /// Returns the job if it ends within a moment. The request is kept for the next call, because a daemon does not
    /// notice that a client has stopped waiting.
    async fn ended(&self) -> Option<Job> {
        let cx = self.cx;
        let route = format!("{}/wait", path(&self.name));
        let ask = async move { cx.client.post(route).read::<Vec<Job>>().await.ok()?.pop() };
        let mut request = self.wait.take().unwrap_or_else(|| Box::pin(ask));

        let Ok(job) = timeout(JOB_FINISH_TIMEOUT, &mut request).await else {
            self.wait.set(Some(request));
            return None;
        };
        if job.is_none() {
            sleep(RETRY_INTERVAL).await;
        }
        job
    }

    fn report(&self, job: &Job) -> Exit {
        if !job.status.reason.is_empty() {
            self.cx.printer.say(format!("job {} {}: {}", self.name, job.status.state, job.status.reason));
        }
        job_exit_code(job)
    }
}

/// Cancels a job whose command is about to exit.
pub async fn cancel(cx: &Context, job: &str) -> Result<(), Failure> {
    cx.printer.say(format!("cancelling job {job}"));
    let why = match timeout(CANCEL_TIMEOUT, cx.client.post(format!("{}/cancel", path(job))).done()).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => Failure::from(error).message,
        Err(_) => "the queue does not answer".to_owned(),
    };
    Err(Failure::new(format!("cannot cancel job {job}: {why}; try hoist job cancel {job}")))
}

/// Returns whether the terminal or the reader of the output is gone.
fn is_output_closed() -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let output = std::io::stdout();
    poll(&mut [PollFd::new(&output, PollFlags::empty())], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}
