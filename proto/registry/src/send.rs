//! Sends the bytes of a blob: in one request, or in parts if that one is too large for the registry or for a proxy in
//! front of it.

use std::io::SeekFrom;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use hoist_oci::Digest;
use http::{Method, StatusCode, header};
use reqwest::{RequestBuilder, Response, Url};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

use crate::endpoint::TransportFailure;
use crate::error::Error;
use crate::options::RetryPolicy;
use crate::repository::Repository;
use crate::retry::wait;
use crate::site::{RegistryRequest, RequestPurpose};

const READ_CHUNK_BYTES: usize = 64 * 1024;
/// How often progress is reported and checked.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The size of the first parts that are tried, in bytes. If they are refused as well, smaller ones follow.
const MAX_PART_BYTES: u64 = 64 << 20;
/// The smallest size of parts. The usual limit of proxies that have one is 1 MiB or more.
const MIN_PART_BYTES: u64 = 64 << 10;

/// An upload that a registry has begun.
#[derive(Debug, Clone)]
pub(crate) struct UploadSession {
    /// The address to which the blob is sent.
    pub place: Url,
    /// The smallest part that the registry accepts, except for the last one; 0 if it states none.
    pub least_part: u64,
}

/// A blob to be sent.
pub(crate) struct UploadSource<'a> {
    pub path: &'a Path,
    pub size: u64,
    pub digest: &'a Digest,
    /// Receives the number of bytes sent so far.
    pub report: &'a (dyn Fn(u64) + Send + Sync),
}

impl Repository {
    /// Sends a blob.
    pub(crate) async fn send_blob(&self, mut upload: UploadSession, source: &UploadSource<'_>) -> Result<(), Error> {
        let largest = &self.main_site().largest_body;
        loop {
            let body = source.size.min(largest.load(Ordering::Relaxed).max(upload.least_part));
            let sent = match body == source.size {
                true => self.finish(upload.place, source, 0).await,
                false => self.send_parts(upload.place, source, body).await,
            };
            let smaller = match &sent {
                Err(Error::Registry { status: 413, .. }) => smaller(body, upload.least_part),
                _ => None,
            };
            let Some(smaller) = smaller else { return sent };
            tracing::info!(digest = %source.digest, refused = body, part = smaller, "sending the blob in smaller parts");
            largest.fetch_min(smaller, Ordering::Relaxed);
            upload = self.begin().await?;
        }
    }

    /// Sends a blob in parts. After an interruption, continues with the first part that the registry lacks.
    async fn send_parts(&self, mut place: Url, source: &UploadSource<'_>, part: u64) -> Result<(), Error> {
        let (mut at, mut attempts) = (0, self.attempts());
        while at < source.size {
            let end = source.size.min(at + part);
            match self.send_part(&place, source, at..end).await {
                Ok((next, received)) => {
                    (place, at) = (next, received);
                    attempts.record_progress();
                }
                Err(error) => {
                    let Some(pause) = attempts.pause_after(&error) else { return Err(error) };
                    tracing::info!(%error, ?pause, "sending the part again");
                    wait(pause, &|seconds| self.report_retry_delay(source.digest.short(), seconds)).await;
                    (place, at) = self.received(&place).await?;
                }
            }
        }
        self.finish(place, source, at).await
    }

    /// Sends a part; returns the address for the next one, and how many bytes the registry has in total.
    async fn send_part(&self, place: &Url, source: &UploadSource<'_>, part: Range<u64>) -> Result<(Url, u64), Error> {
        let answer = self.send_range(Method::PATCH, place, source, part.clone()).await?;
        let received = received(&answer).unwrap_or(part.end);
        if received <= part.start || received > part.end {
            return Err(self.lost(format!("it has {received} bytes after {} were sent", part.end)));
        }
        Ok((location(&answer, &self.main_site().endpoint.name)?, received))
    }

    /// Asks how much of an interrupted upload the registry has; returns the address to continue at as well.
    async fn received(&self, place: &Url) -> Result<(Url, u64), Error> {
        let site = self.main_site();
        let answer = site.send(&site.call(Method::GET, place.as_str()), self.progress()).await?;
        match received(&answer).filter(|_| answer.status().is_success()) {
            Some(received) => Ok((location(&answer, &site.endpoint.name).unwrap_or_else(|_| place.clone()), received)),
            None => Err(self.lost("the upload session no longer exists".into())),
        }
    }

    /// Sends the rest of a blob, and completes the upload.
    async fn finish(&self, mut place: Url, source: &UploadSource<'_>, from: u64) -> Result<(), Error> {
        place.query_pairs_mut().append_pair("digest", &source.digest.to_string());
        self.send_range(Method::PUT, &place, source, from..source.size).await?;
        (source.report)(source.size);
        Ok(())
    }

    /// Sends a range of the blob in one request, and returns the response, which is a success.
    async fn send_range(
        &self,
        method: Method,
        place: &Url,
        source: &UploadSource<'_>,
        range: Range<u64>,
    ) -> Result<Response, Error> {
        let site = self.main_site();
        let size = range.end - range.start;
        let sent: Arc<AtomicU64> = Arc::default();
        // The file is opened for each request, as a token may expire during the upload, which is then repeated.
        let with = |request: RequestBuilder| {
            sent.store(0, Ordering::Relaxed);
            let request =
                request.header(header::CONTENT_LENGTH, size).header(header::CONTENT_TYPE, "application/octet-stream");
            let request = match method {
                Method::PATCH => request.header(header::CONTENT_RANGE, format!("{}-{}", range.start, range.end - 1)),
                _ => request,
            };
            match size {
                0 => request,
                _ => request.body(body(source.path, range.clone(), &sent)),
            }
        };
        // `StallDetector` enforces the transfer's time limits instead.
        let call = RegistryRequest { method: method.clone(), to: place.as_str(), limit: Duration::MAX, with: &with };
        let sending = site.send(&call, self.progress());
        tokio::pin!(sending);
        let mut tick = tokio::time::interval(PROGRESS_INTERVAL);
        let mut stillness = StallDetector::new(&site.endpoint.policy, size);
        let answer = loop {
            tokio::select! {
                answer = &mut sending => break answer?,
                _ = tick.tick() => {
                    let sent = sent.load(Ordering::Relaxed);
                    if let Some(limit) = stillness.exceeded(sent, Instant::now()) {
                        return Err(site.endpoint.transport_error(TransportFailure::Silent(limit)));
                    }
                    (source.report)(range.start + sent);
                }
            }
        };
        match answer.status() {
            status if status.is_success() => Ok(answer),
            // Registries forget uploads when they restart, or when another replica responds.
            StatusCode::NOT_FOUND => Err(self.lost("the upload session no longer exists".into())),
            StatusCode::RANGE_NOT_SATISFIABLE => Err(self.lost("it expects a different part of the blob".into())),
            _ => Err(site.response_error(answer, RequestPurpose::Push, &self.reference().familiar_name()).await),
        }
    }

    /// Returns the error for an upload that the registry cannot continue, but that can be begun again.
    fn lost(&self, reason: String) -> Error {
        Error::Interrupted { registry: self.main_site().endpoint.name.clone(), reason, silent: false }
    }
}

/// Returns the size of the parts to try after a request with a body of this size was refused, unless smaller ones would
/// be pointless.
fn smaller(refused: u64, least: u64) -> Option<u64> {
    let part = (refused / 4).clamp(MIN_PART_BYTES, MAX_PART_BYTES).max(least);
    (part < refused).then_some(part)
}

/// Returns the number of bytes that a registry has of an upload (`Range: 0-99`).
fn received(answer: &Response) -> Option<u64> {
    let range = answer.headers().get(header::RANGE)?.to_str().ok()?;
    let last: u64 = range.trim_start_matches("bytes=").split_once('-')?.1.trim().parse().ok()?;
    // Registries that have received nothing yet also report `0-0`, and no part is a single byte.
    Some(if last == 0 { 0 } else { last + 1 })
}

/// Returns the address at which an upload continues. A relative one refers to that of the request.
pub(crate) fn location(answer: &Response, registry: &str) -> Result<Url, Error> {
    let bad = || Error::Protocol {
        registry: registry.to_owned(),
        message: "the upload response has no valid Location header".into(),
    };
    let text = answer.headers().get(header::LOCATION).and_then(|v| v.to_str().ok()).ok_or_else(bad)?;
    answer.url().join(text).map_err(|_| bad())
}

/// Returns a part of a file as a request's body; `sent` counts its bytes as they are sent.
fn body(path: &Path, range: Range<u64>, sent: &Arc<AtomicU64>) -> reqwest::Body {
    let (path, sent) = (path.to_owned(), Arc::clone(sent));
    let stream = futures_util::stream::try_unfold(None, move |file| {
        let (path, sent, range) = (path.clone(), Arc::clone(&sent), range.clone());
        async move {
            let mut file = match file {
                Some(file) => file,
                None => {
                    let mut file = fs_err::tokio::File::open(path).await?;
                    file.seek(SeekFrom::Start(range.start)).await?;
                    file.take(range.end - range.start)
                }
            };
            let mut chunk = vec![0; READ_CHUNK_BYTES];
            let n = file.read(&mut chunk).await?;
            if n == 0 {
                return Ok::<_, std::io::Error>(None);
            }
            chunk.truncate(n);
            sent.fetch_add(n as u64, Ordering::Relaxed);
            Ok(Some((Bytes::from(chunk), Some(file))))
        }
    });
    reqwest::Body::wrap_stream(stream.boxed())
}

/// Detects a stalled upload.
struct StallDetector {
    policy: RetryPolicy,
    size: u64,
    sent: u64,
    since: Instant,
}

impl StallDetector {
    fn new(policy: &RetryPolicy, size: u64) -> StallDetector {
        StallDetector { policy: *policy, size, sent: 0, since: Instant::now() }
    }

    /// Returns the time limit if it is exceeded.
    fn exceeded(&mut self, sent: u64, now: Instant) -> Option<Duration> {
        if sent != self.sent {
            (self.sent, self.since) = (sent, now);
        }
        // After the last byte, the registry stores the blob, which can take a while.
        let limit = if sent < self.size { self.policy.stalled } else { self.policy.layer_answer };
        (now.duration_since(self.since) > limit).then_some(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stalled_upload_times_out() {
        let policy = RetryPolicy::default();
        let mut stillness = StallDetector::new(&policy, 100);
        let start = Instant::now();
        let at = |minutes: u64| start + Duration::from_secs(minutes * 60);
        for minute in 0..60 {
            assert_eq!(stillness.exceeded(minute + 1, at(minute)), None);
        }
        assert_eq!(stillness.exceeded(60, at(60)), None);
        assert_eq!(stillness.exceeded(60, at(62)), Some(policy.stalled));
        assert_eq!(stillness.exceeded(100, at(62)), None);
        assert_eq!(stillness.exceeded(100, at(71)), None);
        assert_eq!(stillness.exceeded(100, at(73)), Some(policy.layer_answer));
    }

    #[test]
    fn parts_become_smaller_until_they_are_accepted() {
        let sizes = |size, least| std::iter::successors(Some(size), |part| smaller(*part, least)).collect::<Vec<u64>>();
        assert_eq!(sizes(1 << 30, 0), [1 << 30, 64 << 20, 16 << 20, 4 << 20, 1 << 20, 256 << 10, 64 << 10]);
        assert_eq!(sizes(20 << 20, 3 << 20), [20 << 20, 5 << 20, 3 << 20]);
        assert_eq!(sizes(1 << 30, 200 << 20), [1 << 30, 200 << 20]);
        assert_eq!(sizes(1000, 0), [1000]);
    }
}
