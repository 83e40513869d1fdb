//! Counts the costs of jobs against their quotas during a pass.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
};

use hoist_proto::unit::format_bytes_binary;

use crate::{
    Account, JobCost, Millis, Partition, Quota, Quotas, ResourceAmount,
    cost::{ROUNDING_TOLERANCE, hourly_devices, whole_gpus},
};

const MILLIS_PER_HOUR: f64 = 3_600_000.0;
const NANOS_PER_CPU: f64 = 1e9;

/// A job without a time limit only starts if its budget lasts this long.
const MIN_BUDGETED_TIME: Millis = 1_000;

/// Whom a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum QuotaHolder<'a> {
    User(&'a str),
    Project(&'a str),
    Partition(&'a str),
    UserInPartition(&'a str, &'a str),
}

impl fmt::Display for QuotaHolder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Project(name) => write!(f, "project {name}"),
            Self::Partition(name) => write!(f, "partition {name}"),
            Self::UserInPartition(user, partition) => write!(f, "user {user} in partition {partition}"),
        }
    }
}

/// The quotas that apply to a job.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct JobQuotas<'a>([Option<(QuotaHolder<'a>, &'a Quota)>; 4]);

impl<'a> JobQuotas<'a> {
    pub(crate) fn of(quotas: &'a Quotas, account: &'a Account, partition: &'a Partition) -> Self {
        let of_project = |name: &'a str| Some((QuotaHolder::Project(name), quotas.projects.get(name)?));
        let all = [
            quotas.users.get(&account.user).map(|quota| (QuotaHolder::User(&account.user), quota)),
            account.project.as_deref().and_then(of_project),
            Some((QuotaHolder::Partition(&partition.name), &partition.quota)),
            Some((QuotaHolder::UserInPartition(&account.user, &partition.name), &partition.user_quota)),
        ];

        Self(all.map(|one| one.filter(|(_, quota)| **quota != Quota::default())))
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = (QuotaHolder<'a>, &'a Quota)> {
        self.0.into_iter().flatten()
    }

    pub(crate) fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }

    /// Returns only the quota of this holder.
    pub(crate) fn only(self, holder: QuotaHolder<'_>) -> Self {
        Self(self.0.map(|one| one.filter(|(own, _)| *own == holder)))
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.iter().any(|(holder, _)| !other.only(holder).is_empty())
    }

    /// Returns a quota that a job exceeds all by itself.
    pub(crate) fn exceeded_alone(self, cost: &JobCost, limit: Option<Millis>) -> Option<ExceededQuota<'a>> {
        self.iter().find_map(|(holder, quota)| {
            // `jobs: 0` and `device_hours: 0` suspend an account, whose jobs then wait.
            let device_hours = quota.device_hours.filter(|hours| *hours > 0.0 && limit.is_some());
            let unused = Quota { jobs: None, device_hours, spent_hours: 0.0, ..*quota };
            QuotaConsumption::default().exceeded(holder, &unused, cost, limit)
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuotaResource {
    Jobs,
    Devices,
    Cpus,
    Memory,
    Hours,
}

impl QuotaResource {
    fn number(self, value: f64) -> String {
        match self {
            Self::Memory => format_bytes_binary(value as u64),
            _ => ((value * 1000.0).round() / 1000.0).to_string(),
        }
    }

    /// Formats a value with its unit.
    pub(crate) fn describe(self, value: f64) -> String {
        let unit = match self {
            Self::Jobs => "jobs",
            Self::Devices => "devices",
            Self::Cpus => "CPUs",
            Self::Memory => "of memory",
            Self::Hours => "device hours",
        };
        format!("{} {unit}", self.number(value))
    }
}

/// A quota that has no room for a job.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExceededQuota<'a> {
    pub(crate) holder: QuotaHolder<'a>,
    pub(crate) resource: QuotaResource,
    held: f64,
    pub(crate) needed: f64,
    pub(crate) most: f64,
}

impl fmt::Display for ExceededQuota<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let held = self.resource.number(self.held);
        let most = self.resource.describe(self.most);

        write!(f, "quota of {}: ", self.holder)?;
        match self.resource {
            QuotaResource::Jobs => write!(f, "{held} of {most} are running"),
            // The hours change all the time, and each new reason is written to all waiting jobs.
            QuotaResource::Hours => write!(f, "too few of its {most} are left; see hoist usage --budgets"),
            _ => write!(f, "{held} of {most} are held"),
        }
    }
}

#[derive(Debug, Clone, Default)]
struct QuotaConsumption {
    /// Includes the stranded GPUs.
    devices: f64,
    /// By the index of the node.
    stranded: BTreeMap<usize, f64>,
    /// The number of jobs with each value of [`JobCost::tolerated`]. The largest is deducted from `devices`.
    tolerated: BTreeMap<u32, u32>,
    amount: ResourceAmount,
    jobs: u32,
    /// The device hours that the jobs which start in this pass may use.
    hours: f64,
}

impl QuotaConsumption {
    /// Returns by how much `devices` changes if a cost is added (`sign` is 1) or removed (-1).
    fn change_of_devices(&self, cost: &JobCost, sign: f64) -> f64 {
        cost.stranded.iter().fold(sign * cost.devices, |sum, (node, more)| {
            let before = self.stranded.get(node).copied().unwrap_or(0.0);
            sum + whole_gpus(before + sign * more) - whole_gpus(before)
        })
    }

    fn change_devices(&mut self, cost: &JobCost, sign: f64) {
        self.devices += self.change_of_devices(cost, sign);
        for (node, more) in &cost.stranded {
            *self.stranded.entry(*node).or_default() += sign * more;
        }
    }

    fn exceeded<'a>(
        &self,
        holder: QuotaHolder<'a>,
        quota: &Quota,
        cost: &JobCost,
        limit: Option<Millis>,
    ) -> Option<ExceededQuota<'a>> {
        let tolerated = self.tolerated.iter().rev().find(|(_, jobs)| **jobs > 0).map_or(0, |(gpus, _)| *gpus);
        let devices = self.devices - f64::from(tolerated);
        let more_devices = self.change_of_devices(cost, 1.0) - f64::from(cost.tolerated.saturating_sub(tolerated));

        let cpus = |amount: ResourceAmount| amount.nano_cpus as f64 / NANOS_PER_CPU;
        let memory = quota.memory.map(|bytes| bytes as f64);
        let hours = device_hours(cost, limit.unwrap_or(MIN_BUDGETED_TIME));
        let resources = [
            (QuotaResource::Jobs, quota.jobs.map(f64::from), f64::from(self.jobs), 1.0),
            (QuotaResource::Devices, quota.devices.map(f64::from), devices, more_devices),
            (QuotaResource::Cpus, quota.cpus.map(f64::from), cpus(self.amount), cpus(cost.amount)),
            (QuotaResource::Memory, memory, self.amount.memory as f64, cost.amount.memory as f64),
            (QuotaResource::Hours, quota.device_hours, quota.spent_hours + self.hours, hours),
        ];

        resources.into_iter().find_map(|(resource, most, held, needed)| {
            let most = most.filter(|most| needed > 0.0 && held + needed > most + ROUNDING_TOLERANCE)?;
            Some(ExceededQuota { holder, resource, held, needed, most })
        })
    }
}

fn device_hours(cost: &JobCost, time: Millis) -> f64 {
    hourly_devices(cost.devices, cost.stranded.iter().map(|(_, gpus)| *gpus)) * time as f64 / MILLIS_PER_HOUR
}

/// What each holder of a quota has in use.
#[derive(Debug, Clone, Default)]
pub(crate) struct QuotaLedger<'a> {
    held: HashMap<QuotaHolder<'a>, QuotaConsumption>,
}

impl<'a> QuotaLedger<'a> {
    /// Returns a copy that is only valid for these quotas.
    pub(crate) fn excerpt(&self, quotas: JobQuotas<'a>) -> Self {
        let held = quotas.iter().filter_map(|(holder, _)| Some((holder, self.held.get(&holder)?.clone())));
        Self { held: held.collect() }
    }

    /// Returns a quota that has no room for another job with this cost and time limit.
    pub(crate) fn exceeded(
        &self,
        quotas: JobQuotas<'a>,
        cost: &JobCost,
        limit: Option<Millis>,
    ) -> Option<ExceededQuota<'a>> {
        let nothing = QuotaConsumption::default();
        let held = |holder| self.held.get(&holder).unwrap_or(&nothing);

        quotas.iter().find_map(|(holder, quota)| held(holder).exceeded(holder, quota, cost, limit))
    }

    /// Counts a job, and reserves device hours for `time`.
    pub(crate) fn take(&mut self, quotas: JobQuotas<'a>, cost: &JobCost, time: Millis) {
        for (holder, _) in quotas.iter() {
            let held = self.held.entry(holder).or_default();
            held.change_devices(cost, 1.0);
            held.amount = held.amount.plus(&cost.amount);
            held.jobs += 1;
            *held.tolerated.entry(cost.tolerated).or_default() += 1;
            held.hours += device_hours(cost, time);
        }
    }

    pub(crate) fn release(&mut self, quotas: JobQuotas<'a>, cost: &JobCost) {
        for (holder, _) in quotas.iter() {
            let Some(held) = self.held.get_mut(&holder) else { continue };
            held.change_devices(cost, -1.0);
            held.amount = held.amount.minus(&cost.amount);
            held.jobs = held.jobs.saturating_sub(1);
            held.tolerated.entry(cost.tolerated).and_modify(|jobs| *jobs = jobs.saturating_sub(1));
        }
    }
}
