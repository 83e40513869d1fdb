//! The access log of the proxies.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// One request. It has no query, no referrer and no user, because credentials end up in all of these.
///
/// The proxy writes it with borrowed texts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEntry<Text = String> {
    /// When the response has ended.
    pub time: Timestamp,
    /// The client's address.
    pub client: Text,
    pub method: Text,
    /// In lower case, and without a port.
    pub host: Text,
    pub path: Text,
    /// 499 if the client has left before the response.
    pub status: u16,
    /// The size of the response's body, before compression.
    pub bytes: u64,
    pub micros: u64,
    /// Empty if no route has taken the request.
    pub service: Text,
    /// Empty if the proxy has answered by itself.
    pub task: Text,
    pub user_agent: Text,
}
