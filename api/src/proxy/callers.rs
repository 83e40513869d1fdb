//! Looks up the caller of a request once, so that no handler waits for a directory service.

use axum::extract::Request;
use hoist_manager::control::CallerRecording;
use hoist_proto::spec::QueueCaller;
use tokio::sync::OnceCell;

use super::{RouteTarget, origin_node, workers};
use crate::{
    ApiState,
    client_identity::{self, ClientIdentity},
    error::ApiError,
    user_database,
};

static ROOTLESS_OWNER: OnceCell<Option<String>> = OnceCell::const_new();

/// Returns the name that the user of a rootless daemon has on the machine.
async fn rootless_owner() -> Option<String> {
    let map = std::fs::read_to_string("/proc/self/uid_map").ok()?;
    let of_root = map.lines().find_map(|line| line.trim_start().strip_prefix("0 "))?;
    let uid: u32 = of_root.split_whitespace().next()?.parse().ok()?;
    Some(user_database::account(uid).await.map_or_else(|| uid.to_string(), |account| account.name))
}

/// Returns the caller with their name, and notes them in the request.
pub(super) async fn identify(
    state: &ApiState,
    peer: &ClientIdentity,
    request: &mut Request,
) -> Result<QueueCaller, ApiError> {
    let mut caller = peer.caller();
    if state.facts().rootless.is_some() && !request.method().is_safe() && peer.is_local_root() {
        // The caller keeps the rights of root, which is what the daemon's own user is inside its namespace.
        let owner = ROOTLESS_OWNER.get_or_init(rootless_owner).await;
        if let Some(owner) = owner {
            request.extensions_mut().insert(peer.clone().on_behalf_of(owner));
        }
    }

    let Some(uid) = caller.uid.filter(|uid| *uid != 0) else { return Ok(caller) };

    let only_reads = request.method().is_safe();
    let is_for_queue = peer.is_unprivileged()
        || workers::route(request).is_some_and(|route| route.for_workers && route.place == RouteTarget::Leader);

    if let Some(control) = state.member.control().filter(|_| is_for_queue) {
        let is_for_leader = workers::route(request).is_some_and(|route| route.place == RouteTarget::Leader);
        let is_change = is_for_leader && !only_reads;
        let leader = if is_change { state.member.other_leader_for_change().await } else { state.member.other_leader() };
        let recording = match leader {
            Some(_) => CallerRecording::Never,
            None if is_change => CallerRecording::Required,
            None => CallerRecording::IfPossible,
        };
        let origin = origin_node(request.headers()).filter(|_| peer.speaks_for_others());
        caller = control.identify(caller, origin, recording).await?;
    } else if is_for_queue || !only_reads {
        // The name grants nothing here. It is for the history of changes, and for a worker's list of its devices.
        caller.user = user_database::account(uid).await.map_or(caller.user, |account| account.name);
    }

    client_identity::mark_identified(request, caller.clone());
    Ok(caller)
}
