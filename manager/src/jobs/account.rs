//! Records the resource usage of jobs, by account and day.

use hoist_proto::{
    clock::Timestamp,
    spec::{DeviceUsageTotals, FairShareRecord, Job, Queue, UsageRow},
};
use hoist_queue::{DecayingUsage, Millis};
use hoist_store::Tables;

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
    let tasks = u64::from(job.spec.tasks.max(1));
    let devices = devices_of(&job.spec.each) * tasks as f64;
    JobResourceUsage {
        device_millis: (span as f64 * devices).round() as u64,
        cpu_millis: span.saturating_mul(job.spec.each.nano_cpus.saturating_mul(tasks)) / 1_000_000_000,
    }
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
            row.used.add(&measured);
        }
        None => queue.used.push(UsageRow {
            day,
            user: user.clone(),
            project: project.clone(),
            jobs,
            device_millis: used.device_millis,
            cpu_millis: used.cpu_millis,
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
