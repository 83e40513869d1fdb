//! The API's own handlers, called without a connection. They find the node of a container and the cluster's leader, and
//! check what the caller may do.

use axum::{
    Router,
    body::Body,
    http::{Method, Request, header},
    response::Response,
};
use bytes::Bytes;
use hoist_api::{ApiState, client_identity::ClientIdentity, error::ApiError};
use hoist_cluster::NodeApiAccess;
use hoist_docker::parse_response;
use hoist_toolbox::json;
use hoist_toolbox::{URL_UNRESERVED, percent_encode};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::ServiceExt;

/// The maximum size of a response, except for streams.
const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The buffer of a connection to a process.
const EXEC_BUFFER_BYTES: usize = 64 << 10;

/// A process's terminal on any node.
pub type TerminalConnection = TokioIo<hyper::upgrade::Upgraded>;

/// An in-process client for the API's handlers.
pub struct InProcessApi {
    state: ApiState,
    router: Router,
}

/// Encodes a name as a part of a path or a query.
pub fn url_encode(text: &str) -> String {
    percent_encode(text, URL_UNRESERVED)
}

impl InProcessApi {
    pub fn new(state: ApiState, router: Router) -> Self {
        Self { state, router }
    }

    /// Sends a `GET` request and parses the response.
    ///
    /// # Errors
    /// Returns the handler's error.
    pub async fn get<T: DeserializeOwned>(&self, peer: ClientIdentity, path: &str) -> Result<T, ApiError> {
        let answer = self.send(peer, Method::GET, path, None).await?;
        Ok(parse_response(&read(answer).await?)?)
    }

    /// Sends a request and returns the response body.
    ///
    /// # Errors
    /// Returns the handler's error.
    pub async fn call(
        &self,
        peer: ClientIdentity,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Bytes, ApiError> {
        read(self.send(peer, method, path, body).await?).await
    }

    /// Sends a request and returns the response, whose body may be a stream.
    ///
    /// # Errors
    /// Returns the handler's error.
    pub async fn send(
        &self,
        peer: ClientIdentity,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response, ApiError> {
        let mut request = request(method, path, body)?;
        request.extensions_mut().insert(peer);
        let answer = match self.router.clone().oneshot(request).await {
            Ok(answer) => answer,
            Err(never) => match never {},
        };
        let status = answer.status();
        if status.is_success() || status.is_redirection() {
            return Ok(answer);
        }
        let body = read(answer).await?;
        let said = json::from_slice::<Value>(&body).unwrap_or_default();
        let message = said["message"].as_str().map_or_else(|| status.to_string(), str::to_owned);
        Err(ApiError::new(status, message))
    }

    /// Starts a previously created exec process, and returns the connection to its terminal.
    ///
    /// This request is the node's own, so `exec` must be the id that the API has just returned to the user: creating the
    /// process is what checks their role, and that the container is within the project's rule.
    ///
    /// # Errors
    /// Returns an error if the process cannot be reached.
    pub async fn attach(&self, exec: &str, body: &Value) -> Result<TerminalConnection, ApiError> {
        let lost = |error: hyper::Error| ApiError::unavailable(format!("lost the connection to the terminal: {error}"));
        let (ours, theirs) = tokio::io::duplex(EXEC_BUFFER_BYTES);
        let server =
            hoist_api::node_api(self.router.clone()).serve(NodeApiAccess::All, theirs, self.state.stop.clone());
        self.state.tasks.spawn(server);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(ours)).await.map_err(lost)?;
        self.state.tasks.spawn(async move {
            // Ignore errors: the user of the connection notices when it closes.
            let _ = connection.with_upgrades().await;
        });
        let mut request = request(Method::POST, &format!("/exec/{exec}/start"), Some(body))?;
        let headers = request.headers_mut();
        headers.insert(header::HOST, header::HeaderValue::from_static("hoist"));
        headers.insert(header::CONNECTION, header::HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, header::HeaderValue::from_static("tcp"));
        let answer = sender.send_request(request).await.map_err(lost)?;
        if answer.status() != axum::http::StatusCode::SWITCHING_PROTOCOLS {
            return Err(ApiError::unavailable(format!("the terminal cannot be opened: {}", answer.status())));
        }
        Ok(TokioIo::new(hyper::upgrade::on(answer).await.map_err(lost)?))
    }
}

fn request(method: Method, path: &str, body: Option<&Value>) -> Result<Request<Body>, ApiError> {
    let invalid = |error: axum::http::Error| ApiError::bad_request(format!("invalid request: {error}"));
    let request = Request::builder().method(method).uri(path);
    let Some(body) = body else { return request.body(Body::empty()).map_err(invalid) };
    let bytes = body.to_string();
    let request = request.header(header::CONTENT_TYPE, "application/json").header(header::CONTENT_LENGTH, bytes.len());
    request.body(Body::from(bytes)).map_err(invalid)
}

async fn read(answer: Response) -> Result<Bytes, ApiError> {
    let broken = |error: axum::Error| ApiError::unavailable(format!("the response was interrupted: {error}"));
    axum::body::to_bytes(answer.into_body(), MAX_RESPONSE_BYTES).await.map_err(broken)
}
