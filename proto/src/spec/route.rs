//! Routes: the host names and paths at which the proxy of every node serves a service.

use std::collections::BTreeMap;
use std::time::Duration;

pub use ipnet::IpNet;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ErrorPage, ForwardAuth, InvalidLabel, RouteHeaders, ServiceSpec, TaskVerification};

const MAX_HOST_BYTES: usize = 253;
const MAX_HOST_LABEL_BYTES: usize = 63;

/// One entry of `x-hoist-route`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// In lower case. A leading `*.` stands for one label.
    pub host: String,
    /// A prefix of whole segments, without a trailing slash; empty for all paths.
    pub path: String,
    pub port: u16,
    pub protocol: RouteProtocol,
    /// Whether `path` is removed from requests.
    pub strip: bool,
    /// Hosts that redirect to this one.
    pub redirect_from: Vec<String>,
    /// The networks of the clients that are admitted; empty admits all.
    pub allow: Vec<IpNet>,
    /// The id of a secret with users and passwords.
    pub basic_auth: Option<String>,
    /// Whether a cookie keeps a client with one task.
    pub sticky: bool,
    pub tls: RouteTls,
    /// How long a request waits for a task; `None` means [`Self::DEFAULT_WAIT`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<Duration>,
    /// Whether HTTP is redirected to HTTPS; `None` leaves that to the host's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub https_redirect: Option<bool>,
    #[serde(skip_serializing_if = "RouteHeaders::is_empty")]
    pub headers: RouteHeaders,
    /// The most bytes that the body of a request may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_body: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub compress: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forward_auth: Option<ForwardAuth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<TaskVerification>,
    /// The ids of configs with HTML.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub error_pages: BTreeMap<ErrorPage, String>,
}

/// How the proxy speaks to a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RouteProtocol {
    #[default]
    Http,
    /// HTTP/2 without TLS, which gRPC needs.
    H2c,
    Https,
    /// HTTP/2 with TLS.
    H2,
}

impl RouteProtocol {
    pub fn is_http2(self) -> bool {
        matches!(self, Self::H2c | Self::H2)
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Https | Self::H2)
    }
}

/// Where the certificate of a host comes from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RouteTls {
    /// From the ACME authority, once there is one.
    #[default]
    Auto,
    /// From the cluster's local authority.
    Local,
    Off,
    /// From the secret with this id, which has the chain and the key.
    Secret(String),
}

impl Route {
    /// The label that declares routes for clients that drop `x-` keys.
    pub const LABEL: &str = "hoist.route";
    pub const DEFAULT_WAIT: Duration = Duration::from_secs(30);

    /// Reads the routes of a label: `HOST[/PATH]:PORT` or `HOST:PORT[/PATH]`, separated by commas.
    ///
    /// # Errors
    /// Fails if an entry has another form.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Result<Vec<Self>, InvalidLabel> {
        let Some(value) = labels.get(Self::LABEL) else { return Ok(Vec::new()) };
        let routes = value.split(',').map(|text| Self::parse(text.trim()).filter(|route| route.port > 0));
        let invalid =
            || InvalidLabel { key: Self::LABEL, value: value.clone(), expected: "HOST:PORT or HOST:PORT/PATH" };
        routes.collect::<Option<_>>().ok_or_else(invalid)
    }

    /// Reads the short form of a route. Without a port, `port` is 0.
    pub fn parse(text: &str) -> Option<Self> {
        let (before, after) = text.split_once(':').unwrap_or((text, "0"));
        let split = |text: &'_ str| text.find('/').unwrap_or(text.len());
        let ((host, early_path), (port, late_path)) = (before.split_at(split(before)), after.split_at(split(after)));
        let path = route_path(&format!("{early_path}{late_path}"))?;
        Some(Self { host: route_host(host)?, path, port: port.parse().ok()?, ..Self::default() })
    }

    /// Returns the hosts that the route needs a certificate for, each with its source.
    pub fn hosts(&self) -> impl Iterator<Item = (&String, RouteTls)> {
        [&self.host].into_iter().chain(&self.redirect_from).map(|host| {
            let is_local = self.tls == RouteTls::Auto && host.rsplit('.').next() == Some("localhost");
            (host, if is_local { RouteTls::Local } else { self.tls.clone() })
        })
    }

    /// Returns whether clients have to send a password or a cookie.
    pub fn needs_credentials(&self) -> bool {
        self.basic_auth.is_some() || self.forward_auth.is_some()
    }

    /// Returns whether some clients are refused.
    pub fn is_protected(&self) -> bool {
        self.needs_credentials() || !self.allow.is_empty()
    }

    /// Returns the ids of the secrets that the route uses.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let certificate = if let RouteTls::Secret(id) = &self.tls { Some(id) } else { None };
        self.basic_auth.iter().chain(certificate).chain(self.verify.as_ref().map(|verify| &verify.ca))
    }

    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let certificate = if let RouteTls::Secret(id) = &mut self.tls { Some(id) } else { None };
        self.basic_auth.iter_mut().chain(certificate).chain(self.verify.as_mut().map(|verify| &mut verify.ca))
    }

    /// Changes the id of every secret and config that the route uses.
    pub fn change_files(&mut self, mut change: impl FnMut(&mut String)) {
        self.secrets_mut().for_each(&mut change);
        self.error_pages.values_mut().for_each(change);
    }
}

impl ServiceSpec {
    /// Returns the routes of `x-hoist-route`, of the service's labels and of its containers' labels.
    ///
    /// # Errors
    /// Fails if a label is invalid.
    pub fn all_routes(&self) -> Result<Vec<Route>, InvalidLabel> {
        let mut routes = self.routes.clone();
        for route in Route::of_labels(&self.labels)?.into_iter().chain(Route::of_labels(&self.task.container.labels)?) {
            if !routes.contains(&route) {
                routes.push(route);
            }
        }
        Ok(routes)
    }

    /// Returns the ids of the secrets and configs that the service's routes use.
    pub fn route_files(&self) -> impl Iterator<Item = &String> {
        self.routes.iter().flat_map(|route| route.secrets().chain(route.error_pages.values()))
    }
}

/// Checks and normalizes a host name.
pub fn route_host(text: &str) -> Option<String> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=MAX_HOST_LABEL_BYTES).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    (host.len() <= MAX_HOST_BYTES && host.strip_prefix("*.").unwrap_or(&host).split('.').all(is_label)).then_some(host)
}

/// Checks and normalizes the path of a route.
pub fn route_path(text: &str) -> Option<String> {
    let path = text.strip_suffix('/').unwrap_or(text);
    let is_segment = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~@+".contains(&byte))
    };
    (path.is_empty() || path.strip_prefix('/')?.split('/').all(is_segment)).then(|| path.to_owned())
}

/// Returns whether a password of `basic_auth` is a hash.
pub fn is_bcrypt(password: &str) -> bool {
    ["$2a$", "$2b$", "$2y$"].iter().any(|prefix| password.starts_with(prefix))
}

/// Reads the secret of `basic_auth`: lines of `USER:PASSWORD`, where the password may be a bcrypt hash.
///
/// # Errors
/// Describes the first line that has another form, without quoting it.
pub fn parse_passwords(text: &str) -> Result<BTreeMap<String, String>, String> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines());
    let user = |(number, line): (u32, &str)| match line.split_once(':') {
        Some((_, password)) if password.starts_with(['$', '{']) && !is_bcrypt(password) => {
            Err(format!("line {number} has an unsupported kind of hash; create it with htpasswd -B"))
        }
        Some((user, password)) if !password.is_empty() => Ok((user.to_owned(), password.to_owned())),
        _ => Err(format!("line {number} is not USER:PASSWORD")),
    };
    let users: BTreeMap<_, _> = lines
        .filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'))
        .map(user)
        .collect::<Result<_, _>>()?;
    if users.is_empty() { Err("it has no users".into()) } else { Ok(users) }
}

/// An entry of `GET /hoist/v1/routes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSummary {
    pub url: String,
    pub host: String,
    pub path: String,
    /// The name of the service or container.
    pub service: String,
    pub port: u16,
    pub ready_tasks: usize,
    pub is_asleep: bool,
    pub is_stopped: bool,
    pub in_maintenance: bool,
    /// `acme`, `local` or `secret`; empty without HTTPS.
    pub certificate: String,
    pub expires: Option<Timestamp>,
    /// Why the certificate is missing, or cannot be renewed.
    pub certificate_error: Option<String>,
    /// Why some nodes cannot serve the route.
    pub proxy_error: Option<String>,
    /// Why the last request to a task has failed, if that was recently.
    pub task_error: Option<String>,
    /// How many nodes serve the route as it is now.
    pub serving_nodes: usize,
}

impl RouteSummary {
    /// Returns the most important of the errors.
    pub fn error(&self) -> Option<&String> {
        [&self.proxy_error, &self.certificate_error, &self.task_error].into_iter().flatten().next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_short_form_has_a_host_and_may_have_a_port_and_a_path() {
        let parts = |text| Route::parse(text).map(|route| format!("{} {} {}", route.host, route.port, route.path));
        assert_eq!(parts("Shop.Example.com.").unwrap(), "shop.example.com 0 ");
        assert_eq!(parts("*.a.b:80/api/").unwrap(), "*.a.b 80 /api");
        assert_eq!(parts("a/api/v1:80").unwrap(), "a 80 /api/v1");
        for text in ["", "https://a", "a b", "a..b", "a.*.b", "-a", "a:99999", "a/../b", "a//b", "ä.example", "a/%2f"]
        {
            assert_eq!(parts(text), None, "{text}");
        }
    }

    #[test]
    fn passwords_are_plain_or_bcrypt() {
        assert_eq!(parse_passwords("\u{feff}# staff\r\nann:a:b\r\n\r\nbob:$2y$05$x\n").unwrap()["ann"], "a:b");
        for text in ["", "ann", "ann:", "ann:$apr1$x", "ann:{SHA}x"] {
            assert!(parse_passwords(text).is_err(), "{text}");
        }
    }
}
