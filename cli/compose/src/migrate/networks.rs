//! Creates the networks that do not belong to a project.

use hoist_cli_base::{Context, failure::Failure};
use hoist_docker::dto::network::{Network, NetworkCreateRequest};
use hoist_proto::label;

use super::{
    inventory::Inventory,
    source::SourceEngine,
    step::{Action, ObjectKind, Step},
};

/// The networks that every engine creates by itself.
const PREDEFINED_NETWORKS: [&str; 6] = ["bridge", "host", "none", "podman", "ingress", "docker_gwbridge"];
const BRIDGE_NAME_OPTION: &str = "com.docker.network.bridge.name";

#[derive(Debug)]
pub struct PlannedNetwork {
    pub step: Step,
    request: NetworkCreateRequest,
}

impl PlannedNetwork {
    /// Returns the project that creates the network.
    pub fn project(&self) -> Option<&String> {
        self.request.labels.get(label::PROJECT)
    }
}

pub fn is_predefined(name: &str) -> bool {
    PREDEFINED_NETWORKS.contains(&name)
}

pub fn plan(source: &SourceEngine, network: &Network, hoist: &Inventory) -> PlannedNetwork {
    let mut step = Step::new(ObjectKind::Network, &network.name, Action::Create);
    let mut request = NetworkCreateRequest {
        name: network.name.clone(),
        driver: network.driver.clone(),
        internal: network.internal,
        attachable: network.attachable,
        config_only: network.config_only,
        // Podman reports `false` for all networks.
        enable_ipv4: Some(network.enable_ipv4 || source.is_podman()),
        enable_ipv6: Some(network.enable_ipv6),
        options: network.options.clone(),
        labels: network.labels.clone(),
        ..NetworkCreateRequest::default()
    };
    if network.driver == "bridge" {
        // The other engine's bridge stays, with its name and its route.
        step.notes.push(format!("gets a new subnet, because {} keeps the old one", source.name));
        if let Some(name) = request.options.remove(BRIDGE_NAME_OPTION) {
            step.notes.push(format!("its interface cannot be named {name} as well"));
        }
    } else {
        request.ipam = Some(network.ipam.clone());
    }
    if hoist.networks.iter().any(|ours| ours.name == network.name) {
        step = Step::new(ObjectKind::Network, &network.name, Action::Exists);
    } else if let Some(project) = network.labels.get(label::PROJECT) {
        step.decide(Action::Skip, format!("is created when project {project} starts"));
    } else if network.scope == "swarm" {
        step.decide(Action::Skip, "belongs to a swarm; create it in Hoist's cluster");
    } else if !network.config_only && !matches!(network.driver.as_str(), "bridge" | "macvlan" | "ipvlan") {
        step.decide(Action::Blocked, format!("the driver {} is not supported", network.driver));
    }
    PlannedNetwork { step, request }
}

pub async fn create(context: &Context, network: &PlannedNetwork) -> Result<(), Failure> {
    Ok(context.client.post("/networks/create").json(&network.request)?.done().await?)
}
