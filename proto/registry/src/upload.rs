//! Uploads blobs that the registry lacks, and manifests (OCI distribution, "Push"). [`super::send`] transfers the bytes.

use std::path::Path;

use hoist_oci::Digest;
use http::{Method, StatusCode, header};
use reqwest::{RequestBuilder, Response};

use crate::error::Error;
use crate::repository::Repository;
use crate::send::{UploadSession, UploadSource, location};
use crate::site::{RegistryRequest, RequestPurpose};

/// The result of uploading a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadOutcome {
    /// The registry already had the blob.
    Existed,
    /// The registry mounted the blob from another repository.
    Mounted,
    /// The blob was sent.
    Sent,
}

/// The response to the start of an upload.
enum UploadStart {
    Mounted,
    Upload(UploadSession),
}

impl Repository {
    /// Ensures that the registry has a blob. `from` is another repository of the same registry that has it. `sent`
    /// receives the number of bytes sent so far.
    pub async fn upload_blob(
        &self,
        digest: &Digest,
        size: u64,
        path: &Path,
        from: Option<&str>,
        sent: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<UploadOutcome, Error> {
        self.with_retries(digest.short(), || async {
            if self.try_has_blob(digest).await? {
                return Ok(UploadOutcome::Existed);
            }
            let mounted = match from {
                Some(from) => self.try_mount(digest, from).await?,
                None => None,
            };
            let upload = match mounted {
                Some(UploadStart::Mounted) => return Ok(UploadOutcome::Mounted),
                Some(UploadStart::Upload(upload)) => upload,
                None => self.begin().await?,
            };
            let source = UploadSource { path, size, digest, report: sent };
            self.send_blob(upload, &source).await.map(|()| UploadOutcome::Sent)
        })
        .await
    }

    /// Asks the registry to mount a blob from another of its repositories; returns whether it did.
    pub(crate) async fn mount(&self, digest: &Digest, from: &str) -> Result<bool, Error> {
        // If the registry has begun an upload instead, it discards that after a while without data.
        let mounted = self.with_retries(digest.short(), || self.try_mount(digest, from)).await?;
        Ok(matches!(mounted, Some(UploadStart::Mounted)))
    }

    /// Tries to mount a blob. Returns `None` if the registry refuses, for whatever reason; the blob is sent instead.
    async fn try_mount(&self, digest: &Digest, from: &str) -> Result<Option<UploadStart>, Error> {
        let site = self.main_site();
        let path = self.path(&format!("blobs/uploads/?mount={digest}&from={from}"));
        let with = |request: RequestBuilder| request.header(header::CONTENT_LENGTH, 0);
        let call = RegistryRequest { with: &with, ..site.call(Method::POST, &path) };
        let answer = match site.send(&call, self.progress()).await {
            Ok(answer) => answer,
            Err(error @ (Error::Interrupted { .. } | Error::Unreachable { .. })) => return Err(error),
            Err(error) => {
                tracing::debug!(%digest, from, %error, "the blob cannot be mounted");
                return Ok(None);
            }
        };
        match answer.status() {
            StatusCode::CREATED => Ok(Some(UploadStart::Mounted)),
            StatusCode::ACCEPTED => self.begun(&answer).map(|upload| Some(UploadStart::Upload(upload))),
            status => {
                tracing::debug!(%digest, from, %status, "the blob cannot be mounted");
                Ok(None)
            }
        }
    }

    /// Begins an upload.
    pub(crate) async fn begin(&self) -> Result<UploadSession, Error> {
        let site = self.main_site();
        let path = self.path("blobs/uploads/");
        let with = |request: RequestBuilder| request.header(header::CONTENT_LENGTH, 0);
        let call = RegistryRequest { with: &with, ..site.call(Method::POST, &path) };
        let name = self.reference().familiar_name();
        let answer = site.send_checked(&call, (RequestPurpose::Push, &name), self.progress()).await?;
        self.begun(&answer)
    }

    fn begun(&self, answer: &Response) -> Result<UploadSession, Error> {
        let least = answer.headers().get("oci-chunk-min-length").and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(UploadSession { place: location(answer, &self.main_site().endpoint.name)?, least_part: least.unwrap_or(0) })
    }

    /// Stores a manifest under a tag or its digest.
    pub async fn upload_manifest(&self, tag_or_digest: &str, media_type: &str, bytes: &[u8]) -> Result<(), Error> {
        let site = self.main_site();
        let path = self.path(&format!("manifests/{tag_or_digest}"));
        let with = |request: RequestBuilder| request.header(header::CONTENT_TYPE, media_type).body(bytes.to_vec());
        // Registries may copy or scan blobs before they respond.
        let limit = site.endpoint.policy.layer_answer;
        let call = RegistryRequest { method: Method::PUT, to: &path, limit, with: &with };
        let name = self.reference().familiar();
        self.with_retries(tag_or_digest, || async {
            site.send_checked(&call, (RequestPurpose::Push, &name), self.progress()).await.map(drop)
        })
        .await
    }
}
