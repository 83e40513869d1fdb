//! Uploads of blobs: in one request, streamed, in chunks, or as a mount of another repository's.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use axum::{
    extract::Request,
    http::{HeaderMap, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use hoist_image::Digest;
use hoist_proto::{
    id::{ManifestId, NodeId},
    spec::{ProjectRole, repository_project},
};

use super::{
    RegistryError,
    path::{check_repository, parse_digest},
    protocol::{DIGEST_HEADER, Repository},
    shelf::{BlobPlace, IncomingBlob, UPLOAD_LIFETIME},
};
use crate::{error::ApiError, params::QueryParams, proxy};

/// The most unfinished uploads of one project on one manager. The oldest gives way, as clients abandon them.
const MAX_UPLOADS_PER_PROJECT: usize = 1000;

struct Upload {
    repository: String,
    blob: IncomingBlob,
    touched: Instant,
}

/// The uploads that wait for their next request, by id. One that a request is writing to is not among them.
#[derive(Clone, Default)]
pub(super) struct OpenUploads(Arc<Mutex<HashMap<String, Upload>>>);

impl std::fmt::Debug for OpenUploads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenUploads").finish_non_exhaustive()
    }
}

impl OpenUploads {
    fn all(&self) -> MutexGuard<'_, HashMap<String, Upload>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn drop_expired(&self) {
        // Their files are removed after the lock.
        let _expired: Vec<_> = self.all().extract_if(|_, upload| upload.touched.elapsed() > UPLOAD_LIFETIME).collect();
    }

    /// Keeps an upload for its next request, and tells the client how far it is.
    fn suspend(&self, id: &str, repository: &str, blob: IncomingBlob, status: StatusCode) -> Response {
        let headers = [
            (header::LOCATION.as_str(), format!("/v2/{repository}/blobs/uploads/{id}")),
            (header::RANGE.as_str(), format!("0-{}", blob.size.saturating_sub(1))),
            ("docker-upload-uuid", id.to_owned()),
        ];
        self.put(id, repository, blob);
        (status, headers).into_response()
    }

    fn put(&self, id: &str, repository: &str, blob: IncomingBlob) {
        let mut all = self.all();
        let of_project = || {
            all.iter().filter(|(_, upload)| repository_project(&upload.repository) == repository_project(repository))
        };
        if of_project().count() >= MAX_UPLOADS_PER_PROJECT
            && let Some(oldest) = of_project().min_by_key(|(_, upload)| upload.touched).map(|(id, _)| id.clone())
        {
            all.remove(&oldest);
        }
        all.insert(id.to_owned(), Upload { repository: repository.to_owned(), blob, touched: Instant::now() });
    }

    fn take(&self, id: &str, repository: &str) -> Option<IncomingBlob> {
        let mut all = self.all();
        all.get(id).filter(|upload| upload.repository == repository)?;
        all.remove(id).map(|upload| upload.blob)
    }
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns whether a chunk that states its range is the next one.
fn continues(headers: &HeaderMap, size: u64) -> bool {
    let Some(range) = headers.get(header::CONTENT_RANGE) else { return true };
    let bounds = range.to_str().ok().and_then(|range| {
        let (first, last) = range.trim_start_matches("bytes ").split('/').next()?.split_once('-')?;
        first.parse::<u64>().ok().zip(last.parse::<u64>().ok())
    });

    bounds.is_some_and(|(first, last)| {
        first == size && content_length(headers).is_none_or(|length| first.checked_add(length) == last.checked_add(1))
    })
}

impl Repository<'_> {
    /// `POST /v2/NAME/blobs/uploads/`
    pub(super) async fn begin_upload(&self, params: &QueryParams, request: Request) -> Result<Response, RegistryError> {
        if let Some(mounted) = self.mount(params).await {
            return Ok(mounted);
        }

        let blob = self.state.registry.begin().await?;
        if let Some(digest) = params.text("digest") {
            return self.finish_upload(blob, &parse_digest(digest)?, request).await;
        }

        // The id tells any manager where the upload is.
        let id = format!("{}-{}", self.own_node()?, ManifestId::random());
        Ok(self.suspend_upload(&id, blob, StatusCode::ACCEPTED))
    }

    /// Takes a blob of another repository, if the caller may read it there: a digest is no permission.
    async fn mount(&self, params: &QueryParams) -> Option<Response> {
        let digest = parse_digest(params.text("mount")?).ok()?;
        let may_read = |source: &&str| {
            check_repository(source).is_ok() && self.control.may(ProjectRole::Deploy, Some(repository_project(source)))
        };
        let source = Repository { name: params.text("from").filter(may_read)?, ..self.clone() };

        let place = source.locate_blobs(std::slice::from_ref(&digest)).await.remove(&digest)?;
        self.state.registry.pin(&digest, self.name, place, UPLOAD_LIFETIME);
        Some(self.created_blob(&digest))
    }

    /// Any request to `/v2/NAME/blobs/uploads/ID`.
    pub(super) async fn continue_upload(
        &self,
        id: &str,
        params: &QueryParams,
        request: Request,
    ) -> Result<Response, RegistryError> {
        let unknown = || {
            RegistryError::unknown(
                "BLOB_UPLOAD_UNKNOWN",
                "no such upload: it has expired or failed, is still taking a request, or its manager has restarted",
            )
        };
        let node: NodeId = id.split('-').next().and_then(|node| node.parse().ok()).ok_or_else(unknown)?;
        if node != self.own_node()? {
            let is_manager = self.control.node(node.as_str()).is_ok_and(|node| node.manager);
            if !is_manager || proxy::was_forwarded(&request) {
                return Err(unknown());
            }
            return Ok(proxy::to_node(self.state, &node, request).await?);
        }

        let digest = (request.method() == Method::PUT)
            .then(|| parse_digest(params.text("digest").unwrap_or_default()))
            .transpose()?;
        let blob = self.state.registry.uploads.take(id, self.name).ok_or_else(unknown)?;

        match (request.method().clone(), digest) {
            (Method::DELETE, _) => Ok(StatusCode::NO_CONTENT.into_response()),
            (Method::GET | Method::HEAD, _) => Ok(self.suspend_upload(id, blob, StatusCode::NO_CONTENT)),
            _ if !continues(request.headers(), blob.size) => {
                Ok(self.suspend_upload(id, blob, StatusCode::RANGE_NOT_SATISFIABLE))
            }
            (_, Some(digest)) => self.finish_upload(blob, &digest, request).await,
            (_, None) => self.append_chunk(id, blob, request).await,
        }
    }

    /// Keeps what has arrived even if the client is gone, which can then ask where to go on.
    async fn append_chunk(&self, id: &str, blob: IncomingBlob, request: Request) -> Result<Response, RegistryError> {
        blob.check_room(content_length(request.headers()).unwrap_or(0))?;
        let uploads = self.state.registry.uploads.clone();
        let (id, name) = (id.to_owned(), self.name.to_owned());

        let appending = tokio::spawn(async move {
            let (blob, received) = blob.append_what_arrives(request.into_body()).await?;
            let response = uploads.suspend(&id, &name, blob, StatusCode::ACCEPTED);
            received.map(|()| response)
        });
        appending.await.map_err(|error| ApiError::internal(error.to_string()))?
    }

    fn suspend_upload(&self, id: &str, blob: IncomingBlob, status: StatusCode) -> Response {
        self.state.registry.uploads.suspend(id, self.name, blob, status)
    }

    async fn finish_upload(
        &self,
        blob: IncomingBlob,
        digest: &Digest,
        request: Request,
    ) -> Result<Response, RegistryError> {
        let shelf = &self.state.registry;
        let blob = append(blob, request).await?;
        let place = BlobPlace { size: blob.size, nodes: [self.own_node()?].into() };

        // The blob only becomes the repository's once its content has been checked.
        let digests = std::slice::from_ref(digest);
        let holder = format!(":{}", ManifestId::random());
        shelf.pin(digest, &holder, BlobPlace::default(), UPLOAD_LIFETIME);
        let stored = shelf.store(blob, digest).await;
        if stored.is_ok() {
            shelf.pin(digest, self.name, place, UPLOAD_LIFETIME);
        }
        shelf.release(&holder, digests);

        stored.map(|()| self.created_blob(digest))
    }

    fn created_blob(&self, digest: &Digest) -> Response {
        let headers = [
            (header::LOCATION.as_str(), format!("/v2/{}/blobs/{digest}", self.name)),
            (DIGEST_HEADER, digest.to_string()),
        ];
        (StatusCode::CREATED, headers).into_response()
    }
}

async fn append(blob: IncomingBlob, request: Request) -> Result<IncomingBlob, RegistryError> {
    blob.check_room(content_length(request.headers()).unwrap_or(0))?;
    blob.append(request.into_body()).await
}
