//! Identifies callers by their certificates.

use hoist_link::{NodeIdentity, PeerInfo};
use hoist_proto::spec::Role;
use tonic::{Request, Status};

/// Returns the calling node.
pub(crate) fn node<T>(request: &Request<T>) -> Result<NodeIdentity, Status> {
    let peer = request.extensions().get::<PeerInfo>();
    match peer.and_then(|peer| peer.identity.clone()) {
        Some(identity) => Ok(identity),
        None => {
            let address = peer.and_then(|peer| peer.address);
            tracing::warn!(?address, "refused a request without a certificate");
            Err(Status::unauthenticated("a node's certificate is required"))
        }
    }
}

/// Returns the node that requests a new certificate, even if its current one has expired.
pub(crate) fn renewing<T>(request: &Request<T>) -> Result<NodeIdentity, Status> {
    match request.extensions().get::<PeerInfo>().and_then(|peer| peer.expired.clone()) {
        Some(identity) => Ok(identity),
        None => node(request),
    }
}

/// Returns the calling node, which must have this role.
pub(crate) fn with_role<T>(request: &Request<T>, role: Role) -> Result<NodeIdentity, Status> {
    let identity = node(request)?;
    if identity.subject.role != role {
        tracing::warn!(node = %identity.subject.node, "refused a request that the caller's role does not allow");
        return Err(Status::permission_denied(match role {
            Role::Manager => "only managers may do this",
            Role::Worker => "only workers may do this",
        }));
    }
    Ok(identity)
}
