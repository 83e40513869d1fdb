//! The outbox in simulated time.

use hoist_proto::{
    clock::Timestamp,
    id::ClusterId,
    spec::{JOB_MAIL, MessageKind, Notice, Topic},
};

use super::*;

struct Simulation {
    automation: Automation,
    outbox: Outbox,
    start: Instant,
    second: u64,
    attempts: usize,
    arrived: Vec<String>,
}

impl Simulation {
    fn with(subjects: &[&str]) -> Self {
        let mut simulation = Self {
            automation: Automation::new(ClusterId::random()),
            outbox: Outbox::default(),
            start: Instant::now(),
            second: 0,
            attempts: 0,
            arrived: Vec::new(),
        };
        subjects.iter().for_each(|subject| simulation.add(subject, MessageKind::Problem));
        simulation
    }

    fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH + Duration::from_secs(self.second)
    }

    fn add(&mut self, subject: &str, kind: MessageKind) {
        self.add_for(Recipient::Mailbox("ann".into()), subject, kind);
    }

    fn add_for(&mut self, to: Recipient, subject: &str, kind: MessageKind) {
        let since = self.now();
        let notice =
            Notice { topic: Topic::Node, subject: subject.into(), state: "is down".into(), detail: "".into(), since };
        self.automation.outbox.push(OutgoingMessage::new(to, kind, notice, since));
    }

    /// Lets time pass. Each attempt takes a second, and 429 asks for ten minutes.
    fn run(&mut self, seconds: u64, answer: impl Fn(&OutgoingMessage) -> u16) {
        for _ in 0..seconds {
            self.second += 1;
            let now = self.now();
            let instant = self.start + Duration::from_secs(self.second);
            let stored = &self.automation.outbox;

            self.outbox.limit(stored, now);
            for message in self.outbox.due(stored, instant) {
                self.attempts += 1;
                let status = http::StatusCode::from_u16(answer(message)).unwrap();
                if status.is_success() {
                    self.arrived.push(message.notice.subject.clone());
                    self.outbox.delivered(message, stored, now);
                } else {
                    let retry_after = (status == 429).then_some(Duration::from_mins(10));
                    self.outbox.failed(message, &DeliveryError::Status { status, retry_after }, now, instant);
                }
            }

            let results = std::mem::take(&mut self.outbox.unwritten);
            results.write_outbox(&mut self.automation);
            results.write_losses(&mut self.automation);
        }
    }

    fn dropped(&self) -> u64 {
        self.automation.dropped.get(JOB_MAIL).map_or(0, |dropped| dropped.count)
    }
}

fn bad_ones_get(status: u16) -> impl Fn(&OutgoingMessage) -> u16 {
    move |message| if message.notice.subject.starts_with("bad") { status } else { 200 }
}

#[test]
fn messages_that_always_fail_hold_up_no_other() {
    for (status, dropped) in [(400, 5), (413, 5), (403, 0), (500, 0)] {
        let mut simulation = Simulation::with(&["bad1", "bad2", "bad3", "bad4", "bad5", "a"]);
        simulation.run(9, bad_ones_get(status));
        assert_eq!(simulation.arrived, ["a"], "{status}");

        simulation.run(3000, bad_ones_get(status));
        simulation.add("b", MessageKind::Problem);
        simulation.run(3, bad_ones_get(status));
        assert_eq!(simulation.arrived, ["a", "b"], "{status}");
        assert_eq!(simulation.dropped(), dropped, "{status}");
        assert_eq!(simulation.automation.delivery_problems(simulation.now()).len(), 1, "{status}");
    }
}

#[test]
fn a_message_that_keeps_failing_while_others_arrive_is_dropped() {
    let mut simulation = Simulation::with(&["bad"]);
    for subject in ["a", "b", "c"] {
        assert_eq!(simulation.dropped(), 0);
        simulation.add(subject, MessageKind::Problem);
        simulation.run(60, bad_ones_get(500));
    }
    assert_eq!(simulation.dropped(), 1);
}

#[test]
fn an_outage_loses_nothing_and_keeps_the_order() {
    let subjects = ["a", "b", "a", "c", "d", "e"];
    let mut simulation = Simulation::with(&subjects);
    simulation.run(3600, |_| 503);
    assert!(simulation.attempts < 100, "{}", simulation.attempts);

    simulation.run(400, |_| 200);
    assert_eq!(simulation.arrived, subjects);
    assert_eq!(simulation.automation.job_mail_error, None);
}

#[test]
fn retry_after_also_holds_for_new_messages() {
    let mut simulation = Simulation::with(&["a"]);
    simulation.run(1, |_| 429);
    simulation.add("b", MessageKind::Problem);
    simulation.run(599, |_| 200);
    assert_eq!(simulation.attempts, 1);

    simulation.run(2, |_| 200);
    assert_eq!(simulation.arrived, ["a", "b"]);
}

#[test]
fn a_problem_never_arrives_after_its_end() {
    let mut simulation = Simulation::with(&["a"]);
    simulation.add("a", MessageKind::Resolved);
    simulation.run(20, |message| if message.kind == MessageKind::Problem { 500 } else { 200 });
    simulation.run(400, |_| 200);
    assert_eq!((simulation.arrived.len(), simulation.dropped()), (1, 1));
}

#[test]
fn an_old_message_is_only_dropped_if_it_fails() {
    let mut simulation = Simulation::with(&["bad", "a"]);
    simulation.second += 48 * 3600;
    simulation.run(5, bad_ones_get(500));
    assert_eq!((simulation.arrived.len(), simulation.dropped()), (1, 1));
}

#[test]
fn a_flood_only_evicts_its_own_events() {
    let mut simulation = Simulation::with(&["kept"]);
    simulation.add_for(Recipient::Mailbox("bob".into()), "kept", MessageKind::Event);
    (0..300).for_each(|_| simulation.add_for(Recipient::Channel("ops".into()), "kept", MessageKind::Event));
    (0..2000).for_each(|_| simulation.add("flood", MessageKind::Event));
    simulation.run(1, |_| 503);

    let kept = simulation.automation.outbox.iter().filter(|message| message.notice.subject == "kept");
    assert_eq!((kept.count(), simulation.dropped()), (302, 1302));
}
