//! The dashboard, which exists only in Hoist's own API.

use serde::{Deserialize, Serialize};

/// The body of `POST /hoist/v1/dashboard`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DashboardOpenRequest {
    /// The port of 127.0.0.1 to listen on; `None` selects the dashboard's current port, or else any free one.
    pub port: Option<u16>,
    /// `ADDRESS:PORT` for other machines, with TLS and passwords.
    pub address: Option<String>,
    /// Paths of the certificate and its key, for that address.
    pub certificate: String,
    pub key: String,
}

/// The response to `POST /hoist/v1/dashboard`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DashboardOpenResponse {
    /// For this machine, an address that signs in one browser once, and expires soon. For other machines, the page that
    /// asks for a password.
    #[serde(rename = "URL")]
    pub url: String,
    pub port: u16,
}

/// A user who signs in with a password from another machine.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DashboardUser {
    pub name: String,
    /// The user's role: `look` or `act`.
    pub role: String,
    /// The password, which is only present in requests.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
}

// Requests are logged; passwords must not be.
impl std::fmt::Debug for DashboardUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("User").field("name", &self.name).field("role", &self.role).finish_non_exhaustive()
    }
}
