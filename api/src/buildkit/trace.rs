//! `POST /build` with `version=2`: the build's files come over a session, and its progress is returned as JSON lines.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    body::Body,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use base64::Engine as _;
use bytes::Bytes;
use hoist_toolbox::json;
use prost::Message;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    attributes::{self, BuildFileSources, RequestedBuild},
    work::SessionBuild,
};
use crate::{
    ApiState,
    build::{self, PendingBuildData, ReadyContext},
    docker::{build::params, images::reader},
    error::ApiError,
    params::QueryParams,
    stream::alive::with_keepalive,
};

/// The value of `remote` for a context that is uploaded in another request.
const UPLOAD_REQUEST_REMOTE: &str = "upload-request";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExporterSpec {
    r#type: String,
    #[serde(default)]
    attrs: Option<BTreeMap<String, String>>,
}

/// Handles a build of a client that supports only a part of BuildKit's protocol.
///
/// # Errors
/// 400 for unsupported parameters; later errors are reported in the stream.
pub async fn build(
    state: ApiState,
    headers: &HeaderMap,
    query: &QueryParams,
    body: Body,
) -> Result<Response, ApiError> {
    let name = query.text("buildid").unwrap_or_default().to_owned();
    if let Some(build) = name.strip_prefix(UPLOAD_REQUEST_REMOTE).and_then(|rest| rest.strip_prefix(':')) {
        let dir = build::unpack_context(&state.builds, reader(body)).await?;
        state.builds.solves.upload(build, Arc::new(ReadyContext::Unpacked(dir)));
        return Ok(StatusCode::OK.into_response());
    }
    let session = match query.text("session").filter(|id| !id.is_empty()) {
        Some(id) => Some(state.builds.sessions.find(id).await?),
        None => None,
    };
    let build = requested_build(headers, query).inspect_err(|_| {
        // If a build is refused while its client is still opening the session, the client waits for the end of that
        // session.
        if let Some(session) = &session {
            session.gone.cancel();
        }
    })?;
    let quiet = query.flag("q");
    let uploads = query.text("remote") == Some(UPLOAD_REQUEST_REMOTE);
    // Without a session or another source, the context is the request's body, as for the classic builder.
    let mut context = None;
    if session.is_none() && !uploads && build.files.remote.is_none() {
        context = Some(Arc::new(ReadyContext::Unpacked(build::unpack_context(&state.builds, reader(body)).await?)));
    }
    let lines = async_stream::stream! {
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        let builds = state.builds.clone();
        let work = SessionBuild { state, id: name.clone(), session, tell: Arc::new(move |status| drop(tell.send(status))) };
        let building = async move {
            let mut build = build;
            if uploads {
                context = Some(builds.solves.wait_for_upload(&name).await);
            }
            if let Some(context) = context {
                build.order.context = Some(builds.store_pending(PendingBuildData::Ready(context)));
            }
            work.build(build).await
        };
        let mut building = std::pin::pin!(building);
        let result = loop {
            tokio::select! {
                biased;
                Some(status) = told.recv() => yield line(&trace(&status)),
                result = &mut building => break result,
            }
        };
        while let Ok(status) = told.try_recv() {
            yield line(&trace(&status));
        }
        match result {
            Ok(result) => {
                if let Some(image) = result.image {
                    yield line(&json!({ "id": "moby.image.id", "aux": { "ID": image } }));
                    if quiet {
                        yield line(&json!({ "stream": format!("{image}\n") }));
                    }
                }
            }
            Err(message) => yield line(&json!({ "errorDetail": { "message": message }, "error": message })),
        }
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(with_keepalive(lines))).into_response())
}

fn requested_build(headers: &HeaderMap, query: &QueryParams) -> Result<RequestedBuild, ApiError> {
    let mut order = params::order(query, headers)?;
    order.outputs.clear();
    let mut files = BuildFileSources::default();
    if let Some(name) = query.text("dockerfile").filter(|name| !name.is_empty()) {
        files.filename = name.to_owned();
    }
    files.remote = query
        .text("remote")
        .filter(|remote| !remote.is_empty() && *remote != "client-session" && *remote != UPLOAD_REQUEST_REMOTE)
        .map(str::to_owned);
    let mut build = RequestedBuild { order, files, numbers: Vec::new() };
    let exporters: Option<Vec<ExporterSpec>> = match query.text("outputs").filter(|text| !text.is_empty()) {
        Some(text) => json::from_str(text)
            .map_err(|error| ApiError::bad_request(format!("invalid value for outputs: {error}")))?,
        None => None,
    };
    let mut exporters: Vec<_> =
        exporters.into_iter().flatten().map(|one| (one.r#type, one.attrs.unwrap_or_default())).collect();
    if exporters.is_empty() {
        exporters.push(("moby".to_owned(), BTreeMap::new()));
    }
    attributes::outputs(&mut build, exporters).map_err(ApiError::bad_request)?;
    Ok(build)
}

fn trace(status: &super::proto::control::StatusResponse) -> Value {
    json!({ "id": "moby.buildkit.trace", "aux": base64::prelude::BASE64_STANDARD.encode(status.encode_to_vec()) })
}

fn line(value: &Value) -> std::io::Result<Bytes> {
    Ok(format!("{value}\r\n").into())
}
