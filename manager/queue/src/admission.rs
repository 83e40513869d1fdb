//! Finds jobs that the rules would never let start, although the nodes are large enough.

use crate::{
    Account, JobCost, JobShape, Millis, NO_END_TIME, NodeInventory, Partition, Quotas,
    ledger::{ExceededQuota, JobQuotas, QuotaResource},
    place::PlacementRules,
};

/// A job that is being submitted.
#[derive(Debug, Clone, Copy)]
pub struct NewJob<'a> {
    pub account: &'a Account,
    pub shape: &'a JobShape,
    pub limit: Option<Millis>,
    pub preemptible: bool,
}

impl NewJob<'_> {
    /// Returns why the job could not start even if no other job ran, and its budgets were unused.
    pub fn why_never_allowed(
        &self,
        lab: &NodeInventory,
        (partition, members): &(Partition, Vec<bool>),
        quotas: &Quotas,
    ) -> Option<String> {
        let quotas =
            if self.preemptible { JobQuotas::default() } else { JobQuotas::of(quotas, self.account, partition) };
        let exceeded = |cost: &JobCost| quotas.exceeded_alone(cost, self.limit);
        let wanted = self.shape.describe(lab, self.shape.tasks);
        if let Some(quota) = exceeded(&JobCost::requested(lab, self.shape)) {
            return Some(refusal(&wanted, &quota));
        }
        if quotas.is_empty() && !lab.nodes().iter().any(|node| node.gpus.is_reserved) {
            return None;
        }

        let idle = lab.idle();
        let account = self.account;
        let any =
            PlacementRules { members, holds: &[], bookings: &[], account, now: 0, end: NO_END_TIME, affords: None };
        let affords = |cost: &JobCost| exceeded(cost).is_none();
        if (PlacementRules { affords: Some(&affords), ..any }).find(&idle, self.shape).is_some() {
            return None;
        }

        let Some(on) = any.find(&idle, self.shape) else {
            any.find(&idle.without_reserves(), self.shape)?;
            return Some(format!(
                "{wanted} would take CPUs or memory that are reserved for other GPUs (reserve_for_gpus); request less, \
                 or more GPUs"
            ));
        };
        let cost = JobCost::of(&idle, self.shape, &on);
        let quota = exceeded(&cost)?;
        let blocked = quota.resource.describe(quota.needed);
        let how = if cost.stranded.is_empty() { "" } else { " by taking the CPUs or memory of other GPUs" };

        Some(refusal(&format!("the job would keep {blocked} from others{how}, which"), &quota))
    }
}

fn refusal(subject: &str, quota: &ExceededQuota<'_>) -> String {
    let remedy = match quota.resource {
        QuotaResource::Hours => "set a shorter --time",
        _ => "request less",
    };
    let most = quota.resource.describe(quota.most);

    format!("{subject} exceeds the quota of {}: {most}; {remedy}, or use --preemptible", quota.holder)
}
