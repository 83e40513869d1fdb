//! `dashboard` in `daemon.json`: the ports that open with the daemon.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

use axum::http::Uri;
use hoist_proto::spec::Route;
use serde::{Deserialize, Serialize};

use crate::listeners::ReverseProxy;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DashboardSettings {
    /// The port on 127.0.0.1, for sign-in links.
    pub port: Option<u16>,
    /// The address for passwords. It needs either `cert` and `key`, or `url`, or `route`.
    pub address: Option<SocketAddr>,
    pub cert: Option<String>,
    pub key: Option<String>,
    /// Where browsers reach a reverse proxy.
    pub url: Option<String>,
    /// A host name for Hoist's own proxy.
    pub route: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum DashboardSettingsError {
    #[error("address needs exactly one of: cert with key, url, or route; and these need an address")]
    Combination,
    #[error("url must be https://HOST or https://HOST:PORT")]
    Url,
    #[error("route must be a host name, and address must then be 127.0.0.1:PORT")]
    Route,
}

impl DashboardSettings {
    /// Checks the settings, and returns the routes that Hoist's proxy is to serve for the dashboard.
    ///
    /// # Errors
    /// Returns the first mistake.
    pub fn routes(&self) -> Result<Vec<Route>, DashboardSettingsError> {
        let ways = [&self.cert, &self.url, &self.route].into_iter().flatten().count();
        if ways != usize::from(self.address.is_some()) || self.cert.is_some() != self.key.is_some() {
            return Err(DashboardSettingsError::Combination);
        }
        let is_origin =
            |uri: Uri| uri.scheme_str() == Some("https") && uri.path_and_query().is_none_or(|rest| rest == "/");
        if self.url.as_ref().is_some_and(|url| !url.parse().is_ok_and(is_origin)) {
            return Err(DashboardSettingsError::Url);
        }
        let Some((host, address)) = self.route.as_ref().zip(self.address) else { return Ok(Vec::new()) };
        let label = BTreeMap::from([(Route::LABEL.to_owned(), format!("{host}:{}", address.port()))]);
        Route::of_labels(&label)
            .ok()
            .filter(|_| address.ip() == Ipv4Addr::LOCALHOST)
            .ok_or(DashboardSettingsError::Route)
    }

    pub(crate) fn proxy(&self) -> Option<ReverseProxy> {
        // Browsers send origins in lower case, and without the default port.
        let origin = self.url.as_ref().map(|url| url.trim_end_matches('/').trim_end_matches(":443").to_lowercase());
        self.cert.is_none().then_some(ReverseProxy { origin })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_never_accepted_without_tls_somewhere() {
        let is_valid = |text: &str| serde_json::from_str::<DashboardSettings>(text).unwrap().routes().is_ok();
        assert!(
            is_valid(r#"{"port": 9000}"#) && is_valid(r#"{"address": "[::]:80", "url": "https://a.example:8443/"}"#)
        );
        for text in [
            r#"{"address": "0.0.0.0:80"}"#,
            r#"{"address": "0.0.0.0:80", "url": "http://a.example"}"#,
            r#"{"address": "0.0.0.0:80", "url": "https://a.example/hoist"}"#,
            r#"{"address": "0.0.0.0:80", "route": "a.example"}"#,
            r#"{"address": "0.0.0.0:80", "cert": "/cert.pem"}"#,
            r#"{"route": "a.example"}"#,
        ] {
            assert!(!is_valid(text), "{text}");
        }
    }
}
