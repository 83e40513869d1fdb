//! `/hoist/v1/network`

use axum::{Json, extract::State};

use crate::ApiState;

/// Returns a warning, with its remedy, for each host problem that blocks containers' network access or access to
/// published ports.
pub async fn warnings(State(state): State<ApiState>) -> Json<Vec<String>> {
    Json(state.engine.networks().warnings().await)
}
