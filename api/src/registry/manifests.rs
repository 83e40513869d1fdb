//! Reads, stores and removes manifests. Their bytes stay as they were sent, and so does their digest.

use std::collections::BTreeMap;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hoist_image::Digest;
use hoist_manager::control::{ControlError, PushedRemoval};
use hoist_proto::{
    id::ManifestId,
    spec::{PushedManifest, RecordMeta},
};
use hoist_toolbox::json;
use serde::Deserialize;

use super::{
    RegistryError,
    copies::{self, Copying},
    node,
    path::{is_tag, parse_digest},
    protocol::{DIGEST_HEADER, Repository},
    shelf::BlobPlace,
};
use crate::{ApiState, client_identity::ClientIdentity, error::ApiError, proxy};

/// What the specification asks registries to accept.
const MAX_MANIFEST_BYTES: usize = 4 << 20;
/// The most layers or platforms of one manifest. Each is in every manager's memory.
const MAX_REFERENCES: usize = 1000;
const MAX_MEDIA_TYPE_BYTES: usize = 255;

/// What any kind of manifest refers to.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct References {
    schema_version: u32,
    media_type: Option<String>,
    config: Option<Reference>,
    layers: Option<Vec<Reference>>,
    manifests: Option<Vec<Reference>>,
}

#[derive(Debug, Deserialize)]
struct Reference {
    digest: String,
    size: u64,
    /// Set for a layer that is only to be had elsewhere.
    urls: Option<Vec<String>>,
}

fn invalid(why: impl std::fmt::Display) -> RegistryError {
    RegistryError::invalid("MANIFEST_INVALID", format!("invalid manifest: {why}"))
}

fn missing_part(digest: impl std::fmt::Display) -> RegistryError {
    RegistryError::invalid(
        "MANIFEST_BLOB_UNKNOWN",
        format!("the manifest refers to {digest}, which the repository lacks: push again"),
    )
}

impl References {
    fn parse(bytes: &[u8]) -> Result<Self, RegistryError> {
        let parsed: Self = json::from_slice(bytes).map_err(invalid)?;
        if parsed.schema_version != 2 || parsed.config.is_none() && parsed.manifests.is_none() {
            return Err(invalid("expected an image's manifest or an index, of schema version 2"));
        }
        if parsed.layers.iter().chain(&parsed.manifests).flatten().count() > MAX_REFERENCES {
            return Err(invalid(format!("it refers to more than {MAX_REFERENCES} parts")));
        }
        Ok(parsed)
    }

    /// Returns the sizes of the blobs that must have been pushed.
    fn blobs(&self) -> Result<BTreeMap<Digest, u64>, RegistryError> {
        let own = self
            .layers
            .iter()
            .flatten()
            .chain(&self.config)
            .filter(|blob| blob.urls.as_ref().is_none_or(Vec::is_empty));
        own.map(|blob| Ok((parse_digest(&blob.digest)?, blob.size))).collect()
    }
}

impl Repository<'_> {
    fn no_manifest(&self, reference: &str) -> RegistryError {
        RegistryError::unknown("MANIFEST_UNKNOWN", format!("manifest unknown: {} has no {reference}", self.name))
    }

    pub(super) async fn get_manifest(&self, reference: &str, request: Request) -> Result<Response, RegistryError> {
        // Another manager may just have acknowledged it.
        self.state.member.caught_up().await;
        let manifest = self.control.pushed_manifest(self.name, reference).ok_or_else(|| self.no_manifest(reference))?;
        let size = manifest.blobs.get(&manifest.digest).copied().unwrap_or_default();

        let sources = copies::sources(self.control, &manifest.nodes);
        let body = match *request.method() {
            Method::HEAD => Body::empty(),
            _ => node::read_blob(self.state, &sources, &parse_digest(&manifest.digest)?, 0, size).await?,
        };
        let headers = [
            (header::CONTENT_TYPE.as_str(), manifest.media_type.clone()),
            (header::CONTENT_LENGTH.as_str(), size.to_string()),
            (header::ETAG.as_str(), format!("\"{}\"", manifest.digest)),
            (DIGEST_HEADER, manifest.digest.clone()),
        ];
        Ok((headers, body).into_response())
    }

    /// Stores or removes a manifest, which is for the leader to do.
    pub(super) async fn change_manifest(&self, reference: &str, request: Request) -> Result<Response, RegistryError> {
        let leader = self.state.member.other_leader_for_change().await;
        if let Some(leader) = leader.filter(|_| !proxy::was_forwarded(&request)) {
            return Ok(proxy::to_node(self.state, &leader, request).await?);
        }
        if request.method() == Method::PUT {
            return self.put_manifest(reference, request).await;
        }

        match self.control.remove_pushed(self.name, reference, PushedRemoval::Exact).await {
            Ok(_) => Ok(StatusCode::ACCEPTED.into_response()),
            Err(ControlError::NoSuchFile { .. }) => Err(self.no_manifest(reference)),
            Err(error) => Err(error.into()),
        }
    }

    async fn put_manifest(&self, reference: &str, request: Request) -> Result<Response, RegistryError> {
        let user = ClientIdentity::of_request(request.extensions(), request.headers()).name();
        let stated_type =
            request.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let too_large = |_| {
            RegistryError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "MANIFEST_INVALID",
                "the manifest is incomplete, or has more than 4 MiB",
            )
        };
        let bytes = axum::body::to_bytes(request.into_body(), MAX_MANIFEST_BYTES).await.map_err(too_large)?;

        let digest = Digest::of(&bytes);
        let tag = (!reference.contains(':')).then_some(reference);
        match tag {
            Some(tag) if !is_tag(tag) => {
                return Err(RegistryError::invalid("TAG_INVALID", format!("invalid tag {tag:?}")));
            }
            None if parse_digest(reference)? != digest => {
                return Err(RegistryError::invalid(
                    "DIGEST_INVALID",
                    format!("the manifest has the digest {digest}, and not {reference}"),
                ));
            }
            _ => {}
        }

        let references = References::parse(&bytes)?;
        let is_header = |text: &String| text.len() <= MAX_MEDIA_TYPE_BYTES && HeaderValue::from_str(text).is_ok();
        let media_type = references
            .media_type
            .clone()
            .or(stated_type)
            .filter(is_header)
            .ok_or_else(|| invalid("it has no media type"))?;
        let places = self.locate_references(&references).await?;

        let now = self.state.now();
        let sizes = places.iter().map(|(digest, place)| (digest.to_string(), place.size));
        let manifest = PushedManifest {
            id: ManifestId::random(),
            meta: RecordMeta::default(),
            repository: self.name.to_owned(),
            digest: digest.to_string(),
            media_type,
            tags: tag.map(|tag| (tag.to_owned(), now)).into_iter().collect(),
            blobs: sizes.chain([(digest.to_string(), bytes.len() as u64)]).collect(),
            children: references.manifests.into_iter().flatten().map(|child| child.digest).collect(),
            nodes: Default::default(),
            pushed: now,
            pushed_by: user,
        };

        // It goes on without its client, so that no pin stays behind.
        let storing = self.state.tasks.spawn(store(self.state.clone(), manifest, places, bytes));
        storing.await.map_err(|error| ApiError::internal(error.to_string()))??;

        let headers = [
            (header::LOCATION.as_str(), format!("/v2/{}/manifests/{digest}", self.name)),
            (DIGEST_HEADER, digest.to_string()),
        ];
        Ok((StatusCode::CREATED, headers).into_response())
    }

    async fn locate_references(&self, references: &References) -> Result<BTreeMap<Digest, BlobPlace>, RegistryError> {
        let sizes = references.blobs()?;
        let places = self.locate_blobs(&sizes.keys().cloned().collect::<Vec<_>>()).await;

        for (digest, size) in sizes {
            let actual = places.get(&digest).ok_or_else(|| missing_part(&digest))?.size;
            if actual != size {
                return Err(invalid(format!("blob {digest} has {actual} bytes, and not {size}")));
            }
        }
        Ok(places)
    }
}

/// Makes the copies of a manifest's blobs, and only then records it.
async fn store(
    state: ApiState,
    mut manifest: PushedManifest,
    places: BTreeMap<Digest, BlobPlace>,
    bytes: Bytes,
) -> Result<(), RegistryError> {
    let control = state.control()?;
    let repository = manifest.repository.clone();
    let pushed: Vec<Digest> = places.keys().cloned().collect();
    let mut copying = Copying::new(&state, &control, places).with_document(bytes);

    let stored = async {
        manifest.nodes = copying.run().await?;
        control.add_manifest(manifest).await.map_err(|error| match error {
            ControlError::NoSuchFile { name, .. } => missing_part(name),
            error => RegistryError::from(error),
        })
    };
    let stored = state
        .stop
        .run_until_cancelled(stored)
        .await
        .unwrap_or_else(|| Err(ApiError::unavailable("the daemon is stopping").into()));

    copying.release();
    if stored.is_ok() {
        copies::release_uploads(&state, &control, &repository, pushed);
    }
    stored
}
