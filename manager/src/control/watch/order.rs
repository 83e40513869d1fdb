//! Restores the order of task changes that are seen together.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use hoist_proto::{
    id::ServiceId,
    spec::{Service, Task, TaskState},
};
use hoist_store::Tables;

/// The position of each service in a list in which it comes after the services that it depends on.
#[derive(Default)]
pub(super) struct StartOrder(HashMap<ServiceId, usize>);

impl StartOrder {
    pub(super) fn new(tables: &Tables, services: &BTreeSet<ServiceId>) -> Self {
        let (mut positions, mut visited) = (HashMap::new(), BTreeSet::new());
        // A depth-first search without recursion, as a chain of dependencies can be as long as the project.
        let mut stack: Vec<(&Arc<Service>, bool)> =
            services.iter().filter_map(|id| tables.services().get(id)).map(|service| (service, false)).collect();
        while let Some((service, dependencies_done)) = stack.pop() {
            if dependencies_done {
                positions.insert(service.id.clone(), positions.len());
            } else if visited.insert(&service.id) {
                stack.push((service, true));
                let dependencies = service.spec.depends_on.iter();
                stack.extend(dependencies.filter_map(|on| tables.services().named(&on.service)).map(|on| (on, false)));
            }
        }
        Self(positions)
    }

    /// Sorts tasks as their changes have happened: stops first, dependents before their dependencies; then starts, the
    /// other way round.
    pub(super) fn sort(&self, tasks: &mut [Arc<Task>]) {
        tasks.sort_by_key(|task| {
            let position = self.0.get(&task.service).copied().unwrap_or_default();
            let starts = task.desired <= TaskState::Running;
            (starts, if starts { position } else { self.0.len() - position })
        });
    }
}
