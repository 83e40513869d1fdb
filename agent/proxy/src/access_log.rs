//! Records requests, without ever making one wait for the disk.

use std::{
    io,
    sync::{Arc, Condvar, Mutex},
    thread,
    time::{Duration, Instant},
};

use hoist_proto::{clock::Timestamp, spec::AccessEntry};
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};

use crate::{
    control::PROCESS_NAME, lock::lock, log_batch::EntryBatch, log_files::LogFiles, origin::Origin,
    routing::RequestHost, served_route::ServedRoute, upstream::Upstream,
};

/// Short, so that a command that follows a request finds it in the log.
const FLUSH_DELAY: Duration = Duration::from_millis(10);
const MAX_PENDING_BYTES: usize = 16 << 20;
/// The status of a request whose client has left, as in nginx.
const CLIENT_HAS_LEFT: u16 = 499;

#[derive(Debug)]
pub(crate) struct AccessLog {
    writer: Mutex<LogWriter>,
    pending: Mutex<EntryBatch>,
    has_pending: Condvar,
    error: Mutex<Option<String>>,
}

#[derive(Debug)]
struct LogWriter {
    files: LogFiles,
    /// Takes turns with the pending batch, so that neither is allocated again.
    batch: EntryBatch,
}

impl AccessLog {
    /// Starts the thread that writes the log. Both last as long as the process.
    pub fn start(files: LogFiles) -> io::Result<&'static Self> {
        let log: &Self = Box::leak(Box::new(Self {
            writer: Mutex::new(LogWriter { files, batch: EntryBatch::default() }),
            pending: Mutex::default(),
            has_pending: Condvar::new(),
            error: Mutex::default(),
        }));

        thread::Builder::new().name(PROCESS_NAME.to_owned()).spawn(|| log.keep_flushing())?;
        Ok(log)
    }

    /// Returns why entries are being lost.
    pub fn error(&self) -> Option<String> {
        lock(&self.error).clone()
    }

    fn keep_flushing(&self) {
        loop {
            drop(self.has_pending.wait_while(lock(&self.pending), |pending| pending.is_empty()));
            thread::sleep(FLUSH_DELAY);
            self.flush();
        }
    }

    /// Blocks.
    pub fn flush(&self) {
        let LogWriter { files, batch } = &mut *lock(&self.writer);
        std::mem::swap(batch, &mut lock(&self.pending));

        let written = batch.lines().try_for_each(|lines| files.append(&lines));
        batch.clear();
        *lock(&self.error) = written.err().map(|error| error.to_string());
    }

    fn record(&self, entry: &AccessEntry<&[u8]>) {
        let mut pending = lock(&self.pending);
        if pending.is_empty() {
            self.has_pending.notify_one();
        }

        if pending.size() < MAX_PENDING_BYTES {
            pending.push(entry);
        } else {
            lock(&self.error).get_or_insert_with(|| "the disk is too slow".to_owned());
        }
    }
}

/// A request that is recorded when this is dropped, however it ends.
pub(crate) struct LoggedRequest {
    log: &'static AccessLog,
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
        log: &'static AccessLog,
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
        let path = self.uri.path().as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();

        self.log.record(&AccessEntry {
            time: Timestamp::now(),
            client: self.client.as_bytes(),
            method: self.method.as_str().as_bytes(),
            host: self.host.as_bytes(),
            path,
            status: self.status,
            bytes: self.bytes,
            micros: self.began.elapsed().as_micros() as u64,
            service: self.served.as_ref().map_or(b"", |served| served.service.as_bytes()),
            task: self.upstream.as_ref().map_or(b"", |upstream| upstream.task.id.as_bytes()),
            user_agent: self.user_agent.as_ref().map_or(b"", HeaderValue::as_bytes),
        });
    }
}
