//! Every kind of release under load, in situations that are generated to cover all pairs of their features.

use std::collections::BTreeSet;

use super::{
    load::{assert_no_request_failed, open_stream, start_wrk},
    releases::{assert_serves, one_machine, web},
};
use crate::support::{shop::ShopLab, wait_until};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    Good,
    Crashes,
    NeverReady,
    WrongAddress,
    WrongPort,
    FailedMigration,
    Replicas(usize),
    Nodes(usize),
    Probe,
    HealthCheck,
    NoCheck,
    Asleep(bool),
    PreStart(bool),
    Stream(bool),
}

use Feature::*;

/// A situation has one feature of each.
const DIMENSIONS: [&[Feature]; 7] = [
    &[Good, Crashes, NeverReady, WrongAddress, WrongPort, FailedMigration],
    &[Replicas(1), Replicas(3)],
    &[Nodes(1), Nodes(3)],
    &[Probe, HealthCheck, NoCheck],
    &[Asleep(false), Asleep(true)],
    &[PreStart(false), PreStart(true)],
    &[Stream(false), Stream(true)],
];

#[derive(Debug, Clone)]
struct Situation(Vec<Feature>);

/// Picks situations until each pair of features is in one, always the one that adds most pairs.
fn covering_situations() -> Vec<Situation> {
    let mut all = vec![Situation(Vec::new())];
    for features in DIMENSIONS {
        let with_each =
            |begun: Situation| features.iter().map(move |next| Situation([&begun.0[..], &[*next]].concat()));
        all = all.into_iter().flat_map(with_each).collect();
    }

    let mut missing: BTreeSet<_> = all.iter().flat_map(Situation::pairs).collect();
    let mut picked = Vec::new();
    while !missing.is_empty() {
        let best = all.iter().max_by_key(|situation| situation.pairs().intersection(&missing).count()).unwrap();
        missing = &missing - &best.pairs();
        picked.push(best.clone());
    }
    picked
}

impl Situation {
    fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    fn pairs(&self) -> BTreeSet<(Feature, Feature)> {
        let both_ways = self.0.iter().flat_map(|one| self.0.iter().map(|other| (*one, *other)));
        both_ways.filter(|(one, other)| one < other).collect()
    }

    fn replicas(&self) -> usize {
        if self.has(Replicas(3)) { 3 } else { 1 }
    }

    fn file(&self, release: &str, kind: Feature) -> String {
        let fault = match kind {
            Crashes => "crash",
            NeverReady if self.has(NoCheck) => "hang",
            NeverReady => "unready",
            WrongAddress => "loopback",
            WrongPort => "other-port",
            _ => "",
        };
        let exit_code = u8::from(kind == FailedMigration);
        let migration = format!("[/bin/sh, -c, 'echo this is release {release}; exit {exit_code}']");
        // A good release gets the default times, which suffice on a busy machine.
        let times = if fault.is_empty() { "" } else { ", start_period: 5s, interval: 1s" };

        let mut lines = vec![format!("deploy: {{replicas: {}}}", self.replicas()), "stop_grace_period: 5s".to_owned()];
        lines.extend(self.0.iter().filter_map(|feature| match feature {
            Probe => Some(format!("x-hoist-probe: {{ready: {{http: 8000{times}}}}}")),
            HealthCheck => Some(format!("healthcheck: {{test: '/bin/wget -qO- 127.0.0.1:8000/health'{times}}}")),
            Asleep(true) => Some("x-hoist-scale: {idle: 3s}".to_owned()),
            PreStart(true) => Some(format!("pre_start: [{{command: {migration}}}, {{command: [/bin/true]}}]")),
            _ => None,
        }));

        let mut others = String::new();
        if self.has(FailedMigration) && self.has(PreStart(false)) {
            lines.push("depends_on: {migrate: {condition: service_completed_successfully}}".to_owned());
            others = format!("  migrate: {{image: busybox, command: {migration}}}\n");
        }
        web(release, fault, &lines.iter().map(String::as_str).collect::<Vec<_>>()) + &others
    }

    /// Plays in a thread whose name, which a failure shows, describes the situation.
    fn play(&self) {
        let thread = std::thread::Builder::new().name(format!("{:?}", self.0));
        std::thread::scope(|scope| thread.spawn_scoped(scope, || self.release_under_load()).unwrap().join().unwrap());
    }

    fn release_under_load(&self) {
        let shop = if self.has(Nodes(3)) { ShopLab::new(1, 2) } else { one_machine() };
        let is_asleep = || shop.m1("route ls --format {{.Ready}}").ok().contains("asleep");
        shop.up(&self.file("one", Good)).ok();
        assert_serves(&shop, "one");

        let clients = || (start_wrk(&shop, "4", "/sleep/0.1"), self.has(Stream(true)).then(|| open_stream(&shop, 1)));
        let release = || shop.up(&self.file("two", self.0[0]));
        let ((load, _stream), up) = if self.has(Asleep(true)) {
            assert!(wait_until(|| is_asleep() && shop.m1("compose ps -q").ok().is_empty()));
            // An earlier request would wake it.
            std::thread::scope(|scope| {
                let up = scope.spawn(release);
                assert!(wait_until(|| up.is_finished() || !is_asleep()));
                (clients(), up.join().unwrap())
            })
        } else {
            (clients(), release())
        };

        if self.has(Good) {
            up.ok();
            assert_serves(&shop, "two");
        } else {
            let is_explained = up.stderr.contains("was rolled back") && up.stderr.contains("| this is release two");
            assert!(up.code == 1 && is_explained, "{up:#?}");
            assert_serves(&shop, "one");
        }

        shop.m1("compose rollback").ok();
        assert_serves(&shop, "one");
        let names: String = (1..=self.replicas()).map(|number| format!("shop-web-{number}\n")).collect();
        assert!(wait_until(|| shop.m1("compose ps --format {{.Name}} web").ok() == names));
        assert_no_request_failed(&shop, load);
    }
}

/// Without a check, a release that never listens has five minutes.
fn play_first(kind: Feature) {
    let is_slow = |situation: &Situation| situation.has(NeverReady) && situation.has(NoCheck);
    covering_situations().iter().find(|situation| situation.has(kind) && !is_slow(situation)).unwrap().play();
}

#[test]
fn a_good_release_loses_no_request() {
    play_first(Good);
}

#[test]
fn a_release_that_crashes_loses_no_request() {
    play_first(Crashes);
}

#[test]
fn a_release_that_is_never_ready_loses_no_request() {
    play_first(NeverReady);
}

#[test]
fn a_release_at_the_wrong_address_loses_no_request() {
    play_first(WrongAddress);
}

#[test]
fn a_release_at_the_wrong_port_loses_no_request() {
    play_first(WrongPort);
}

#[test]
fn a_failed_migration_loses_no_request() {
    play_first(FailedMigration);
}

#[test]
#[ignore = "needs ten minutes; tests/soak runs it"]
fn no_pair_of_features_loses_a_request() {
    let situations = covering_situations();
    std::thread::scope(|scope| {
        for share in situations.chunks(situations.len().div_ceil(3)) {
            scope.spawn(|| share.iter().for_each(Situation::play));
        }
    });
}
