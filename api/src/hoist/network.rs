//! `/hoist/v1/network`

use axum::{Json, extract::State as With};

use crate::State;

/// Returns a sentence, with its remedy, for each thing on this machine that keeps containers from the network or others
/// from published ports.
pub async fn warnings(With(state): With<State>) -> Json<Vec<String>> {
    Json(state.engine.networks().warnings().await)
}
