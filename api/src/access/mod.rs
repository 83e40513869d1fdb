//! Who a caller is, and whether they may make a request.
//!
//! Every request passes `gate`. `credentials` finds its user, `right` is what its route declares, `owners` finds the
//! project that it is about, and `filter` removes from the answer what is not that user's. What a project may ask for is
//! checked by the control plane, which gets the user's rights with its handle.
//!
//! `endpoint` is the port for tokens, with the `limits` on clients that have none. `revocation` closes the connections of
//! users who have lost rights, and `refusals` records what was turned down.

mod credentials;
mod endpoint;
mod filter;
mod gate;
pub(crate) mod handlers;
mod limits;
mod owners;
mod refusals;
mod revocation;
pub(crate) mod right;

use std::sync::Arc;

use axum::{
    extract::FromRequestParts,
    http::{Extensions, request::Parts},
};
pub use hoist_manager::chronicle::without_output;
use hoist_proto::spec::{Confinement, UserRights};

pub use self::refusals::record as record_refusal;
pub use self::{credentials::user_named, endpoint::keep_endpoint, owners::project_of_container};
pub(crate) use self::{credentials::user_with_id, gate::admit};
use crate::{ApiState, error::ApiError};

tokio::task_local! {
    static RIGHTS: Arc<UserRights>;
}

/// Returns the rights of the user whose request this task is handling; `None` for an admin.
pub fn rights() -> Option<Arc<UserRights>> {
    RIGHTS.try_with(Arc::clone).ok()
}

/// Refuses a member on a manager that has had no leader for a while, and may know outdated rules.
pub async fn require_leader(state: &ApiState) -> Result<(), ApiError> {
    Ok(credentials::require_leader(state).await?)
}

/// Does some work with the rights of a user who is no admin.
pub async fn with_rights<F: Future>(rights: Arc<UserRights>, work: F) -> F::Output {
    RIGHTS.scope(rights, work).await
}

/// What a node remembers between requests.
#[derive(Debug, Default)]
pub struct AccessState {
    accounts: credentials::AccountCache,
    leader: credentials::LeaderContact,
    failures: limits::FailedAttempts,
    execs: owners::ExecCreators,
    port: endpoint::PortStatus,
}

/// The project in which the gate has found the right for a request.
#[derive(Debug, Clone)]
struct RequestProject(String);

/// Returns the project in which a member makes a request.
pub(crate) fn project_of_request(extensions: &Extensions) -> Option<String> {
    extensions.get::<RequestProject>().map(|project| project.0.clone()).filter(|project| !project.is_empty())
}

/// The limits of a request that creates something on this node's engine; `None` if its user has none.
pub(crate) struct Confined(pub Option<Confinement>);

impl FromRequestParts<ApiState> for Confined {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &ApiState) -> Result<Self, ApiError> {
        if rights().is_none() {
            return Ok(Self(None));
        }

        // Nobody may deploy a project without a name.
        let project = parts.extensions.get::<RequestProject>().map_or("", |project| &project.0);
        Ok(Self(state.control()?.confinement(project)?))
    }
}
