//! Gives interactive sessions their files when they start, stops them when they are idle, and measures what they keep.

use std::{collections::HashSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_manager::control::{ControlError, SessionStep, StartingSession};
use hoist_proto::{
    id::{JobId, ServiceId},
    spec::{Job, JobState, Node, SessionActivity, SessionFiles, SessionQuery, SessionReading, WaitCause},
    unit::{format_bytes_binary, format_duration},
};
use hoist_store::{Tables, WatchWakeup};
use tokio::time::{Instant, sleep};

use crate::{Leader, session_notice::StopNotice};

/// Between two readings, a stop is noticed within this time.
const MAX_WATCH_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The shortest and the longest time between two readings.
const SAMPLE_INTERVALS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(10));
/// The owner is warned a quarter of the idle time before the stop, but at most this long.
const MAX_WARNING_TIME: Duration = Duration::from_mins(5);
/// An editor or a notebook that is merely open stays below these.
const ACTIVE_CPUS: f64 = 0.05;
const ACTIVE_DEVICES: f64 = 0.01;
const ACTIVE_BYTES_PER_SECOND: f64 = 4096.0;

pub(crate) async fn run(leader: &Leader) {
    let all = |tables: &Tables| -> Vec<JobId> {
        tables.jobs().iter().filter(|job| job.spec.session.is_some()).map(|job| job.id.clone()).collect()
    };
    let (mut changed, mut watch) = leader.control.store().watch(all);
    let (mut running, mut attended) = (FuturesUnordered::new(), HashSet::new());
    loop {
        for id in changed {
            if !matches!(leader.control.session_step(&id), SessionStep::Rest) && attended.insert(id.clone()) {
                running.push(async move {
                    attend(leader, &id).await;
                    id
                });
            }
        }
        changed = tokio::select! {
            // Its job may have changed since its last step.
            Some(id) = running.next() => Vec::from_iter(attended.take(&id)),
            wake = watch.next() => match wake {
                WatchWakeup::Commits(commits) => {
                    let jobs = commits.iter().flat_map(|commit| &commit.events).filter_map(|event| event.of::<Job>()?.1);
                    jobs.filter(|job| job.spec.session.is_some()).map(|job| job.id.clone()).collect()
                }
                WatchWakeup::Resync => leader.view(all),
                WatchWakeup::Closed => return,
            },
        };
    }
}

/// Takes the steps of one session until it needs none.
async fn attend(leader: &Leader, id: &JobId) {
    let mut watched = None::<IdleWatch>;
    loop {
        let done = match leader.control.session_step(id) {
            SessionStep::Rest => return,
            SessionStep::Wait => {
                leader.control.wait_for_session_step(id).await;
                continue;
            }
            SessionStep::Start(starting) => start(leader, id, &starting).await,
            SessionStep::Measure { node, files } => measure(leader, id, &node, &files, true).await.map(drop),
            SessionStep::Watch { job, node, files } => {
                watched.take_if(|watch| watch.attempt != files.service);
                let watch = watched.get_or_insert_with(|| IdleWatch::new(files.service.clone()));
                watch.step(leader, &job, &node, &files).await
            }
        };
        if let Err(error) = done {
            tracing::debug!(job = %id, %error, "cannot attend to a session now");
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn start(leader: &Leader, id: &JobId, starting: &StartingSession) -> Result<(), ControlError> {
    let (control, attempt) = (&leader.control, &starting.task.service);
    if let Some((node, files)) = &starting.source {
        let reason =
            format!("copying its files ({}) from node {}", format_bytes_binary(files.bytes), node.display_name());
        control.explain_session(id, attempt, None, &reason).await?;
        let (from, to) = ((&**node, &*files.container), (&*starting.node, &*starting.container));
        if let Err(error) = hoist_api::copy_session_files(&leader.state, from, to).await {
            let mut reason = format!("cannot copy its files, which stay as they are: {}", error.message);
            if files.recovered_attempt.is_some() {
                reason += "; they may be on a node that has not reconnected since the recovery";
            }
            return control.end_session(id, attempt, JobState::Failed, &reason).await;
        }
    }
    control.hand_over_session(id, starting).await
}

async fn ask(leader: &Leader, node: &Node, query: SessionQuery) -> Result<SessionReading, ControlError> {
    hoist_api::call_node(&leader.state, node, query).await.map_err(|error| ControlError::Conflict(error.to_string()))
}

/// Returns why the session's owner is above their limit, if they are.
async fn measure(
    leader: &Leader,
    id: &JobId,
    node: &Node,
    files: &SessionFiles,
    is_stopped: bool,
) -> Result<Option<String>, ControlError> {
    let query = SessionQuery { container: files.container.clone(), measure: true, warning: None };
    let bytes = ask(leader, node, query).await?.bytes.unwrap_or(files.bytes);
    leader.control.record_session_size(id, &files.container, bytes, is_stopped).await
}

/// What this leader has seen of a running session. Only time in which readings prove that nothing happened is idle.
struct IdleWatch {
    attempt: ServiceId,
    last: Option<(Instant, SessionActivity)>,
    idle_for: Duration,
    next_reading: Instant,
    announced: Option<StopNotice>,
}

impl IdleWatch {
    fn new(attempt: ServiceId) -> Self {
        Self { attempt, last: None, idle_for: Duration::ZERO, next_reading: Instant::now(), announced: None }
    }

    async fn announce_stop(&mut self, leader: &Leader, job: &Job, node: &Node, files: &SessionFiles) {
        let due = StopNotice::due(job, leader.now());
        let Some(notice) = due.filter(|notice| self.announced.as_ref() != Some(notice)) else { return };

        let text = format!("hoist: session {}: {}", job.spec.name, notice.text(leader.now()));
        let query = SessionQuery { container: files.container.clone(), measure: false, warning: Some(text) };
        match ask(leader, node, query).await {
            Ok(_) => {
                tracing::info!(job = %job.id, ?notice, "warned the terminals of a session");
                self.announced = Some(notice);
            }
            Err(error) => tracing::debug!(job = %job.id, %error, "cannot warn the terminals of a session now"),
        }
    }

    async fn step(
        &mut self,
        leader: &Leader,
        job: &Job,
        node: &Node,
        files: &SessionFiles,
    ) -> Result<(), ControlError> {
        self.announce_stop(leader, job, node, files).await;
        if job.status.leaving.is_some() {
            sleep(MAX_WATCH_PAUSE).await;
            return Ok(());
        }

        if self.next_reading > Instant::now() {
            tokio::time::sleep_until(self.next_reading.min(Instant::now() + MAX_WATCH_PAUSE)).await;
            return Ok(());
        }
        let limit = leader.control.session_idle_limit(job).unwrap_or(Duration::MAX);
        let interval = (limit / 8).clamp(SAMPLE_INTERVALS.0, SAMPLE_INTERVALS.1);
        self.next_reading = Instant::now() + interval;
        let query = SessionQuery { container: files.container.clone(), ..SessionQuery::default() };
        let activity = ask(leader, node, query.clone()).await.ok().and_then(|reading| reading.activity);
        // A frozen session cannot be used, so it is not idle.
        let activity = activity.filter(|_| !job.is_suspended());
        self.record(Instant::now(), activity, interval);
        if activity.is_none() {
            return Ok(());
        }
        let excess = match files.cleanup_until {
            Some(until) => measure(leader, &job.id, node, files, false).await?.map(|why| (why, until)),
            None => None,
        };
        // A stop always follows a warning.
        let is_warned = job.status.wait_cause == Some(WaitCause::SessionIdle);
        let end = match &excess {
            Some((why, until)) if *until <= leader.now() => Some(why.clone()),
            _ => (self.idle_for >= limit && is_warned).then(|| format!("idle for {}", format_duration(limit))),
        };
        if let Some(reason) = end {
            return leader.control.end_session(&job.id, &self.attempt, JobState::Completed, &reason).await;
        }

        let notice = (limit / 4).min(MAX_WARNING_TIME);
        let warning = if self.idle_for >= limit - notice {
            let text = format!("idle: it stops in {} unless it is used, and keeps its files", format_duration(notice));
            Some((WaitCause::SessionIdle, text))
        } else if let Some((why, until)) = excess {
            let text = format!("it stops at {} unless files are deleted: {why}", until.strftime("%H:%M UTC"));
            Some((WaitCause::SessionTooLarge, text))
        } else {
            None
        };

        let Some((cause, text)) = warning else {
            // The queue's own rules give reasons too, which stay.
            if matches!(job.status.wait_cause, Some(WaitCause::SessionIdle | WaitCause::SessionTooLarge)) {
                leader.control.explain_session(&job.id, &self.attempt, None, "").await?;
            }
            return Ok(());
        };
        if job.status.wait_cause == Some(cause) && job.status.reason == text {
            return Ok(());
        }

        leader.control.explain_session(&job.id, &self.attempt, Some(cause), &text).await?;
        let warning = Some(format!("hoist: session {}: {text}", job.spec.name));
        ask(leader, node, SessionQuery { warning, ..query }).await.map(drop)
    }

    fn record(&mut self, now: Instant, activity: Option<SessionActivity>, interval: Duration) {
        let quiet = self.last.zip(activity).and_then(|((then, before), after)| {
            let span = now.duration_since(then);
            // The mean over a long gap could hide some work.
            (span < interval * 3 && is_quiet(&before, &after, span)).then_some(span)
        });
        self.idle_for = quiet.map_or(Duration::ZERO, |span| self.idle_for + span);
        self.last = activity.map(|activity| (now, activity));
    }
}

fn is_quiet(before: &SessionActivity, after: &SessionActivity, span: Duration) -> bool {
    // A counter that has started again proves nothing.
    let is_below = |before: u64, after: u64, per_second: f64| {
        after.checked_sub(before).is_some_and(|added| (added as f64) < per_second * span.as_secs_f64())
    };
    before.inputs == after.inputs
        && is_below(before.traffic_bytes, after.traffic_bytes, ACTIVE_BYTES_PER_SECOND)
        && is_below(before.cpu_nanos, after.cpu_nanos, ACTIVE_CPUS * 1e9)
        && is_below(before.device_busy_millis, after.device_busy_millis, ACTIVE_DEVICES * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);
    /// What an open editor adds between two readings.
    const EDITOR: SessionActivity =
        SessionActivity { inputs: 0, traffic_bytes: 9000, cpu_nanos: 150_000_000, device_busy_millis: 0 };

    /// Returns the idle seconds after three quiet readings and one more, which comes after `gap`.
    fn idle_seconds(last: impl Fn(SessionActivity) -> Option<SessionActivity>, gap: Duration) -> u64 {
        let (mut watch, start) = (IdleWatch::new(ServiceId::random()), Instant::now());
        let after = |count: u64| SessionActivity {
            traffic_bytes: EDITOR.traffic_bytes * count,
            cpu_nanos: EDITOR.cpu_nanos * count,
            ..EDITOR
        };
        (0..3).for_each(|count| watch.record(start + INTERVAL * count, Some(after(count.into())), INTERVAL));
        watch.record(start + INTERVAL * 2 + gap, last(after(3)), INTERVAL);
        watch.idle_for.as_secs()
    }

    #[test]
    fn an_open_editor_is_idle_and_any_work_is_not() {
        assert_eq!(idle_seconds(Some, INTERVAL), 30);
        assert_eq!(idle_seconds(|all| Some(SessionActivity { inputs: 1, ..all }), INTERVAL), 0);
        assert_eq!(idle_seconds(|all| Some(SessionActivity { traffic_bytes: 100_000, ..all }), INTERVAL), 0);
        assert_eq!(idle_seconds(|all| Some(SessionActivity { cpu_nanos: 1_000_000_000, ..all }), INTERVAL), 0);
        assert_eq!(idle_seconds(|all| Some(SessionActivity { device_busy_millis: 200, ..all }), INTERVAL), 0);
    }

    #[test]
    fn time_without_readings_is_not_idle() {
        assert_eq!(idle_seconds(|_| None, INTERVAL), 0);
        assert_eq!(idle_seconds(Some, INTERVAL * 10), 0);
        assert_eq!(idle_seconds(|_| Some(SessionActivity::default()), INTERVAL), 0);
    }
}
