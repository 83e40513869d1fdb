//! Answers the requests of registries' clients. The gate has checked that the caller may deploy the repository's project.

use std::collections::BTreeMap;

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::future::join_all;
use hoist_image::Digest;
use hoist_manager::control::ControlApi;
use hoist_proto::id::NodeId;
use hoist_toolbox::{URL_UNRESERVED, percent_encode};
use serde_json::json;

use super::{
    RegistryError, copies,
    node::{self, ShelfRequest},
    path::{self, Resource, parse_digest},
    shelf::{BlobPlace, SIGHTING_LIFETIME},
};
use crate::{ApiState, error::ApiError, hoist::node_call::call_node, params::QueryParams};

pub(super) const DIGEST_HEADER: &str = "docker-content-digest";

/// One repository, for one request.
#[derive(Clone)]
pub(super) struct Repository<'a> {
    pub state: &'a ApiState,
    pub control: &'a ControlApi,
    pub name: &'a str,
}

/// Returns the control plane, if the rules have a registry.
pub(super) fn control(state: &ApiState) -> Result<ControlApi, ApiError> {
    let control = state.control().ok().filter(|control| control.access().is_some_and(|access| access.rules.registry));
    control.ok_or_else(|| {
        ApiError::not_found("there is no registry here: it needs a manager, and registry: true in the access rules")
    })
}

/// `GET /v2/`
pub async fn greet(State(state): State<ApiState>) -> Result<Response, RegistryError> {
    control(&state)?;
    Ok(([("docker-distribution-api-version", "registry/2.0")], Json(json!({}))).into_response())
}

/// Any request below `/v2/`.
pub async fn answer(
    State(state): State<ApiState>,
    Path(path): Path<String>,
    params: QueryParams,
    request: Request,
) -> Result<Response, RegistryError> {
    let control = control(&state)?;
    let (name, resource) = path::parse(&path)?;
    let repository = Repository { state: &state, control: &control, name };

    match (request.method().clone(), resource) {
        (Method::GET | Method::HEAD, Resource::Manifest(reference)) => {
            repository.get_manifest(reference, request).await
        }
        (Method::PUT | Method::DELETE, Resource::Manifest(reference)) => {
            repository.change_manifest(reference, request).await
        }
        (Method::GET | Method::HEAD, Resource::Blob(digest)) => {
            repository.get_blob(&parse_digest(digest)?, request).await
        }
        (Method::GET, Resource::Tags) => repository.list_tags(&params).await,
        (Method::POST, Resource::NewUpload) => repository.begin_upload(&params, request).await,
        (_, Resource::Upload(id)) => repository.continue_upload(id, &params, request).await,
        (method, _) => {
            let why = format!("{method} is not supported here; a blob goes with the last manifest that refers to it");
            Err(RegistryError::new(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", why))
        }
    }
}

/// Returns the start and the length of the one range that a client asks for. `Err` if the blob does not have it.
fn requested_range(headers: &HeaderMap, size: u64) -> Option<Result<(u64, u64), ()>> {
    let (first, last) = headers.get(header::RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    let (start, end) = match (first, last) {
        ("", suffix) => (size.saturating_sub(suffix.parse().ok()?), size),
        (first, "") => (first.parse().ok()?, size),
        (first, last) => (first.parse().ok()?, size.min(last.parse::<u64>().ok()?.saturating_add(1))),
    };
    Some(if start < end { Ok((start, end - start)) } else { Err(()) })
}

impl Repository<'_> {
    pub(super) fn own_node(&self) -> Result<NodeId, ApiError> {
        self.state.member.node().ok_or_else(|| ApiError::unavailable("this node is starting; try again"))
    }

    fn stored_blob(&self, digest: &Digest) -> Option<BlobPlace> {
        self.control.pushed_blob(self.name, &digest.to_string()).map(|(size, nodes)| BlobPlace { size, nodes })
    }

    /// Finds those of the blobs that belong to the repository: by one of its manifests, or by an upload to any manager.
    pub(super) async fn locate_blobs(&self, digests: &[Digest]) -> BTreeMap<Digest, BlobPlace> {
        let mut places = self.state.registry.pinned_by(self.name, digests);
        self.add_stored(digests, &mut places);
        if digests.iter().all(|digest| places.contains_key(digest)) {
            return places;
        }

        let question = ShelfRequest::Find { holder: self.name.to_owned(), digests: digests.to_vec() };
        let managers = copies::other_managers(self.state, self.control);
        for answer in join_all(managers.iter().map(|node| call_node(self.state, node, question.clone()))).await {
            for (digest, place) in answer.map(|answer| answer.places).unwrap_or_default() {
                places.entry(digest).or_insert(place);
            }
        }

        // A manifest that was stored meanwhile has taken the place of its pins.
        self.state.member.caught_up().await;
        self.add_stored(digests, &mut places);
        places
    }

    fn add_stored(&self, digests: &[Digest], places: &mut BTreeMap<Digest, BlobPlace>) {
        for (digest, stored) in digests.iter().filter_map(|digest| Some((digest, self.stored_blob(digest)?))) {
            let place = places.entry(digest.clone()).or_default();
            place.size = stored.size;
            place.nodes.extend(stored.nodes);
        }
    }

    async fn get_blob(&self, digest: &Digest, request: Request) -> Result<Response, RegistryError> {
        let place = self.locate_blobs(std::slice::from_ref(digest)).await.remove(digest);
        let place = place
            .ok_or_else(|| RegistryError::unknown("BLOB_UNKNOWN", format!("{} has no blob {digest}", self.name)))?;
        let size = place.size;
        let headers = [
            (header::CONTENT_TYPE.as_str(), "application/octet-stream".to_owned()),
            (header::ACCEPT_RANGES.as_str(), "bytes".to_owned()),
            (DIGEST_HEADER, digest.to_string()),
        ];

        if request.method() == Method::HEAD {
            return self
                .confirm_blob(digest, place)
                .map(|()| (headers, [(header::CONTENT_LENGTH, size)], Body::empty()).into_response());
        }

        let range = match requested_range(request.headers(), size).transpose() {
            Ok(range) => range,
            Err(()) => {
                return Ok((StatusCode::RANGE_NOT_SATISFIABLE, [(header::CONTENT_RANGE, format!("bytes */{size}"))])
                    .into_response());
            }
        };
        let (start, length) = range.unwrap_or((0, size));
        let body =
            node::read_blob(self.state, &copies::sources(self.control, &place.nodes), digest, start, length).await?;

        let status = if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        let content_range =
            range.map(|_| [(header::CONTENT_RANGE, format!("bytes {start}-{}/{size}", start + length - 1))]);
        Ok((status, headers, content_range, [(header::CONTENT_LENGTH, length)], body).into_response())
    }

    /// A client that finds a blob does not send it. So the blob must stay until that client's manifest arrives, and one
    /// whose nodes are all down must be sent again.
    fn confirm_blob(&self, digest: &Digest, place: BlobPlace) -> Result<(), RegistryError> {
        if copies::sources(self.control, &place.nodes).is_empty() {
            return Err(RegistryError::unknown("BLOB_UNKNOWN", format!("the nodes with blob {digest} are down")));
        }
        if self.stored_blob(digest).is_some() {
            self.state.registry.pin(digest, self.name, place, SIGHTING_LIFETIME);
        }
        Ok(())
    }

    async fn list_tags(&self, params: &QueryParams) -> Result<Response, RegistryError> {
        self.state.member.caught_up().await;
        let tags = self.control.pushed_tags(self.name);
        let tags =
            tags.ok_or_else(|| RegistryError::unknown("NAME_UNKNOWN", format!("no such repository: {}", self.name)))?;

        let mut tags: Vec<String> =
            tags.into_iter().filter(|tag| params.text("last").is_none_or(|last| tag.as_str() > last)).collect();
        let limit = params.number("n")?.unwrap_or(usize::MAX);
        let has_more = tags.len() > limit;
        tags.truncate(limit);

        let next = tags.last().filter(|_| has_more).map(|last| {
            let last = percent_encode(last, URL_UNRESERVED);
            [(header::LINK, format!("</v2/{}/tags/list?n={limit}&last={last}>; rel=\"next\"", self.name))]
        });
        Ok((next, Json(json!({"name": self.name, "tags": tags}))).into_response())
    }
}
