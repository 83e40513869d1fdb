//! The key `routes` of `daemon.json`.

use std::{net::IpAddr, ops::RangeInclusive, time::Duration};

use hoist_proto::spec::{IpNet, Route, route_host, route_path};
use hoist_toolbox::unit::{compose_duration, parse_bytes};
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::Value;

const IDLE_SECONDS: u64 = 30;
/// Longer than the balancers of clouds reuse a connection, which would otherwise send requests into a closing one.
const TRUSTED_IDLE_SECONDS: u64 = 15 * 60;
const VALID_IDLE_SECONDS: RangeInclusive<u64> = 1..=24 * 3600;
const MIN_LOG_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct ProxySettings {
    /// `None` means all addresses.
    pub address: Option<IpAddr>,
    pub http_port: u16,
    pub https_port: u16,
    /// The clients whose `X-Forwarded-*` headers are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// The peers that may name their client with the PROXY protocol. They are not thereby trusted proxies, as they pass
    /// on whatever headers a client sends.
    pub proxy_protocol: Vec<IpNet>,
    /// Answered with 200 for hosts that have no route, such as the machine's address.
    #[serde(deserialize_with = "health_path")]
    pub health_path: String,
    /// The host whose certificate clients get that name none.
    #[serde(deserialize_with = "default_host", skip_serializing_if = "Option::is_none")]
    pub default_host: Option<String>,
    #[serde(rename = "idle-timeout", deserialize_with = "idle_seconds", skip_serializing_if = "Option::is_none")]
    pub idle_seconds: Option<u64>,
    /// Of both files together, in bytes.
    #[serde(deserialize_with = "log_size")]
    pub access_log_size: u64,
    /// The routes to the daemon's dashboard on 127.0.0.1.
    #[serde(skip)]
    pub dashboard_routes: Vec<Route>,
}

impl Default for ProxySettings {
    fn default() -> Self {
        Self {
            address: None,
            http_port: 80,
            https_port: 443,
            trusted_proxies: Vec::new(),
            proxy_protocol: Vec::new(),
            health_path: "/healthz".to_owned(),
            default_host: None,
            idle_seconds: None,
            access_log_size: 64 << 20,
            dashboard_routes: Vec::new(),
        }
    }
}

impl ProxySettings {
    pub fn has_access_log(&self) -> bool {
        self.access_log_size > 0
    }

    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|network| network.contains(&address))
    }

    pub(crate) fn takes_proxy_protocol_from(&self, address: IpAddr) -> bool {
        self.proxy_protocol.iter().any(|network| network.contains(&address))
    }

    /// Returns how long a connection may be without a request whose header is complete.
    pub(crate) fn idle_timeout(&self, peer: IpAddr) -> Duration {
        let usual = if self.trusts(peer) { TRUSTED_IDLE_SECONDS } else { IDLE_SECONDS };
        Duration::from_secs(self.idle_seconds.unwrap_or(usual))
    }
}

fn read<'de, D: Deserializer<'de>, T>(from: D, expected: &str, parse: fn(&Value) -> Option<T>) -> Result<T, D::Error> {
    let value = Value::deserialize(from)?;
    parse(&value).ok_or_else(|| D::Error::custom(format!("invalid value {value}: expected {expected}")))
}

fn health_path<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    read(from, "a path such as /healthz", |value| {
        value.as_str().filter(|path| !path.is_empty() && route_path(path).is_some()).map(str::to_owned)
    })
}

fn default_host<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    read(from, "a host name such as shop.example.com", |value| route_host(value.as_str()?)).map(Some)
}

fn idle_seconds<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let seconds = read(from, "a duration from 1s to 24h", |value| {
        let seconds = value.as_u64().or_else(|| Some(compose_duration(value.as_str()?)?.as_secs()));
        seconds.filter(|seconds| VALID_IDLE_SECONDS.contains(seconds))
    });
    seconds.map(Some)
}

fn log_size<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    read(from, "a size of at least 1m, or 0 for no log", |value| {
        let bytes = value.as_u64().or_else(|| parse_bytes(value.as_str()?).ok());
        bytes.filter(|bytes| *bytes == 0 || *bytes >= MIN_LOG_BYTES)
    })
}

#[cfg(test)]
mod tests {
    use hoist_toolbox::json;

    use super::*;

    #[test]
    fn settings_reach_the_proxy_unchanged() {
        let text = r#"{"idle-timeout": "2m", "access-log-size": "1g", "health-path": "/", "default-host": "A.test"}"#;
        let settings: ProxySettings = json::from_str(text).unwrap();
        assert_eq!((settings.idle_seconds, settings.access_log_size), (Some(120), 1 << 30));

        for sent in [settings, ProxySettings::default()] {
            assert_eq!(json::from_str::<ProxySettings>(&serde_json::to_string(&sent).unwrap()).unwrap(), sent);
        }
    }

    #[test]
    fn a_bad_value_is_named_with_what_is_expected() {
        for (key, value, expected) in [
            ("idle-timeout", r#""soon""#, "from 1s to 24h"),
            ("idle-timeout", "0", "from 1s to 24h"),
            ("access-log-size", "100", "at least 1m"),
            ("health-path", r#""healthz""#, "such as /healthz"),
            ("default-host", r#""https://a""#, "a host name"),
            ("proxy-protocol", r#"["balancer"]"#, "address"),
        ] {
            let error = json::from_str::<ProxySettings>(&format!(r#"{{"{key}": {value}}}"#)).unwrap_err().to_string();
            assert!(error.contains(key) && error.contains(expected), "{error}");
        }
    }
}
