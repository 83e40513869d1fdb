//! A request and its response.

use std::{io, sync::PoisonError, time::Duration};

use bytes::Bytes;
use futures_util::TryStreamExt;
use hoist_docker::{InvalidRequest, dto::system::SystemInfoResponse, parse_response};
use hoist_proto::spec::AccessSummary;
use hoist_toolbox::json;
use http::{Method, StatusCode, header};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{Response, body::Incoming};
use hyper_util::rt::TokioIo;
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::AsyncRead;
use tokio_util::io::ReaderStream;

use super::{Client, ClientError, JsonLines, connect::RequestBody, encode::query_value};

/// If a response takes longer than this, the client checks whether the daemon is alive.
pub const LIVENESS_CHECK_DELAY: Duration = Duration::from_secs(3);

/// A connection that was upgraded from HTTP.
pub type UpgradedConnection = TokioIo<hyper::upgrade::Upgraded>;

/// A request under construction.
#[must_use = "a request is sent by one of the methods that wait for the answer"]
pub struct DaemonRequest<'a> {
    client: &'a Client,
    method: Method,
    path: String,
    query: String,
    headers: Vec<(&'static str, String)>,
    body: Option<RequestBody>,
}

/// Returns a body with the content of a file.
pub fn file_body(file: fs_err::tokio::File) -> RequestBody {
    reader_body(file)
}

/// Returns a body with everything that a reader returns.
pub fn reader_body(reader: impl AsyncRead + Send + Sync + 'static) -> RequestBody {
    let frames = ReaderStream::with_capacity(reader, 128 << 10).map_ok(hyper::body::Frame::data);
    BodyExt::boxed(StreamBody::new(frames))
}

/// Returns a body that passes on the response of another daemon.
pub fn incoming_body(body: Incoming) -> RequestBody {
    body.map_err(std::io::Error::other).boxed()
}

impl<'a> DaemonRequest<'a> {
    pub(super) fn new(client: &'a Client, method: Method, path: String) -> Self {
        Self { client, method, path, query: String::new(), headers: Vec::new(), body: None }
    }

    /// Adds a parameter.
    pub fn query(mut self, key: &str, value: impl AsRef<str>) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        self.query.push_str(key);
        self.query.push('=');
        self.query.push_str(&query_value(value.as_ref()));
        self
    }

    /// Adds a parameter that may be absent.
    pub fn query_opt(self, key: &str, value: Option<impl AsRef<str>>) -> Self {
        match value {
            Some(value) => self.query(key, value),
            None => self,
        }
    }

    /// Adds `key=1` when set.
    pub fn flag(self, key: &str, set: bool) -> Self {
        if set { self.query(key, "1") } else { self }
    }

    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub fn header_opt(self, name: &'static str, value: Option<String>) -> Self {
        match value {
            Some(value) => self.header(name, value),
            None => self,
        }
    }

    /// Sets a JSON value as the body.
    pub fn json(mut self, value: &impl Serialize) -> Result<Self, ClientError> {
        let bytes =
            serde_json::to_vec(value).map_err(|source| ClientError::Answer { what: self.path.clone(), source })?;
        self.body = Some(full(bytes.into()));
        Ok(self.header("content-type", "application/json"))
    }

    /// Sets a tar archive or any other stream as the body.
    pub fn stream(mut self, body: RequestBody, content_type: &str) -> Self {
        self.body = Some(body);
        self.header("content-type", content_type)
    }

    /// Sends the request and returns the response if it is a success, a requested upgrade (101) or "not modified"
    /// (304).
    #[hoist_toolbox::boxed]
    pub async fn send(self) -> Result<Response<Incoming>, ClientError> {
        // The daemon would take the path for another route, such as the list of all objects.
        if self.path.ends_with('/') {
            return Err(empty_name_error());
        }

        if let Some(printer) = self.client.trace {
            // Without the query, which may have build arguments.
            printer.say(format!("DEBUG: {} {} at {}", self.method, self.path, self.client.host()));
        }
        let mut sender = self.client.connect().await?;
        let mut request = hyper::Request::builder()
            .method(self.method)
            .uri(format!("{}{}", self.path, self.query))
            .header(header::HOST, "hoist")
            .header(header::USER_AGENT, concat!("Hoist-Client/", env!("CARGO_PKG_VERSION")));
        // These come first, so they count even if `HttpHeaders` has another token, for Docker's client.
        for (name, value) in self.client.access_headers() {
            request = request.header(name, value);
        }
        for (name, value) in &self.client.headers {
            request = request.header(name, value);
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request
            .body(self.body.unwrap_or_else(|| full(Bytes::new())))
            .map_err(|err| ClientError::Refused { status: 400, message: format!("invalid request: {err}") })?;
        let answer = sender.send_request(request);
        tokio::pin!(answer);
        let answer = match tokio::time::timeout(LIVENESS_CHECK_DELAY, &mut answer).await {
            Ok(answer) => answer,
            // Many requests take longer than this delay, but a healthy daemon still answers other requests in the
            // meantime.
            Err(_) => {
                self.client.check_alive().await?;
                answer.await
            }
        };
        let response = answer.map_err(|err| self.client.no_response_error(err))?;
        self.client.keep(sender);
        self.client.responses.notify_waiters();
        self.client.gaps.lock().unwrap_or_else(PoisonError::into_inner).note(response.headers());
        let status = response.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS || status == StatusCode::NOT_MODIFIED {
            return Ok(response);
        }
        let body = response.into_body().collect().await.map_err(ClientError::Broken)?.to_bytes();
        if status == StatusCode::NOT_FOUND
            && self.path.rsplit_once('/').is_some_and(|(object, _)| object.ends_with('/'))
        {
            return Err(empty_name_error());
        }
        Err(ClientError::Refused { status: status.as_u16(), message: refusal(status, &body) })
    }

    /// Sends the request and discards the response.
    #[hoist_toolbox::boxed]
    pub async fn done(self) -> Result<(), ClientError> {
        self.bytes().await.map(|_| ())
    }

    /// Sends the request and reads the whole response.
    #[hoist_toolbox::boxed]
    pub async fn bytes(self) -> Result<Bytes, ClientError> {
        let response = self.send().await?;
        Ok(response.into_body().collect().await.map_err(ClientError::Broken)?.to_bytes())
    }

    /// Sends the request and parses the response as one JSON value. For the API's types, use [`answer`](Self::answer).
    pub async fn read<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        let what = format!("{} {}", self.method, self.path);
        let bytes = self.bytes().await?;
        let bytes: &[u8] = if bytes.is_empty() { b"null" } else { &bytes };
        json::from_slice(bytes).map_err(|source| ClientError::Answer { what, source })
    }

    /// Sends the request and parses the response as one of the API's types.
    pub async fn answer<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        let what = format!("{} {}", self.method, self.path);
        let refused = |error: InvalidRequest| ClientError::Answer { what, source: serde::de::Error::custom(error) };
        parse_response(&self.bytes().await?).map_err(refused)
    }

    /// Sends the request and reads the response as a stream of JSON values.
    #[hoist_toolbox::boxed]
    pub async fn lines(self) -> Result<JsonLines, ClientError> {
        let what = format!("{} {}", self.method, self.path);
        Ok(JsonLines::new(self.send().await?.into_body(), what))
    }

    /// Sends the request and upgrades the connection from HTTP to a raw bidirectional stream. Also returns the content
    /// type, which identifies the stream's format.
    #[hoist_toolbox::boxed]
    pub async fn upgrade(self, protocol: &str) -> Result<(UpgradedConnection, Option<String>), ClientError> {
        let response = self.header("connection", "Upgrade").header("upgrade", protocol).send().await?;
        let content_type =
            response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let upgraded = hyper::upgrade::on(response).await.map_err(ClientError::Broken)?;
        Ok((TokioIo::new(upgraded), content_type))
    }
}

/// Has the status of a missing object, so that `rm --force "$UNSET"` succeeds.
fn empty_name_error() -> ClientError {
    ClientError::Refused { status: 404, message: "invalid name or ID: it is empty, or has a stray slash".to_owned() }
}

fn full(bytes: Bytes) -> RequestBody {
    BodyExt::boxed(Full::new(bytes).map_err(|never| -> io::Error { match never {} }))
}

/// Returns the message of a rejection: Docker's `{"message": …}`, the text, or the status.
fn refusal(status: StatusCode, body: &[u8]) -> String {
    let answer = json::from_slice::<serde_json::Value>(body).unwrap_or_default();
    if let Some(message) = answer["message"].as_str()
        && !message.trim().is_empty()
    {
        // The daemon's messages mention Docker's commands, because Docker clients expect them.
        return message.trim().replace("\"docker swarm ", "\"hoist swarm ");
    }
    let text = String::from_utf8_lossy(body);
    if text.trim().is_empty() { format!("the daemon responded with {status}") } else { text.trim().to_owned() }
}

impl Client {
    /// Requests `GET /info`.
    #[hoist_toolbox::boxed]
    pub async fn info(&self) -> Result<SystemInfoResponse, ClientError> {
        self.get("/info").answer().await
    }

    /// Returns whether the user only has roles in projects. A command then leaves out the extras that need an admin, each of
    /// which would be a refusal in the audit log.
    #[hoist_toolbox::boxed]
    pub async fn is_limited_to_projects(&self) -> bool {
        self.get("/hoist/v1/access").read::<AccessSummary>().await.is_ok_and(|summary| !summary.rights.is_admin)
    }
}
