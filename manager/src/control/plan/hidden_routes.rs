//! Finds routed services that the proxy cannot reach. Their containers pass every check, so no rollback would notice.
//!
//! This concerns single machines. In a cluster, the proxies reach a task through the routing mesh.

use hoist_proto::spec::{ClusterNetwork, NetworkMode, NetworkSpec, ServiceLifecycle, ServiceSpec};
use hoist_store::Tables;

use crate::{control::ControlError, networks::is_cluster, revisions};

const GATEWAY_MODE_OPTION: &str = "com.docker.network.bridge.gateway_mode_ipv4";

/// Refuses a definition that would take a working route away, and returns a warning for one whose route has never worked.
pub(super) fn check(
    tables: &Tables,
    planned: &[ClusterNetwork],
    spec: &ServiceSpec,
) -> Result<Option<String>, ControlError> {
    if is_cluster(tables) || !is_routed(spec) || !is_hidden(tables, planned, spec) {
        return Ok(None);
    }

    let problem = format!(
        "the proxy cannot reach service {:?}, because this machine has no address on its networks; for its route, \
         also connect it to a bridge network that is not isolated",
        revisions::key(spec)
    );
    let present = tables.services().named(&spec.name).map(|there| &there.spec);
    match present.is_some_and(|present| is_routed(present) && !is_hidden(tables, &[], present)) {
        true => Err(ControlError::Precondition(format!("nothing was changed: {problem}"))),
        false => Ok(Some(problem)),
    }
}

fn is_routed(spec: &ServiceSpec) -> bool {
    spec.task.route_port.is_some() && spec.lifecycle != ServiceLifecycle::Removed
}

fn is_hidden(tables: &Tables, planned: &[ClusterNetwork], spec: &ServiceSpec) -> bool {
    let container = &spec.task.container;
    let definition = |name: &String| {
        let new = planned.iter().find(|network| network.spec.name == *name);
        new.or_else(|| tables.networks().named(name).map(AsRef::as_ref)).map(|network| &network.spec)
    };

    container.network_mode == NetworkMode::Networks
        && !container.networks.is_empty()
        && container.networks.iter().all(|attachment| definition(&attachment.network).is_some_and(excludes_host))
}

fn excludes_host(network: &NetworkSpec) -> bool {
    matches!(network.driver.as_str(), "macvlan" | "ipvlan")
        || network.options.get(GATEWAY_MODE_OPTION).is_some_and(|mode| mode == "isolated")
}
