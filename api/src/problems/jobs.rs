//! The problems of the queue: schedules that do not succeed, and GPUs that a job holds without using them.

use std::collections::{BTreeMap, HashMap};

use hoist_proto::{
    clock::Timestamp,
    cron::read_schedule,
    label,
    spec::{Job, JobState, RecurringJob, Topic},
};
use hoist_store::Tables;

use super::Findings;

/// A schedule's jobs by their number. An array has several.
type Runs<'a> = BTreeMap<u64, Vec<&'a Job>>;

pub(super) fn find(tables: &Tables, now: Timestamp, findings: &mut Findings) {
    for job in tables.job_index().running() {
        let Some(since) = job.status.idle_since else { continue };
        let name = job.label();
        findings
            .add(format!("idle-gpu/{name}"), Topic::Job, format!("job {name} of {}", job.user), "has an idle GPU")
            .because(format!("its GPUs have been almost idle for {} min", now.duration_since(since).as_mins()))
            .warning()
            .never_notify();
    }

    let Some(queue) = tables.queue().filter(|queue| !queue.crons.is_empty()) else { return };
    let mut runs: HashMap<&str, Runs<'_>> = HashMap::new();
    for job in tables.jobs().iter() {
        let Some(name) = job.spec.labels.get(label::CRON) else { continue };
        // Any user can set the label, and a removed schedule may have had the same name.
        if queue.crons.get(name).is_some_and(|cron| cron.user == job.user && cron.created <= job.meta.created) {
            runs.entry(name).or_default().entry(job.number).or_default().push(job);
        }
    }

    for (name, cron) in queue.crons.iter().filter(|(_, cron)| !cron.paused) {
        find_in_schedule(name, cron, &runs.remove(name.as_str()).unwrap_or_default(), now, findings);
    }
}

fn find_in_schedule(name: &str, cron: &RecurringJob, runs: &Runs<'_>, now: Timestamp, findings: &mut Findings) {
    let key = format!("schedule/{name}");
    let subject = format!("schedule {name} of {}", cron.user);

    if !cron.problem.is_empty() && has_skipped_twice(cron, runs, now) {
        findings.add(key, Topic::Failed, subject, "does not run").because(&cron.problem);
        return;
    }

    // A cancelled run tells nothing about the schedule.
    let was_cancelled = |jobs: &[&Job]| jobs.iter().all(|job| job.status.state == JobState::Cancelled);
    let ended = runs.values().rev().filter(|jobs| has_ended(jobs) && !was_cancelled(jobs));
    let mut failures = ended
        .map_while(|jobs| jobs.iter().find(|job| matches!(job.status.state, JobState::Failed | JobState::TimedOut)));
    let Some(last) = failures.next() else { return };

    let detail = format!("{}; see \"hoist job logs {}\"", last.status.reason, last.label());
    match failures.next() {
        Some(_) => findings.add(key, Topic::Failed, subject, "keeps failing").because(detail),
        None => findings.add(key, Topic::Failed, subject, "has failed").because(detail).warning().never_notify(),
    };
}

fn has_ended(jobs: &[&Job]) -> bool {
    jobs.iter().all(|job| job.status.state.is_final())
}

fn has_skipped_twice(cron: &RecurringJob, runs: &Runs<'_>, now: Timestamp) -> bool {
    let Ok((schedule, zone)) = read_schedule(&cron.spec.schedule, &cron.spec.zone) else { return true };

    // Skipping runs until the last one has ended is what `--no-overlap` asks for.
    let ends = runs.values().flatten().filter(|_| cron.spec.no_overlap).map(|job| job.status.ended.unwrap_or(now));
    let first = schedule.after(ends.chain(cron.last).max().unwrap_or(cron.created), &zone);
    let second = first.and_then(|first| schedule.after(first, &zone));

    // The run at `next` has not been tried yet.
    second.is_some_and(|second| second < cron.next.unwrap_or(now))
}

#[cfg(test)]
mod tests {
    use JobState::{Cancelled, Completed, Failed, Running, TimedOut};
    use hoist_proto::{
        id::JobId,
        spec::{CronSpec, JobStatus},
    };

    use super::*;

    fn hourly(next_hour: i64, problem: &str) -> RecurringJob {
        RecurringJob {
            spec: CronSpec { schedule: "@hourly".into(), ..CronSpec::default() },
            user: "ann".into(),
            uid: None,
            paused: false,
            paused_by_admin: false,
            created: Timestamp::UNIX_EPOCH,
            next: Timestamp::from_second(next_hour * 3600).ok(),
            last: None,
            last_job: None,
            missed: 0,
            problem: problem.into(),
        }
    }

    fn state_after(cron: &RecurringJob, states: &[JobState]) -> String {
        let job = |(&state, number)| Job {
            id: JobId::random(),
            meta: Default::default(),
            number,
            array: None,
            user: "ann".into(),
            uid: None,
            spec: Default::default(),
            status: JobStatus { state, ..JobStatus::default() },
        };
        let jobs: Vec<Job> = states.iter().zip(1..).map(job).collect();
        let runs = jobs.iter().map(|job| (job.number, vec![job])).collect();

        let mut findings = Findings::default();
        find_in_schedule("report", cron, &runs, Timestamp::UNIX_EPOCH, &mut findings);
        findings.problems.into_values().map(|problem| problem.state).collect()
    }

    #[test]
    fn a_schedule_keeps_failing_from_its_second_failure_until_a_success() {
        let cron = hourly(1, "");

        assert_eq!(state_after(&cron, &[Failed, Completed, Failed]), "has failed");
        assert_eq!(state_after(&cron, &[Failed, Cancelled, TimedOut, Running]), "keeps failing");
        assert_eq!(state_after(&cron, &[Failed, Failed, Completed]), "");
    }

    #[test]
    fn a_schedule_whose_job_is_refused_twice_does_not_run() {
        assert_eq!(state_after(&hourly(2, "over budget"), &[]), "");
        assert_eq!(state_after(&hourly(3, "over budget"), &[]), "does not run");
    }
}
