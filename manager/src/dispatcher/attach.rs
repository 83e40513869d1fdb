//! Containers that users start on a node and attach to networks that span nodes.

use std::{net::IpAddr, time::Duration};

use hoist_proto::{
    id::{AttachmentId, NodeId},
    spec::{Attachment, ClusterNetwork, NetworkAttachment, RecordMeta},
    wire::AttachRequest,
};
use hoist_store::{RecordIndex, Store, StoreError, Tables, WatchWakeup};
use tonic::Status;

use super::unavailable;
use crate::networks::wait_for_allocation;

/// How long to wait for an address; a working allocator assigns one much sooner.
const ADDRESS_ALLOCATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Finds a network that containers may be attached to by hand, by its name or id.
fn find<'a>(tables: &'a Tables, name: &str) -> Result<Option<&'a ClusterNetwork>, Status> {
    let by_id = name.parse().ok().and_then(|id| tables.networks().get(&id));
    let found = by_id.or_else(|| tables.networks().named(name)).filter(|n| n.has_swarm_scope() && !n.removing);
    let Some(network) = found else { return Ok(None) };
    if network.spec.attachable {
        return Ok(Some(network));
    }
    Err(Status::permission_denied(format!(
        "network {name} is not manually attachable: create it with --attachable, or run a service on it"
    )))
}

/// Returns a network that containers may be attached to by hand, once a node can create it. Without its allocation, the
/// node would create a bridge of that name, whose containers reach no other node.
pub(super) async fn find_allocated(store: &Store, name: &str) -> Result<Option<ClusterNetwork>, Status> {
    let id = store.view(|tables| find(tables, name).map(|found| found.map(|network| network.id.clone())))?;
    let Some(id) = id else { return Ok(None) };

    wait_for_allocation(store, &id).await.map_err(|error| Status::unavailable(error.to_string()))?;

    Ok(store.view(|tables| {
        tables.networks().get(&id).filter(|network| !network.removing).map(|network| (**network).clone())
    }))
}

/// Assigns addresses on a network to a container of a node.
pub(super) async fn attach(store: &Store, node: &NodeId, asked: AttachRequest) -> Result<Vec<IpAddr>, Status> {
    let address = |text: &str| match text {
        "" => Ok(None),
        text => text.parse::<IpAddr>().map(Some).map_err(|error| Status::invalid_argument(error.to_string())),
    };
    let mut wanted = NetworkAttachment { network: asked.network.clone(), ..NetworkAttachment::default() };
    for address in [address(&asked.ipv4)?, address(&asked.ipv6)?].into_iter().flatten() {
        match address {
            IpAddr::V4(v4) => wanted.ipv4 = Some(v4),
            IpAddr::V6(v6) => wanted.ipv6 = Some(v6),
        }
    }
    let network = store.view(|tables| {
        let found = find(tables, &asked.network)?.map(|network| network.id.clone());
        found.ok_or_else(|| Status::not_found(format!("network {} not found", asked.network)))
    })?;
    let id = AttachmentId::random();
    let attachment = Attachment {
        id: id.clone(),
        meta: RecordMeta::default(),
        network,
        node: node.clone(),
        container: asked.container.clone(),
        names: asked.names,
        wanted,
        addresses: Vec::new(),
        message: String::new(),
    };
    // Watch from before the write, so that the allocator's response is not missed.
    let ((), mut watch) = store.watch(|_| ());
    let written = store
        .update(|tx| {
            // An earlier run of the container may have left an attachment, if its end was not reported.
            let same = |other: &Attachment| other.container == asked.container && other.network == attachment.network;
            let old: Vec<AttachmentId> = of_node(tx, node).filter(|other| same(other)).map(|o| o.id.clone()).collect();
            for old in old {
                tx.remove::<Attachment>(&old)?;
            }
            tx.put(attachment)
        })
        .await;
    written.map_err(unavailable)?;
    let answer = async {
        loop {
            let found = store.view(|tables| tables.get::<Attachment>(&id).cloned());
            let Some(found) = found else { return Err("the attachment was removed in the meantime".to_owned()) };
            if !found.addresses.is_empty() {
                return Ok(found.addresses.clone());
            }
            if !found.message.is_empty() {
                return Err(found.message.clone());
            }
            if matches!(watch.next().await, WatchWakeup::Closed) {
                return Err("the manager is shutting down".to_owned());
            }
        }
    };
    let answer = tokio::time::timeout(ADDRESS_ALLOCATION_TIMEOUT, answer).await;
    match answer.unwrap_or_else(|_| Err("no address was assigned in time".into())) {
        Ok(addresses) => Ok(addresses),
        Err(why) => {
            remove(store, vec![id]).await.map_err(unavailable)?;
            Err(Status::resource_exhausted(format!("network {}: {why}", asked.network)))
        }
    }
}

fn of_node<'a>(tables: &'a Tables, node: &NodeId) -> impl Iterator<Item = &'a std::sync::Arc<Attachment>> {
    tables.attachments().by(RecordIndex::Node, node.as_str())
}

/// Removes a container's attachment to one network, or to all when none is named.
pub(super) async fn detach(store: &Store, node: &NodeId, container: &str, network: &str) -> Result<(), StoreError> {
    let gone = store.view(|tables| {
        let named = |attachment: &Attachment| {
            network.is_empty()
                || attachment.network.as_str() == network
                || tables.networks().get(&attachment.network).is_some_and(|n| n.spec.name == network)
        };
        let all = of_node(tables, node).filter(|attachment| attachment.container == container && named(attachment));
        all.map(|attachment| attachment.id.clone()).collect()
    });
    remove(store, gone).await
}

/// Removes a node's attachments, except for those of the given containers, which still exist.
pub(super) async fn retain_attachments(store: &Store, node: &NodeId, containers: &[String]) -> Result<(), StoreError> {
    let gone = store.view(|tables| {
        let all = of_node(tables, node).filter(|attachment| !containers.contains(&attachment.container));
        all.map(|attachment| attachment.id.clone()).collect()
    });
    remove(store, gone).await
}

async fn remove(store: &Store, gone: Vec<AttachmentId>) -> Result<(), StoreError> {
    if gone.is_empty() {
        return Ok(());
    }
    store
        .update(|tx| {
            for id in gone {
                if tx.get::<Attachment>(&id).is_some() {
                    tx.remove::<Attachment>(&id)?;
                }
            }
            Ok(())
        })
        .await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;
    use hoist_proto::{
        id::NetworkId,
        spec::{NetworkSpec, OVERLAY_DRIVER},
    };

    use super::*;
    use crate::testing::TestControlPlane;

    /// Returns a cluster with the overlay network `new`, which the allocator has not seen yet.
    async fn with_new_network() -> TestControlPlane {
        let world = TestControlPlane::new(2).await;
        world.become_swarm().await;

        let network = ClusterNetwork {
            id: NetworkId::random(),
            meta: RecordMeta::default(),
            spec: NetworkSpec {
                name: "new".into(),
                driver: OVERLAY_DRIVER.into(),
                attachable: true,
                ..NetworkSpec::default()
            },
            project: None,
            key: None,
            external: false,
            removing: false,
            allocation: None,
            replaced: None,
        };
        world.store.update(|tx| tx.put(network)).await.unwrap();
        world
    }

    #[tokio::test]
    async fn node_gets_a_new_network_only_with_its_allocation() {
        let world = with_new_network().await;
        let mut found = pin!(find_allocated(&world.store, "new"));
        assert!(found.as_mut().now_or_never().is_none());

        world.settle().await;

        assert!(found.await.unwrap().unwrap().allocation.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn network_that_gets_no_allocation_is_refused() {
        let world = with_new_network().await;

        let refusal = find_allocated(&world.store, "new").await.unwrap_err();

        assert!(refusal.message().contains("have not given it a subnet"), "{refusal}");
        assert_eq!(find_allocated(&world.store, "other").await.unwrap(), None);
    }
}
