//! Tests a node's port over real sockets: which callers are accepted, and with which identity.
#![allow(clippy::unwrap_used)]

use std::{io, time::Duration};

use futures_util::StreamExt;
use hoist_link::{
    CertificateSubject, DialTarget, NodeCredentials, NodeKey, NodeLink, NodeListener, PeerInfo, RootAuthority,
    join_client_config,
};
use hoist_proto::{
    clock::{Clock, SystemClock, Timestamp},
    id::{ClusterId, NodeId},
    spec::Role,
};
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

const CERT_VALIDITY: Duration = Duration::from_mins(5);

struct TestCluster {
    id: ClusterId,
    root: RootAuthority,
}

impl TestCluster {
    fn new() -> Self {
        Self { id: ClusterId::random(), root: RootAuthority::generate(SystemClock.now()).unwrap() }
    }

    fn node_at(&self, role: Role, now: Timestamp, life: Duration) -> NodeCredentials {
        let key = NodeKey::generate().unwrap();
        let subject = CertificateSubject { node: NodeId::random(), cluster: self.id.clone(), role, generation: 0 };
        let chain = self.root.issue(&key.request().unwrap(), &subject, now, life).unwrap();
        NodeCredentials::new(key, &chain, self.root.trust().pem()).unwrap()
    }

    fn node(&self, role: Role) -> NodeCredentials {
        self.node_at(role, SystemClock.now(), CERT_VALIDITY)
    }
}

/// Starts a manager's port, which reports each caller that it accepts.
async fn manager(
    cluster: &TestCluster,
) -> (String, NodeLink, tokio::sync::mpsc::Receiver<PeerInfo>, CancellationToken) {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let link = NodeLink::new(cluster.node(Role::Manager));
    let (listener, stop) = (NodeListener::bind(&free).await.unwrap(), CancellationToken::new());
    let (sender, receiver) = tokio::sync::mpsc::channel(4);
    let incoming = listener.incoming(link.clone(), stop.clone());
    tokio::spawn(async move {
        let mut incoming = std::pin::pin!(incoming);
        while let Some(Ok(mut connection)) = incoming.next().await {
            let _ = sender.send(connection.connect_info()).await;
            let _ = connection.write_all(b"hello").await;
            let _ = connection.shutdown().await;
        }
    });
    (free, link, receiver, stop)
}

/// Makes a call that always fails, as the server does not speak HTTP. Only the connection matters.
async fn call(channel: tonic::transport::Channel) -> String {
    use tonic::codegen::Service;
    let mut channel = channel;
    let ready = std::future::poll_fn(|cx| channel.poll_ready(cx)).await;
    let error: Box<dyn std::error::Error> = match ready {
        Err(error) => error.into(),
        Ok(()) => {
            let request = tonic::codegen::http::Request::new(tonic::body::Body::empty());
            match channel.call(request).await {
                Ok(_) => return String::new(),
                Err(error) => error.into(),
            }
        }
    };
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

async fn came(receiver: &mut tokio::sync::mpsc::Receiver<PeerInfo>) -> io::Result<PeerInfo> {
    tokio::time::timeout(Duration::from_secs(20), receiver.recv())
        .await
        .ok()
        .flatten()
        .ok_or_else(|| io::Error::other("no connection arrived in time"))
}

#[tokio::test]
async fn caller_is_identified_by_its_certificate() {
    let cluster = TestCluster::new();
    let (address, _, mut peers, stop) = manager(&cluster).await;
    let worker = NodeLink::new(cluster.node(Role::Worker));
    call(worker.channel(&address, DialTarget::Manager)).await;
    let identity = came(&mut peers).await.unwrap().identity.unwrap();
    assert_eq!(identity.subject, worker.credentials().identity().subject);

    // A client with the right fingerprint but without a certificate is accepted without an identity.
    let config = join_client_config(&cluster.root.trust().fingerprint()).unwrap();
    call(DialTarget::Manager.channel(&address, config)).await;
    assert!(came(&mut peers).await.unwrap().identity.is_none());
    stop.cancel();
}

#[tokio::test]
async fn forged_certificates_are_refused_and_expired_ones_are_flagged() {
    let cluster = TestCluster::new();
    let (address, _, mut peers, stop) = manager(&cluster).await;

    // A certificate issued by another root with the same name.
    let forger = TestCluster { id: cluster.id.clone(), root: RootAuthority::generate(SystemClock.now()).unwrap() };
    let key = NodeKey::generate().unwrap();
    let subject =
        CertificateSubject { node: NodeId::random(), cluster: cluster.id.clone(), role: Role::Manager, generation: 0 };
    let chain = forger.root.issue(&key.request().unwrap(), &subject, SystemClock.now(), CERT_VALIDITY).unwrap();
    let forged = NodeLink::new(NodeCredentials::new(key, &chain, cluster.root.trust().pem()).unwrap());
    call(forged.channel(&address, DialTarget::Manager)).await;

    // A certificate that expired an hour ago.
    let past = SystemClock.now() - Duration::from_hours(1) - CERT_VALIDITY;
    let expired = NodeLink::new(cluster.node_at(Role::Manager, past, CERT_VALIDITY));
    call(expired.channel(&address, DialTarget::Manager)).await;
    let peer = came(&mut peers).await.unwrap();
    assert!(peer.identity.is_none(), "an expired certificate only identifies its owner for renewal");
    assert_eq!(peer.expired.unwrap().subject, expired.credentials().identity().subject);

    // An expired certificate must also come from the right root.
    let key = NodeKey::generate().unwrap();
    let subject =
        CertificateSubject { node: NodeId::random(), cluster: cluster.id.clone(), role: Role::Manager, generation: 0 };
    let chain = forger.root.issue(&key.request().unwrap(), &subject, past, CERT_VALIDITY).unwrap();
    let forged = NodeLink::new(NodeCredentials::new(key, &chain, cluster.root.trust().pem()).unwrap());
    call(forged.channel(&address, DialTarget::Manager)).await;

    // A certificate for another cluster, although its root is trusted.
    let other = TestCluster { id: ClusterId::random(), root: RootAuthority::generate(SystemClock.now()).unwrap() };
    let subject = CertificateSubject { node: NodeId::random(), cluster: other.id, role: Role::Manager, generation: 0 };
    let key = NodeKey::generate().unwrap();
    let chain = cluster.root.issue(&key.request().unwrap(), &subject, SystemClock.now(), CERT_VALIDITY).unwrap();
    let foreign = NodeLink::new(NodeCredentials::new(key, &chain, cluster.root.trust().pem()).unwrap());
    call(foreign.channel(&address, DialTarget::Manager)).await;

    // None of these callers was accepted, so the next one reported is the valid one.
    let good = NodeLink::new(cluster.node(Role::Manager));
    call(good.channel(&address, DialTarget::Manager)).await;
    let identity = came(&mut peers).await.unwrap().identity.unwrap();
    assert_eq!(identity.subject, good.credentials().identity().subject);
    stop.cancel();
}

#[tokio::test]
async fn client_rejects_server_with_unexpected_identity() {
    let cluster = TestCluster::new();
    let (address, link, mut peers, stop) = manager(&cluster).await;
    let worker = NodeLink::new(cluster.node(Role::Worker));
    let wrong = call(worker.channel(&address, DialTarget::Node(NodeId::random()))).await;
    assert!(wrong.contains("certificate"), "{wrong}");
    let wrong = call(DialTarget::Manager.channel(&address, join_client_config(&"0".repeat(50)).unwrap())).await;
    assert!(wrong.contains("UnknownIssuer"), "{wrong}");
    let right = link.credentials().identity().subject.node.clone();
    call(worker.channel(&address, DialTarget::Node(right))).await;
    assert!(came(&mut peers).await.unwrap().identity.is_some());
    stop.cancel();
}

#[tokio::test]
async fn cross_signed_root_is_trusted_by_nodes_with_only_the_old_root() {
    let now = SystemClock.now();
    let (before, next) = (TestCluster::new(), RootAuthority::generate(now).unwrap());
    let vouched = before.root.cross_sign(&next, now).unwrap();
    let key = NodeKey::generate().unwrap();
    let subject =
        CertificateSubject { node: NodeId::random(), cluster: before.id.clone(), role: Role::Worker, generation: 0 };
    let chain = next.issue(&key.request().unwrap(), &subject, now, CERT_VALIDITY).unwrap();
    let renewed =
        NodeLink::new(NodeCredentials::new(key, &format!("{chain}{vouched}"), before.root.trust().pem()).unwrap());
    let (address, _, mut peers, stop) = manager(&before).await;
    call(renewed.channel(&address, DialTarget::Manager)).await;
    assert_eq!(came(&mut peers).await.unwrap().identity.unwrap().subject, subject);
    assert_eq!(renewed.credentials().identity().issuer_key, next.trust().key_id());
    stop.cancel();
}

#[test]
fn malformed_certificate_requests_are_rejected_and_valid_ones_signed() {
    let cluster = TestCluster::new();
    let subject =
        CertificateSubject { node: NodeId::random(), cluster: cluster.id.clone(), role: Role::Worker, generation: 0 };
    for malformed in [&b""[..], b"x", &[0x30; 40], &[0; 20_000]] {
        assert!(cluster.root.issue(malformed, &subject, SystemClock.now(), CERT_VALIDITY).is_err());
    }
    let node = cluster.node(Role::Worker);
    assert_eq!(node.identity().subject.role, Role::Worker);
    assert_eq!(node.identity().issuer_key, cluster.root.trust().key_id());
}

#[test]
fn credentials_round_trip_through_disk() {
    let dir = tempfile::tempdir().unwrap();
    let node = TestCluster::new().node(Role::Manager);
    node.save(dir.path(), |key| key).unwrap();
    let loaded = NodeCredentials::load(dir.path(), Ok::<_, std::io::Error>).unwrap().unwrap();
    assert_eq!(loaded.identity(), node.identity());
    let path = dir.path().join("node.key");
    fs_err::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    assert!(NodeCredentials::load(dir.path(), Ok::<_, std::io::Error>).unwrap_err().to_string().contains("mode"));
}
