//! The JSON body of a request.

use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, Request},
    http::{HeaderMap, StatusCode, header},
};
use hoist_docker::json::parse_exact;
use serde::de::DeserializeOwned;

use super::error::ApiError;

pub use hoist_docker::json::parse;

/// The maximum size of a JSON body. A container's whole definition takes a few kilobytes.
const MAX_JSON_BODY_BYTES: usize = 16 << 20;

/// A JSON body. `null` is the same as absent, as Go's clients write empty lists and maps as `null`.
#[derive(Debug)]
pub struct JsonBody<T>(pub T);

/// A JSON body that may be absent. A body of another content type is an error.
#[derive(Debug)]
pub struct OptionalBody<T>(pub T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;
    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let typed = content_type(request.headers());
        let bytes = read(request.into_body()).await?;
        if bytes.is_empty() {
            return Err(ApiError::bad_request("invalid JSON: got EOF while reading request body"));
        }
        typed?;
        Ok(Self(parse(&bytes)?))
    }
}

impl<S: Sync, T: DeserializeOwned + Default> FromRequest<S> for OptionalBody<T> {
    type Rejection = ApiError;
    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        content_type(request.headers())?;
        let bytes = read(request.into_body()).await?;
        if bytes.is_empty() { Ok(Self(T::default())) } else { Ok(Self(parse(&bytes)?)) }
    }
}

/// A JSON body of Hoist's own API, in which `null` has a meaning: a compose project's `networks: {default: null}` joins
/// the network, and a variable that is `null` is unset.
#[derive(Debug)]
pub struct NullPreservingBody<T>(pub T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for NullPreservingBody<T> {
    type Rejection = ApiError;
    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        content_type(request.headers())?;
        Ok(Self(parse_exact(&read(request.into_body()).await?)?))
    }
}

/// Reads a body that carries JSON.
///
/// # Errors
/// 413 if the body is too large.
pub async fn read(body: Body) -> Result<Bytes, ApiError> {
    axum::body::to_bytes(body, MAX_JSON_BODY_BYTES).await.map_err(|err| {
        if std::error::Error::source(&err).is_some_and(|cause| cause.is::<http_body_util::LengthLimitError>()) {
            let message = format!("the request body is too large: the limit is {} MiB", MAX_JSON_BODY_BYTES >> 20);
            return ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message);
        }
        ApiError::bad_request(format!("cannot read the request body: {err}"))
    })
}

/// Checks that a body's content type is JSON, if it has one.
///
/// # Errors
/// 400, with Docker's message.
pub fn content_type(headers: &HeaderMap) -> Result<(), ApiError> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(()) };
    let text = value.to_str().unwrap_or_default();
    let kind = text.split(';').next().unwrap_or_default().trim();
    if kind.is_empty() || kind.eq_ignore_ascii_case("application/json") {
        Ok(())
    } else {
        Err(ApiError::bad_request(format!("unsupported Content-Type header ({text}): must be 'application/json'")))
    }
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use super::*;

    #[tokio::test]
    async fn oversized_body_error_states_the_limit() {
        let refused = read(Body::from(vec![b' '; MAX_JSON_BODY_BYTES + 1])).await.unwrap_err();
        assert_eq!(refused.status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(refused.message.contains("the limit is 16 MiB"), "{}", refused.message);
    }
}
