//! Records the resource usage of jobs, by account and day.

use std::{ops::Range, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    protocol::Protocol,
    spec::{BudgetPeriod, DeviceUsageTotals, FairShareRecord, Job, JobCharge, JobSpec, Queue, QueueSpec, UsageRow},
};
use hoist_queue::{DecayingUsage, Millis};
use hoist_store::Tables;
use jiff::{ToSpan, civil::Date, tz::TimeZone};

use super::machines::devices_of;

/// The resources that a job has used since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct JobResourceUsage {
    pub(crate) device_millis: u64,
    pub(crate) cpu_millis: u64,
}

/// Returns a job's usage up to `now`, or to its end. A clock that was set back does not reduce it.
pub(crate) fn usage_of(job: &Job, now: Timestamp) -> JobResourceUsage {
    let Some(started) = job.status.started else { return JobResourceUsage::default() };
    let span = millis(job.status.ended.unwrap_or(now)).saturating_sub(millis(started));
    let charge = charge_of(job);

    JobResourceUsage {
        device_millis: (span as f64 * hourly_devices(job)).round() as u64,
        cpu_millis: (span as f64 * charge.nano_cpus as f64 / 1e9) as u64,
    }
}

/// Returns what the latest attempt of a job keeps from others, as [`hoist_queue::JobCost`] found at its start.
pub(super) fn charge_of(job: &Job) -> JobCharge {
    job.status.charge.as_deref().cloned().unwrap_or_else(|| requested_charge(&job.spec))
}

/// Returns for how many devices the latest attempt of a job pays hours.
pub(super) fn hourly_devices(job: &Job) -> f64 {
    let charge = charge_of(job);
    hoist_queue::hourly_devices(charge.devices, charge.stranded.values().copied())
}

/// Returns the charge of a job that takes exactly what it has requested.
pub(super) fn requested_charge(spec: &JobSpec) -> JobCharge {
    let tasks = spec.tasks.max(1);

    JobCharge {
        devices: devices_of(&spec.each) * f64::from(tasks),
        nano_cpus: spec.each.nano_cpus.saturating_mul(tasks.into()),
        memory: spec.each.memory.saturating_mul(tasks.into()),
        ..JobCharge::default()
    }
}

/// Returns the device milliseconds of an attempt that count in the budgets of the period that began at `since`.
pub(super) fn budgeted_millis(job: &Job, since: Timestamp, now: Timestamp) -> u64 {
    let Some(started) = job.status.started.filter(|_| job.status.standing.is_regular()) else { return 0 };
    let span = millis(job.status.ended.unwrap_or(now)).saturating_sub(millis(started.max(since)));

    (span as f64 * hourly_devices(job)).round() as u64
}

/// Returns the period of the budgets that contains a time.
pub(super) fn period_around(rules: &QueueSpec, now: Timestamp) -> Range<Timestamp> {
    let today = TimeZone::UTC.to_datetime(now).date();
    let (first, length) = match rules.budget_period.unwrap_or_default() {
        BudgetPeriod::Day => (today, 1.day()),
        BudgetPeriod::Week => (today.saturating_sub(today.weekday().to_monday_zero_offset().days()), 1.week()),
        BudgetPeriod::Month => (today.first_of_month(), 1.month()),
        BudgetPeriod::Quarter => {
            (today.first_of_month().saturating_sub(((today.month() - 1) % 3).months()), 3.months())
        }
        BudgetPeriod::Year => (today.first_of_year(), 1.year()),
    };
    let midnight = |day: Date| TimeZone::UTC.to_timestamp(day.into()).unwrap_or(Timestamp::MAX);

    midnight(first)..midnight(first.saturating_add(length))
}

/// Returns the device milliseconds of an attempt that the current budgets leave out, if there are any.
pub(crate) fn exempt_millis(tables: &Tables, job: &Job, now: Timestamp) -> Option<u64> {
    let queue = tables.queue().filter(|_| tables.protocol() >= Protocol::SHARED_LAB)?;
    let budgeted = budgeted_millis(job, period_around(&queue.spec, now).start, now);

    Some(usage_of(job, now).device_millis.saturating_sub(budgeted)).filter(|exempt| *exempt > 0)
}

/// Returns the model of the first device of a job's current attempt, or its kind if the model is unknown.
pub(crate) fn device_model(tables: &Tables, job: &Job) -> Option<String> {
    let (assigned, node) = match &job.status.allocation {
        Some(allocation) => (allocation.devices.first()?, job.status.nodes.first()),
        None => {
            let mut tasks = tables.tasks_of(job.status.service.as_ref()?);
            tasks.find_map(|task| Some((task.devices.first()?, task.node.as_ref())))?
        }
    };
    let kinds = node.and_then(|node| tables.nodes().get(node)).map(|node| &node.description.devices);
    let of_kind = kinds.into_iter().flatten().filter(|kind| kind.name == assigned.kind).flat_map(|kind| &kind.devices);
    let mut models = of_kind.filter(|device| device.name == assigned.name).map(|device| device.facts.model.to_string());
    models.find(|model| !model.is_empty()).or_else(|| Some(assigned.kind.clone()))
}

/// Adds an ended attempt to the account's rows. `measured` is its measured device usage. The number of jobs only
/// increases with the last attempt.
pub(crate) fn record_attempt(
    queue: &mut Queue,
    job: &Job,
    model: Option<String>,
    exempt_millis: Option<u64>,
    now: Timestamp,
    measured: DeviceUsageTotals,
    last: bool,
) {
    let eligible = job.spec.begin.map_or(job.meta.created, |begin| begin.max(job.meta.created));
    let started = job.status.started.filter(|_| last);
    let wait_millis = started.map_or(0, |started| millis(started).saturating_sub(millis(eligible)));
    let jobs = u64::from(last);
    let used = usage_of(job, now);
    let (user, project) = (job.user.clone(), job.spec.project.clone());
    let day = now.strftime("%Y-%m-%d").to_string();
    let found = queue
        .used
        .iter_mut()
        .find(|row| row.day == day && row.user == user && row.project == project && row.model == model);
    match found {
        Some(row) => {
            row.jobs += jobs;
            row.wait_millis += wait_millis;
            row.device_millis += used.device_millis;
            row.cpu_millis += used.cpu_millis;
            row.exempt_millis = row.exempt_millis.into_iter().chain(exempt_millis).reduce(u64::saturating_add);
            row.used.add(&measured);
        }
        None => queue.used.push(UsageRow {
            day,
            user: user.clone(),
            project: project.clone(),
            jobs,
            device_millis: used.device_millis,
            cpu_millis: used.cpu_millis,
            exempt_millis,
            model,
            wait_millis,
            used: measured,
        }),
    }
    let half_life = queue.spec.half_life_hours.millis();
    // Jobs without devices count a little, so that fair share applies to them as well.
    let amount = used.device_millis as f64 + used.cpu_millis as f64 / 32.0;
    let found = queue.fading.iter_mut().find(|row| row.user == user && row.project == project);
    let mut usage =
        found.as_ref().map_or(DecayingUsage::default(), |row| DecayingUsage { amount: row.amount, at: row.at });
    usage.add(amount, millis(now), half_life);
    match found {
        Some(row) => (row.amount, row.at) = (usage.amount, usage.at),
        None => queue.fading.push(FairShareRecord { user, project, amount: usage.amount, at: usage.at }),
    }
}

/// Converts a time to milliseconds since the Unix epoch; earlier times become 0.
pub(crate) fn millis(at: Timestamp) -> Millis {
    u64::try_from(at.as_millisecond()).unwrap_or(0)
}

pub(super) fn duration_millis(span: Duration) -> Millis {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_periods_follow_the_calendar() {
        for (period, expected) in [
            (BudgetPeriod::Day, "2026-12-31 2027-01-01"),
            (BudgetPeriod::Week, "2026-12-28 2027-01-04"),
            (BudgetPeriod::Month, "2026-12-01 2027-01-01"),
            (BudgetPeriod::Quarter, "2026-10-01 2027-01-01"),
            (BudgetPeriod::Year, "2026-01-01 2027-01-01"),
        ] {
            let rules = QueueSpec { budget_period: Some(period), ..QueueSpec::default() };
            let Range { start, end } = period_around(&rules, "2026-12-31T23:59:59Z".parse().unwrap());
            assert_eq!(format!("{} {}", start.strftime("%F"), end.strftime("%F")), expected);
        }
    }
}
