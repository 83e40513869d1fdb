//! Converts every error to Docker's format: a status code and `{"message": …}`.

use axum::{
    Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use hoist_engine::{EngineError, ErrorKind};
use hoist_toolbox::chain;

use hoist_cluster::MemberError;

/// The error of a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    /// 400: the request is invalid, or uses an unsupported feature.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// 404: the object does not exist.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// 409: the object's state does not allow the operation.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// 500: an internal error.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// 501: a known request that is not supported.
    pub fn not_implemented(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message)
    }

    /// 503: the node cannot do this at present, for example because it is not part of a cluster.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// Uses a status chosen by the caller, and the whole chain of causes as the message.
    pub fn from_error(status: StatusCode, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(status, chain(error))
    }
}

impl From<hoist_docker::InvalidRequest> for ApiError {
    fn from(refusal: hoist_docker::InvalidRequest) -> Self {
        Self::bad_request(refusal.message)
    }
}

impl From<EngineError> for ApiError {
    fn from(error: EngineError) -> Self {
        let status = match error.kind() {
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Conflict => StatusCode::CONFLICT,
            ErrorKind::InvalidParameter => StatusCode::BAD_REQUEST,
            ErrorKind::NotModified => StatusCode::NOT_MODIFIED,
            ErrorKind::Forbidden => StatusCode::FORBIDDEN,
            ErrorKind::Unauthorized => StatusCode::UNAUTHORIZED,
            ErrorKind::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::System => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let mut message = engine_message(&error);
        // Docker's clients search the message for these words to determine the exit code.
        let words: Option<(&[&str], &str)> = match error.exit_code() {
            127 => Some((
                &["executable file not found", "no such file or directory"],
                "executable file not found in $PATH",
            )),
            126 => Some((&["permission denied", "not a directory"], "permission denied")),
            _ => None,
        };
        if let Some((known, added)) = words
            && !known.iter().any(|words| message.contains(words))
        {
            message = format!("{message}: {added}");
        }
        Self::new(status, message)
    }
}

/// Returns the message of an error, with the phrase of Docker's that clients and scripts search for.
pub(crate) fn engine_message(error: &EngineError) -> String {
    let mut message = docker_wording(error).unwrap_or_else(|| error.message());
    if CAPITALIZED_PHRASES.iter().any(|words| message.starts_with(words)) {
        message[..1].make_ascii_uppercase();
    }
    message
}

/// Phrases that only differ from Docker's in their first letter.
const CAPITALIZED_PHRASES: [&str; 7] = [
    "could not find the file",
    "invalid container name",
    "no such container",
    "no such exec instance",
    "no such image",
    "renaming a container with the same name",
    "restart policy cannot be updated",
];

/// Returns the message with Docker's phrase for errors that clients recognise by their text, to try another port or
/// subnet, or to ignore the error.
fn docker_wording(error: &EngineError) -> Option<String> {
    use hoist_network::Error as NetworkError;
    let EngineError::Network(error) = error else { return None };
    Some(match error {
        NetworkError::InUse { name, containers } => {
            format!("network {name} has active endpoints: it is in use by {}", containers.join(", "))
        }
        NetworkError::Overlap { .. } => format!("Pool overlaps with other one on this address space: {error}"),
        NetworkError::PortInUse { address, protocol, holder } => {
            format!(
                "Bind for {address} failed: port is already allocated: {protocol} address already in use by {holder}"
            )
        }
        _ => return None,
    })
}

impl From<MemberError> for ApiError {
    fn from(error: MemberError) -> Self {
        let status = match error {
            MemberError::Already
            | MemberError::NotPart
            | MemberError::NeedsForce(_)
            | MemberError::Locked
            | MemberError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
            MemberError::Invalid(_) | MemberError::Refused(_) | MemberError::WrongKey => StatusCode::BAD_REQUEST,
            MemberError::NotLocked => StatusCode::CONFLICT,
            MemberError::Control(error) => return error.into(),
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::from_error(status, &error)
    }
}

impl From<hoist_device::DeviceError> for ApiError {
    fn from(error: hoist_device::DeviceError) -> Self {
        match error {
            hoist_device::DeviceError::NoSuchDevice { .. } => Self::not_found(error.to_string()),
            other => EngineError::from(other).into(),
        }
    }
}

impl From<hoist_image::Error> for ApiError {
    fn from(error: hoist_image::Error) -> Self {
        EngineError::from(error).into()
    }
}

impl From<hoist_network::Error> for ApiError {
    fn from(error: hoist_network::Error) -> Self {
        EngineError::from(error).into()
    }
}

impl From<hoist_volume::Error> for ApiError {
    fn from(error: hoist_volume::Error) -> Self {
        EngineError::from(error).into()
    }
}

impl From<hoist_image::ReferenceError> for ApiError {
    fn from(error: hoist_image::ReferenceError) -> Self {
        use hoist_image::ReferenceError::{Algorithm, Identifier, Tag, TooLong};
        // Clients search for this phrase, with which the other messages already begin.
        Self::bad_request(match error {
            Identifier(_) | TooLong | Tag(_) | Algorithm => format!("invalid reference format: {error}"),
            _ => error.to_string(),
        })
    }
}

impl std::fmt::Display for ApiError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ApiError {}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        if self.status.is_server_error() {
            tracing::warn!(status = self.status.as_u16(), "{}", self.message);
        }
        if self.status == StatusCode::NOT_MODIFIED {
            // 304 has no body (RFC 9110, 15.4.5).
            return self.status.into_response();
        }
        (self.status, Json(serde_json::json!({ "message": self.message }))).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_cause_is_not_repeated_in_message() {
        #[derive(Debug, thiserror::Error)]
        #[error("opening /x")]
        struct WrappingError(#[source] std::io::Error);
        let err = WrappingError(std::io::Error::other("no such file"));
        assert_eq!(chain(&err), "opening /x: no such file");
        #[derive(Debug, thiserror::Error)]
        #[error("reading: {0}")]
        struct ErrorRepeatingSource(#[source] std::io::Error);
        assert_eq!(chain(&ErrorRepeatingSource(std::io::Error::other("gone"))), "reading: gone");
    }
}
