//! The message by which a session informs its node about the cluster.

use hoist_proto::{
    id::{NodeId, SessionId},
    protocol::Protocol,
    spec::Node,
    wire::SessionMessage,
};
use hoist_store::Tables;

use super::json;
use crate::{ca, peers};

/// Returns the node's record, the managers, and whether the node has to renew its certificate.
pub(crate) fn build_message(tables: &Tables, node: &NodeId, session: &SessionId) -> SessionMessage {
    let record = tables.get::<Node>(node);
    let pki = tables.cluster().and_then(|cluster| cluster.pki.as_ref());
    let renew = pki.filter(|pki| pki.rotation.is_some()).is_some_and(|pki| {
        let tls = record.and_then(|node| node.description.tls.as_ref());
        ca::signing_key(pki).is_ok_and(|key| tls.is_none_or(|tls| tls.issuer_key != key))
    });
    let generation = tables.cluster().map(|cluster| cluster.generation()).unwrap_or_default();
    let described = record.map(|node| &node.description).filter(|node| node.protocol >= Protocol::GENERATIONS);
    let is_of_earlier_generation =
        described.and_then(|node| node.tls.as_ref()).is_some_and(|tls| tls.generation < generation);

    // Only the parts of the record that the node acts on: its status changes with every heartbeat.
    let told = record.map(|record| {
        let mut record = (**record).clone();
        record.meta = Default::default();
        record.status = Default::default();
        record.description = Default::default();
        json(&record)
    });
    SessionMessage {
        session_id: session.to_string(),
        node: told.unwrap_or_default(),
        managers: peers::managers(tables),
        roots: pki.map(ca::bundle).unwrap_or_default(),
        renew: renew || is_of_earlier_generation,
        autolock: tables.cluster().is_some_and(|cluster| cluster.spec.autolock),
        cluster_id: tables.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(),
    }
}
