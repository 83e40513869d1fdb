//! What a route may ask of the proxy besides passing requests on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Header fields by their names in lower case. `None` removes the field.
pub type HeaderChanges = BTreeMap<String, Option<String>>;

/// The key `headers` of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteHeaders {
    pub request: HeaderChanges,
    pub response: HeaderChanges,
}

impl RouteHeaders {
    pub fn is_empty(&self) -> bool {
        self.request.is_empty() && self.response.is_empty()
    }

    /// Returns whether a field, named in lower case, says how a message is framed. Only the proxy may set those.
    pub fn is_reserved(name: &str) -> bool {
        matches!(
            name,
            "connection"
                | "content-length"
                | "expect"
                | "keep-alive"
                | "te"
                | "trailer"
                | "transfer-encoding"
                | "upgrade"
        )
    }
}

/// The key `forward_auth` of a route: a service that is asked about each request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForwardAuth {
    /// The full name of a service with a route. It is asked at the port of its first one.
    pub service: String,
    /// With the query, if any.
    pub path: String,
    /// The fields of its answer that tasks get, in lower case; empty means [`Self::USUAL_HEADERS`].
    pub headers: Vec<String>,
    /// Where browsers are sent if it answers 401.
    pub sign_in: Option<String>,
}

impl ForwardAuth {
    /// The fields in which Authelia and oauth2-proxy name a user.
    pub const USUAL_HEADERS: [&str; 8] = [
        "remote-user",
        "remote-groups",
        "remote-email",
        "remote-name",
        "x-auth-request-user",
        "x-auth-request-groups",
        "x-auth-request-email",
        "x-auth-request-preferred-username",
    ];
}

/// The key `verify` of a route: how the certificates of tasks that speak TLS are checked.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskVerification {
    /// The id of a secret with the certificates of authorities, or the task's own one, in PEM.
    pub ca: String,
    /// The name that the certificate must have; `None` means the route's host.
    pub name: Option<String>,
}

/// An answer of the proxy for which a route can have its own page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorPage {
    Unauthorized,
    Forbidden,
    NotFound,
    TooLarge,
    BadGateway,
    Unavailable,
    /// Without it, [`Self::Unavailable`] is shown.
    Maintenance,
}

impl ErrorPage {
    pub const ALL: [Self; 7] = [
        Self::Unauthorized,
        Self::Forbidden,
        Self::NotFound,
        Self::TooLarge,
        Self::BadGateway,
        Self::Unavailable,
        Self::Maintenance,
    ];

    /// Returns the page's key in `error_pages`.
    pub fn key(self) -> &'static str {
        match self {
            Self::Unauthorized => "401",
            Self::Forbidden => "403",
            Self::NotFound => "404",
            Self::TooLarge => "413",
            Self::BadGateway => "502",
            Self::Unavailable => "503",
            Self::Maintenance => "maintenance",
        }
    }

    pub fn of_status(status: u16) -> Option<Self> {
        match status {
            401 => Some(Self::Unauthorized),
            403 => Some(Self::Forbidden),
            404 => Some(Self::NotFound),
            413 => Some(Self::TooLarge),
            502 => Some(Self::BadGateway),
            503 => Some(Self::Unavailable),
            _ => None,
        }
    }
}
