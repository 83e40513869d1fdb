//! When the next jobs are due, and what needs attention.

use std::collections::BTreeMap;

use hoist_proto::{
    clock::{MAX_CLOCK_CORRECTION, Timestamp},
    spec::{
        BackupHistory, BackupPart, ClusterClaim, CoveredPart, DataKind, DrillPolicy, WrittenData, next_on_schedule,
    },
};
use hoist_store::Tables;
use jiff::SignedDuration;

use super::{coverage, session::is_ready, targets};
use crate::{
    backup_reports::{self, ReportTopic},
    control::ControlApi,
    tasks::saturating_add_time,
};

const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(15);
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_hours(12);
/// Another restic may use a target for a while. For longer than this, it would fill up unnoticed.
const MAX_TIME_WITHOUT_THINNING: SignedDuration = SignedDuration::from_hours(72);
/// At noon, since most backups run at night.
const CHECK_SCHEDULE: &str = "0 12 * * *";

/// A few words on what is wrong, such as `has failed`, and the details.
type Problem = (&'static str, String);

/// The state of the backups of some data, the drills of a service, or the checks of a target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupStatus {
    pub name: String,
    /// For example `backup of volume shop_data`.
    pub title: String,
    pub target: String,
    pub succeeded: Option<Timestamp>,
    /// When its schedule asks for the next one.
    pub due: Option<Timestamp>,
    pub problem: Option<Problem>,
}

impl BackupStatus {
    /// The words of the problem that the last attempt has failed.
    pub const FAILED: &str = "has failed";
}

#[derive(Debug, Clone, Default)]
pub struct BackupStatuses {
    pub data: Vec<BackupStatus>,
    pub drills: Vec<BackupStatus>,
    pub targets: Vec<BackupStatus>,
}

/// What the time of a job follows from.
pub(super) struct Timetable<'a> {
    pub(super) cron: Option<&'a str>,
    /// When the last job that has run to its end began, or else since when there can be any.
    pub(super) since: Timestamp,
    pub(super) history: BackupHistory,
    /// Whether another attempt before the next regular one could succeed.
    pub(super) may_retry: bool,
}

impl<'a> Timetable<'a> {
    fn of(tables: &Tables, topic: ReportTopic, subject: &str, cron: Option<&'a str>, created: Timestamp) -> Self {
        let history = backup_reports::history(tables, topic, subject);
        let with_concern = backup_reports::find(tables, topic, subject).filter(|report| report.concern.is_some());
        let since = with_concern.map(|report| report.meta.updated).or(history.succeeded).unwrap_or(created);
        Self { cron, since, history, may_retry: true }
    }

    pub(super) fn status(self, now: Timestamp) -> BackupStatus {
        // Nobody knows how long ago a clock that was far ahead has written its time.
        let next_after = |last: Timestamp| {
            let next = next_on_schedule(self.cron?, last)?;
            Some(if last > saturating_add_time(now, MAX_CLOCK_CORRECTION) { now } else { next })
        };
        let due = match &self.history.failed {
            Some((at, _)) if self.may_retry => next_after(*at).map(|next| next.min(*at + RETRY_DELAY)),
            Some((at, _)) => next_after(*at),
            None => next_after(self.since),
        };

        let late = due.filter(|at| now.duration_since(*at) > OVERDUE_AFTER);
        let overdue = late.map(|at| ("is overdue", format!("it was due at {at}")));
        let problem = self.history.failed.map(|(_, why)| (BackupStatus::FAILED, why)).or(overdue);
        BackupStatus { succeeded: self.history.succeeded, due, problem, ..BackupStatus::default() }
    }
}

fn concern(tables: &Tables, topic: ReportTopic, subject: &str, state: &'static str) -> Option<Problem> {
    Some((state, backup_reports::concern(tables, topic, subject)?.clone()))
}

/// Returns when the last good backup of claimed data began.
pub(in crate::control) fn last_backup(tables: &Tables, record: &ClusterClaim, data: &WrittenData) -> Option<Timestamp> {
    tables.automation()?;
    let alone = coverage::claimed_part(tables, record, data).part;
    let among_siblings = BackupPart { has_siblings: true, ..alone.clone() };

    let of = |part: BackupPart| backup_reports::history(tables, ReportTopic::Backup, &part.series()).succeeded;
    of(among_siblings).max(of(alone))
}

/// Says why no job for a target can be started.
pub(super) fn obstacle(tables: &Tables, target: &str) -> Option<String> {
    targets::find(tables, target).err().map(|error| error.to_string())
}

fn of_part(tables: &Tables, covered: &CoveredPart, now: Timestamp) -> Option<BackupStatus> {
    let part = &covered.part;
    let target = covered.policy.to.clone()?;
    let of_service = || Some(tables.services().named(part.services().next()?)?.meta.created);
    let created = tables.volumes().named(&part.source).map(|volume| volume.meta.created).or_else(of_service)?;

    let timetable = Timetable::of(tables, ReportTopic::Backup, &part.series(), covered.policy.cron.as_deref(), created);
    let status = Timetable { may_retry: is_ready(tables, &covered.node), ..timetable }.status(now);

    let blocked = obstacle(tables, &target).filter(|_| status.due.is_some_and(|due| due <= now));
    let problem = (blocked.map(|why| (BackupStatus::FAILED, why)).or(status.problem))
        .or_else(|| concern(tables, ReportTopic::Backup, &part.series(), "is suspect"))
        .or_else(|| concern(tables, ReportTopic::Check, &target, "is in a damaged target"));

    let name = part.name();
    let noun = if part.kind == DataKind::Volume { "volume " } else { "" };
    Some(BackupStatus { title: format!("backup of {noun}{name}"), name, target, problem, ..status })
}

/// Siblings have one status, that of the one which is worst off.
fn of_data(tables: &Tables, parts: &[CoveredPart], now: Timestamp) -> Vec<BackupStatus> {
    let mut statuses: Vec<BackupStatus> = parts.iter().filter_map(|covered| of_part(tables, covered, now)).collect();
    statuses.dedup_by(|sibling, first| {
        if sibling.name == first.name {
            first.succeeded = first.succeeded.min(sibling.succeeded);
            first.due = first.due.min(sibling.due);
            first.problem = first.problem.take().or(sibling.problem.take());
        }
        sibling.name == first.name
    });
    statuses
}

/// Returns how a service is drilled: as its own policy says, or that of one of its volumes.
pub(super) fn drill_policy<'a>(
    tables: &Tables,
    service: &str,
    parts: impl Iterator<Item = &'a CoveredPart>,
) -> DrillPolicy {
    let own = coverage::existing_service(tables, service).and_then(|found| coverage::policy_of_service(&found.spec));
    let of_volumes = parts.filter(|covered| covered.part.belongs_to(service));
    let of_volumes = of_volumes.filter_map(|covered| coverage::policy_of_volume(tables, &covered.part.source));

    let mut drills = own.into_iter().chain(of_volumes).map(|policy| policy.drill);
    drills.find(|drill| *drill != DrillPolicy::default()).unwrap_or_default()
}

fn of_drill(tables: &Tables, service: &str, parts: &[&CoveredPart], now: Timestamp) -> Option<BackupStatus> {
    let created = coverage::drilled_service(tables, service)?.meta.created;
    let policy = drill_policy(tables, service, parts.iter().copied());
    let target = parts.iter().find_map(|covered| covered.policy.to.clone());
    if target.is_none() && backup_reports::find(tables, ReportTopic::Drill, service).is_none() {
        return None;
    }

    let has_backup = |covered: &&CoveredPart| {
        backup_reports::history(tables, ReportTopic::Backup, &covered.part.series()).succeeded.is_some()
    };
    let cron = policy.cron.as_deref().filter(|_| parts.iter().any(has_backup));
    // A drill downloads all data, so one that could not be made is not repeated early.
    let status =
        Timetable { may_retry: false, ..Timetable::of(tables, ReportTopic::Drill, service, cron, created) }.status(now);

    Some(BackupStatus {
        name: service.to_owned(),
        title: format!("drill of service {service}"),
        target: target.unwrap_or_default(),
        problem: status.problem.or_else(|| concern(tables, ReportTopic::Drill, service, BackupStatus::FAILED)),
        ..status
    })
}

/// Only a target that the cluster writes to is checked on a schedule. Its first backup there creates the report.
fn of_target(tables: &Tables, name: &str, is_used: bool, now: Timestamp) -> BackupStatus {
    let created = backup_reports::find(tables, ReportTopic::Check, name).map(|report| report.meta.created);
    let cron = created.filter(|_| is_used).map(|_| CHECK_SCHEDULE);
    let status = Timetable::of(tables, ReportTopic::Check, name, cron, created.unwrap_or(now)).status(now);

    let thinning = backup_reports::find(tables, ReportTopic::Thinning, name);
    let lasting =
        thinning.filter(|report| report.meta.updated.duration_since(report.meta.created) > MAX_TIME_WITHOUT_THINNING);
    let not_thinned =
        lasting.and_then(|report| report.history.failed.clone()).map(|(_, why)| ("is not thinned out", why));

    let unchecked = status.problem.map(|(_, why)| ("is not checked", why));
    let problem = concern(tables, ReportTopic::Check, name, "is damaged").or(unchecked).or(not_thinned);
    BackupStatus {
        name: name.to_owned(),
        title: format!("backup target {name}"),
        target: name.to_owned(),
        problem,
        ..status
    }
}

impl BackupStatuses {
    pub(super) fn of(tables: &Tables, parts: &[CoveredPart], now: Timestamp) -> Self {
        let mut by_service: BTreeMap<&str, Vec<&CoveredPart>> = BTreeMap::new();
        for covered in parts {
            covered.part.services().for_each(|service| by_service.entry(service).or_default().push(covered));
        }

        let data = of_data(tables, parts, now);
        let drills = by_service.iter().filter_map(|(service, parts)| of_drill(tables, service, parts, now)).collect();
        let is_used = |name: &String| data.iter().any(|status| status.target == *name);
        let targets = targets::names(tables).map(|name| of_target(tables, name, is_used(name), now)).collect();
        Self { data, drills, targets }
    }
}

impl ControlApi {
    pub fn backup_statuses(&self) -> BackupStatuses {
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| BackupStatuses::of(tables, &coverage::all_parts(tables), now))
    }
}
