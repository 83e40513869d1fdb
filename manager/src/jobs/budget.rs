//! Budgets of device hours.
//!
//! A job with a time limit reserves all hours that it may use when it starts, so it is never stopped for its budget. A
//! job without one uses what is not reserved, and is stopped when that is gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    spec::{AccountKind, DeviceBudget, Job, JobState, QueueSpec},
};
use hoist_store::{StoreError, Tables, Tx};

use super::{
    JobRequestError,
    account::{budgeted_millis, hourly_devices, period_around},
    give_way, quotas,
};

const SECONDS_PER_HOUR: f64 = 3_600.0;
const MILLIS_PER_HOUR: f64 = 3_600_000.0;

/// A budget that lasts no longer than this is used up.
const EXHAUSTION_MARGIN: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, Default)]
struct AccountSpending {
    used_hours: f64,
    reserved_hours: f64,
    /// The devices of the jobs whose end is unknown.
    open_devices: f64,
}

/// What all accounts have spent in the current period.
#[derive(Debug, Default)]
pub(crate) struct Spending {
    accounts: BTreeMap<(AccountKind, String), AccountSpending>,
    /// The end of the period; `None` if the rules have no budgets.
    renews: Option<Timestamp>,
}

fn accounts_of<'a>(user: &'a str, project: Option<&'a str>) -> impl Iterator<Item = (AccountKind, &'a str)> {
    [(AccountKind::User, user)].into_iter().chain(project.map(|project| (AccountKind::Project, project)))
}

fn uses_budget(job: &Job) -> bool {
    job.status.state == JobState::Running && job.status.standing.is_regular() && hourly_devices(job) > 0.0
}

fn has_budgets(rules: &QueueSpec) -> bool {
    rules.users.values().chain(rules.projects.values()).any(|account| account.device_hours.is_some())
}

impl Spending {
    pub(crate) fn of(tables: &Tables, now: Timestamp) -> Self {
        let Some(queue) = tables.queue().filter(|queue| has_budgets(&queue.spec)) else { return Self::default() };
        let period = period_around(&queue.spec, now);
        let first_day = period.start.strftime("%Y-%m-%d").to_string();
        let mut accounts: BTreeMap<(AccountKind, &str), AccountSpending> = BTreeMap::new();

        for row in queue.used.iter().filter(|row| row.day >= first_day) {
            let millis = row.device_millis.saturating_sub(row.exempt_millis.unwrap_or(0));
            for account in accounts_of(&row.user, row.project.as_deref()) {
                accounts.entry(account).or_default().used_hours += millis as f64 / MILLIS_PER_HOUR;
            }
        }

        for job in tables.job_index().running().filter(|job| uses_budget(job)) {
            let devices = hourly_devices(job);
            let time_left = job.spec.time_limit.unwrap_or_default().saturating_sub(job.run_time(now));
            for account in accounts_of(&job.user, job.spec.project.as_deref()) {
                let spent = accounts.entry(account).or_default();
                spent.used_hours += budgeted_millis(job, period.start, now) as f64 / MILLIS_PER_HOUR;
                spent.reserved_hours += devices * time_left.as_secs_f64() / SECONDS_PER_HOUR;
                spent.open_devices += job.ends_by().map_or(devices, |_| 0.0);
            }
        }

        let accounts = accounts.into_iter().map(|((kind, name), spent)| ((kind, name.to_owned()), spent));
        Self { accounts: accounts.collect(), renews: Some(period.end) }
    }

    fn spent(&self, kind: AccountKind, name: &str) -> AccountSpending {
        self.accounts.get(&(kind, name.to_owned())).copied().unwrap_or_default()
    }

    /// Returns the hours that an account has used or reserved.
    pub(super) fn hours(&self, kind: AccountKind, name: &str) -> f64 {
        let spent = self.spent(kind, name);
        spent.used_hours + spent.reserved_hours
    }

    fn budget(&self, tables: &Tables, kind: AccountKind, name: &str) -> Option<DeviceBudget> {
        let renews = self.renews?;
        let hours = quotas::device_hours(tables, kind, name)?;
        let AccountSpending { used_hours, reserved_hours, .. } = self.spent(kind, name);

        Some(DeviceBudget { kind, name: name.to_owned(), hours, used_hours, reserved_hours, renews })
    }

    fn budgets_of(&self, tables: &Tables, job: &Job) -> Vec<DeviceBudget> {
        let accounts = accounts_of(&job.user, job.spec.project.as_deref());
        accounts.filter_map(|(kind, name)| self.budget(tables, kind, name)).collect()
    }

    /// Returns the budgets of a user, of the accounts that the rules name, and of those that have spent hours.
    pub(crate) fn budgets(&self, tables: &Tables, user: &str) -> Vec<DeviceBudget> {
        let Some(rules) = tables.queue().map(|queue| &queue.spec) else { return Vec::new() };
        let users = rules.users.keys().map(String::as_str).chain([user]);
        let users = users.filter(|name| !name.starts_with('@') && !["", "default"].contains(name));

        let mut accounts: BTreeSet<(AccountKind, &str)> = users.map(|name| (AccountKind::User, name)).collect();
        accounts.extend(rules.projects.keys().map(|name| (AccountKind::Project, name.as_str())));
        accounts.extend(self.accounts.keys().map(|(kind, name)| (*kind, name.as_str())));
        accounts.retain(|(_, name)| *name != QueueSpec::EVERYONE);

        accounts.into_iter().filter_map(|(kind, name)| self.budget(tables, kind, name)).collect()
    }
}

/// Stops the jobs without a time limit whose budget is used up. Returns when a budget next runs out or is renewed.
pub(crate) fn enforce(tx: &mut Tx<'_>, now: Timestamp) -> Result<Option<Timestamp>, StoreError> {
    let spending = Spending::of(tx, now);
    let Some(mut wake) = spending.renews else { return Ok(None) };
    let is_open = |job: &&Arc<Job>| uses_budget(job) && job.ends_by().is_none() && job.status.leaving.is_none();
    let open: Vec<Arc<Job>> = tx.job_index().running().filter(is_open).cloned().collect();

    for job in open {
        for budget in spending.budgets_of(tx, &job) {
            let hours = budget.left_hours().max(0.0) / spending.spent(budget.kind, &budget.name).open_devices;
            let lasts = Duration::try_from_secs_f64(hours * SECONDS_PER_HOUR).unwrap_or(Duration::MAX);
            if lasts > EXHAUSTION_MARGIN {
                wake = wake.min(now.checked_add(lasts).unwrap_or(wake));
                continue;
            }

            let reason = format!("the {} device hours of {} {} are used up", budget.hours, budget.kind, budget.name);
            let into = if job.spec.checkpoint.is_some() { give_way::waiting_state(&job) } else { JobState::TimedOut };
            tracing::info!(job = job.label(), reason, "stopping a job without a time limit");
            give_way::with_notice(tx, &job, into, None, reason)?;
            break;
        }
    }
    Ok(Some(wake))
}

/// Refuses new time limits of running jobs that a budget does not cover. `before` are the jobs before the change.
pub(crate) fn check_extension(tx: &Tx<'_>, before: &[Arc<Job>]) -> Result<(), JobRequestError> {
    let spending = Spending::of(tx, tx.now());
    // A job without a limit has reserved nothing, so any limit is more.
    let reserves_more = |job: &Job| tx.jobs().get(&job.id).is_some_and(|now| now.spec.time_limit > job.spec.time_limit);

    for job in before.iter().filter(|job| uses_budget(job) && reserves_more(job)) {
        if let Some(budget) = spending.budgets_of(tx, job).iter().find(|budget| budget.left_hours() < -1e-6) {
            return Err(JobRequestError::Forbidden(format!(
                "cannot change the time limit of job {}: {} {} lacks {:.2} device hours for it; choose a shorter limit, \
                 or raise device_hours",
                job.label(),
                budget.kind,
                budget.name,
                -budget.left_hours()
            )));
        }
    }
    Ok(())
}
