//! Reads the cluster's records of roots and secrets, and issues certificates from them.

use std::time::Duration;

use hoist_link::{CertificateSubject, JoinToken, LinkError, RootAuthority, TrustedRoot};
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{Cluster, Pki, Role},
    wire::Certificate,
};

/// Why no certificate was issued.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("the cluster has a single node, and issues no certificates")]
    Alone,
    #[error("the cluster's root CA cannot be used")]
    Root(#[from] LinkError),
}

/// Creates a root CA and join secrets, so that other nodes can join the cluster.
///
/// # Errors
/// Fails if the system provides no randomness.
pub fn initialize(now: Timestamp) -> Result<Pki, PkiError> {
    let authority = RootAuthority::generate(now)?;
    Ok(Pki {
        root: authority.trust().pem().to_owned(),
        key: authority.key_pem(),
        worker_secret: hoist_link::secret(),
        manager_secret: hoist_link::secret(),
        rotation: None,
        unlock_key: None,
    })
}

/// Replaces the secrets in the join tokens of the given roles.
pub fn rotate_tokens(pki: &mut Pki, worker: bool, manager: bool) {
    if worker {
        pki.worker_secret = hoist_link::secret();
    }
    if manager {
        pki.manager_secret = hoist_link::secret();
    }
}

/// Returns the token with which a node joins in that role.
pub(crate) fn token(pki: &Pki, role: Role) -> Result<String, PkiError> {
    let secret = match role {
        Role::Worker => &pki.worker_secret,
        Role::Manager => &pki.manager_secret,
    };
    let fingerprint = TrustedRoot::from_pem(&pki.root)?.fingerprint();
    Ok(JoinToken { fingerprint, secret: secret.clone() }.to_string())
}

/// Returns the roots that nodes should trust, in PEM: the current one and, during a rotation, the next one.
pub(crate) fn bundle(pki: &Pki) -> String {
    let next = pki.rotation.as_ref().map(|rotation| rotation.root.as_str()).unwrap_or_default();
    format!("{}{next}", pki.root)
}

/// Returns the id of the key that signs certificates now.
pub(crate) fn signing_key(pki: &Pki) -> Result<Vec<u8>, PkiError> {
    let root = pki.rotation.as_ref().map_or(&pki.root, |rotation| &rotation.root);
    Ok(TrustedRoot::from_pem(root)?.key_id().to_vec())
}

/// Issues a certificate for the key of `request`.
pub(crate) fn issue(
    cluster: &Cluster,
    request: &[u8],
    node: &NodeId,
    role: Role,
    now: Timestamp,
) -> Result<Certificate, PkiError> {
    let pki = cluster.pki.as_ref().ok_or(PkiError::Alone)?;
    let subject =
        &CertificateSubject { node: node.clone(), cluster: cluster.id.clone(), role, generation: cluster.generation() };
    // A certificate whose lifetime is shorter than the nodes' clock skew would never be valid.
    let life = cluster.spec.certificate_life.max(Duration::from_secs(60));
    let mut chain;
    match &pki.rotation {
        None => chain = RootAuthority::from_pem(&pki.root, &pki.key)?.issue(request, subject, now, life)?,
        Some(rotation) => {
            chain = RootAuthority::from_pem(&rotation.root, &rotation.key)?.issue(request, subject, now, life)?;
            // Nodes that know only the previous root trust the new one because of this certificate.
            chain.push_str(&rotation.vouched);
        }
    }
    Ok(Certificate { chain, roots: bundle(pki) })
}
