//! Keeps a service's routes, backups and protected data when another tool creates or starts its containers on one machine.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use hoist_proto::{label, spec::ContainerSpec};

use crate::{ApiState, docker::compose_client};

/// Labels a container of Docker's Compose as a replica of its service, if Hoist knows that, so that it claims its data.
pub(super) fn add_owner(state: &ApiState, labels: &mut BTreeMap<String, String>) {
    if let Some(owner) = owner(state, labels) {
        labels.extend(owner.map(|(key, value)| (key.to_owned(), value)));
    }
}

fn owner(state: &ApiState, labels: &BTreeMap<String, String>) -> Option<[(&'static str, String); 2]> {
    if labels.get(label::ONE_OFF)? != "False" || labels.contains_key(label::TASK_SERVICE) || state.member.is_active() {
        return None;
    }

    let project = labels.get(label::PROJECT)?;
    let slot: u32 = labels.get(label::NUMBER)?.parse().ok()?;
    let service = state.member.control()?.service(&format!("{project}_{}", labels.get(label::SERVICE)?)).ok()?;

    (service.spec.compose.as_ref()?.project == *project).then(|| {
        [(label::TASK_SERVICE, service.id.to_string()), (label::TASK_NAME, format!("{}.{slot}", service.spec.name))]
    })
}

/// Gives a replica of another tool the hooks of its service, for which Docker's API has no field.
pub(super) fn add_hooks(state: &ApiState, headers: &HeaderMap, container: &mut ContainerSpec) {
    // With a Compose that does not name itself, they would run twice.
    let is_copy = container.labels.contains_key(label::SPEC_HASH);
    if state.member.is_active() || !is_copy && compose_client::version(headers).is_none() {
        return;
    }

    let owner = container.labels.get(label::TASK_SERVICE);
    if let Some(service) = owner.and_then(|id| state.member.control()?.service(id).ok()) {
        container.post_start.clone_from(&service.spec.task.container.post_start);
        container.pre_stop.clone_from(&service.spec.task.container.pre_stop);
    }
}

/// Tells the control plane that a container was started without it, if that belongs to a project's service.
pub(super) async fn note_start(state: &ApiState, id: &str) {
    let project = state.engine.claimant(id).and_then(|claimant| claimant.project);
    let Some((project, control)) = project.zip(state.member.control()) else { return };

    if let Err(error) = control.adopt_containers(&project).await {
        tracing::warn!(project, %error, "cannot record a container that was started by hand; the next command does that");
    }
}
