//! Closes the connection of a user whose token is gone or who has lost rights. A log or a terminal would otherwise go on.

use std::{sync::Arc, time::Duration};

use hoist_link::access::AccessToken;
use hoist_proto::spec::{AccessUser, UserRights};

use super::credentials::{self, CredentialError};
use crate::{ApiState, error::ApiError, stream::handle::ConnectionHandle};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// By what a request was admitted.
pub(super) struct Admission {
    pub user: Arc<AccessUser>,
    pub token: Option<AccessToken>,
}

/// Watches a connection until it ends, or a later request takes it over.
pub(super) fn watch(state: &ApiState, connection: &ConnectionHandle, admission: Admission) -> Result<(), ApiError> {
    if !connection.is_open() {
        return Err(ApiError::unavailable("the daemon has too many open files to accept this connection"));
    }

    let rights = state.control()?.rights_of(&admission.user);
    let number = connection.admit();
    let (state, connection) = (state.clone(), connection.clone());

    let stop = state.stop.clone();
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if !connection.is_open() || !connection.is_latest(number) {
                return;
            }
            if let Some(why) = admission.objection(&state, &rights).await {
                tracing::info!(user = rights.user, why, "closing a connection");
                return connection.close();
            }
        }
    }));
    Ok(())
}

impl Admission {
    /// Returns why it no longer holds.
    async fn objection(&self, state: &ApiState, granted: &UserRights) -> Option<String> {
        let Some(control) = state.member.control() else { return Some(CredentialError::NoManager.to_string()) };
        if let Some(Err(refusal)) = self.token.as_ref().map(|token| control.check_token(token)) {
            return Some(refusal.to_string());
        }
        if !state.access.leader.is_recent(state) {
            return Some(CredentialError::NoLeader.to_string());
        }

        // The user database may hang, and must not hold up the next check of the token.
        let lookup = tokio::time::timeout(CHECK_INTERVAL, credentials::user_named(state, &control, &self.user.name));
        let user = lookup.await.unwrap_or_else(|_| AccessUser::clone(&self.user));
        control.rights_of(&user).has_lost(granted).then(|| "the user has lost rights".to_owned())
    }
}
