//! The snapshots that users send with jobs, and the files that they copy out of jobs.
//!
//! The parameter `source` identifies a directory of the client. Its snapshots are private images of the caller, each
//! built on the one before; nothing is ever taken from those of other users. The leader answers, so that it does not
//! matter through which node a user comes.

use std::io::{BufReader, ErrorKind};

use axum::{
    Json,
    body::Body,
    extract::{Path, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use hoist_code::{BASE_HEADER, CodeError, MAX_BYTES_HEADER, NewLayer, ReceivedChange, Snapshot, Stamp};
use hoist_image::{Image, ImageLease, Reference};
use hoist_manager::control::SendAllowance;
use hoist_proto::spec::CodeSnapshot;
use hoist_toolbox::blocking;
use tokio_util::io::{ReaderStream, SyncIoBridge};

use crate::{ApiState, client_identity::ClientIdentity, docker::images::reader, error::ApiError, params::QueryParams};

const BUFFER_BYTES: usize = 256 << 10;

/// `POST /hoist/v1/queue/code/stamps?source=KEY`: returns the stamps of the files in the directory's last snapshot.
/// Headers have that snapshot's name, which is empty if there is none, and the caller's limit.
pub async fn stamps(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let source = CodeSource::of(&state, &peer, &params)?;

    // A snapshot that is damaged, or has just been removed, only costs a whole upload.
    let last = match source.last_name().await {
        Some(name) => source.open(&name).await.ok(),
        None => None,
    };
    let (name, stamps) =
        last.map(|(base, snapshot)| (base.name, Stamp::encode_all(snapshot.stamps()))).unwrap_or_default();

    Ok(([(BASE_HEADER, name), (MAX_BYTES_HEADER, source.allowance.max_bytes.to_string())], stamps).into_response())
}

/// `POST /hoist/v1/queue/code?source=KEY[&base=NAME]`: stores a snapshot, of which the body has the changes since
/// `base`. Answers 409 if this node does not have that one.
pub async fn upload(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
    body: Body,
) -> Result<(StatusCode, Json<CodeSnapshot>), ApiError> {
    let source = CodeSource::of(&state, &peer, &params)?;
    let (base, earlier) = match params.text("base").filter(|name| !name.is_empty()) {
        Some(name) => source.open(name).await.map(|(base, snapshot)| (Some(base), snapshot))?,
        None => (None, Snapshot::default()),
    };

    let scratch = state.builds.scratch()?;
    let max_bytes = source.allowance.max_bytes;
    let mut upload = BufReader::with_capacity(BUFFER_BYTES, SyncIoBridge::new(reader(body)));
    let receive = move || {
        // These files have no names, so an interrupted upload leaves nothing behind.
        let layer = NewLayer { index: tempfile::tempfile_in(&scratch)?, contents: tempfile::tempfile_in(&scratch)? };
        hoist_code::receive(earlier, &mut upload, max_bytes, &layer).map(|received| (layer, received))
    };
    let (layer, (change, summary)) = blocking(receive).await.map_err(refusal)?;

    let name = match (change, &base) {
        (ReceivedChange::Unchanged, Some(base)) => source.renew(base).await?,
        (ReceivedChange::OnTop, Some(base)) => source.store(Some(base), layer).await?,
        _ => source.store(None, layer).await?,
    };
    let snapshot = CodeSnapshot { name, digest: summary.digest, files: summary.files, size: summary.size };
    Ok((StatusCode::CREATED, Json(snapshot)))
}

/// `GET /hoist/v1/containers/{id}/results?path=PATH`: returns files of a job as a tar archive.
pub async fn results(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let path = params.text("path").ok_or_else(|| ApiError::bad_request("missing parameter: path"))?;
    let archive = state.engine.copy_from_job(&id, path).await?;

    let body = Body::from_stream(ReaderStream::with_capacity(archive, BUFFER_BYTES));
    Ok(([(header::CONTENT_TYPE, "application/x-tar")], body).into_response())
}

/// One directory of one user.
struct CodeSource<'a> {
    state: &'a ApiState,
    allowance: SendAllowance,
    repository: String,
}

/// The snapshot that an upload changes. Its layers stay while this exists.
struct BaseImage {
    name: String,
    image: Image,
    _lease: ImageLease,
}

impl<'a> CodeSource<'a> {
    fn of(state: &'a ApiState, peer: &ClientIdentity, params: &QueryParams) -> Result<Self, ApiError> {
        let allowance = state.control()?.send_allowance(&peer.caller())?;
        let repository = CodeSnapshot::repository(allowance.uid, params.text("source").unwrap_or_default());
        Reference::parse(&repository).map_err(|_| ApiError::bad_request("missing parameter: source"))?;

        Ok(Self { state, allowance, repository })
    }

    fn has(&self, name: &str) -> bool {
        name.split_once(':').is_some_and(|(repository, _)| repository == self.repository)
    }

    async fn last_name(&self) -> Option<String> {
        let images = self.state.engine.images().clone();
        let held = blocking(move || images.held()).await;

        let named = held.into_iter().filter_map(|image| {
            let name = image.tags.into_iter().find(|name| self.has(name))?;
            Some((image.last_tagged, name))
        });
        named.max().map(|(_, name)| name)
    }

    async fn open(&self, name: &str) -> Result<(BaseImage, Snapshot), ApiError> {
        let gone = || ApiError::conflict("the leader no longer has the last snapshot of this directory; send it again");
        if !self.has(name) {
            return Err(gone());
        }

        let images = self.state.engine.images();
        let image = images.get(name).await.map_err(|_| gone())?;
        let lease = images.hold(&image.id).await.map_err(|_| gone())?;

        let layers = image.layer_dirs.clone();
        let snapshot = blocking(move || Snapshot::open(&layers)).await.map_err(|_| gone())?;
        Ok((BaseImage { name: name.to_owned(), image, _lease: lease }, snapshot))
    }

    /// Keeps an unchanged snapshot as long as a new one. Returns its name.
    async fn renew(&self, base: &BaseImage) -> Result<String, ApiError> {
        self.state.engine.images().tag(&base.name, &parse_name(&base.name)?).await?;
        Ok(base.name.clone())
    }

    /// Returns the name of the new snapshot. It is never used again, so it means the same files on every node.
    async fn store(&self, base: Option<&BaseImage>, layer: NewLayer) -> Result<String, ApiError> {
        let name = format!("{}:{:016x}", self.repository, hoist_proto::id::number());
        let labels = [(CodeSnapshot::OWNER_LABEL.to_owned(), self.allowance.uid.to_string())].into();
        let base = base.map(|base| &base.image.id);

        self.state.engine.images().add_files(base, layer.into_files(), labels, &parse_name(&name)?).await?;
        Ok(name)
    }
}

fn parse_name(name: &str) -> Result<Reference, ApiError> {
    Reference::parse(name).map_err(|error| ApiError::from_error(StatusCode::BAD_REQUEST, &error))
}

fn refusal(error: CodeError) -> ApiError {
    let status = match &error {
        CodeError::TooLarge(_) | CodeError::TooManyFiles => StatusCode::PAYLOAD_TOO_LARGE,
        // A broken connection has this kind, which the system never reports.
        CodeError::Io(error) if error.kind() != ErrorKind::Other => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::BAD_REQUEST,
    };
    ApiError::from_error(status, &error)
}
