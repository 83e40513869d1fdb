//! `/hoist/v1/dashboard`: turns the dashboard on and off, and manages the users who may open it from other machines.
//!
//! Anyone who can use the daemon's socket has full control of it, so the dashboard gives that user's browser the same
//! rights.

use std::{pin::Pin, sync::Arc};

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};

use crate::{
    ApiState,
    body::{JsonBody, OptionalBody},
    client_identity::ClientIdentity,
    dto::dashboard::{DashboardOpenRequest, DashboardOpenResponse, DashboardUser},
    error::ApiError,
};

type DashboardFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The dashboard's interface for the API.
pub trait DashboardControl: Send + Sync {
    /// Starts listening if necessary, and returns an address for this user's browser.
    ///
    /// # Errors
    /// Fails if the port is in use, or the dashboard is already listening on another port.
    fn open(
        &self,
        peer: ClientIdentity,
        asked: DashboardOpenRequest,
    ) -> DashboardFuture<'_, Result<DashboardOpenResponse, ApiError>>;

    /// Signs all users out and closes the ports; returns whether the dashboard was open.
    fn close(&self) -> DashboardFuture<'_, bool>;

    /// Returns the users who have a password; the passwords are omitted.
    fn users(&self) -> Vec<DashboardUser>;

    /// Adds a user, or changes an existing one's role and password.
    ///
    /// # Errors
    /// Fails if the name, role or password is not accepted.
    fn add_user(&self, user: DashboardUser) -> DashboardFuture<'_, Result<(), ApiError>>;

    /// Removes a user and signs them out.
    ///
    /// # Errors
    /// Fails if there is no such user.
    fn remove_user(&self, name: String) -> DashboardFuture<'_, Result<(), ApiError>>;
}

fn dashboard(state: &ApiState) -> Result<Arc<dyn DashboardControl>, ApiError> {
    state.dashboard.get().cloned().ok_or_else(|| ApiError::unavailable("the daemon is still starting; try again"))
}

pub async fn open(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    OptionalBody(asked): OptionalBody<DashboardOpenRequest>,
) -> Result<Json<DashboardOpenResponse>, ApiError> {
    Ok(Json(dashboard(&state)?.open(peer, asked).await?))
}

pub async fn close(State(state): State<ApiState>) -> Result<StatusCode, ApiError> {
    match dashboard(&state)?.close().await {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ApiError::not_found("the dashboard is not open")),
    }
}

pub async fn users(State(state): State<ApiState>) -> Result<Json<Vec<DashboardUser>>, ApiError> {
    Ok(Json(dashboard(&state)?.users()))
}

pub async fn add_user(
    State(state): State<ApiState>,
    JsonBody(user): JsonBody<DashboardUser>,
) -> Result<StatusCode, ApiError> {
    dashboard(&state)?.add_user(user).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn remove_user(State(state): State<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    dashboard(&state)?.remove_user(name).await?;
    Ok(StatusCode::NO_CONTENT)
}
