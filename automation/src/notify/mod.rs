//! Sends one message when a problem begins, and one when it ends.
//!
//! `services`, `nodes`, `routes`, `backups` and `jobs` describe the present. The difference to what was announced is written to the store
//! together with its messages, so a new leader neither repeats nor loses one. `delivery` sends them, as `format` words
//! them.

mod backups;
mod delivery;
mod format;
mod images;
mod jobs;
mod nodes;
mod routes;
mod services;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    spec::{Automation, Job, MessageKind, Notice, OutgoingMessage, Recipient},
};
use jiff::SignedDuration;

use crate::Leader;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Older events are not announced, so their keys need not be kept.
const EVENT_WINDOW: SignedDuration = SignedDuration::from_hours(1);
/// Beyond this many undelivered messages, the oldest are dropped.
const MAX_OUTBOX: usize = 1000;

/// What is wrong now, and what has happened recently, each by a key that stays the same.
#[derive(Debug, Default)]
struct Findings {
    /// Each with the time for which it must last before it is announced.
    problems: BTreeMap<String, (Notice, SignedDuration)>,
    /// The problems of which it is not known whether they have ended.
    unknown: BTreeSet<String>,
    /// Each with the mailbox that has asked for it; others go to the channels.
    events: BTreeMap<String, (Notice, Option<String>)>,
}

pub(crate) async fn run(leader: &Leader) {
    let conditions = Mutex::default();
    tokio::join!(announce(leader, &conditions), nodes::poll(leader, &conditions), delivery::run(leader));
}

fn has_channels(automation: &Automation) -> bool {
    !automation.channels.is_empty()
}

async fn announce(leader: &Leader, conditions: &Mutex<nodes::Conditions>) {
    let mut first_seen: BTreeMap<String, Timestamp> = BTreeMap::new();
    loop {
        tokio::select! {
            () = leader.wait_for(has_channels) => {}
            () = leader.wait_for(|job: &Job| jobs::may_need_mail(job, leader.now())) => {}
        }
        let (now, mut findings) = (leader.now(), Findings::default());
        leader.view(|tables| {
            if let Some(automation) = tables.automation().filter(|automation| has_channels(automation)) {
                services::find(tables, automation, now, &mut findings);
                nodes::find(tables, automation, conditions, now, &mut findings);
            }
            jobs::find(tables, now, &mut findings);
        });
        if leader.view(|tables| tables.automation().is_some_and(|automation| has_channels(automation))) {
            routes::find(&leader.control.routes(), now, &mut findings);
            images::find(&leader.control.missing_image_copies(), now, &mut findings);
            backups::find(leader.control.backup_statuses(), now, &mut findings);
        }
        first_seen.retain(|key, _| findings.problems.contains_key(key));
        for (key, (notice, _)) in &mut findings.problems {
            notice.since = *first_seen.entry(key.clone()).or_insert(notice.since);
        }
        findings.events.retain(|_, (notice, _)| now.duration_since(notice.since) < EVENT_WINDOW);
        if let Err(error) = leader.control.change_automation(|automation| record(automation, &findings, now)).await {
            tracing::debug!(%error, "cannot record notifications now");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Adds a message for everything that differs from what was announced.
fn record(automation: &mut Automation, findings: &Findings, now: Timestamp) {
    let Automation { channels, problems, announced, outbox, .. } = automation;
    let mut send = |kind: MessageKind, notice: &Notice, mailbox: Option<&String>| {
        let subscribed = channels.iter().filter(|(_, channel)| {
            channel.spec.topics.contains(&notice.topic)
                && (kind != MessageKind::Event || channel.created <= notice.since)
        });
        let subscribed = subscribed.filter(|_| mailbox.is_none()).map(|(name, _)| Recipient::Channel(name.clone()));
        let recipients = subscribed.chain(mailbox.cloned().map(Recipient::Mailbox));
        outbox.extend(recipients.map(|to| OutgoingMessage::new(to, kind, notice.clone(), now)));
    };
    problems.retain(|key, notice| {
        let lasts = findings.problems.contains_key(key) || findings.unknown.contains(key);
        if !lasts {
            send(MessageKind::Resolved, notice, None);
        }
        lasts
    });
    for (key, (notice, delay)) in &findings.problems {
        if !problems.contains_key(key) && now.duration_since(notice.since) >= *delay {
            send(MessageKind::Problem, notice, None);
            problems.insert(key.clone(), notice.clone());
        }
    }
    let mut new: Vec<_> =
        findings.events.iter().filter(|(key, _)| !announced.contains(*key)).map(|(_, event)| event).collect();
    new.sort_by_key(|(notice, _)| notice.since);
    new.into_iter().for_each(|(notice, mailbox)| send(MessageKind::Event, notice, mailbox.as_ref()));
    *announced = findings.events.keys().cloned().collect();
    outbox.drain(..outbox.len().saturating_sub(MAX_OUTBOX));
}

#[cfg(test)]
mod tests {
    use hoist_proto::{
        id::ClusterId,
        spec::{Channel, ChannelSpec, MessageFormat, SecretAddress, Topic},
    };

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn notice(topic: Topic, second: i64) -> Notice {
        Notice { topic, subject: "node w1".into(), state: "is down".into(), detail: String::new(), since: at(second) }
    }

    /// Returns a record with a channel for nodes, created at second 100.
    fn with_channel() -> Automation {
        let (address, topics) = (SecretAddress("http://localhost/".into()), [Topic::Node].into());
        let spec = ChannelSpec { address, format: MessageFormat::Json, topics, heartbeat: None };
        let channels = [("ops".to_owned(), Channel { spec, created: at(100), error: None })].into();
        Automation { channels, ..Automation::new(ClusterId::random()) }
    }

    fn sent(automation: &mut Automation, findings: &Findings, second: i64) -> Vec<MessageKind> {
        record(automation, findings, at(second));
        automation.outbox.drain(..).map(|message| message.kind).collect()
    }

    #[test]
    fn a_problem_is_announced_once_after_its_delay_and_once_at_its_end() {
        let mut automation = with_channel();
        let problem = |topic| (notice(topic, 200), SignedDuration::from_secs(10));
        let problems = [("w1".to_owned(), problem(Topic::Node)), ("disk".to_owned(), problem(Topic::Disk))].into();
        let down = Findings { problems, ..Findings::default() };
        assert_eq!(sent(&mut automation, &down, 209), []);
        assert_eq!(sent(&mut automation, &down, 210), [MessageKind::Problem]);
        assert_eq!(sent(&mut automation, &down, 211), []);
        let new_leader = Findings { unknown: ["w1".to_owned()].into(), ..Findings::default() };
        assert_eq!(sent(&mut automation, &new_leader, 212), []);
        assert_eq!(sent(&mut automation, &Findings::default(), 213), [MessageKind::Resolved]);
        assert_eq!(sent(&mut automation, &Findings::default(), 214), []);
    }

    #[test]
    fn an_event_is_sent_once_and_only_to_channels_that_existed() {
        let mut automation = with_channel();
        let events = [99, 101].map(|second| (second.to_string(), (notice(Topic::Node, second), None))).into();
        let findings = Findings { events, ..Findings::default() };
        assert_eq!(sent(&mut automation, &findings, 102), [MessageKind::Event]);
        assert_eq!(sent(&mut automation, &findings, 103), []);
    }
}
