//! Reads the manifests and blobs of a repository from the first mirror or registry that has them.

use std::sync::Arc;
use std::time::Duration;

use hoist_oci::{Descriptor, Digest, media_type};
use http::{Method, StatusCode, header};
use reqwest::{RequestBuilder, Response};

use crate::answer::verify;
use crate::blobs::MAX_DOCUMENT_BYTES;
use crate::endpoint::{TransportFailure, with_timeout};
use crate::error::Error;
use crate::exchange::BlobExchange;
use crate::options::RegistryOptions;
use crate::progress::{LayerPhase, PullEvent, TransferProgress, silent};
use crate::reference::Reference;
use crate::retry::{EndpointHealth, RetryCounter, with_retries};
use crate::scope;
use crate::site::{RegistryRequest, RegistrySession, RequestPurpose};

/// How long a site may take for a manifest if the image has another source.
const MANIFEST_TIMEOUT_WITH_FALLBACK: Duration = Duration::from_secs(8);

/// A repository at its registry and at the registry's mirrors.
pub struct Repository {
    reference: Reference,
    /// The mirrors in the order in which they are tried, followed by the registry itself.
    sites: Vec<RegistrySession>,
    options: Arc<RegistryOptions>,
    exchange: Arc<BlobExchange>,
    progress: Arc<dyn TransferProgress>,
    has_fallback: bool,
}

/// A manifest or index exactly as the registry sent it, with a verified digest.
#[derive(Debug, Clone)]
pub struct RawManifest {
    pub bytes: Vec<u8>,
    pub media_type: Option<String>,
    pub digest: Digest,
}

/// A blob that is starting to arrive, and the site that sends it.
pub(crate) struct BlobResponse<'a> {
    pub(crate) answer: Response,
    site: &'a RegistrySession,
    begun: bool,
}

impl Repository {
    pub(crate) fn new(
        reference: &Reference,
        sites: Vec<RegistrySession>,
        options: Arc<RegistryOptions>,
        exchange: Arc<BlobExchange>,
    ) -> Repository {
        Repository { reference: reference.clone(), sites, options, exchange, progress: silent(), has_fallback: false }
    }

    pub(crate) fn options(&self) -> &RegistryOptions {
        &self.options
    }

    pub fn exchange(&self) -> &BlobExchange {
        &self.exchange
    }

    /// Adds sites that are asked before the others.
    pub(crate) fn prepend_sites(&mut self, mut sites: Vec<RegistrySession>) {
        sites.append(&mut self.sites);
        self.sites = sites;
    }

    /// Sets the receiver of pauses and of the registry's warnings.
    pub fn reporting_to(mut self, progress: &Arc<dyn TransferProgress>) -> Repository {
        self.progress = Arc::clone(progress);
        self
    }

    /// Chooses whether each site is asked for a manifest only once, and briefly.
    pub fn with_fallback(self, has_fallback: bool) -> Repository {
        Repository { has_fallback, ..self }
    }

    async fn with_manifest_retries<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Error> {
        if self.has_fallback { attempt().await } else { self.with_retries(self.progress_id(), attempt).await }
    }

    async fn with_manifest_timeout<T>(
        &self,
        site: &RegistrySession,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limit = if self.has_fallback { MANIFEST_TIMEOUT_WITH_FALLBACK } else { Duration::MAX };
        let answer = tokio::time::timeout(limit, request).await;
        answer.unwrap_or_else(|_| Err(site.endpoint.transport_error(TransportFailure::Silent(limit))))
    }

    /// Requests read access to other repositories of the registry, so that blobs can be mounted from them.
    pub fn mounting_from<'p>(self, paths: impl IntoIterator<Item = &'p str>) -> Repository {
        for path in paths {
            self.main_site().authenticator.add_scope(scope::repository(path, "pull"));
        }
        self
    }

    /// Returns the registry's name.
    pub(crate) fn registry(&self) -> &str {
        self.reference.domain()
    }

    pub fn reference(&self) -> &Reference {
        &self.reference
    }

    pub(crate) fn progress(&self) -> &dyn TransferProgress {
        &*self.progress
    }

    /// Returns the registry itself, not a mirror.
    pub(crate) fn main_site(&self) -> &RegistrySession {
        self.sites.last().expect("a repository always has its registry as the last site")
    }

    /// Returns the sites to ask, in order. Mirrors that failed recently are skipped, unless all sites have failed.
    pub(crate) fn sites(&self) -> impl Iterator<Item = &RegistrySession> {
        let all_rest = self.sites.iter().all(|site| site.endpoint.health.is_cooling_down());
        self.sites.iter().filter(move |site| all_rest || !site.mirror || !site.endpoint.health.is_cooling_down())
    }

    /// Records that a site did not provide what was requested, and returns the error.
    pub(crate) fn record_site_failure(&self, site: &RegistrySession, error: Error) -> Error {
        if site.mirror {
            tracing::info!(mirror = %site.endpoint.name, %error, "request to the mirror failed");
            if EndpointHealth::is_mirror_failure(&error) {
                site.endpoint.health.start_cooldown(&site.endpoint.policy);
            }
        }
        error
    }

    /// Skips all mirrors from now on. Returns false if they were already skipped, or if there is no registry besides
    /// them.
    pub(crate) fn disable_mirrors(&self) -> bool {
        let rested = self.sites.iter().filter(|site| site.mirror);
        let news = rested.filter(|site| site.endpoint.health.start_cooldown(&site.endpoint.policy)).count();
        news > 0 && !self.main_site().mirror
    }

    /// Returns the path of a resource in this repository.
    pub(crate) fn path(&self, rest: &str) -> String {
        format!("/v2/{}/{rest}", self.reference.path())
    }

    pub(crate) fn attempts(&self) -> RetryCounter {
        RetryCounter::new(&self.main_site().endpoint.policy, self.options.max_attempts.max(1))
    }

    /// Repeats a request as long as that may help, and reports the pauses under `id`.
    pub async fn with_retries<T, F: Future<Output = Result<T, Error>>>(
        &self,
        id: &str,
        attempt: impl FnMut() -> F,
    ) -> Result<T, Error> {
        with_retries(self.attempts(), &|seconds| self.report_retry_delay(id, seconds), attempt).await
    }

    /// Reports a pause before the next attempt.
    pub(crate) fn report_retry_delay(&self, id: &str, seconds: u64) {
        let (id, phase) = (id.to_owned(), LayerPhase::Retrying(seconds));
        self.progress.report(PullEvent::Layer { id, phase, current: 0, total: 0 });
    }

    /// Returns the ID under which requests about the whole image are reported.
    fn progress_id(&self) -> &str {
        self.reference.tag().unwrap_or_else(|| self.reference.path())
    }

    /// Fetches a manifest or index by tag or digest.
    pub async fn manifest(&self, tag_or_digest: &str) -> Result<RawManifest, Error> {
        let path = self.path(&format!("manifests/{tag_or_digest}"));
        self.with_manifest_retries(|| async {
            let mut last = None;
            for site in self.sites() {
                match self.with_manifest_timeout(site, Box::pin(self.manifest_at(site, &path, tag_or_digest))).await {
                    Ok(document) => return Ok(document),
                    Err(error) => last = Some(self.record_site_failure(site, error)),
                }
            }
            Err(last.expect("a repository has at least one site"))
        })
        .await
    }

    async fn manifest_at(&self, site: &RegistrySession, path: &str, wanted: &str) -> Result<RawManifest, Error> {
        let accept = media_type::ACCEPTED_MANIFEST_TYPES.join(", ");
        let with = |request: RequestBuilder| request.header(header::ACCEPT, &accept);
        let call = RegistryRequest { with: &with, ..site.call(Method::GET, path) };
        let name = self.reference.familiar();
        let answer = site.send_checked(&call, (RequestPurpose::Manifest, &name), self.progress()).await?;
        let (stated, media_type) = described(&answer);
        let bytes = site.endpoint.small_body(answer).await?;
        let digest = verify(&bytes, wanted.parse().ok().or(stated), &name)?;
        Ok(RawManifest { bytes, media_type, digest })
    }

    /// Returns the digest and media type of a manifest without fetching it, if the registry states them. Docker Hub
    /// does not count such a request as a pull.
    pub async fn head_manifest(&self, tag_or_digest: &str) -> Result<Option<(Digest, Option<String>)>, Error> {
        let path = self.path(&format!("manifests/{tag_or_digest}"));
        let accept = media_type::ACCEPTED_MANIFEST_TYPES.join(", ");
        let with = |request: RequestBuilder| request.header(header::ACCEPT, &accept);
        self.with_manifest_retries(|| async {
            let mut last = None;
            for site in self.sites() {
                let call = RegistryRequest { with: &with, ..site.call(Method::HEAD, &path) };
                match self.with_manifest_timeout(site, Box::pin(site.send(&call, self.progress()))).await {
                    Ok(answer) if answer.status().is_success() => {
                        let (digest, media_type) = described(&answer);
                        return Ok(digest.map(|digest| (digest, media_type)));
                    }
                    // A mirror may lack the image. If the registry refuses, the response to GET contains the reason.
                    Ok(_) => last = None,
                    Err(Error::Unauthorized { .. } | Error::Denied { .. }) => last = None,
                    Err(error) => last = Some(self.record_site_failure(site, error)),
                }
            }
            last.map_or(Ok(None), Err)
        })
        .await
    }

    /// Fetches a small blob.
    pub async fn document(&self, descriptor: &Descriptor) -> Result<Vec<u8>, Error> {
        if descriptor.size > MAX_DOCUMENT_BYTES {
            let message = format!("has a document of {} bytes, more than {MAX_DOCUMENT_BYTES}", descriptor.size);
            return Err(Error::invalid(self.reference.familiar(), message));
        }
        self.with_retries(self.progress_id(), || async {
            let BlobResponse { answer, site, .. } = self.blob(descriptor, 0).await?;
            let bytes = site.endpoint.small_body(answer).await?;
            verify(&bytes, Some(descriptor.digest.clone()), &self.reference.familiar())?;
            Ok(bytes)
        })
        .await
    }

    /// Returns whether the registry itself has a blob in this repository.
    pub async fn has_blob(&self, digest: &Digest) -> Result<bool, Error> {
        self.with_retries(digest.short(), || self.try_has_blob(digest)).await
    }

    pub(crate) async fn try_has_blob(&self, digest: &Digest) -> Result<bool, Error> {
        let site = self.main_site();
        let path = self.path(&format!("blobs/{digest}"));
        let head = site.send(&site.call(Method::HEAD, &path), self.progress()).await?;
        match head.status() {
            StatusCode::OK => Ok(true),
            StatusCode::NOT_FOUND => Ok(false),
            _ => Err(site.response_error(head, RequestPurpose::Push, &self.reference.familiar()).await),
        }
    }

    /// Starts to fetch a blob from `offset` on. The response is a success, or 416 if the blob has no such range.
    pub(crate) async fn blob(&self, blob: &Descriptor, offset: u64) -> Result<BlobResponse<'_>, Error> {
        self.blob_range(blob, (offset > 0).then(|| format!("bytes={offset}-"))).await
    }

    /// Like [`Self::blob`], with the value of a `Range` header.
    pub(crate) async fn blob_range(&self, blob: &Descriptor, range: Option<String>) -> Result<BlobResponse<'_>, Error> {
        let path = self.path(&format!("blobs/{}", blob.digest));
        let with = |request: RequestBuilder| match &range {
            None => request,
            Some(range) => request.header(header::RANGE, range),
        };
        let mut last = None;
        for site in self.sites() {
            match self.blob_at(site, &path, &blob.digest, &with).await {
                Ok(answer) => return Ok(BlobResponse { answer, site, begun: false }),
                Err(error) => last = Some(self.record_site_failure(site, error)),
            }
        }
        // Layers that only their publisher may distribute have separate addresses.
        if media_type::is_foreign(&blob.media_type) {
            let site = self.main_site();
            let addresses = blob.urls.iter().filter(|url| url.starts_with("https://") || url.starts_with("http://"));
            for address in addresses {
                if let Ok(answer) = self.blob_at(site, address, &blob.digest, &with).await {
                    return Ok(BlobResponse { answer, site, begun: false });
                }
            }
        }
        Err(last.expect("a repository has at least one site"))
    }

    async fn blob_at(
        &self,
        site: &RegistrySession,
        to: &str,
        digest: &Digest,
        with: &(dyn Fn(RequestBuilder) -> RequestBuilder + Sync),
    ) -> Result<Response, Error> {
        let call = RegistryRequest { method: Method::GET, to, limit: site.endpoint.policy.layer_answer, with };
        let answer = site.send(&call, self.progress()).await?;
        if answer.status().is_success() || answer.status() == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok(answer);
        }
        Err(site.response_error(answer, RequestPurpose::Blob, &format!("blob {digest}")).await)
    }
}

impl BlobResponse<'_> {
    /// Returns whether the response is a range that begins at this offset (`Content-Range: bytes 5-9/10`).
    pub(crate) fn begins_at(&self, offset: u64) -> bool {
        let range = self.answer.headers().get(header::CONTENT_RANGE).and_then(|value| value.to_str().ok());
        let start = range.and_then(|range| range.strip_prefix("bytes ")?.split('-').next()?.trim().parse().ok());
        self.answer.status() == StatusCode::PARTIAL_CONTENT && start == Some(offset)
    }

    /// Returns the next bytes; `None` at the end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<bytes::Bytes>, Error> {
        let endpoint = &self.site.endpoint;
        // Some caches send the headers immediately, but the first byte only once they have the whole blob.
        let limit = if self.begun { endpoint.policy.stalled } else { endpoint.policy.layer_answer };
        let chunk = with_timeout(limit, self.answer.chunk()).await.map_err(|failure| endpoint.transport_error(failure));
        if chunk.is_err() && !self.begun && self.site.mirror {
            endpoint.health.start_cooldown(&endpoint.policy);
        }
        self.begun = true;
        chunk
    }
}

/// Returns the digest and the media type in the headers.
fn described(answer: &Response) -> (Option<Digest>, Option<String>) {
    let text = |name: &str| answer.headers().get(name).and_then(|value| value.to_str().ok());
    let media_type = text("content-type").map(|kind| kind.split(';').next().unwrap_or_default().trim().to_owned());
    (text("docker-content-digest").and_then(|digest| digest.parse().ok()), media_type)
}
