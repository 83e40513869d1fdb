//! Finds the leading dispatcher.

use std::{future::Future, pin::Pin};

use hoist_proto::{spec::NodeTls, wire::SessionMessage};
use tonic::{Status, body::Body, transport::Channel};
use tower::{ServiceExt, util::BoxCloneSyncService};

/// A connection for calls to a manager. The simulation provides one that needs no network stack.
pub type ManagerConnection = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

/// Wraps a gRPC channel.
pub fn connection(channel: Channel) -> ManagerConnection {
    ManagerConnection::new(channel.map_err(|error| Status::from_error(error.into())))
}

/// The known managers, and which of them may be the leader.
pub trait Dispatchers: Send + Sync + 'static {
    /// Returns a connection to the next dispatcher to try. It is opened when it is first used.
    fn next(&self) -> ManagerConnection;

    /// Reports the end of a session. Returns whether another dispatcher should be tried at once.
    fn ended(&self, why: &Status) -> bool;

    /// Returns whether there may be another dispatcher to fall back to when one is slow.
    fn has_others(&self) -> bool {
        true
    }

    /// Passes on the dispatcher's information about the cluster.
    fn heard(&self, news: SessionMessage);

    /// Returns the address at which other nodes reach this one; empty if it has none.
    fn address(&self) -> String {
        String::new()
    }

    /// Returns a number from the node's disk that grows while the node is in use; 0 if it has none.
    fn disk_age(&self) -> u64 {
        0
    }

    /// Returns what the node reports about its certificate.
    fn tls(&self) -> Option<NodeTls>;

    /// Completes when the node must register again, because [`Self::tls`] has changed since this call.
    fn changed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

/// A single dispatcher that never changes, for a cluster with one node.
#[derive(Debug, Clone)]
pub struct SingleDispatcher(pub Channel);

impl Dispatchers for SingleDispatcher {
    fn next(&self) -> ManagerConnection {
        connection(self.0.clone())
    }

    fn ended(&self, _: &Status) -> bool {
        false
    }

    fn has_others(&self) -> bool {
        false
    }

    fn heard(&self, _: SessionMessage) {}

    fn tls(&self) -> Option<NodeTls> {
        None
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(std::future::pending())
    }
}

/// For a node that cannot call its managers, because its keys are locked or damaged.
#[derive(Debug, Clone)]
pub struct NoDispatcher;

impl Dispatchers for NoDispatcher {
    fn next(&self) -> ManagerConnection {
        ManagerConnection::new(tower::service_fn(|_| std::future::pending()))
    }

    fn ended(&self, _: &Status) -> bool {
        false
    }

    fn heard(&self, _: SessionMessage) {}

    fn tls(&self) -> Option<NodeTls> {
        None
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(std::future::pending())
    }
}
