use std::{convert::Infallible, fmt, str::FromStr};

use axum::{extract::FromRequestParts, http::request::Parts};

/// The version for tools that require a minimum version of Docker: the release whose API and command line Hoist
/// implements, with Hoist's own version as build metadata.
pub const DOCKER_VERSION: &str = concat!("29.8.0+hoist.", env!("CARGO_PKG_VERSION"));

/// The same for Docker Compose.
pub const COMPOSE_VERSION: &str = concat!("5.5.1+hoist.", env!("CARGO_PKG_VERSION"));

/// The same for Buildx.
pub const BUILDX_VERSION: &str = concat!("0.29.1+hoist.", env!("CARGO_PKG_VERSION"));

/// A version of the Docker Engine API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion(pub u16, pub u16);

impl ApiVersion {
    /// The oldest supported version.
    pub const OLDEST: Self = Self(1, 24);
    /// The newest supported version, which also applies to paths without a version.
    pub const NEWEST: Self = Self(1, 57);
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

impl FromStr for ApiVersion {
    type Err = ();
    fn from_str(text: &str) -> Result<Self, ()> {
        let (major, minor) = text.split_once('.').ok_or(())?;
        Ok(Self(major.parse().map_err(drop)?, minor.parse().map_err(drop)?))
    }
}

impl<S: Sync> FromRequestParts<S> for ApiVersion {
    type Rejection = Infallible;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Self::Rejection> {
        Ok(parts.extensions.get().copied().unwrap_or(Self::NEWEST))
    }
}
