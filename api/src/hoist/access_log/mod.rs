//! `GET /hoist/v1/routes/logs`: the requests that the proxies of all nodes have answered.
//!
//! A manager asks each node for one page after another, and keeps the cursors. So nodes hold no state for a reader, and
//! a node that restarts continues where it was.
//!
//! - `file`: the entries in a part of one file. `pages`: a node's two files as pages.
//! - `source`: the pages of any node. `merge`: those of all nodes, by time.

mod file;
mod merge;
mod pages;
mod source;
#[cfg(test)]
mod tests;

use std::{future::ready, io};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::StreamExt;
use hoist_proto::spec::{AccessLogLine, route_host};

use self::pages::{AccessPage, AccessQuery, PageRequest};
use super::node_call::NodeCall;
use crate::{ApiState, body::JsonBody, error::ApiError, params::QueryParams, stream::alive::with_keepalive};

/// `GET /hoist/v1/routes/logs`, with `host`, `since`, `tail` and `follow`.
pub async fn of_all_nodes(State(state): State<ApiState>, params: QueryParams) -> Result<Response, ApiError> {
    let query = AccessQuery {
        host: params.text("host").map(parse_host).transpose()?,
        since: params.timestamp("since", state.now())?,
        tail: params.number("tail")?,
    };
    let nodes = state.control()?.nodes();

    // An empty batch would send nothing, and yet count as a sign of life.
    let batches = merge::batches(state, nodes, query, params.flag("follow")).filter(|lines| ready(!lines.is_empty()));
    let body = batches.map(|lines| encode(&lines));
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(with_keepalive(body))).into_response())
}

/// `POST /hoist/v1/node/access-log`
pub async fn page(
    State(state): State<ApiState>,
    JsonBody(request): JsonBody<PageRequest>,
) -> Result<Json<AccessPage>, ApiError> {
    Ok(Json(request.answer(&state).await?))
}

fn parse_host(text: &str) -> Result<String, ApiError> {
    let invalid = || format!("invalid host {text:?}: expected a name such as shop.example.com or *.example.com");
    route_host(text).ok_or_else(|| ApiError::bad_request(invalid()))
}

fn encode(lines: &[AccessLogLine]) -> io::Result<Bytes> {
    let mut text = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut text, line)?;
        text.push(b'\n');
    }
    Ok(text.into())
}
