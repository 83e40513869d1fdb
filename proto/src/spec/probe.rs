//! Probes: checks that the engine makes over a container's network, so that the image needs no program for them.

use std::{fmt, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

/// The probes of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Probes {
    /// Decides the container's health, in place of a health check.
    pub ready: Option<Probe>,
    /// The container is restarted when this fails.
    pub live: Option<Probe>,
    /// The others begin once this has succeeded. The container is restarted if it never does.
    pub startup: Option<Probe>,
    /// The container is not healthy before it accepts connections there. Set by its node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<RouteTarget>,
}

impl Probes {
    /// Returns the probes that are set.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Probe> {
        [&mut self.ready, &mut self.live, &mut self.startup].into_iter().flatten()
    }
}

/// Where the proxies connect to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTarget {
    /// `None` for its address on one of the machine's own networks, which it only gets when it starts.
    pub address: Option<IpAddr>,
    pub port: u16,
}

/// A request that is repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub port: u16,
    pub method: ProbeMethod,
    /// The host name in the request; `None` means `localhost`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    pub interval: Duration,
    pub timeout: Duration,
    /// The number of consecutive failures at which the probe has failed.
    pub retries: u32,
    /// How long failures before the first success do not count.
    pub start_period: Duration,
}

/// What a probe asks, and what counts as success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeMethod {
    /// A `GET` whose status is from 200 to 399.
    Http { path: String },
    /// A connection that is accepted.
    Tcp,
    /// A call of `grpc.health.v1.Health/Check` that returns `SERVING`. An empty service is the whole server.
    Grpc { service: String },
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.method {
            ProbeMethod::Http { path } => write!(f, "GET {path} on port {}", self.port),
            ProbeMethod::Tcp => write!(f, "TCP port {}", self.port),
            ProbeMethod::Grpc { .. } => write!(f, "gRPC on port {}", self.port),
        }
    }
}

impl Probe {
    /// Returns the probe for the port of a route, which a container has five minutes to open.
    pub fn until_listening(port: u16) -> Self {
        let (interval, timeout) = (Duration::from_secs(5), Duration::from_secs(2));
        Self {
            port,
            method: ProbeMethod::Tcp,
            host: None,
            interval,
            timeout,
            retries: 60,
            start_period: Duration::ZERO,
        }
    }
}
