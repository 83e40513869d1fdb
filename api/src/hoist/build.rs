//! `/hoist/v1/build`: receives the changed files of contexts, reports builds as JSON lines, and returns their results.

use std::{collections::BTreeMap, os::fd::AsFd, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hoist_build::{
    CacheEntry, PruneOptions, RegistryLogins,
    context::ContextManifest,
    dockerfile::{
        self, IgnoreFile, check,
        describe::{DescribeRequest, DockerfileDescription, describe},
    },
};
use hoist_image::archive::{ArchiveOptions, archive as pack};
use hoist_proto::spec::Confinement;
use hoist_toolbox::blocking;
use hoist_toolbox::json;
use tokio_util::io::SyncIoBridge;

use crate::body::NullPreservingBody;
use crate::{
    ApiState,
    access::Confined,
    build::{self, ClientCredentialPrompt, PendingBuildData, ReadyContext, RunningBuild},
    docker::images::{archive, reader},
    dto::build::{
        BuildFailure, BuildLine, BuildLoginReply, BuildPruneRequest, BuildPruneResponse, BuildRequestBody,
        ContextUploadResponse,
    },
    error::ApiError,
    params::QueryParams,
    stream::alive::with_keepalive,
};

/// The error if warnings of the build checks fail a build.
pub const BUILD_CHECKS_FAILED_MESSAGE: &str =
    "the build checks found problems, and the Dockerfile's check directive treats them as errors";

/// The largest list of files that is read, in bytes: enough for a context of a million files.
const MAX_FILE_LIST_BYTES: usize = 256 << 20;

/// `POST /hoist/v1/build/contexts?key=…`: receives the list of a directory's files, and returns the missing ones.
pub async fn begin(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    params: QueryParams,
    body: Body,
) -> Result<Json<ContextUploadResponse>, ApiError> {
    let key = params.text("key").ok_or_else(|| ApiError::bad_request("missing parameter: key"))?;
    // The files that were sent under a key are taken for unchanged by their sizes and times.
    let key =
        confinement.map_or_else(|| key.to_owned(), |confinement| format!("project {}: {key}", confinement.project));
    let bytes = axum::body::to_bytes(body, MAX_FILE_LIST_BYTES)
        .await
        .map_err(|error| ApiError::bad_request(format!("cannot read the list of files: {error}")))?;
    let builds = state.builds.clone();
    blocking(move || {
        let manifest: ContextManifest = json::from_slice(&bytes)
            .map_err(|error| ApiError::bad_request(format!("invalid list of files: {error}")))?;
        let incoming = builds.contexts.begin(&key, manifest)?;
        let missing = incoming.missing();
        let id = if missing.is_empty() {
            // No file follows, only the end marker.
            let lease = incoming.receive(&mut u32::MAX.to_be_bytes().as_slice())?;
            builds.store_pending(PendingBuildData::Ready(Arc::new(ReadyContext::Leased(lease))))
        } else {
            builds.store_pending(PendingBuildData::Incoming(incoming))
        };
        Ok(Json(ContextUploadResponse { id, missing }))
    })
    .await
}

/// `PUT /hoist/v1/build/contexts/{id}`: receives the files that were missing.
pub async fn files(State(state): State<ApiState>, Path(id): Path<String>, body: Body) -> Result<StatusCode, ApiError> {
    let incoming = match state.builds.take(&id)? {
        PendingBuildData::Incoming(incoming) => incoming,
        other => {
            state.builds.put(&id, other);
            return Err(ApiError::conflict(format!("build context {id} is already complete")));
        }
    };
    let mut bridge = SyncIoBridge::new(reader(body));
    let builds = state.builds.clone();
    blocking(move || {
        let lease = incoming.receive(&mut std::io::BufReader::with_capacity(64 << 10, &mut bridge))?;
        // The end of the request follows the end marker, sometimes later.
        let _ = std::io::copy(&mut std::io::Read::take(&mut bridge, 1 << 10), &mut std::io::sink());
        builds.put(&id, PendingBuildData::Ready(Arc::new(ReadyContext::Leased(lease))));
        Ok(StatusCode::NO_CONTENT)
    })
    .await
}

/// `POST /hoist/v1/build/contexts/tar`: receives a context as an archive, compressed or not.
pub async fn tar(State(state): State<ApiState>, body: Body) -> Result<Json<ContextUploadResponse>, ApiError> {
    let dir = build::unpack_context(&state.builds, reader(body)).await?;
    let id = state.builds.store_pending(PendingBuildData::Ready(Arc::new(ReadyContext::Unpacked(dir))));
    Ok(Json(ContextUploadResponse { id, missing: Vec::new() }))
}

/// `POST /hoist/v1/build/contexts/remote?url=…`: fetches a context from a URL.
pub async fn remote(
    State(state): State<ApiState>,
    params: QueryParams,
) -> Result<Json<ContextUploadResponse>, ApiError> {
    let url = params.text("url").ok_or_else(|| ApiError::bad_request("missing parameter: url"))?;
    let dir = build::fetch_context(&state, url, params.flag("keep-git-dir")).await?;
    let id = state.builds.store_pending(PendingBuildData::Ready(Arc::new(ReadyContext::Unpacked(dir))));
    Ok(Json(ContextUploadResponse { id, missing: Vec::new() }))
}

/// `GET /hoist/v1/build/contexts/{id}/file?path=…`: returns the Dockerfile of a context that the client does not have.
pub async fn file(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<String, ApiError> {
    let context = state.builds.context(&id)?;
    let path = params.text("path").unwrap_or("Dockerfile").to_owned();
    blocking(move || build::read_context_file(context.path(), &path)).await
}

/// `DELETE /hoist/v1/build/contexts/{id}`: removes a context that the client no longer needs.
pub async fn forget(State(state): State<ApiState>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    drop(state.builds.take(&id)?);
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/build`.
pub async fn build(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    body: Body,
) -> Result<Response, ApiError> {
    let bytes = axum::body::to_bytes(body, 64 << 20)
        .await
        .map_err(|error| ApiError::bad_request(format!("cannot read the build request: {error}")))?;
    let mut order: BuildRequestBody =
        json::from_slice(&bytes).map_err(|error| ApiError::bad_request(format!("invalid build request: {error}")))?;
    match &confinement {
        Some(confinement) => build::confine(&state.control()?, confinement, &mut order)?,
        None => build::replace_own_images(&state, &mut order).await,
    }

    let lines = async_stream::stream! {
        match checks(&state, &order).await {
            Err(failure) => yield line(&BuildLine::Error(failure)),
            Ok((warnings, _)) if order.call.is_some() => match called(&order, &warnings) {
                Ok(description) => yield line(&BuildLine::Called(description)),
                Err(failure) => yield line(&BuildLine::Error(failure)),
            },
            Ok((warnings, fail)) => {
                let refuse = fail && !warnings.is_empty();
                if order.check || !warnings.is_empty() {
                    yield line(&BuildLine::Checks { warnings, fail });
                }
                if refuse && !order.check {
                    let message = BUILD_CHECKS_FAILED_MESSAGE.to_owned();
                    yield line(&BuildLine::Error(BuildFailure { message, ..BuildFailure::default() }));
                } else if !order.check {
                    for await piece in carry_out(state, order, confinement) {
                        yield piece;
                    }
                }
            }
        }
    };
    Ok(([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(with_keepalive(lines))).into_response())
}

fn line(line: &BuildLine) -> std::io::Result<Bytes> {
    let mut bytes = serde_json::to_vec(line).map_err(std::io::Error::other)?;
    bytes.push(b'\n');
    Ok(bytes.into())
}

fn carry_out(
    state: ApiState,
    order: BuildRequestBody,
    confinement: Option<Confinement>,
) -> impl futures_util::Stream<Item = std::io::Result<Bytes>> {
    async_stream::stream! {
        let answers = order.answers_logins;
        let mut ordered = match build::request(&state.builds, order) {
            Ok(ordered) => ordered,
            Err(error) => {
                yield line(&BuildLine::Error(BuildFailure { message: error.message, ..BuildFailure::default() }));
                return;
            }
        };
        ordered.request.confinement = confinement.map(Arc::new);
        let (results, scratch) = (ordered.results.clone(), Arc::clone(&ordered.scratch));
        let (lines, mut questions) = tokio::sync::mpsc::unbounded_channel();
        if answers {
            ordered.request.logins = RegistryLogins::new(ClientCredentialPrompt { builds: state.builds.clone(), lines });
        }
        let mut run = RunningBuild::start(&state, &state.builds, ordered);
        loop {
            tokio::select! {
                Some(question) = questions.recv() => yield line(&question),
                event = run.next() => match event {
                    Some(event) => yield line(&BuildLine::Event(event)),
                    None => break,
                },
            }
        }
        match run.finish().await {
            Ok(result) => {
                if results.iter().any(Option::is_some) {
                    yield line(&BuildLine::Id(state.builds.store_pending(PendingBuildData::Results(results, scratch))));
                }
                yield line(&BuildLine::Result(Box::new(result)));
            }
            Err(error) => yield line(&BuildLine::Error(build::failure(&error))),
        }
    }
}

/// `POST /hoist/v1/build/{id}/login`: receives credentials that a build has requested with [`BuildLine::Login`].
pub async fn login(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    NullPreservingBody(answer): NullPreservingBody<BuildLoginReply>,
) -> Result<StatusCode, ApiError> {
    match state.builds.take(&id)? {
        PendingBuildData::Login(build) => {
            // A build that has finished meanwhile does not need the credentials.
            let _ = build.send(answer.auth);
            Ok(StatusCode::NO_CONTENT)
        }
        other => {
            state.builds.put(&id, other);
            Err(ApiError::not_found(format!("no pending credential request with id {id}")))
        }
    }
}

/// Returns the warnings of the build checks, and whether they fail the build. Errors in the Dockerfile end the build
/// before anything runs.
pub async fn checks(
    state: &ApiState,
    order: &BuildRequestBody,
) -> Result<(Vec<check::CheckWarning>, bool), BuildFailure> {
    let (file, global, plan) = build::plan(order).map_err(mistake)?;
    let ignore = IgnoreFile::parse(".dockerignore", &order.ignore).map_err(mistake)?;
    let mut known = BTreeMap::new();
    for stage in &plan.stages {
        if let dockerfile::StageOrigin::Image { reference, .. } = &stage.base
            && let Ok(image) = state.engine.images().get(reference).await
        {
            known.insert(reference.clone(), image.config.config.env.clone());
        }
    }
    let image_env = |reference: &str| known.get(reference).cloned();
    let context = check::CheckContext { ignore: Some(&ignore), image_env: Some(&image_env) };
    Ok((check::check(&file, &global, &plan, &context), check::fails(&file)))
}

/// Answers the client's subrequest about a Dockerfile.
pub fn called(
    order: &BuildRequestBody,
    warnings: &[check::CheckWarning],
) -> Result<DockerfileDescription, BuildFailure> {
    let (file, global, plan) = build::plan(order).map_err(mistake)?;
    let question = order.call.unwrap_or(DescribeRequest::Lint);
    describe(question, (&file, &order.dockerfile), &global, &plan, warnings).map_err(mistake)
}

fn mistake(error: dockerfile::Error) -> BuildFailure {
    BuildFailure { message: error.to_string(), span: Some(error.span), ..BuildFailure::default() }
}

/// `GET /hoist/v1/build/{id}/outputs/{index}`: returns an output of a build; a directory is sent as an archive.
pub async fn output(
    State(state): State<ApiState>,
    Path((id, index)): Path<(String, usize)>,
) -> Result<Response, ApiError> {
    let (results, scratch) = match state.builds.take(&id)? {
        PendingBuildData::Results(results, scratch) => (results, scratch),
        other => {
            state.builds.put(&id, other);
            return Err(ApiError::not_found(format!("build {id} not found")));
        }
    };
    let path = results.get(index).cloned().flatten();
    state.builds.put(&id, PendingBuildData::Results(results, Arc::clone(&scratch)));
    let path = path.ok_or_else(|| ApiError::not_found(format!("output {index} of the build has no file")))?;
    let meta = fs_err::tokio::metadata(&path).await.map_err(|error| ApiError::internal(error.to_string()))?;
    if meta.is_dir() {
        let (writer, ours) = tokio::io::duplex(256 << 10);
        let work = tokio::task::spawn_blocking(move || {
            let _kept = scratch;
            let root = fs_err::File::open(&path)?;
            let options = ArchiveOptions { name: b"output".to_vec(), ..ArchiveOptions::default() };
            let mut bridge = pack(root.as_fd(), std::path::Path::new(""), &options, SyncIoBridge::new(writer))
                .map_err(std::io::Error::other)?;
            bridge.shutdown()
        });
        let work = async move { work.await.map_err(std::io::Error::other)? };
        return Ok(archive::tar(archive::streaming_body(ours, work)));
    }
    let file = fs_err::tokio::File::open(&path).await.map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(archive::tar(archive::streaming_body(file, async move {
        drop(scratch);
        Ok(())
    })))
}

/// `DELETE /hoist/v1/build/{id}`: removes the results, once the client has fetched what it needs.
pub async fn drop_results(State(state): State<ApiState>, Path(id): Path<String>) -> Result<StatusCode, ApiError> {
    forget(State(state), Path(id)).await
}

/// `GET /hoist/v1/build/cache`.
pub async fn cache(State(state): State<ApiState>) -> Result<Json<Vec<CacheEntry>>, ApiError> {
    Ok(Json(state.builds.door.cache().await?))
}

/// `POST /hoist/v1/build/prune`.
pub async fn prune(
    State(state): State<ApiState>,
    crate::body::OptionalBody(order): crate::body::OptionalBody<BuildPruneRequest>,
) -> Result<Json<BuildPruneResponse>, ApiError> {
    let BuildPruneRequest { all, keep, max_used, min_free, unused_for, ids, kinds } = order;
    let options = PruneOptions { all, keep, max_used, min_free, unused_for, ids, kinds };
    let contexts = options == PruneOptions { all: true, ..PruneOptions::default() };
    let report = state.builds.door.prune(options).await?;
    let builds = state.builds.clone();
    let freed = if contexts { blocking(move || builds.contexts.prune()).await? } else { 0 };
    Ok(Json(BuildPruneResponse { removed: report.removed, reclaimed: report.reclaimed + freed }))
}
