//! The past usage of accounts. It counts less over time: half as much after each half-life.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Millis;

/// The user and the project that a job belongs to.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Account {
    pub user: String,
    pub project: Option<String>,
}

/// Resource usage that decays over time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct DecayingUsage {
    /// The usage in device milliseconds, as of `at`. Jobs without devices count their CPUs, with a lower weight.
    pub amount: f64,
    pub at: Millis,
}

impl DecayingUsage {
    /// Returns the remaining value at `now`. A clock that was set back does not increase it.
    pub fn at(&self, now: Millis, half_life: Millis) -> f64 {
        if half_life == 0 {
            return self.amount;
        }
        let gone = now.saturating_sub(self.at) as f64 / half_life as f64;
        self.amount * (-gone).exp2()
    }

    /// Adds usage up to `now`.
    pub fn add(&mut self, amount: f64, now: Millis, half_life: Millis) {
        self.amount = self.at(now, half_life) + amount;
        self.at = self.at.max(now);
    }
}

/// The current usage of each account in device milliseconds, and its share of the resources.
#[derive(Debug, Clone, Default)]
pub struct AccountUsages {
    users: BTreeMap<Account, f64>,
    projects: BTreeMap<Option<String>, f64>,
    user_shares: BTreeMap<String, u32>,
    project_shares: BTreeMap<String, u32>,
}

impl AccountUsages {
    /// Adds usage of an account and its project.
    pub fn add(&mut self, account: &Account, amount: f64) {
        *self.users.entry(account.clone()).or_default() += amount;
        *self.projects.entry(account.project.clone()).or_default() += amount;
    }

    /// Sets the share of a user or a project; the default is one.
    pub fn share_of_user(&mut self, user: &str, share: u32) {
        self.user_shares.insert(user.to_owned(), share);
    }

    pub fn share_of_project(&mut self, project: &str, share: u32) {
        self.project_shares.insert(project.to_owned(), share);
    }

    /// Returns the usage divided by the share; the smallest value comes first.
    pub(crate) fn of_project(&self, project: Option<&String>) -> (f64, f64) {
        let used = self.projects.get(&project.cloned()).copied().unwrap_or(0.0);
        (used, share(project.and_then(|project| self.project_shares.get(project))))
    }

    pub(crate) fn of_user(&self, account: &Account) -> (f64, f64) {
        let used = self.users.get(account).copied().unwrap_or(0.0);
        (used, share(self.user_shares.get(&account.user)))
    }
}

/// A share of zero would mean waiting forever, so a small value is used instead.
fn share(given: Option<&u32>) -> f64 {
    f64::from(given.copied().unwrap_or(1).max(1))
}
