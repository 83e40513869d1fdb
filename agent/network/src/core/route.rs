//! Chooses the network that provides a container's default route.

use std::cmp::Reverse;
use std::net::IpAddr;

use super::{NetworkCore, refused_batch};
use crate::error::Error;
use crate::model::Endpoint;
use crate::netlink::NetlinkBatch;

impl NetworkCore {
    /// Sets the container's default routes to the gateways of the chosen network.
    pub(super) fn route(&mut self, container: &str) -> Result<(), Error> {
        let Some(held) = self.containers.get_mut(container) else { return Ok(()) };
        let Some(live) = &mut held.live else { return Ok(()) };
        let action = format!("set the default route of container {container}");
        let mut batch = NetlinkBatch::default();
        for gateway in [best(&held.record.endpoints, false), best(&held.record.endpoints, true)] {
            let Some((interface, gateway)) = gateway else { continue };
            let index = match live.links.get(interface) {
                Some(index) => *index,
                None => {
                    let link = live.rtnl.link(interface).map_err(super::refused(action.clone()))?;
                    let missing = || Error::Interface { name: interface.to_owned(), reason: "it was removed".into() };
                    link.ok_or_else(missing)?.index
                }
            };
            batch.set_default_route(index, gateway);
        }
        if batch.is_empty() { Ok(()) } else { live.rtnl.send(batch).map_err(refused_batch(action)) }
    }
}

/// Returns the endpoint with the highest gateway priority among those with access to other networks; with equal
/// priorities, the first name.
pub(super) fn default_route_endpoint<'a>(
    endpoints: impl IntoIterator<Item = &'a Endpoint>,
    v6: bool,
) -> Option<&'a Endpoint> {
    let leads = |e: &&Endpoint| if v6 { e.gateway6.is_some() } else { e.gateway4.is_some() };
    endpoints.into_iter().filter(leads).min_by_key(|e| (Reverse(e.request.gw_priority), e.network_name.clone()))
}

fn best(endpoints: &[Endpoint], v6: bool) -> Option<(&str, IpAddr)> {
    let endpoint = default_route_endpoint(endpoints, v6)?;
    let gateway = if v6 { endpoint.gateway6.map(IpAddr::V6) } else { endpoint.gateway4.map(IpAddr::V4) };
    Some((endpoint.interface.as_deref()?, gateway?))
}
