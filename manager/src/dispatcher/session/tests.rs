//! Registrations that meet other events while they are being committed.

use std::{path::Path, sync::Arc, time::Duration};

use hoist_proto::{clock, spec::Cluster, wire::SessionRequest};

use super::*;
use crate::{Manager, ManagerConfig, control::NoImages, dispatcher::running_machines::RunningMachines};

async fn start_manager(dir: &Path, node: &NodeId) -> Manager {
    let config = ManagerConfig {
        cluster: None,
        log_key: None,
        restore: None,
        dir: dir.join("cluster"),
        node: node.clone(),
        hostname: "test".into(),
        protocol: Protocol::NEWEST,
        clock: clock::system(),
        images: Arc::new(NoImages),
    };
    let manager = Manager::start(config).await.unwrap();
    manager.leadership().wait_until_leading().await;
    manager
}

fn registration() -> NodeRegistration {
    let description = NodeDescription { protocol: Protocol::NEWEST, ..NodeDescription::default() };
    let description = serde_json::to_vec(&description).unwrap();
    NodeRegistration::decode(SessionRequest { description, ..SessionRequest::default() }).unwrap()
}

#[tokio::test]
async fn a_verdict_from_before_a_registration_does_not_count() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeId::random();
    let manager = start_manager(dir.path(), &node).await;
    let dispatcher = manager.dispatcher();

    let registers = dispatcher.open_session(&node, registration());
    let mut machines = RunningMachines::default();
    let (session, verdict) =
        tokio::join!(biased; registers, dispatcher.declare_down(vec![node.clone()], "silent", &mut machines));
    session.unwrap();
    verdict.unwrap();

    assert_eq!(manager.store().view(|tables| tables.nodes().get(&node).unwrap().status.state), NodeState::Ready);
    manager.stop().await;
}

#[tokio::test]
async fn a_node_that_is_lost_during_its_registration_is_found_silent() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeId::random();
    let manager = start_manager(dir.path(), &node).await;
    let store = manager.store();
    let cluster = store.view(|tables| tables.cluster().unwrap().id.clone());
    let shorten = |cluster: &mut Cluster| cluster.spec.heartbeat = Duration::from_millis(100);
    store.update(|tx| tx.modify::<Cluster>(&cluster, shorten)).await.unwrap();

    tokio::select! {
        biased;
        _ = manager.dispatcher().open_session(&node, registration()) => panic!("the commit did not wait"),
        () = std::future::ready(()) => {}
    }

    let is_down =
        |tables: &Tables| tables.nodes().get(&node).filter(|node| node.status.state == NodeState::Down).cloned();
    let down = tokio::time::timeout(Duration::from_secs(60), store.wait_for(is_down)).await.unwrap();
    assert_eq!(down.description.protocol, Protocol::NEWEST, "the registration was committed");
    manager.stop().await;
}
