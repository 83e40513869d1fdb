//! Calls the leading manager, and renews the node's certificate before it expires.

use std::{path::Path, sync::Arc, time::Duration};

use hoist_agent::{Dispatchers, ManagerConnection};
use hoist_link::{NodeCredentials, NodeKey, NodeLink};
use hoist_proto::{
    clock::SharedClock,
    spec::{Node, Role},
    wire::{Certificate, EnlistRequest, RenewRequest, membership_client::MembershipClient},
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{Member, MemberError, MembershipCommand, remotes::Remotes};

const LEADER_RETRY_DELAY: Duration = Duration::from_millis(300);
/// The part of a certificate's lifetime after which it is renewed.
const RENEWAL_LIFETIME_FRACTION: f64 = 0.6;
/// Certificates become valid this much earlier than they are issued, because clocks differ.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_hours(1);

/// Calls the leader. Tries the known managers until one of them is the leader, for at most `patience`.
pub async fn call_leader<R, F>(
    remotes: &Remotes,
    patience: Duration,
    call: impl Fn(MembershipClient<ManagerConnection>) -> F,
) -> Result<R, Status>
where
    F: Future<Output = Result<tonic::Response<R>, Status>>,
{
    let until = tokio::time::Instant::now() + patience;
    loop {
        let client = MembershipClient::new(remotes.next());
        let outcome = tokio::time::timeout_at(until, call(client)).await;
        let status = match outcome {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) => status,
            Err(_) => return Err(Status::deadline_exceeded("the cluster's leader did not answer in time")),
        };
        let again =
            matches!(status.code(), Code::Unavailable | Code::FailedPrecondition | Code::Unknown | Code::Aborted);
        if !again {
            return Err(status);
        }
        if remotes.try_another(&status) {
            continue;
        }
        if tokio::time::Instant::now() + LEADER_RETRY_DELAY >= until {
            return Err(status);
        }
        tokio::time::sleep(LEADER_RETRY_DELAY).await;
    }
}

/// Creates the credentials from a new certificate, and saves them.
pub fn take(
    member: &Member,
    key: NodeKey,
    certificate: &Certificate,
    dir: &Path,
) -> Result<NodeCredentials, MemberError> {
    let credentials = NodeCredentials::new(key, &certificate.chain, &certificate.roots)?;
    credentials.save(dir, |key| member.inner.lock.seal(key))?;
    Ok(credentials)
}

/// Renews the certificate when it is due, or when the leader requests it; runs until cancelled.
#[hoist_toolbox::boxed]
pub async fn run(
    member: Member,
    link: NodeLink,
    remotes: Arc<Remotes>,
    dir: std::path::PathBuf,
    clock: SharedClock,
    wishes: mpsc::Sender<MembershipCommand>,
    cancel: CancellationToken,
) {
    loop {
        let wait = {
            let credentials = link.credentials();
            let identity = credentials.identity();
            let life = identity.not_after.as_second()
                - identity.not_before.as_second()
                - CLOCK_SKEW_ALLOWANCE.as_secs() as i64;
            let due = identity.not_after.as_second() - (life.max(1) as f64 * (1.0 - RENEWAL_LIFETIME_FRACTION)) as i64;
            Duration::from_secs((due - clock.now().as_second()).max(0) as u64)
        };
        tokio::select! {
            () = cancel.cancelled() => return,
            () = remotes.renew.notified() => {}
            () = tokio::time::sleep(wait) => {}
        }
        let before = link.credentials().identity().subject.clone();
        let has_expired = link.credentials().identity().not_after <= clock.now();
        let renewed = if has_expired && before.role == Role::Manager && *link.generation().borrow() == before.generation
        {
            renew_locally(&member, &link, &dir)
        } else {
            tokio::select! {
                () = cancel.cancelled() => return,
                renewed = renew(&member, &remotes, &dir) => renewed,
            }
        };
        match renewed {
            Ok(credentials) => {
                let role = credentials.identity().subject.role;
                let is_reinstated = role == Role::Manager && credentials.identity().subject != before;
                tracing::info!(?role, "renewed the node's certificate");
                link.replace(credentials);
                if role != before.role || is_reinstated {
                    // The supervisor ends this loop and starts another one.
                    let _ = wishes.send(MembershipCommand::Restart).await;
                }
            }
            Err(error) => tracing::warn!(%error, "cannot renew the node's certificate"),
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(LEADER_RETRY_DELAY * 3) => {}
        }
    }
}

/// Renews a manager's expired certificate locally, for example after months without power: other managers would refuse
/// its request.
fn renew_locally(member: &Member, link: &NodeLink, dir: &Path) -> Result<NodeCredentials, MemberError> {
    let control = member.now().control.ok_or(MemberError::Refused("the control plane is not running yet".into()))?;
    let key = NodeKey::generate()?;
    let certificate = control
        .renew_own_certificate(&link.credentials().identity().subject, &key.request()?)
        .map_err(|error| MemberError::Refused(error.to_string()))?;
    take(member, key, &certificate, dir)
}

async fn renew(member: &Member, remotes: &Remotes, dir: &Path) -> Result<NodeCredentials, MemberError> {
    let key = NodeKey::generate()?;
    let request = key.request()?;
    let certificate = call_leader(remotes, Duration::from_secs(20), |mut client| {
        let request = RenewRequest { request: request.clone() };
        async move { client.renew(request).await }
    })
    .await
    .map_err(|status| MemberError::Refused(status.message().to_owned()))?;
    take(member, key, &certificate, dir)
}

/// Ensures that this node is registered among the managers; runs until cancelled.
///
/// The registration can also be lost while the manager runs: if it is promoted again before it has learned of its
/// demotion, it never stops in between.
#[hoist_toolbox::boxed]
pub async fn keep_manager_registered(remotes: Arc<Remotes>, raft_id: u64, address: String, cancel: CancellationToken) {
    // A clone must not give the managers its address in place of the original's.
    if cancel.run_until_cancelled(remotes.accepted()).await.is_none() {
        return;
    }

    let mut record = remotes.record.subscribe();
    loop {
        let asked = call_leader(&remotes, Duration::from_secs(20), |mut client| {
            let request = EnlistRequest { raft_id, address: address.clone() };
            async move { client.enlist(request).await }
        });
        let answer = tokio::select! {
            () = cancel.cancelled() => return,
            answer = asked => answer,
        };
        match answer {
            Ok(answer) => remotes.set_managers(answer.managers),
            Err(status) => {
                tracing::warn!("cannot register this node as a manager yet: {}", status.message());
                tokio::select! {
                    () = cancel.cancelled() => return,
                    () = tokio::time::sleep(LEADER_RETRY_DELAY) => continue,
                }
            }
        }
        let lost = |node: &Node| node.manager && node.raft.as_ref().is_none_or(|raft| raft.id != raft_id);
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                changed = record.changed() => if changed.is_err() { return },
            }
            if record.borrow_and_update().as_deref().is_some_and(lost) {
                break;
            }
        }
    }
}
