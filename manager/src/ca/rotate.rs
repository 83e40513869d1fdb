//! Rotates the cluster's root CA without downtime.
//!
//! The current root cross-signs the next one, and nodes trust both. The nodes are asked to renew their certificates;
//! once all have one from the next root, the old root is dropped. A node that is away would be locked out by that, so the
//! rotation waits for it.

use hoist_link::RootAuthority;
use hoist_proto::{
    clock::Timestamp,
    spec::{Cluster, NodeState, Pki, RootCaRotation},
};
use hoist_store::{Store, StoreError, Tables, WatchWakeup};
use tokio_util::sync::CancellationToken;

use super::{PkiError, pki::signing_key};
use crate::sweep::SweepTimer;

/// Begins to replace the root by `next`, or by a newly generated one. A rotation that is under way starts over.
pub(crate) fn start(pki: &mut Pki, next: Option<(&str, &str)>, now: Timestamp) -> Result<(), PkiError> {
    let before = RootAuthority::from_pem(&pki.root, &pki.key)?;
    let next = match next {
        Some((certificate, key)) => RootAuthority::from_pem(certificate, key)?,
        None => RootAuthority::generate(now)?,
    };
    let vouched = before.cross_sign(&next, now)?;
    pki.rotation = Some(RootCaRotation { root: next.trust().pem().to_owned(), key: next.key_pem(), vouched });
    Ok(())
}

/// Completes a rotation once all nodes have certificates from the new root; runs until cancelled.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let ((), mut watch) = store.watch(|_| ());
    let mut sweep = SweepTimer::new("root's rotation");
    loop {
        if store.view(|tables| tables.cluster().is_some_and(|cluster| is_done(tables, cluster))) {
            let ended = store
                .update(|tx| {
                    let Some(cluster) = tx.cluster().cloned().filter(|cluster| is_done(tx, cluster)) else {
                        return Ok(());
                    };
                    tx.modify::<Cluster>(&cluster.id, |cluster| {
                        if let Some(pki) = &mut cluster.pki
                            && let Some(rotation) = pki.rotation.take()
                        {
                            (pki.root, pki.key) = (rotation.root, rotation.key);
                        }
                    })?;
                    sweep.end(tx);
                    Ok(())
                })
                .await;
            if crate::retry::wait_for_log(ended, "root's rotation").await?.is_none() {
                continue;
            }
            tracing::info!("all nodes have certificates from the new root CA");
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            wake = watch.next() => if matches!(wake, WatchWakeup::Closed) { return Ok(()) },
            () = sweep.due() => sweep.begin(&store, &watch),
        }
    }
}

/// Whether every node has a certificate from the new root, except those that have left.
fn is_done(tables: &Tables, cluster: &Cluster) -> bool {
    let Some(pki) = cluster.pki.as_ref().filter(|pki| pki.rotation.is_some()) else { return false };
    let Ok(key) = signing_key(pki) else { return false };
    tables
        .nodes()
        .iter()
        .filter(|node| node.status.state != NodeState::Down || node.description.tls.is_some())
        .all(|node| node.description.tls.as_ref().is_some_and(|tls| tls.issuer_key == key))
}
