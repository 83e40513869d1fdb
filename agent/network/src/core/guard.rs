//! Keeps the firewall's protection of routed tasks in step with the containers and machines on the routing mesh.

use super::{NetworkBackend, NetworkCore, mesh::ways, overlay::link_name};
use crate::error::Error;
use crate::firewall::MeshGuard;
use crate::model::{MeshRole, Network};
use crate::netlink::NetlinkError;

/// What the kernel has of the table.
#[derive(Debug, Default)]
pub(super) enum GuardState {
    /// An earlier daemon may have left one.
    #[default]
    Unknown,
    Absent,
    Written(MeshGuard),
    Refused(NetlinkError),
}

impl NetworkCore {
    /// Must follow each change of the mesh's containers or machines.
    ///
    /// A kernel may lack the table's family. Its sites keep running, with a warning.
    pub(super) fn sync_guard(&mut self) {
        let before = std::mem::take(&mut self.guard);
        self.guard = self.change_guard(&before).unwrap_or_else(GuardState::Refused);

        if let Some(warning) = self.guard_warning().filter(|_| !matches!(before, GuardState::Refused(_))) {
            tracing::error!("{warning}");
        }
    }

    fn change_guard(&mut self, before: &GuardState) -> Result<GuardState, NetlinkError> {
        match (before, self.wanted_guard()) {
            (GuardState::Absent, None) => Ok(GuardState::Absent),
            (_, None) => self.firewall.remove_guard().map(|()| GuardState::Absent),
            // This fails if another program has changed the table.
            (GuardState::Written(written), Some(wanted))
                if self.firewall.write_guard(Some(written), &wanted).is_ok() =>
            {
                Ok(GuardState::Written(wanted))
            }
            (_, Some(wanted)) => self.firewall.write_guard(None, &wanted).map(|()| GuardState::Written(wanted)),
        }
    }

    pub(super) fn repair_guard(&mut self) {
        if matches!(self.guard, GuardState::Written(_)) && !self.firewall.has_guard().unwrap_or(false) {
            tracing::warn!("another program has removed the firewall's table for routed tasks: recreating it");
            self.guard = GuardState::Unknown;
        }
        self.sync_guard();
    }

    pub(super) fn guard_warning(&self) -> Option<String> {
        let GuardState::Refused(error) = &self.guard else { return None };
        Some(format!(
            "containers can reach services with routes directly: cannot write the firewall's bridge table: {error}; \
             use a kernel with CONFIG_NF_TABLES_BRIDGE"
        ))
    }

    pub(crate) fn guard_routed_task(&mut self, container: &str, role: MeshRole) -> Result<(), Error> {
        let mesh = self.mesh_network().map(|network| network.id.clone());
        let Some(held) = self.containers.get_mut(container) else { return Ok(()) };

        // Its connections and host ports go through the mesh's gateway, so it keeps that if it may have a way out at all.
        let mut others = held.record.endpoints.iter().filter(|endpoint| Some(&endpoint.network) != mesh.as_ref());
        let is_internal = others.all(|endpoint| endpoint.gateway4.is_none() && endpoint.gateway6.is_none());
        let role = if is_internal { role } else { MeshRole::Routed };

        let on_mesh = held.record.endpoints.iter_mut().find(|endpoint| Some(&endpoint.network) == mesh.as_ref());
        let Some(endpoint) = on_mesh.filter(|endpoint| endpoint.mesh_role().is_none()) else { return Ok(()) };

        endpoint.request.driver_opts.extend([role.to_option()]);
        if role == MeshRole::RoutedOnly {
            endpoint.gateway4 = None;
            endpoint.gateway6 = None;
        }

        self.directory.leave(endpoint);
        self.directory.join(endpoint);
        self.start_name_server(container);

        self.sync_guard();
        self.save(container)
    }

    /// The namespace of a former container lasts as long as its closing connections. No rule covers its port, and it
    /// would take the requests of its successor, which has the same addresses.
    pub(super) fn remove_stray_mesh_ports(&mut self) -> std::io::Result<()> {
        let Some(mesh) = self.mesh_network() else { return Ok(()) };
        let NetworkBackend::Bridge(bridge) = &self.networks[&mesh.id].kind else { return Ok(()) };
        let bridge = bridge.index;

        let endpoints = self.records().flat_map(|record| &record.endpoints);
        let mut known: Vec<String> = endpoints.filter_map(|endpoint| endpoint.host_interface.clone()).collect();
        known.push(link_name(mesh));

        for link in self.rtnl.links()? {
            if link.master == Some(bridge) && !known.contains(&link.name) {
                tracing::info!(link = link.name, "disconnecting a former container from the routing mesh");
                self.rtnl.remove_link(&link.name)?;
            }
        }
        Ok(())
    }

    fn mesh_network(&self) -> Option<&Network> {
        let mut networks = self.networks.values().map(|net| &net.network);
        networks.find(|network| network.overlay.is_some_and(|overlay| overlay.mesh))
    }

    /// Any container on the mesh needs the table, because routed tasks may be on other machines.
    fn wanted_guard(&self) -> Option<MeshGuard> {
        let mesh = self.mesh_network()?;
        let endpoints = self.records().flat_map(|record| &record.endpoints);
        let mut on_mesh = endpoints.filter(|endpoint| endpoint.network == mesh.id).peekable();
        on_mesh.peek()?;

        let mut guard = MeshGuard::new(link_name(mesh), mesh.subnets.iter().map(|own| own.subnet).collect());
        on_mesh.for_each(|endpoint| guard.add_container(endpoint));
        mesh.subnets.iter().for_each(|own| guard.add_machine(own.gateway));
        self.mesh_machines().iter().flat_map(ways).for_each(|address| guard.add_machine(address));
        Some(guard)
    }
}
