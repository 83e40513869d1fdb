//! `/hoist/v1/queue/caller`: who a client on another machine is on this one.

use axum::Json;
use hoist_proto::spec::{RunAs, UserKey, UserQuery};

use crate::{client_identity::ClientIdentity, error::ApiError, user_database};

/// `GET`: returns the ids and the home that the caller would have in a shell here.
pub async fn get(peer: ClientIdentity) -> Result<Json<RunAs>, ApiError> {
    let caller = peer.caller();
    let uid = caller.uid.ok_or_else(|| ApiError::not_found("this connection has no user"))?;

    let query = UserQuery { user: UserKey::Uid(uid), groups: Default::default() };
    let account = user_database::look_up(query).await.map_err(|error| ApiError::unavailable(error.0))?;
    let home = account.as_ref().map(|account| account.home.clone()).filter(|home| home.starts_with('/'));

    let ids = match (caller.run_as, account) {
        (Some(of_process), _) => of_process,
        (None, Some(account)) => {
            let groups = account.gids.into_iter().filter(|group| *group != account.gid).collect();
            RunAs { uid, gid: account.gid, groups, ..RunAs::default() }
        }
        (None, None) => return Err(ApiError::not_found(format!("the user database has no user {uid}"))),
    };
    Ok(Json(RunAs { home, ..ids }))
}
