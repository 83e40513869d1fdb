//! Versions of the API: `/v1.41/containers/json` is `/containers/json` as in version 1.41.

use axum::{
    extract::FromRequestParts,
    http::{Request, Uri, request::Parts},
};

pub use hoist_docker::ApiVersion;
use hoist_engine::OciRuntimes;

use super::error::ApiError;

/// Whether the path contains a version. Docker's clients always send one; handwritten requests rarely do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IsVersioned(pub bool);

impl IsVersioned {
    /// Returns a runtime's name as these clients know it: Docker's default runtime is `runc`. Clients send the name back
    /// to recreate a container, so it is not used where it would select the real runc.
    pub fn runtime<'a>(self, name: &'a str, runtimes: &OciRuntimes) -> &'a str {
        if self.0 && name == "hoist" && !runtimes.list().contains_key("runc") { "runc" } else { name }
    }
}

impl<S: Sync> FromRequestParts<S> for IsVersioned {
    type Rejection = std::convert::Infallible;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Ok(Self(parts.extensions.get::<ApiVersion>().is_some()))
    }
}

/// Removes the version from the path and stores it in the request.
pub fn strip<B>(request: &mut Request<B>) -> Result<(), ApiError> {
    let path = request.uri().path();
    let Some((version, rest)) = split(path) else {
        return Ok(());
    };
    let version = check(version)?;
    let target = match request.uri().query() {
        Some(query) => format!("{rest}?{query}"),
        None => rest.to_owned(),
    };
    *request.uri_mut() = target.parse::<Uri>().map_err(|err| ApiError::bad_request(format!("invalid path: {err}")))?;
    request.extensions_mut().insert(version);
    Ok(())
}

/// Splits `/v1.41/x` into `1.41` and `/x`.
fn split(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix("/v")?;
    let (version, _) = rest.split_once('/')?;
    let digits = version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (digits && version.contains('.')).then(|| (version, &rest[version.len()..]))
}

fn check(text: &str) -> Result<ApiVersion, ApiError> {
    let version: ApiVersion =
        text.parse().map_err(|()| ApiError::bad_request(format!("invalid API version {text:?}")))?;
    if version < ApiVersion::OLDEST {
        return Err(ApiError::bad_request(format!(
            "client version {version} is too old. Minimum supported API version is {}, please upgrade your client to a newer version",
            ApiVersion::OLDEST
        )));
    }
    if version > ApiVersion::NEWEST {
        return Err(ApiError::bad_request(format!(
            "client version {version} is too new. Maximum supported API version is {}",
            ApiVersion::NEWEST
        )));
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(uri: &str) -> Result<(String, Option<ApiVersion>), ApiError> {
        let mut request = Request::builder().uri(uri).body(()).unwrap();
        strip(&mut request)?;
        Ok((request.uri().to_string(), request.extensions().get().copied()))
    }

    #[test]
    fn version_prefix_is_stripped() {
        assert_eq!(stripped("/v1.41/info?x=1").unwrap(), ("/info?x=1".into(), Some(ApiVersion(1, 41))));
        assert_eq!(stripped("/info").unwrap(), ("/info".into(), None));
        assert_eq!(stripped("/volumes/v1.2").unwrap(), ("/volumes/v1.2".into(), None));
        assert_eq!(stripped("/version").unwrap().0, "/version");
    }

    #[test]
    fn unsupported_api_versions_are_rejected() {
        assert!(stripped("/v1.23/info").unwrap_err().message.contains("too old"));
        assert!(stripped("/v1.99/info").unwrap_err().message.contains("too new"));
        assert!(stripped("/v1..2/info").is_err());
        assert!(stripped("/v1.99999999/info").is_err());
    }
}
