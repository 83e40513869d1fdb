//! Limits what an account can use at once.

use std::collections::BTreeMap;

use crate::{Account, DecayingUsage, JobShape, NodeInventory};

/// The limits of a user or a project; `None` means no limit.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Quota {
    /// Maximum number of devices of all kinds in use at once.
    pub devices: Option<u32>,
    /// Maximum number of jobs running at once.
    pub jobs: Option<u32>,
    /// Maximum number of device hours; older ones count less (see [`DecayingUsage`]).
    pub device_hours: Option<f64>,
}

/// All limits, and the usage that counts towards them.
#[derive(Debug, Clone, Default)]
pub struct Quotas {
    pub users: BTreeMap<String, Quota>,
    pub projects: BTreeMap<String, Quota>,
    /// The device hours used, by user and by project.
    pub user_hours: BTreeMap<String, f64>,
    pub project_hours: BTreeMap<String, f64>,
}

/// The tolerance for rounding errors when parts of devices are added.
const ROUNDING_TOLERANCE: f64 = 1e-6;

/// Formats a number of devices: `2`, or `1.5` if parts of devices are in use.
fn rounded(devices: f64) -> f64 {
    (devices * 100.0).round() / 100.0
}

#[derive(Debug, Clone, Copy, Default)]
struct QuotaConsumption {
    devices: f64,
    jobs: u32,
}

/// The current usage during a pass.
pub(crate) struct QuotaLedger<'a> {
    quotas: &'a Quotas,
    users: BTreeMap<String, QuotaConsumption>,
    projects: BTreeMap<String, QuotaConsumption>,
}

impl<'a> QuotaLedger<'a> {
    pub(crate) fn new(quotas: &'a Quotas) -> Self {
        Self { quotas, users: BTreeMap::new(), projects: BTreeMap::new() }
    }

    /// Returns whether any limit applies to the account.
    fn bounds<'b>(
        &'b self,
        account: &'b Account,
    ) -> impl Iterator<Item = (&'static str, &'b str, &'b Quota, QuotaConsumption, f64)> {
        let user = self.quotas.users.get(&account.user).map(|quota| {
            let held = self.users.get(&account.user).copied().unwrap_or_default();
            let hours = self.quotas.user_hours.get(&account.user).copied().unwrap_or(0.0);
            ("user", account.user.as_str(), quota, held, hours)
        });
        let project = account.project.as_ref().and_then(|project| {
            let quota = self.quotas.projects.get(project)?;
            let held = self.projects.get(project).copied().unwrap_or_default();
            let hours = self.quotas.project_hours.get(project).copied().unwrap_or(0.0);
            Some(("project", project.as_str(), quota, held, hours))
        });
        user.into_iter().chain(project)
    }

    /// Returns why the account cannot start another job of this size now.
    pub(crate) fn exceeded_quota(&self, account: &Account, devices: f64) -> Option<String> {
        self.bounds(account).find_map(|(kind, name, quota, held, hours)| {
            if let Some(most) = quota.jobs
                && held.jobs >= most
            {
                return Some(format!("quota of {kind} {name}: {} of {most} jobs are running", held.jobs));
            }
            if let Some(most) = quota.devices
                && devices > 0.0
                && held.devices + devices > f64::from(most) + ROUNDING_TOLERANCE
            {
                return Some(format!("quota of {kind} {name}: {} of {most} devices are held", rounded(held.devices)));
            }
            if let Some(most) = quota.device_hours
                && devices > 0.0
                && hours >= most
            {
                return Some(format!("quota of {kind} {name}: {hours:.1} of {most:.1} device hours are used"));
            }
            None
        })
    }

    pub(crate) fn take(&mut self, account: &Account, devices: f64) {
        let add = |held: &mut QuotaConsumption| {
            held.devices += devices;
            held.jobs += 1;
        };
        if self.quotas.users.contains_key(&account.user) {
            add(self.users.entry(account.user.clone()).or_default());
        }
        if let Some(project) = account.project.as_ref().filter(|project| self.quotas.projects.contains_key(*project)) {
            add(self.projects.entry(project.clone()).or_default());
        }
    }
}

impl Quotas {
    /// Returns why the account could never run a job of this size, even after all its other jobs have finished.
    pub fn why_never_allowed(&self, account: &Account, shape: &JobShape, lab: &NodeInventory) -> Option<String> {
        let devices = shape.devices(lab);
        let user = self.users.get(&account.user).map(|quota| ("user", &account.user, quota));
        let project = account.project.as_ref().and_then(|p| self.projects.get(p).map(|quota| ("project", p, quota)));
        user.into_iter().chain(project).find_map(|(kind, name, quota)| {
            let most = quota.devices.filter(|most| devices > f64::from(*most) + ROUNDING_TOLERANCE)?;
            let wanted = shape.describe(lab, shape.tasks);
            Some(format!("{wanted} exceeds the quota of {kind} {name}: {most} devices"))
        })
    }

    /// Adds an account's device hours, which count less over time.
    pub fn count_hours(&mut self, account: &Account, usage: f64) {
        let hours = usage / 3_600_000.0;
        *self.user_hours.entry(account.user.clone()).or_default() += hours;
        if let Some(project) = &account.project {
            *self.project_hours.entry(project.clone()).or_default() += hours;
        }
    }

    /// Like [`count_hours`](Self::count_hours), for a stored record.
    pub fn count(&mut self, account: &Account, usage: &DecayingUsage, now: crate::Millis, half_life: crate::Millis) {
        self.count_hours(account, usage.at(now, half_life));
    }
}
