//! Keeps account of what a waiting command has shown of its job's output. The output of every attempt is shown once,
//! or a warning says that it is not.

use hoist_proto::spec::{EarlierAttempt, Job, JobStartProgress};
use jiff::Timestamp;

use super::{
    combined_output::LogPositions,
    follow,
    retry::{LOG_OPEN_TIMEOUT, RetryPeriod, is_permanent},
    streams::{JobStreams, OpenJobStreams},
};
use crate::{Context, commands::container::attach, failure::Failure};

/// The output of a job that this command has just submitted.
pub struct JobOutput<'a> {
    cx: &'a Context,
    job: &'a str,
    streams: JobStreams,
    /// The attempts that this command has seen, oldest first.
    attempts: Vec<Attempt>,
    positions: LogPositions,
    has_warned_of_delay: bool,
}

struct Attempt {
    /// Managers before 0.13.0 do not tell it.
    number: Option<u32>,
    /// The container of its first task.
    container: String,
    shown: Shown,
}

/// How much of an attempt's output has been shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shown {
    /// Nothing, or the logs up to their positions.
    Part,
    /// What an attached stream has delivered before it was lost. Such a stream has no position.
    Until(Timestamp),
    /// Everything, or the user knows why not.
    All,
}

/// How a try to show an attempt's output has ended.
pub enum ShowOutcome {
    Complete,
    /// Another try continues where this one has stopped.
    Interrupted(Failure),
}

impl<'a> JobOutput<'a> {
    pub fn new(cx: &'a Context, job: &'a str, streams: JobStreams) -> Self {
        Self { cx, job, streams, attempts: Vec::new(), positions: LogPositions::new(), has_warned_of_delay: false }
    }

    /// Goes on to the job's latest attempt. Returns whether that is a new one.
    pub fn turn_to(&mut self, progress: JobStartProgress) -> bool {
        let Some(container) = progress.container else { return false };
        if self.attempts.last().is_some_and(|attempt| attempt.container == container) {
            return false;
        }

        if !self.attempts.is_empty() {
            self.cx.printer.say(format!("job {} has started again", self.job));
        }
        self.attempts.push(Attempt { number: progress.attempt, container, shown: Shown::Part });
        true
    }

    /// Shows the current attempt's output until it ends or the connection is lost.
    pub async fn show(&mut self) -> Result<ShowOutcome, Failure> {
        let Some(attempt) = self.attempts.last() else { return Ok(ShowOutcome::Complete) };
        let container = attempt.container.clone();
        let since = match attempt.shown {
            Shown::Part => None,
            Shown::Until(time) => Some(time),
            Shown::All => return Ok(ShowOutcome::Complete),
        };

        let streams = match attach::target(self.cx, &container).await.map(|target| target.state.running) {
            Err(failure) if is_permanent(&failure) => return Ok(ShowOutcome::Interrupted(failure)),
            // The other tasks may be on other nodes.
            _ if self.streams == JobStreams::LogsOfAllTasks => self.streams,
            Ok(true) => self.streams,
            Ok(false) => JobStreams::Log,
            Err(failure) => return Ok(ShowOutcome::Interrupted(failure)),
        };
        let open = match Box::pin(streams.open(self.cx, self.job, &container, since, &self.positions)).await {
            Ok(open) => open,
            Err(failure) => return self.interrupted(streams, &container, failure).await,
        };

        let is_log = matches!(open, OpenJobStreams::Log { .. } | OpenJobStreams::LogsOfAllTasks(_));
        let failure = match Box::pin(open.show(self.cx, self.job, &mut self.positions)).await {
            Err(failure) if failure.is_quiet() || is_output_closed() => return Err(failure),
            Err(failure) => failure,
            Ok(()) => return Ok(self.complete()),
        };

        if is_log || is_permanent(&failure) {
            return self.interrupted(streams, &container, failure).await;
        }
        self.lose_streams();
        Ok(ShowOutcome::Interrupted(failure))
    }

    /// Shows what is left of the output of a job that has ended, and says what is missing.
    pub async fn finish(&mut self, job: &Job) -> Result<(), Failure> {
        // An attempt can begin and end between two looks at the job.
        let seen = self.attempts.last().map_or(Some(0), |attempt| attempt.number);
        if seen != Some(job.status.attempts) {
            match RetryPeriod::begin(LOG_OPEN_TIMEOUT).repeat(|| follow::start_progress(self.cx, self.job)).await {
                Ok(progress) => _ = self.turn_to(progress),
                Err(failure) => self.warn_of_missing_output(&failure),
            }
        }

        let retries = RetryPeriod::begin(LOG_OPEN_TIMEOUT);
        while let ShowOutcome::Interrupted(failure) = self.show().await? {
            if let Err(failure) = retries.pause_after(failure).await {
                self.warn_of_missing_output(&failure);
                self.complete();
            }
        }

        self.warn_of_missed_attempts(job);
        Ok(())
    }

    /// Decides what follows from a failure that has left no gap in the output.
    async fn interrupted(
        &mut self,
        streams: JobStreams,
        container: &str,
        failure: Failure,
    ) -> Result<ShowOutcome, Failure> {
        // The script would wait for its line forever.
        if is_permanent(&failure) && streams == JobStreams::Piped {
            return Err(failure);
        }

        // After an exit, the next try reads the log. A requeue removes the container, which the job's end reports.
        let needs_process = matches!(streams, JobStreams::Attached { .. } | JobStreams::Piped);
        let has_exited = needs_process && (failure.status == Some(409) || self.has_stopped(container).await);
        if has_exited || failure.is_not_found() {
            return Ok(ShowOutcome::Interrupted(failure));
        }

        if is_permanent(&failure) {
            self.warn_of_missing_output(&failure);
            return Ok(self.complete());
        }
        self.warn_of_delay(&failure);
        Ok(ShowOutcome::Interrupted(failure))
    }

    async fn has_stopped(&self, container: &str) -> bool {
        match attach::target(self.cx, container).await {
            Ok(target) => !target.state.running,
            // A requeue removes the container; a worker may then no longer ask about it.
            Err(failure) => is_permanent(&failure),
        }
    }

    fn complete(&mut self) -> ShowOutcome {
        if let Some(attempt) = self.attempts.last_mut() {
            attempt.shown = Shown::All;
        }
        ShowOutcome::Complete
    }

    fn lose_streams(&mut self) {
        let Some(attempt) = self.attempts.last_mut() else { return };
        let job = self.job;
        if attempt.shown == Shown::Part {
            self.cx.printer.warn(format!(
                "lost the streams of job {job}, and reconnecting; piped input ends here, and output may be missing: \
                 see hoist job logs {job}"
            ));
        }

        attempt.shown = Shown::Until(Timestamp::now());
        self.has_warned_of_delay = true;
    }

    fn warn_of_delay(&mut self, failure: &Failure) {
        let job = self.job;
        if !std::mem::replace(&mut self.has_warned_of_delay, true) {
            self.cx.printer.warn(format!(
                "cannot show the output of job {job} yet: {failure}; if it does not follow, see hoist job logs {job}"
            ));
        }
    }

    fn warn_of_missing_output(&self, failure: &Failure) {
        self.cx.printer.warn(format!("cannot show the output of job {}: {failure}", self.job));
    }

    fn warn_of_missed_attempts(&self, job: &Job) {
        let missed = job.status.earlier.iter().filter(|earlier| self.has_missed(earlier));
        let numbers: Vec<String> = missed.map(|earlier| earlier.number.to_string()).collect();
        let attempts = match numbers.len() {
            0 => return,
            1 => "attempt",
            _ => "attempts",
        };

        self.cx.printer.warn(format!(
            "output of {attempts} {} of job {} may be missing: only that of a job's latest attempt is kept",
            numbers.join(", "),
            self.job
        ));
    }

    fn has_missed(&self, earlier: &EarlierAttempt) -> bool {
        match self.attempts.iter().find(|attempt| attempt.number == Some(earlier.number)) {
            Some(attempt) => attempt.shown != Shown::All,
            // Without an exit code, it may not even have had a container.
            None => earlier.exit_code.is_some() && self.attempts.iter().all(|attempt| attempt.number.is_some()),
        }
    }
}

/// Returns whether the terminal or the reader of the output is gone.
fn is_output_closed() -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let output = std::io::stdout();
    poll(&mut [PollFd::new(&output, PollFlags::empty())], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}
