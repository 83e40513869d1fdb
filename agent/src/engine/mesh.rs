//! Connects tasks to the routing mesh.

use std::net::IpAddr;

use hoist_engine::{Container, ContainerStatus};
use hoist_network::{Endpoint, MeshRole};
use hoist_proto::spec::{NetworkAddresses, NetworkAttachment, NetworkMode, PortSpec, RouteBackend, Task};

use super::{EngineMachine, resources::has_ipv6};

/// Why a running task has not got its place on the mesh.
#[derive(Debug, thiserror::Error)]
pub(super) enum MeshJoinError {
    #[error("its address has not been assigned to this node yet")]
    NotAssigned,
    #[error("{0}")]
    Network(String),
    #[error(transparent)]
    Guard(#[from] hoist_network::Error),
    #[error(transparent)]
    Engine(#[from] hoist_engine::EngineError),
}

/// Returns the connection of a task's container to the mesh, whose network has this name.
pub(super) fn mesh_attachment(task: &Task, network: String, given: &NetworkAddresses) -> NetworkAttachment {
    let spec = &task.spec.container;
    // The other interfaces keep their order.
    let mut attachment = NetworkAttachment { network, priority: i32::MIN, ..NetworkAttachment::default() };
    for address in &given.addresses {
        match address {
            IpAddr::V4(v4) => attachment.ipv4 = Some(*v4),
            IpAddr::V6(v6) => attachment.ipv6 = has_ipv6().then_some(*v6),
        }
    }

    // Replies from any of a server's addresses leave through its default gateway. So that must be the mesh's, unless
    // the user has chosen another.
    let chosen = spec.networks.iter().any(|attachment| attachment.gateway_priority > 0);
    attachment.gateway_priority = if chosen { i32::MIN } else { i32::MAX };

    attachment.driver_options.extend(task.spec.route_port.map(|_| role_of_routed(task).to_option()));
    attachment
}

fn role_of_routed(task: &Task) -> MeshRole {
    let spec = &task.spec.container;
    let needs_gateway = spec.networks.is_empty() || spec.ports.iter().any(PortSpec::is_meshed);
    if needs_gateway { MeshRole::Routed } else { MeshRole::RoutedOnly }
}

pub(super) fn endpoint_at(container: &Container, address: IpAddr) -> Option<&Endpoint> {
    container.endpoints.iter().find(|endpoint| endpoint.address(address.is_ipv6()) == Some(address))
}

pub(super) fn runs_on_networks(container: &Container) -> bool {
    container.state.status == ContainerStatus::Running && container.spec.network_mode == NetworkMode::Networks
}

impl EngineMachine {
    /// Gives a routed task of this node its protected place on the mesh, without a restart. It lacks that if it is
    /// older than the cluster, or was created by a version before 0.10.
    pub(super) async fn ensure_on_mesh(&self, backend: &RouteBackend) -> Result<(), MeshJoinError> {
        let engine = &self.inner.engine;
        let Some((id, address)) = backend.container.as_ref().zip(backend.address) else { return Ok(()) };
        let Some(container) = engine.inspect(id).await.ok().filter(runs_on_networks) else { return Ok(()) };

        let endpoint = endpoint_at(&container, address);
        if endpoint.and_then(Endpoint::mesh_role).is_some() {
            return Ok(());
        }

        let task = self.inner.records.lock_state().assigned.tasks.get(backend.id.as_str()).cloned();
        let task = task.ok_or(MeshJoinError::NotAssigned)?;
        if endpoint.is_none() {
            return self.connect_running_task(&task, id).await;
        }

        tracing::info!(task = %task.id, "closing a routed task's address on the mesh to other containers");
        Ok(engine.networks().guard_routed_task(id, role_of_routed(&task)).await?)
    }

    async fn connect_running_task(&self, task: &Task, container: &str) -> Result<(), MeshJoinError> {
        let given = task.mesh().ok_or(MeshJoinError::NotAssigned)?;

        let network = self.inner.records.lock_state().assigned.networks.get(&given.network).cloned();
        let network = network.ok_or(MeshJoinError::NotAssigned)?;
        self.ensure_network(&network).await.map_err(MeshJoinError::Network)?;

        tracing::info!(task = %task.id, "connecting a running task to the routing mesh");
        // Its open connections need the default route that they have.
        let attachment =
            NetworkAttachment { gateway_priority: i32::MIN, ..mesh_attachment(task, network.spec.name, given) };
        self.inner.engine.connect_network(container, attachment).await?;
        Ok(())
    }
}
