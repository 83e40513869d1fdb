//! Records requests, without ever making one wait for the disk.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use hoist_proto::{clock::Timestamp, spec::AccessEntry};
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};
use tokio::sync::Notify;

use crate::{
    lock::lock, log_files::LogFiles, origin::Origin, routing::RequestHost, served_route::ServedRoute,
    upstream::Upstream,
};

/// Short, so that a command that follows a request finds it in the log.
const FLUSH_DELAY: Duration = Duration::from_millis(10);
const MAX_PENDING_BYTES: usize = 16 << 20;
/// So that a few requests cannot displace the whole log.
const MAX_TEXT_BYTES: usize = 512;
/// The status of a request whose client has left, as in nginx.
const CLIENT_HAS_LEFT: u16 = 499;

#[derive(Debug)]
pub(crate) struct AccessLog {
    files: Mutex<LogFiles>,
    pending: Mutex<Vec<u8>>,
    has_pending: Notify,
    error: Mutex<Option<String>>,
}

impl AccessLog {
    pub fn new(files: LogFiles) -> Self {
        Self {
            files: Mutex::new(files),
            pending: Mutex::default(),
            has_pending: Notify::new(),
            error: Mutex::default(),
        }
    }

    /// Returns why entries are being lost.
    pub fn error(&self) -> Option<String> {
        lock(&self.error).clone()
    }

    /// Never returns.
    pub async fn keep_flushing(self: &Arc<Self>) {
        loop {
            self.has_pending.notified().await;
            tokio::time::sleep(FLUSH_DELAY).await;

            let log = self.clone();
            hoist_toolbox::blocking(move || log.flush()).await;
        }
    }

    /// Blocks.
    pub fn flush(&self) {
        let mut files = lock(&self.files);
        let lines = std::mem::take(&mut *lock(&self.pending));
        let written = files.append(&lines);
        *lock(&self.error) = written.err().map(|error| error.to_string());
    }

    fn record(&self, entry: &AccessEntry<&str>) {
        let mut line = Vec::with_capacity(MAX_TEXT_BYTES);
        serde_json::to_writer(&mut line, entry).expect("an entry has only texts and numbers");
        line.push(b'\n');

        let mut pending = lock(&self.pending);
        if pending.is_empty() {
            self.has_pending.notify_one();
        }
        if pending.len() < MAX_PENDING_BYTES {
            pending.extend_from_slice(&line);
        } else {
            lock(&self.error).get_or_insert_with(|| "the disk is too slow".to_owned());
        }
    }
}

/// A request that is recorded when this is dropped, however it ends.
pub(crate) struct LoggedRequest {
    log: Arc<AccessLog>,
    began: Instant,
    client: HeaderValue,
    method: Method,
    host: String,
    uri: Uri,
    user_agent: Option<HeaderValue>,
    served: Option<Arc<ServedRoute>>,
    upstream: Option<Arc<Upstream>>,
    status: u16,
    pub bytes: u64,
}

impl LoggedRequest {
    pub fn new<B>(
        log: Arc<AccessLog>,
        request: &Request<B>,
        origin: &Origin<'_>,
        host: Option<RequestHost>,
        served: Option<&Arc<ServedRoute>>,
    ) -> Self {
        Self {
            log,
            began: Instant::now(),
            client: origin.client_text(),
            method: request.method().clone(),
            host: host.map(|host| host.name).unwrap_or_default(),
            uri: request.uri().clone(),
            user_agent: request.headers().get(header::USER_AGENT).cloned(),
            served: served.cloned(),
            upstream: None,
            status: CLIENT_HAS_LEFT,
            bytes: 0,
        }
    }

    pub fn set_response(&mut self, status: StatusCode, upstream: Option<&Arc<Upstream>>) {
        self.status = status.as_u16();
        self.upstream = upstream.cloned();
    }
}

impl Drop for LoggedRequest {
    fn drop(&mut self) {
        // Java's servers put the id of a session behind a semicolon.
        let path = self.uri.path().split(';').next().unwrap_or_default();

        self.log.record(&AccessEntry {
            time: Timestamp::now(),
            client: shortened(self.client.as_bytes()),
            method: shortened(self.method.as_str().as_bytes()),
            host: shortened(self.host.as_bytes()),
            path: shortened(path.as_bytes()),
            status: self.status,
            bytes: self.bytes,
            micros: self.began.elapsed().as_micros() as u64,
            service: self.served.as_ref().map_or("", |served| &served.service),
            task: self.upstream.as_ref().map_or("", |upstream| &upstream.task.id),
            user_agent: self.user_agent.as_ref().map_or("", |agent| shortened(agent.as_bytes())),
        });
    }
}

fn shortened(text: &[u8]) -> &str {
    text[..text.len().min(MAX_TEXT_BYTES)].utf8_chunks().next().map_or("", |chunk| chunk.valid())
}
