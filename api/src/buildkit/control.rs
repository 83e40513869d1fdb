//! `POST /grpc`: BuildKit's services on an upgraded connection.

use std::{
    collections::{BTreeMap, HashMap},
    pin::Pin,
    sync::Arc,
};

use axum::{
    extract::{Request, State},
    response::Response,
};
use futures_util::{Stream, StreamExt, stream};
use hoist_build::{Attestations, BuildResult, PruneOptions, dockerfile::describe::DockerfileDescription};
use hoist_image::ImageRemoveOptions;
use hoist_link::PeerConnection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;
use tonic::{Status, service::Routes, transport::Server};

use super::{
    attributes::{self, FrontendInputs, RequestedBuild},
    filter::CacheFilter,
    gateway::GatewayService,
    history,
    proto::{
        control::{
            BuildHistoryEvent, BuildHistoryRequest, BuildkitVersion, BytesMessage, CacheOptionsEntry, DiskUsageRequest,
            DiskUsageResponse, InfoRequest, InfoResponse, ListWorkersRequest, ListWorkersResponse, Platform,
            PruneRequest, SolveRequest, SolveResponse, StatusRequest, StatusResponse, Timestamp,
            UpdateBuildHistoryRequest, UpdateBuildHistoryResponse, UsageRecord, WorkerRecord,
            control_server::{Control, ControlServer},
        },
        gateway::llb_bridge_server::LlbBridgeServer,
    },
    session::{self, SessionConnection},
    solves::{Solve, SolveCompletion},
    work::SessionBuild,
};
use crate::{
    ApiState,
    dto::build::RequestedOutput,
    error::ApiError,
    stream::hijack::{HijackRequest, HijackedConnection},
};

/// The only supported frontend.
const DOCKERFILE_FRONTEND: &str = "dockerfile.v0";
/// A frontend from an image, which clients request with `BUILDKIT_SYNTAX`. The attribute `source` names it.
const GATEWAY_FRONTEND: &str = "gateway.v0";
/// The version of BuildKit whose protocol is (partly) supported: clients and CI actions check this number before they
/// use newer features. Hoist's version follows it.
const BUILDKIT_VERSION: &str = concat!("v0.17.0+hoist.", env!("CARGO_PKG_VERSION"));

/// Buffer size for a session inside a call, in bytes.
const SESSION_BUFFER_BYTES: usize = 256 << 10;
/// Bytes of a session per message.
const SESSION_CHUNK_BYTES: usize = 32 << 10;

/// Handles `POST /grpc`.
///
/// # Errors
/// 400 for a request without an upgrade.
pub async fn grpc(State(state): State<ApiState>, request: Request) -> Result<Response, ApiError> {
    let hijack = HijackRequest::new(request);
    if !hijack.is_upgrade() {
        return Err(ApiError::bad_request(
            "BuildKit's services need an upgraded connection: send Connection: Upgrade and Upgrade: h2c",
        ));
    }
    let (stop, tasks) = (state.stop.clone(), state.tasks.clone());
    Ok(hijack.answer("application/vnd.docker.raw-stream", &tasks, move |taken| async move {
        let gone = CancellationToken::new();
        let line = SessionConnection::new(taken, &gone);
        let lines = stream::iter([Ok(PeerConnection::anonymous(line))]).chain(stream::pending());
        let end = async move {
            tokio::select! {
                () = gone.cancelled() => {}
                () = stop.cancelled() => {}
            }
        };
        let routes = Routes::new(ControlServer::new(ControlService { state: state.clone() }))
            .add_service(LlbBridgeServer::new(GatewayService { state }));
        let served = hoist_link::grpc::serve(Server::builder(), routes, Box::pin(lines), Box::pin(end)).await;
        if let Err(error) = served {
            tracing::debug!(%error, "a BuildKit connection failed");
        }
    }))
}

/// BuildKit's `Control` service.
struct ControlService {
    state: ApiState,
}

impl ControlService {
    /// Runs a build to completion.
    async fn solved(&self, solve: &Arc<Solve>, question: FrontendRequest) -> Result<SolveResponse, Status> {
        if solve.request.frontend.is_empty() {
            // The client requests the parts of the build itself, through the gateway.
            let returned = solve.wait_for_client_result().await;
            let mut result = solve.outcome().unwrap_or_default();
            if only_for_others(&solve.request) {
                self.forget(std::mem::take(&mut result).image).await;
            }
            returned.map_err(Status::unknown)?;
            return Ok(answer(&result));
        }
        match run_frontend_request(&self.state, solve, question).await? {
            FrontendResult::Built { result, .. } => Ok(answer(&result)),
            FrontendResult::Described(_) => {
                Err(Status::unimplemented("Dockerfile subrequests must be sent to the gateway"))
            }
        }
    }

    /// Removes an image that has no name.
    async fn forget(&self, image: Option<String>) {
        let Some(image) = image else { return };
        let images = self.state.engine.images();
        let unnamed = images.get(&image).await.is_ok_and(|found| found.repo_tags.is_empty());
        let used_by = self.state.engine.images_in_use();
        let options = ImageRemoveOptions { used_by, ..ImageRemoveOptions::default() };
        if unnamed && let Err(error) = images.remove(&image, options).await {
            tracing::debug!(%error, image, "cannot remove the temporary image of a build");
        }
    }
}

/// Rejects build requests with unsupported parts.
fn supported(request: &SolveRequest) -> Result<(), Status> {
    if request.definition.as_ref().is_some_and(|graph| !graph.def.is_empty() || request.frontend.is_empty()) {
        return Err(Status::unimplemented(
            "builds from a client-provided LLB graph are not supported, only Dockerfiles",
        ));
    }
    if !request.source_policy.is_empty() {
        return Err(Status::unimplemented("source policies are not supported"));
    }
    Ok(())
}

/// A request to a frontend.
pub struct FrontendRequest {
    pub frontend: String,
    pub attributes: HashMap<String, String>,
    pub inputs: FrontendInputs,
    /// Caches to read, besides those of the build request.
    pub caches: Vec<CacheOptionsEntry>,
}

/// The result of a request to a frontend.
pub enum FrontendResult {
    Built {
        result: BuildResult,
        /// The image's id or name, by which other builds can use it as a context, if one was created.
        image: Option<String>,
    },
    Described(DockerfileDescription),
}

/// Carries out a request to a frontend, as part of the build `solve`.
///
/// # Errors
/// Fails if a value is malformed or unsupported, or if the build fails.
pub async fn run_frontend_request(
    state: &ApiState,
    solve: &Arc<Solve>,
    question: FrontendRequest,
) -> Result<FrontendResult, Status> {
    let frontend = question.frontend.as_str();
    if frontend != DOCKERFILE_FRONTEND && (frontend != GATEWAY_FRONTEND || !question.attributes.contains_key("source"))
    {
        let message = format!(
            "the frontend {frontend:?} is not supported: expected {DOCKERFILE_FRONTEND} without a custom syntax image"
        );
        return Err(Status::unimplemented(message));
    }
    let build = requested_build(&solve.request, question).map_err(Status::invalid_argument)?;
    let session = match solve.request.session.as_str() {
        "" => None,
        id => Some(state.builds.sessions.find(id).await.map_err(|error| Status::not_found(error.message))?),
    };
    let teller = Arc::clone(solve);
    let work = SessionBuild {
        state: state.clone(),
        id: solve.request.r#ref.clone(),
        session,
        tell: Arc::new(move |status| teller.publish_status(status)),
    };
    if build.order.call.is_some() {
        return work.describe(build).await.map(FrontendResult::Described).map_err(Status::unknown);
    }
    let several = build.order.platforms.len() > 1;
    let result = work.build(build).await.map_err(Status::unknown)?;
    solve.finish(result.clone());
    // An id is a single platform's image; only a name refers to all of them.
    let image = if several { result.names.first() } else { result.image.as_ref() }.cloned();
    Ok(FrontendResult::Built { result, image })
}

fn requested_build(request: &SolveRequest, question: FrontendRequest) -> Result<RequestedBuild, String> {
    let mut build = attributes::parse_frontend_attributes(question.attributes, &question.inputs)?;
    let map = |attrs: &std::collections::HashMap<String, String>| attrs.clone().into_iter().collect::<BTreeMap<_, _>>();
    let mut exporters: Vec<_> = request.exporters.iter().map(|one| (one.r#type.clone(), map(&one.attrs))).collect();
    if exporters.is_empty() && !request.exporter.is_empty() {
        exporters.push((request.exporter.clone(), map(&request.exporter_attrs)));
    }
    attributes::outputs(&mut build, exporters)?;
    if only_for_others(request) {
        build.order.outputs = vec![RequestedOutput::stored_image(false)];
        build.order.attestations = Attestations::default();
    }
    let cache = request.cache.clone().unwrap_or_default();
    let pair = |entry: CacheOptionsEntry| (entry.r#type, entry.attrs.into_iter().collect());
    attributes::add_caches(&mut build.order.cache_to, cache.exports.into_iter().map(pair));
    let imports = cache.imports.into_iter().chain(question.caches);
    attributes::add_caches(&mut build.order.cache_from, imports.map(pair));
    build.order.allow.clone_from(&request.entitlements);
    Ok(build)
}

/// Returns whether a client that controls its build step by step requests no output. Another of its builds may use the
/// result as a context, so it must be kept as a local image until the client is done.
fn only_for_others(request: &SolveRequest) -> bool {
    request.frontend.is_empty() && request.exporters.is_empty() && request.exporter.is_empty()
}

/// Returns the response for a finished build.
pub fn answer(result: &BuildResult) -> SolveResponse {
    let text = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let facts = result.metadata.iter().map(|(key, value)| (key.clone(), text(value)));
    SolveResponse { exporter_response: facts.collect() }
}

/// Records the end of a build, whether it succeeds, fails or is cancelled.
struct BuildEndGuard<'s> {
    state: &'s ApiState,
    solve: &'s Arc<Solve>,
    error: Option<Status>,
}

impl Drop for BuildEndGuard<'_> {
    fn drop(&mut self) {
        self.state.builds.solves.end(self.solve, SolveCompletion { at: self.state.now(), error: self.error.take() });
    }
}

/// Describes this machine as the only worker.
pub fn workers(state: &ApiState) -> Vec<WorkerRecord> {
    let local = hoist_build::Platform::host();
    // The second label tells clients that this builder supports everything, not only Docker's own images.
    let labels = [("hostname", state.facts().host_name.clone()), ("snapshotter", "overlayfs".to_owned())];
    let labels = labels.map(|(name, value)| (format!("org.mobyproject.buildkit.worker.{name}"), value));
    vec![WorkerRecord {
        id: state.facts().id.clone(),
        labels: labels.into(),
        platforms: vec![Platform {
            architecture: local.architecture,
            os: local.os,
            variant: local.variant.unwrap_or_default(),
        }],
        buildkit_version: Some(version()),
    }]
}

fn version() -> BuildkitVersion {
    BuildkitVersion { package: "hoist".to_owned(), version: BUILDKIT_VERSION.to_owned(), revision: String::new() }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[hoist_toolbox::boxed]
impl Control for ControlService {
    type PruneStream = ResponseStream<UsageRecord>;
    type StatusStream = ResponseStream<StatusResponse>;
    type SessionStream = ResponseStream<BytesMessage>;
    type ListenBuildHistoryStream = ResponseStream<BuildHistoryEvent>;

    async fn solve(&self, request: tonic::Request<SolveRequest>) -> Result<tonic::Response<SolveResponse>, Status> {
        let mut request = request.into_inner();
        supported(&request)?;
        let question = FrontendRequest {
            frontend: request.frontend.clone(),
            attributes: request.frontend_attrs.clone(),
            inputs: std::mem::take(&mut request.frontend_inputs),
            caches: Vec::new(),
        };
        let name = request.r#ref.clone();
        let again = || Status::already_exists(format!("a build {name:?} is already running"));
        let solve = self.state.builds.solves.begin(request, self.state.now()).ok_or_else(again)?;
        // If the client disconnects, this future is dropped and never returns.
        let left = Some(Status::cancelled("the client disconnected"));
        let mut ending = BuildEndGuard { state: &self.state, solve: &solve, error: left };
        let solved = self.solved(&solve, question).await;
        ending.error = solved.as_ref().err().cloned();
        solved.map(tonic::Response::new)
    }

    async fn status(
        &self,
        request: tonic::Request<StatusRequest>,
    ) -> Result<tonic::Response<Self::StatusStream>, Status> {
        let name = request.into_inner().r#ref;
        let solve = self.state.builds.solves.find(&name).await;
        let solve = solve.ok_or_else(|| Status::not_found(format!("build {name:?} not found")))?;
        Ok(tonic::Response::new(Box::pin(solve.listen().map(Ok))))
    }

    async fn session(
        &self,
        request: tonic::Request<tonic::Streaming<BytesMessage>>,
    ) -> Result<tonic::Response<Self::SessionStream>, Status> {
        let headers = request.metadata().clone().into_headers();
        let id = headers
            .get(session::SESSION_ID_HEADER)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_owned();
        if id.is_empty() {
            return Err(Status::invalid_argument(format!("a session needs the header {}", session::SESSION_ID_HEADER)));
        }
        let (ours, theirs) = tokio::io::duplex(SESSION_BUFFER_BYTES);
        let (reader, writer) = tokio::io::split(ours);
        let taken = HijackedConnection { reader: Box::pin(reader), writer: Box::pin(writer) };
        let (sessions, stop) = (self.state.builds.sessions.clone(), self.state.stop.clone());
        self.state.tasks.spawn(async move { sessions.serve_session(&id, &headers, taken, stop).await });
        let (mut reader, mut writer) = tokio::io::split(theirs);
        let mut heard = request.into_inner();
        self.state.tasks.spawn(async move {
            while let Ok(Some(message)) = heard.message().await {
                if writer.write_all(&message.data).await.is_err() {
                    break;
                }
            }
            let _ = writer.shutdown().await;
        });
        Ok(tonic::Response::new(Box::pin(async_stream::stream! {
            let mut buffer = vec![0; SESSION_CHUNK_BYTES];
            while let Ok(read @ 1..) = reader.read(&mut buffer).await {
                yield Ok(BytesMessage { data: buffer[..read].to_vec() });
            }
        })))
    }

    async fn list_workers(
        &self,
        _request: tonic::Request<ListWorkersRequest>,
    ) -> Result<tonic::Response<ListWorkersResponse>, Status> {
        Ok(tonic::Response::new(ListWorkersResponse { record: workers(&self.state) }))
    }

    async fn info(&self, _request: tonic::Request<InfoRequest>) -> Result<tonic::Response<InfoResponse>, Status> {
        Ok(tonic::Response::new(InfoResponse { buildkit_version: Some(version()) }))
    }

    async fn listen_build_history(
        &self,
        request: tonic::Request<BuildHistoryRequest>,
    ) -> Result<tonic::Response<Self::ListenBuildHistoryStream>, Status> {
        let records = history::listen(self.state.builds.solves.clone(), request.into_inner());
        let mut response: tonic::Response<Self::ListenBuildHistoryStream> =
            tonic::Response::new(Box::pin(records.map(Ok)));
        if let Ok(now) = self.state.now().to_string().parse() {
            response.metadata_mut().insert(history::CURRENT_TIMESTAMP_HEADER, now);
        }
        Ok(response)
    }

    async fn update_build_history(
        &self,
        request: tonic::Request<UpdateBuildHistoryRequest>,
    ) -> Result<tonic::Response<UpdateBuildHistoryResponse>, Status> {
        history::update(&self.state.builds.solves, request.get_ref())?;
        Ok(tonic::Response::new(UpdateBuildHistoryResponse {}))
    }

    async fn disk_usage(
        &self,
        request: tonic::Request<DiskUsageRequest>,
    ) -> Result<tonic::Response<DiskUsageResponse>, Status> {
        let filter = CacheFilter::parse(&request.into_inner().filter).map_err(Status::invalid_argument)?;
        let entries = self.state.builds.door.cache().await.map_err(|error| Status::internal(error.message()))?;
        let second = |seconds: i64| Some(Timestamp { seconds, nanos: 0 });
        let record = entries
            .into_iter()
            .filter(|entry| filter.matches(entry))
            .map(|entry| UsageRecord {
                id: entry.id,
                mutable: entry.kind == "exec.cachemount",
                in_use: entry.in_use,
                size: i64::try_from(entry.size).unwrap_or(i64::MAX),
                created_at: second(entry.created_at),
                last_used_at: second(entry.last_used_at),
                usage_count: i64::try_from(entry.usage_count).unwrap_or(i64::MAX),
                description: entry.description,
                record_type: entry.kind,
                shared: entry.shared,
                parents: entry.parents,
            })
            .collect();
        Ok(tonic::Response::new(DiskUsageResponse { record }))
    }

    async fn prune(&self, request: tonic::Request<PruneRequest>) -> Result<tonic::Response<Self::PruneStream>, Status> {
        let request = request.into_inner();
        let some = |number: i64| u64::try_from(number).ok().filter(|number| *number > 0);
        let mut options = PruneOptions {
            all: request.all,
            keep: some(request.keep_bytes),
            max_used: some(request.max_used_space),
            min_free: some(request.min_free_space),
            // The value is in nanoseconds.
            unused_for: some(request.keep_duration).map(|age| age / 1_000_000_000),
            ..PruneOptions::default()
        };
        let filter = CacheFilter::parse(&request.filter).map_err(Status::invalid_argument)?;
        let before = self.state.builds.door.cache().await.map_err(|error| Status::internal(error.message()))?;
        if !filter.is_empty() {
            let with_shared = request.all || filter.can_select_shared();
            let picked = before.iter().filter(|entry| filter.matches(entry) && (with_shared || !entry.shared));
            options.ids = picked.map(|entry| entry.id.clone()).collect();
            if options.ids.is_empty() {
                return Ok(tonic::Response::new(Box::pin(stream::empty::<Result<UsageRecord, Status>>())));
            }
        }
        let report = self.state.builds.door.prune(options).await.map_err(|error| Status::internal(error.message()))?;
        let removed: Vec<_> = before
            .into_iter()
            .filter(|entry| report.removed.contains(&entry.id))
            .map(|entry| {
                Ok(UsageRecord {
                    id: entry.id,
                    size: i64::try_from(entry.size).unwrap_or(i64::MAX),
                    description: entry.description,
                    record_type: entry.kind,
                    ..UsageRecord::default()
                })
            })
            .collect();
        Ok(tonic::Response::new(Box::pin(stream::iter(removed))))
    }
}
