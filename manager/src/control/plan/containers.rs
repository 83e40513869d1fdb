//! The steps for a service's containers. A large service can have very many, so neighbours with the same action share
//! one step.

use hoist_proto::spec::{PlanAction, PlanStep, ResourceKind, Service};

use crate::tasks::container_name;

/// A service with more containers than this has a step for each range of them.
const MAX_LISTED_CONTAINERS: u32 = 1_000;

/// Collects the steps, in the order of the containers' numbers.
#[derive(Debug)]
pub(super) struct ContainerSteps<'a> {
    service: &'a Service,
    key: &'a str,
    in_ranges: bool,
    /// First and last container, the action, and its cause.
    ranges: Vec<(u32, u32, PlanAction, String)>,
}

impl<'a> ContainerSteps<'a> {
    pub(super) fn new(service: &'a Service, key: &'a str, count: u32) -> Self {
        Self { service, key, in_ranges: count > MAX_LISTED_CONTAINERS, ranges: Vec::new() }
    }

    /// Adds an action for the containers from `first` to `last`; does nothing if `last` is less than `first`.
    pub(super) fn add(&mut self, first: u32, last: u32, action: PlanAction, cause: &str) {
        if first > last {
            return;
        }
        match self.ranges.last_mut() {
            Some(before) if before.1 + 1 == first && before.2 == action && before.3 == cause => before.1 = last,
            _ => self.ranges.push((first, last, action, cause.to_owned())),
        }
    }

    /// Returns the steps: one for each container, or for each range of them in a large service.
    pub(super) fn finish(self) -> impl Iterator<Item = PlanStep> + use<'a> {
        let Self { service, key, in_ranges, ranges } = self;
        let step = move |name: String, action: PlanAction, cause: &str| PlanStep {
            action,
            resource: ResourceKind::Container,
            name,
            service: Some(key.to_owned()),
            cause: cause.to_owned(),
        };
        ranges.into_iter().flat_map(move |(first, last, action, cause)| {
            let as_range = in_ranges && first < last;
            let each = if as_range { first..=first } else { first..=last };
            each.map(move |slot| {
                let name = container_name(service, slot);
                let name = match name.strip_suffix(&slot.to_string()).filter(|_| as_range) {
                    Some(stem) => format!("{stem}[{first}-{last}]"),
                    None => name,
                };
                step(name, action, &cause)
            })
        })
    }
}
