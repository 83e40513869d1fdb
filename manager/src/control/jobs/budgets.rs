//! The budgets of device hours, as users and admins see them.

use hoist_proto::spec::{AccountKind, DeviceBudget, QueueCaller};

use super::ControlApi;
use crate::jobs::{budget::Spending, can_see, owners};

impl ControlApi {
    /// Returns the budgets of the users whom the caller may see, and of the projects that the caller may charge.
    pub fn budgets(&self, caller: &QueueCaller) -> Vec<DeviceBudget> {
        let now = self.inner.store.clock().now();
        let sees_all = self.can_see_all_users(caller);

        self.inner.store.view(|tables| {
            let is_member = |project: &str| {
                let members = tables.queue().and_then(|queue| queue.spec.project(project).members);
                members.is_none_or(|members| owners::is_named(tables, &members, &caller.user))
            };

            let mut budgets = Spending::of(tables, now).budgets(tables, &caller.user);
            budgets.retain(|budget| match budget.kind {
                AccountKind::User => can_see(tables, caller, &budget.name),
                AccountKind::Project => sees_all || is_member(&budget.name),
            });
            budgets
        })
    }
}
