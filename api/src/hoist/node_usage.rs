//! `/hoist/v1/node/usage`: what a node and its containers use, for the dashboard's charts.

use axum::{Json, extract::State};

use crate::{
    ApiState,
    error::ApiError,
    params::QueryParams,
    usage::{NodeUsage, Scope, Series, SeriesPoints, measure, minute_of, read_history},
};

/// `GET /hoist/v1/node/usage`
pub async fn usage(State(state): State<ApiState>, params: QueryParams) -> Json<NodeUsage> {
    let scope = if params.flag("machine") { Scope::Machine } else { Scope::Everything };
    Json(measure(&state, scope).await)
}

/// `GET /hoist/v1/node/usage/history`
pub async fn history(State(state): State<ApiState>, params: QueryParams) -> Result<Json<SeriesPoints>, ApiError> {
    let series = params.text("series").map_or_else(Series::machine, |name| Series(name.to_owned()));
    let since = params.timestamp("since", state.now())?.map_or(0, minute_of);
    Ok(Json(read_history(&state, series, since).await?))
}
