//! Creates scheduled jobs when they are due, exactly once, regardless of which manager is the leader.

use hoist_proto::{
    clock::{MAX_CLOCK_CORRECTION, Timestamp},
    spec::{JobSpec, Queue, QueueCaller, RecurringJob, WaitCause},
};
use hoist_store::{Store, StoreError, Tx};

use crate::{
    images::ImageSource,
    jobs::{is_active, read_schedule, submit},
};

/// The label on a job that a schedule created; its value is the schedule's name.
pub(crate) const CRON_LABEL: &str = hoist_proto::label::CRON;
/// A run counts as missed if its job would be created later than this.
const MISSED_RUN_THRESHOLD: std::time::Duration = std::time::Duration::from_secs(90);
/// Maximum number of missed times that are counted at once.
const MAX_MISSED_RUNS: u64 = 10_000;

/// Looks up the images of due jobs again, because the name may refer to another image than when the schedule was
/// created.
pub(super) async fn renew_images(store: &Store, images: &dyn ImageSource) -> Result<(), StoreError> {
    let now = store.clock().now();
    let due: Vec<(String, JobSpec)> = store.view(|tables| {
        let crons = tables.queue().into_iter().flat_map(|queue| &queue.crons);
        let due = crons.filter(|(_, cron)| cron.next.is_some_and(|next| next <= now));
        due.map(|(name, cron)| (name.clone(), cron.spec.request.spec.clone())).collect()
    });
    for (name, spec) in due {
        let known = spec.image.as_ref();
        let found = images.said(&spec.container.image, known.map(|image| &image.node)).await;
        if found.is_none() || found.as_ref() == known {
            continue;
        }
        store
            .update(|tx| {
                let Some(queue) = tx.queue().cloned() else { return Ok(()) };
                tx.modify::<Queue>(&queue.id, |queue| {
                    if let Some(cron) = queue.crons.get_mut(&name) {
                        cron.spec.request.spec.image.clone_from(&found);
                    }
                })
            })
            .await?;
    }
    Ok(())
}

/// Creates the jobs that are due; returns the next time at which one will be.
pub(super) fn create_due_jobs(tx: &mut Tx<'_>, now: Timestamp) -> Result<Option<Timestamp>, StoreError> {
    let Some(queue) = tx.queue().filter(|queue| !queue.crons.is_empty()).cloned() else { return Ok(None) };
    for (name, cron) in &queue.crons {
        let changed = if cron.next.is_some_and(|next| next <= now) {
            make(tx, name, cron.clone(), now)
        } else if let Some(next) = corrected_next_run(cron, now) {
            tracing::warn!(schedule = name, %next, "a clock was far ahead; the schedule begins again");
            RecurringJob { next: Some(next), ..cron.clone() }
        } else {
            continue;
        };

        tx.modify::<Queue>(&queue.id, |queue| {
            queue.crons.insert(name.clone(), changed);
        })?;
    }
    let crons = tx.queue().map(|queue| queue.crons.clone()).unwrap_or_default();
    Ok(crons.values().filter_map(|cron| cron.next).min())
}

/// Returns the time of the next run, if the stored one was planned by a clock that was far ahead.
fn corrected_next_run(cron: &RecurringJob, now: Timestamp) -> Option<Timestamp> {
    let horizon = now.checked_add(MAX_CLOCK_CORRECTION).ok()?;
    let planned = cron.next.filter(|next| *next > horizon)?;

    let (schedule, zone) = read_schedule(&cron.spec.schedule, &cron.spec.zone).ok()?;
    let skips_runs = schedule.after(horizon, &zone)? < planned;
    if skips_runs { schedule.after(now, &zone) } else { None }
}

/// Returns why the last run waits for its owner. Further runs would pile up behind it, and all start at once.
fn why_owner_is_refused(tx: &Tx<'_>, number: u64) -> Option<String> {
    let job = tx.job_index().with_number(number).find(|job| job.status.wait_cause == Some(WaitCause::Owner))?;
    Some(format!("job {number} cannot start: {}", job.status.reason))
}

/// Creates a job that is due; returns the updated schedule.
fn make(tx: &mut Tx<'_>, name: &str, mut cron: RecurringJob, now: Timestamp) -> RecurringJob {
    let Ok((schedule, zone)) = read_schedule(&cron.spec.schedule, &cron.spec.zone) else {
        // The schedule was valid when it was created, but its time zone may be missing on this machine.
        cron.problem = format!("this manager cannot parse its schedule: {} {}", cron.spec.schedule, cron.spec.zone);
        cron.next = now.checked_add(MISSED_RUN_THRESHOLD).ok();
        return cron;
    };
    let Some(due) = cron.next else { return cron };
    // If several times were missed, only the last one counts.
    let (mut last, mut passed) = (due, 0);
    while let Some(next) = schedule.after(last, &zone).filter(|next| *next <= now && passed < MAX_MISSED_RUNS) {
        (last, passed) = (next, passed + 1);
    }
    cron.next = schedule.after(now.max(last), &zone);
    cron.missed += passed;
    let late = last.checked_add(MISSED_RUN_THRESHOLD).is_ok_and(|bound| bound < now);
    let open = |number: &u64| tx.job_index().with_number(*number).any(|job| is_active(tx, job));
    let still = cron.last_job.filter(open);
    let refused = if late && !cron.spec.catch_up {
        Some(format!("no manager was running at {last}"))
    } else {
        still.filter(|_| cron.spec.no_overlap).map(|job| format!("job {job} had not ended at {last}"))
    };
    if let Some(why) = refused.or_else(|| why_owner_is_refused(tx, still?)) {
        cron.missed += 1;
        cron.problem = why;
        return cron;
    }
    let mut request = cron.spec.request.clone();
    request.spec.labels.insert(CRON_LABEL.into(), name.to_owned());
    // Like every job, it is checked against its owner's present rights before it starts.
    let caller = QueueCaller { user: cron.user.clone(), uid: cron.uid, ..QueueCaller::default() };
    match submit(tx, &caller, &request) {
        Ok(made) => {
            (cron.last, cron.last_job) = (Some(now), Some(made.number));
            cron.problem.clear();
        }
        Err(error) => {
            cron.missed += 1;
            cron.problem = error.to_string();
        }
    }
    cron
}
