//! The events of jobs: mail for their owners, and messages to channels with the topic `job`. An array counts as one job.

use std::collections::BTreeSet;

use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobMailEvent, JobState, Notice, Topic, is_mailbox},
};
use hoist_store::Tables;

use super::{EVENT_WINDOW, Events};

/// Returns whether a job has asked for mail, and may not have got all of it yet.
pub(super) fn may_need_mail(job: &Job, now: Timestamp) -> bool {
    job.spec.mail.is_some() && job.status.ended.is_none_or(|ended| now.duration_since(ended) < EVENT_WINDOW)
}

pub(super) fn find(tables: &Tables, now: Timestamp, found: &mut Events) {
    let mut channels = tables.automation().into_iter().flat_map(|automation| automation.channels.values());
    let has_channel = channels.any(|channel| channel.spec.topics.contains(&Topic::Job));
    let is_recent = |job: &Job| {
        let last_event = job.status.ended.max(job.status.started);
        last_event.is_some_and(|at| now.duration_since(at) < EVENT_WINDOW)
    };
    let recent = tables.job_index().all().filter(|job| is_recent(job) && (has_channel || job.spec.mail.is_some()));
    let numbers: BTreeSet<u64> = recent.map(|job| job.number).collect();

    for number in numbers {
        let jobs: Vec<&Job> = tables.job_index().with_number(number).map(|job| &**job).collect();
        let first = jobs[0];
        let subject = format!("job {number} ({}) of {}", first.spec.name, first.user);
        let mut add = |state: &str, detail: String, since: Timestamp, events: &[JobMailEvent], is_end: bool| {
            let notice = Notice { topic: Topic::Job, subject: subject.clone(), state: state.to_owned(), detail, since };
            let mail = first.spec.mail.as_ref().filter(|mail| events.iter().any(|event| mail.on.contains(event)));
            if let Some(to) = mail.map(|mail| mail.to.as_ref().unwrap_or(&first.user)).filter(|to| is_mailbox(to)) {
                found.insert(format!("mail/{number}/{is_end}/{since}"), (notice.clone(), Some(to.clone())));
            }
            if has_channel && is_end {
                found.insert(format!("job/{number}/{since}"), (notice, None));
            }
        };
        if let Some(started) = jobs.iter().filter_map(|job| job.status.started).min() {
            add("has started", String::new(), started, &[JobMailEvent::Begin], false);
        }
        if !jobs.iter().all(|job| job.status.state.is_final()) {
            continue;
        }
        let ended = jobs.iter().filter_map(|job| job.status.ended).max().unwrap_or(now - EVENT_WINDOW);
        let failed: Vec<&Job> = jobs.iter().copied().filter(|job| job.status.state != JobState::Completed).collect();
        let (state, events): (_, &[_]) = match failed.iter().map(|job| job.status.state).max() {
            None => ("has completed", &[JobMailEvent::End]),
            Some(JobState::TimedOut) => {
                ("has timed out", &[JobMailEvent::End, JobMailEvent::Fail, JobMailEvent::TimeLimit])
            }
            Some(JobState::Cancelled) => ("was cancelled", &[JobMailEvent::End, JobMailEvent::Fail]),
            Some(_) => ("has failed", &[JobMailEvent::End, JobMailEvent::Fail]),
        };
        let detail = match first.array {
            Some(_) => format!("{} of its {} jobs have completed", jobs.len() - failed.len(), jobs.len()),
            None => first.status.reason.clone(),
        };
        add(state, detail, ended, events, true);
    }
}
