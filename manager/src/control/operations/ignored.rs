//! Warns about a project's settings that are accepted, as in Docker, but have no effect.

use std::collections::{BTreeMap, BTreeSet};

use hoist_convert::DesiredProject;
use hoist_proto::spec::{PlanAction, PublishMode, Resources};

use crate::control::{ControlApi, plan::PreparedPlan};
use crate::networks::is_cluster;

impl ControlApi {
    /// Returns the warnings for the networks and containers that a plan creates. `ignored_keys` has those about keys
    /// that never reach the engine, by service.
    pub(super) async fn ignored_settings(
        &self,
        desired: &DesiredProject,
        ignored_keys: &BTreeMap<String, Vec<String>>,
        planned: &PreparedPlan,
    ) -> Vec<String> {
        let engine = &self.inner.images;
        let mut warnings = Vec::new();
        for network in planned.writes.networks.iter().filter(|network| !network.external) {
            let found = engine.ignored_network_settings(&network.spec);
            warnings.extend(found.iter().map(|warning| format!("network {:?}: {warning}", network.spec.name)));
        }

        let networks: Vec<_> =
            desired.networks.iter().filter(|one| !one.external).map(|one| one.spec.clone()).collect();
        let created = created_services(planned);
        for service in &desired.services {
            if !created.contains(service.key.as_str()) {
                continue;
            }

            let mut container = service.spec.task.container.clone();
            if self.inner.store.view(is_cluster) {
                // Another node may enforce the limits, and the routing mesh has its own network.
                container.resources = Resources::default();
                container.ports.retain(|port| port.mode == PublishMode::Host);
            }

            let mut found = ignored_keys.get(&service.key).cloned().unwrap_or_default();
            found.extend(engine.ignored_settings(container, &networks).await);
            warnings.extend(found.iter().map(|warning| format!("service {:?}: {warning}", service.key)));
        }
        warnings
    }
}

fn created_services(planned: &PreparedPlan) -> BTreeSet<&str> {
    let steps = planned.plan.steps.iter();
    let creating = steps.filter(|step| matches!(step.action, PlanAction::Create | PlanAction::Recreate));
    creating.filter_map(|step| step.service.as_deref()).collect()
}
