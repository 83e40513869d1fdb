//! Who may do what with which project: the file of `hoist access rules`.

use std::{collections::BTreeMap, fmt, path::Path, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::route_host;

/// The most entries under `projects`.
const MAX_PROJECT_RULES: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AccessRules {
    /// `HOST:PORT`, at which clients with tokens reach the managers. Each of those opens the port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// Whether the endpoint is also a registry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub registry: bool,
    /// Users, and Unix groups as `@NAME`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub admins: Vec<String>,
    /// By a project's name, in which `*` stands for any text.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<String, ProjectRule>,
}

/// Who has which role in some projects, and what those who deploy may ask for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectRule {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub view: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deploy: Vec<String>,
    /// Users without root who may run jobs and sessions with the project's images, besides those who deploy it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub run_images: Vec<String>,
    /// The hosts of routes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Published ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortRange>,
    /// Paths of the nodes, with all below them; `PATH:ro` only for reading.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub capabilities: Vec<String>,
    /// The names of objects that are not the project's own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<String>,
    /// How many GPUs all containers of a project may have together.
    #[serde(skip_serializing_if = "is_zero")]
    pub gpus: u32,
    /// How many more its services may get from the queue, which charges them to the user who deploys.
    #[serde(skip_serializing_if = "is_zero")]
    pub queued_gpus: u32,
    /// Lifts all limits, which equals root on every node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub trusted: bool,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// What a user may do in a project. The higher role includes the lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProjectRole {
    View,
    Deploy,
}

impl fmt::Display for ProjectRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::View => "view",
            Self::Deploy => "deploy",
        })
    }
}

/// A port, or `FIRST-LAST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRange {
    pub first: u16,
    pub last: u16,
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last { self.first.fmt(f) } else { write!(f, "{}-{}", self.first, self.last) }
    }
}

impl FromStr for PortRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first), Ok(last)) if 0 < first && first <= last => Ok(Self { first, last }),
            _ => Err(format!("invalid port {text}: expected a number from 1 to 65535, or a range such as 8000-8099")),
        }
    }
}

impl Serialize for PortRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.first == self.last { serializer.serialize_u16(self.first) } else { serializer.collect_str(self) }
    }
}

impl<'de> Deserialize<'de> for PortRange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        value.as_str().map_or_else(|| value.to_string(), str::to_owned).parse().map_err(D::Error::custom)
    }
}

/// Returns whether a name fits a pattern, in which each `*` stands for any text.
pub fn name_fits(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(start).and_then(|name| name.strip_suffix(end));

    between.is_some_and(|between| {
        middle.split('*').try_fold(between, |left, part| Some(left.split_once(part)?.1)).is_some()
    })
}

/// Returns whether a text can be the name of a user.
pub fn is_user_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
    (1..=64).contains(&name.len()) && !name.starts_with(['@', '-']) && name.chars().all(is_plain)
}

impl AccessRules {
    /// Returns the host and the port of the endpoint. An IPv6 address loses its brackets.
    pub fn endpoint_address(&self) -> Option<(&str, u16)> {
        let (host, port) = self.endpoint.as_deref()?.rsplit_once(':')?;
        Some((host.trim_start_matches('[').trim_end_matches(']'), port.parse().ok()?))
    }

    /// Returns what the names of the registry's images begin with, if there is one.
    pub fn registry_domain(&self) -> Option<&str> {
        self.endpoint.as_deref().filter(|_| self.registry)
    }

    /// Returns all users and groups that the rules name.
    pub fn members(&self) -> impl Iterator<Item = &String> {
        let of_projects =
            self.projects.values().flat_map(|rule| rule.view.iter().chain(&rule.deploy).chain(&rule.run_images));
        self.admins.iter().chain(of_projects)
    }

    /// Returns what is wrong with the rules, a line for each mistake.
    pub fn mistakes(&self) -> Vec<String> {
        let mut mistakes = Vec::from_iter(self.endpoint_mistake());
        if self.projects.len() > MAX_PROJECT_RULES {
            mistakes.push(format!("projects has more than {MAX_PROJECT_RULES} entries: join some with *"));
        }

        let is_member = |name: &&String| match name.strip_prefix('@') {
            Some(group) => !group.is_empty() && !group.contains(char::is_control),
            None => is_user_name(name),
        };
        for name in self.members().filter(|name| !is_member(name)) {
            mistakes.push(format!("invalid user {name:?}: expected letters, digits and . _ - @, or a group as @NAME"));
        }

        for (pattern, rule) in &self.projects {
            let is_plain =
                |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "-_*".contains(letter);
            if pattern.is_empty() || !pattern.chars().all(is_plain) {
                mistakes.push(format!("invalid project {pattern:?}: expected lower-case letters, digits, -, _ and *"));
            }
            mistakes.extend(rule.mistakes().map(|mistake| format!("projects.{pattern}: {mistake}")));
        }
        mistakes
    }

    fn endpoint_mistake(&self) -> Option<String> {
        let Some(endpoint) = &self.endpoint else {
            return self
                .registry
                .then(|| "registry: true needs an endpoint, such as hoist.example.com:2378".to_owned());
        };

        let is_host = |host: &str| !host.contains('*') && route_host(host).as_deref() == Some(host);
        let is_valid = self.endpoint_address().is_some_and(|(host, port)| {
            let is_socket = endpoint.parse::<std::net::SocketAddr>().is_ok();
            port > 0 && (is_socket || is_host(host) && *endpoint == format!("{host}:{port}"))
        });
        (!is_valid).then(|| {
            format!("invalid endpoint {endpoint:?}: expected HOST:PORT in lower case, such as hoist.example.com:2378")
        })
    }
}

impl ProjectRule {
    /// Returns the paths of `mounts`, each with whether it may be written.
    pub fn mountable(&self) -> impl Iterator<Item = (&str, bool)> {
        self.mounts.iter().map(|entry| entry.strip_suffix(":ro").map_or((entry.as_str(), true), |path| (path, false)))
    }

    /// Returns whether a path of the nodes is one of `mounts` or below one, as far as its text shows.
    pub fn allows_mount(&self, path: &str, is_written: bool) -> bool {
        let is_below = |(root, may_write)| Path::new(path).starts_with(root) && (may_write || !is_written);
        is_plain_path(path) && self.mountable().any(is_below)
    }

    pub fn lists_external(&self, name: &str) -> bool {
        self.external.iter().any(|pattern| name_fits(pattern, name))
    }

    /// Adds what another entry allows.
    pub(super) fn widen(&mut self, other: &Self) {
        self.hosts.extend_from_slice(&other.hosts);
        self.ports.extend_from_slice(&other.ports);
        self.mounts.extend_from_slice(&other.mounts);
        self.capabilities.extend_from_slice(&other.capabilities);
        self.external.extend_from_slice(&other.external);
        self.gpus = self.gpus.max(other.gpus);
        self.queued_gpus = self.queued_gpus.max(other.queued_gpus);
        self.trusted |= other.trusted;
    }

    fn mistakes(&self) -> impl Iterator<Item = String> {
        let hosts = self.hosts.iter().filter(|host| {
            let example = host.replace('*', "x");
            route_host(&example).as_ref() != Some(&example)
        });
        let hosts = hosts.map(|host| {
            format!("invalid host {host:?}: expected a name in lower case, such as shop.example.com or *.example.com")
        });

        let paths = self.mountable().filter(|(path, _)| !is_plain_path(path) || path.contains(['*', ':']));
        hosts.chain(paths.map(|(path, _)| format!("invalid mount {path:?}: expected an absolute path, or PATH:ro")))
    }
}

/// Returns whether a path is absolute, and has neither `..` nor a template.
fn is_plain_path(path: &str) -> bool {
    path.starts_with('/') && !path.contains("{{") && path.split('/').all(|part| part != "..")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, name) in [("shop", "shop"), ("pr-*", "pr-"), ("*", "x"), ("a*b*c", "a-b-b-c"), ("*.x", "a.b.x")] {
            assert!(name_fits(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("shop", "shop_a"), ("pr-*", "xpr-1"), ("a*a", "a"), ("a*b*c", "ac"), ("*.x", "ax")] {
            assert!(!name_fits(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn a_mount_must_be_below_a_listed_path() {
        let rule = ProjectRule { mounts: vec!["/srv/shop".into(), "/data:ro".into()], ..ProjectRule::default() };

        assert!(rule.allows_mount("/srv/shop/a", true) && rule.allows_mount("/data", false));
        for path in ["/srv/shop2", "/srv/shop/../..", "/srv", "/srv/shop/{{.Node.ID}}", "srv/shop", "/data/a"] {
            assert!(!rule.allows_mount(path, true), "{path}");
        }
    }

    #[test]
    fn mistakes_name_the_value_and_what_is_expected() {
        let mistakes = |rules| match serde_json::from_value::<AccessRules>(rules) {
            Ok(rules) => rules.mistakes().join("\n"),
            Err(error) => error.to_string(),
        };

        let valid = json!({"ports": [80, "8000-8099"], "hosts": ["*.example.com"], "deploy": ["@web", "ci"]});
        assert_eq!(mistakes(json!({"endpoint": "[::1]:2378", "projects": {"pr-*": valid}})), "");
        for (rules, expected) in [
            (json!({"endpoint": "hoist.example.com"}), "invalid endpoint"),
            (json!({"endpoint": "https://hoist:2378"}), "invalid endpoint"),
            (json!({"registry": true}), "needs an endpoint"),
            (json!({"admins": ["*"]}), "invalid user"),
            (json!({"projects": {"Shop": {}}}), "invalid project"),
            (json!({"projects": {"shop": {"ports": [70000]}}}), "invalid port 70000"),
            (json!({"projects": {"shop": {"mounts": ["srv"]}}}), "projects.shop: invalid mount"),
            (json!({"projects": {"shop": {"deploys": []}}}), "unknown field"),
        ] {
            assert!(mistakes(rules).contains(expected), "{expected}");
        }
    }
}
