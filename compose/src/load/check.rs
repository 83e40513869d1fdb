//! Checks what the schema cannot express: references must exist, and keys must not contradict each other.

use std::{collections::BTreeSet, net::IpAddr};

use super::node::{Node, NodeEntries, SourceMark};
use super::report::LoadReport;
use crate::diagnostic::nearest;
use crate::model::{ByteSize, DependencySelection, Project, Service};

pub(super) fn check(tree: &Node, report: &mut LoadReport) {
    let empty = NodeEntries::new();
    let section = |name: &str| tree.get(name).and_then(Node::as_map).unwrap_or(&empty);
    let all = ProjectSections {
        services: section("services"),
        networks: section("networks"),
        volumes: section("volumes"),
        secrets: section("secrets"),
        configs: section("configs"),
        models: section("models"),
    };
    if all.services.is_empty() {
        report.warn(None, "the project has no services");
    }
    for (name, service) in all.services {
        report.set_service(Some(name));
        let mut checker = ServiceChecker { name, node: service, all: &all, report };
        checker.source();
        checker.references();
        checker.network_mode();
        checker.addresses();
        checker.mounts();
        checker.resources();
        checker.labels();
        checker.build_and_watch();
    }
    report.set_service(None);
    for (kind, resources) in
        [("network", all.networks), ("volume", all.volumes), ("secret", all.secrets), ("config", all.configs)]
    {
        for (name, resource) in resources {
            external(kind, name, resource, report);
        }
    }
    for (name, secret) in all.secrets {
        sources("secret", name, secret, &["file", "environment", "driver"], report);
    }
    for (name, config) in all.configs {
        sources("config", name, config, &["file", "environment", "content"], report);
    }
}

/// Returns the services that a command on these needs. Without names, the command is on those that the active
/// profiles enable.
pub(super) fn needed(tree: &Node, names: &[String], active_profiles: &[String]) -> BTreeSet<String> {
    let first = |text: &str| text.split(':').next().unwrap_or(text).to_owned();
    let texts = |node: Option<&Node>| -> Vec<String> {
        node.and_then(Node::as_seq).unwrap_or_default().iter().filter_map(Node::text).collect()
    };
    let mut needed = BTreeSet::new();
    let mut queue = names.to_vec();
    if names.is_empty() {
        let is_enabled = |node: &Node| {
            Service { profiles: texts(node.get("profiles")), ..Service::default() }.is_enabled(active_profiles)
        };
        let services = tree.get("services").and_then(Node::as_map).into_iter().flatten();
        queue.extend(services.filter(|(_, node)| is_enabled(node)).map(|(name, _)| name.clone()));
    }
    while let Some(name) = queue.pop() {
        let Some(service) = tree.at(["services", &name]) else { continue };
        if !needed.insert(name) {
            continue;
        }
        queue.extend(service.get("depends_on").and_then(Node::as_map).into_iter().flat_map(|map| map.keys().cloned()));
        queue.extend(
            texts(service.get("links")).iter().chain(&texts(service.get("volumes_from"))).map(|text| first(text)),
        );
        let contexts = service.at(["build", "additional_contexts"]).and_then(Node::as_map).into_iter().flatten();
        let modes = NAMESPACE_KEYS.iter().filter_map(|key| service.get(key));
        let others = contexts.map(|(_, place)| place).chain(modes).filter_map(Node::as_str);
        queue.extend(others.filter_map(|text| text.strip_prefix("service:")).map(str::to_owned));
    }
    needed
}

/// Removes everything from a service that other services do not need to know: only its existence and its profiles
/// remain.
pub(super) fn reduce(tree: &mut Node, service: &str) {
    let services = tree.as_map_mut().and_then(|map| map.get_mut("services")).and_then(Node::as_map_mut);
    if let Some(service) = services.and_then(|services| services.get_mut(service)).and_then(Node::as_map_mut) {
        service.retain(|key, _| key == "profiles");
    }
}

/// Checks that the dependencies have no cycle and are enabled; if names are given, only for those services.
pub(super) fn check_order(project: &Project, names: &[String], tree: &Node, report: &mut LoadReport) {
    let mark = |service: &str, dependency: &str| {
        let at = |path: [&str; 4]| tree.at(path).map(|node| node.key);
        at(["services", service, "depends_on", dependency])
            .or_else(|| tree.at(["services", service]).map(|node| node.key))
    };
    let mut fail = |at: Option<SourceMark>, message: String| match at {
        Some(mark) => report.error(mark, message),
        None => report.plain_error(message),
    };
    let chosen = project.clone().with_services(names, DependencySelection::WithDependencies);
    if let Err(cycle) = chosen.as_ref().unwrap_or(project).dependency_order() {
        let at = cycle.path.first().zip(cycle.path.get(1)).and_then(|(from, to)| mark(from, to));
        fail(at, cycle.to_string());
    }
    if let Err(error) = chosen {
        let at = match &error {
            crate::model::SelectError::Disabled { service, dependency, .. } => mark(service, dependency),
            _ => None,
        };
        fail(at, error.to_string());
    }
}

/// A memory limit below this many bytes most likely lacks its unit.
const MIN_PLAUSIBLE_MEMORY_BYTES: i64 = 1 << 16;

/// Keys whose value may name another service, to share its namespace.
const NAMESPACE_KEYS: [&str; 5] = ["network_mode", "ipc", "pid", "uts", "cgroup"];

struct ProjectSections<'a> {
    services: &'a NodeEntries,
    networks: &'a NodeEntries,
    volumes: &'a NodeEntries,
    secrets: &'a NodeEntries,
    configs: &'a NodeEntries,
    models: &'a NodeEntries,
}

struct ServiceChecker<'a> {
    name: &'a str,
    node: &'a Node,
    all: &'a ProjectSections<'a>,
    report: &'a mut LoadReport,
}

impl ServiceChecker<'_> {
    fn error(&mut self, mark: SourceMark, message: impl std::fmt::Display) {
        self.report.error(mark, format!("service \"{}\": {message}", self.name));
    }

    /// Reports an error that would only occur when the service is started.
    fn late_error(&mut self, mark: SourceMark, message: impl std::fmt::Display) {
        self.report.late_error(mark, format!("service \"{}\": {message}", self.name));
    }

    fn warn(&mut self, mark: SourceMark, message: impl std::fmt::Display) {
        self.report.warn(Some(mark), format!("service \"{}\": {message}", self.name));
    }

    fn defined(&mut self, kind: &str, name: &str, among: &NodeEntries, mark: SourceMark) {
        if !among.contains_key(name) {
            let hint = match nearest(name, among.keys().map(String::as_str)) {
                Some(near) => format!(", did you mean \"{near}\"?"),
                None => String::new(),
            };
            self.error(mark, format_args!("refers to the undefined {kind} \"{name}\"{hint}"));
        }
    }

    fn source(&mut self) {
        let has = |key: &str| self.node.get(key).is_some_and(|node| !node.is_null());
        if !has("image") && !has("build") && !has("provider") {
            self.error(self.node.key, "has neither \"image\" nor \"build\"");
        }
        if let Some(image) = self.node.get("image")
            && image.as_str() == Some("")
            && !has("build")
        {
            self.error(image.mark, "image: is empty");
        }
    }

    fn references(&mut self) {
        let all = self.all;
        let node = self.node;
        for (name, value) in node.get("networks").and_then(Node::as_map).into_iter().flatten() {
            if name != "default" {
                self.defined("network", name, all.networks, value.key);
            }
        }
        for (name, value) in node.get("depends_on").and_then(Node::as_map).into_iter().flatten() {
            // An optional dependency may be missing altogether.
            let required = value.get("required").and_then(Node::text).is_none_or(|text| text != "false");
            if name == self.name {
                self.error(value.key, "depends on itself");
            } else if required {
                self.defined("service", name, all.services, value.key);
            }
        }
        for (name, value) in node.get("models").and_then(Node::as_map).into_iter().flatten() {
            self.defined("model", name, all.models, value.key);
        }
        for (key, kind, among) in [("secrets", "secret", all.secrets), ("configs", "config", all.configs)] {
            self.sources_of(node.get(key), kind, among);
        }
        self.sources_of(node.get("build").and_then(|build| build.get("secrets")), "secret", all.secrets);
        if let Some(config) = node.at(["credential_spec", "config"]) {
            self.defined("config", config.as_str().unwrap_or_default(), all.configs, config.mark);
        }
        for link in node.get("links").and_then(Node::as_seq).unwrap_or_default() {
            let target = link.as_str().unwrap_or_default().split(':').next().unwrap_or_default();
            self.defined("service", target, all.services, link.mark);
        }
        for key in NAMESPACE_KEYS {
            if let Some(mode) = node.get(key)
                && let Some(target) = mode.as_str().and_then(|mode| mode.strip_prefix("service:"))
            {
                self.defined("service", target, all.services, mode.mark);
            }
        }
        for from in node.get("volumes_from").and_then(Node::as_seq).unwrap_or_default() {
            let text = from.as_str().unwrap_or_default();
            if !text.starts_with("container:") {
                self.defined("service", text.split(':').next().unwrap_or_default(), all.services, from.mark);
            }
        }
        for (_, context) in node.at(["build", "additional_contexts"]).and_then(Node::as_map).into_iter().flatten() {
            if let Some(target) = context.as_str().and_then(|context| context.strip_prefix("service:")) {
                self.defined("service", target, all.services, context.mark);
            }
        }
    }

    fn sources_of(&mut self, mounts: Option<&Node>, kind: &str, among: &NodeEntries) {
        for mount in mounts.and_then(Node::as_seq).unwrap_or_default() {
            match mount.get("source") {
                Some(source) => self.defined(kind, source.as_str().unwrap_or_default(), among, source.mark),
                None => self.error(mount.mark, format_args!("{kind}s: the key \"source\" is missing")),
            }
        }
    }

    fn network_mode(&mut self) {
        let Some(mode) = self.node.get("network_mode") else { return };
        if let Some(networks) = self.node.get("networks").filter(|n| n.as_map().is_some_and(|map| !map.is_empty())) {
            self.error(networks.key, "\"networks\" and \"network_mode\" cannot be combined");
        }
        if mode.as_str() == Some("host")
            && let Some(ports) = self.node.get("ports").filter(|p| p.as_seq().is_some_and(|items| !items.is_empty()))
        {
            self.warn(
                ports.key,
                "\"ports\" has no effect with \"network_mode: host\": the container uses the host's ports directly",
            );
        }
    }

    /// Checks that fixed addresses are in a subnet that the network declares.
    fn addresses(&mut self) {
        let all = self.all;
        for (name, network) in self.node.get("networks").and_then(Node::as_map).into_iter().flatten() {
            let Some(definition) = all.networks.get(name) else { continue };
            if definition.get("external").and_then(Node::text).is_some_and(|text| text == "true") {
                continue;
            }
            for key in ["ipv4_address", "ipv6_address"] {
                let Some(address) = network.get(key) else { continue };
                let Some(ip) = address.as_str().and_then(|text| text.parse::<IpAddr>().ok()) else { continue };
                let pools = definition.at(["ipam", "config"]).and_then(Node::as_seq).unwrap_or_default();
                let covered =
                    pools.iter().filter_map(|pool| pool.get("subnet")?.as_str()).any(|subnet| contains(subnet, ip));
                if !covered {
                    self.late_error(
                        address.mark,
                        format_args!(
                            "{key}: {ip} is not in any subnet of the network \"{name}\"; declare one under its \"ipam\""
                        ),
                    );
                }
            }
        }
    }

    fn mounts(&mut self) {
        let all = self.all;
        for mount in self.node.get("volumes").and_then(Node::as_seq).unwrap_or_default() {
            let kind = mount.get("type").and_then(Node::as_str).unwrap_or_default();
            let source = mount.get("source").and_then(|s| Some((s.as_str()?, s.mark))).filter(|(s, _)| !s.is_empty());
            match (kind, source) {
                ("volume", Some((source, mark))) => {
                    if source.contains('/') && !all.volumes.contains_key(source) {
                        self.error(
                            mark,
                            format_args!("\"{source}\" is not a valid volume name; a host path must begin with \".\", \"/\" or \"~\""),
                        );
                    } else {
                        self.defined("volume", source, all.volumes, mark);
                    }
                }
                ("bind" | "image" | "npipe" | "cluster", None) => {
                    self.error(mount.mark, format_args!("a mount of type {kind} needs a \"source\""));
                }
                ("tmpfs", Some((_, mark))) => self.error(mark, "a tmpfs cannot have a \"source\""),
                _ => {}
            }
            for options in ["bind", "volume", "tmpfs", "image"] {
                let Some(given) = mount.get(options).filter(|_| options != kind) else { continue };
                // `:z` requests an SELinux label, which volumes also support.
                let own = |key: &&String| !(kind == "volume" && *key == "selinux");
                if given.as_map().is_some_and(|map| map.keys().any(|key| own(&key))) {
                    self.warn(
                        given.key,
                        format_args!("the options \"{options}\" are ignored for a mount of type {kind}"),
                    );
                }
            }
            match mount.get("target").and_then(|t| Some((t.as_str()?, t.mark))) {
                Some((target, mark)) if !target.starts_with('/') => {
                    self.late_error(
                        mark,
                        format_args!("volumes: \"{target}\" is not an absolute path in the container"),
                    );
                }
                Some(_) => {}
                None => self.error(mount.mark, "a mount needs a \"target\""),
            }
        }
    }

    /// Checks that two keys with the same meaning have the same value.
    fn resources(&mut self) {
        let pairs = [
            ("scale", "deploy.replicas"),
            ("cpus", "deploy.resources.limits.cpus"),
            ("mem_limit", "deploy.resources.limits.memory"),
            ("pids_limit", "deploy.resources.limits.pids"),
            ("mem_reservation", "deploy.resources.reservations.memory"),
        ];
        for (short, long) in pairs {
            let (Some(a), Some(b)) = (self.node.get(short), self.node.at(long.split('.'))) else { continue };
            let number = |node: &Node| node.text().and_then(|text| text.parse::<f64>().ok());
            let is_unlimited = short != "scale" && number(a) == Some(0.0);
            if number(a) != number(b) && !is_unlimited {
                self.error(a.mark, format_args!("\"{short}\" and \"{long}\" are both given and differ"));
            }
        }
        let replicas = self.node.get("scale").or_else(|| self.node.at(["deploy", "replicas"]));
        if let (Some(name), Some(count)) = (self.node.get("container_name"), replicas.and_then(Node::text))
            && count.parse::<u64>().is_ok_and(|count| count > 1)
        {
            self.error(
                name.mark,
                format_args!("\"container_name\" allows a single container, but the number of containers is {count}"),
            );
        }
        let bytes = |key: &str| self.node.get(key).and_then(|n| n.text()?.parse::<ByteSize>().ok()).map(|b| b.0);
        let limits =
            ["mem_limit", "mem_reservation", "deploy.resources.limits.memory", "deploy.resources.reservations.memory"];
        for key in limits {
            let Some(node) = self.node.at(key.split('.')) else { continue };
            if let Some(ByteSize(few @ 1..MIN_PLAUSIBLE_MEMORY_BYTES)) = node.text().and_then(|text| text.parse().ok())
            {
                self.late_error(node.mark, format_args!("{key}: {few} means {few} bytes; did you mean {few}m?"));
            }
        }
        if let (Some(limit), Some(swap)) = (bytes("mem_limit"), bytes("memswap_limit"))
            && swap > 0
            && swap < limit
            && let Some(node) = self.node.get("memswap_limit")
        {
            self.error(
                node.mark,
                "\"memswap_limit\" is the total of memory and swap, so it cannot be less than \"mem_limit\"",
            );
        }
        let limits = [self.node.get("ulimits"), self.node.at(["build", "ulimits"])];
        for (name, limit) in limits.into_iter().flatten().flat_map(|node| node.as_map().into_iter().flatten()) {
            let bound = |key| limit.get(key).and_then(|node| node.text()?.parse::<i64>().ok());
            if let (Some(soft), Some(hard)) = (bound("soft"), bound("hard"))
                && hard >= 0
                && (soft < 0 || soft > hard)
            {
                self.error(
                    limit.mark,
                    format_args!("ulimits.{name}: the soft limit {soft} is above the hard limit {hard}"),
                );
            }
        }
        let requests = [self.node.get("gpus"), self.node.at(["deploy", "resources", "reservations", "devices"])];
        for request in requests.into_iter().flatten().flat_map(|node| node.as_seq().unwrap_or_default()) {
            if let (Some(count), Some(_)) = (request.get("count"), request.get("device_ids")) {
                self.error(count.key, "\"count\" and \"device_ids\" cannot be combined");
            }
        }
    }

    fn labels(&mut self) {
        for (key, value) in self.node.get("labels").and_then(Node::as_map).into_iter().flatten() {
            if key.starts_with("com.docker.compose.") {
                self.warn(value.key, format_args!("the label \"{key}\" is reserved for Compose, and may be replaced"));
            }
        }
    }

    fn build_and_watch(&mut self) {
        if let Some(build) = self.node.get("build") {
            if let (Some(inline), Some(_)) = (build.get("dockerfile_inline"), build.get("dockerfile")) {
                self.error(inline.key, "\"dockerfile\" and \"dockerfile_inline\" cannot be combined");
            }
            let platforms = build.get("platforms").and_then(Node::as_seq).unwrap_or_default();
            if let Some(platform) = self.node.get("platform")
                && !platforms.is_empty()
                && !platforms.contains(platform)
            {
                let text = platform.text().unwrap_or_default();
                self.error(platform.mark, format_args!("\"build.platforms\" does not contain the platform {text}"));
            }
        }
        for rule in self.node.at(["develop", "watch"]).and_then(Node::as_seq).unwrap_or_default() {
            let action = rule.get("action").and_then(Node::as_str).unwrap_or_default();
            if action.starts_with("sync") && rule.get("target").is_none() {
                self.error(rule.mark, format_args!("a watch rule with the action {action} needs a \"target\""));
            }
            if action == "sync+exec" && rule.get("exec").is_none() {
                self.warn(rule.mark, "a watch rule with the action sync+exec needs \"exec\"");
            }
            if action == "rebuild" && self.node.get("build").is_none() {
                self.warn(rule.mark, "a watch rule with the action rebuild needs \"build\"");
            }
        }
    }
}

fn contains(subnet: &str, ip: IpAddr) -> bool {
    let Some((base, length)) = subnet.split_once('/') else { return false };
    match (base.parse::<IpAddr>(), ip, length.parse::<u32>()) {
        (Ok(IpAddr::V4(base)), IpAddr::V4(ip), Ok(length)) if length <= 32 => {
            let mask = u32::MAX.checked_shl(32 - length).unwrap_or(0);
            u32::from(base) & mask == u32::from(ip) & mask
        }
        (Ok(IpAddr::V6(base)), IpAddr::V6(ip), Ok(length)) if length <= 128 => {
            let mask = u128::MAX.checked_shl(128 - length).unwrap_or(0);
            u128::from(base) & mask == u128::from(ip) & mask
        }
        _ => false,
    }
}

/// Reports settings of an external resource, of which only the name is used. Docker Compose refuses those of volumes.
fn external(kind: &str, name: &str, resource: &Node, report: &mut LoadReport) {
    if resource.get("external").and_then(Node::text).is_none_or(|text| text != "true") {
        return;
    }
    for (key, value) in resource.as_map().into_iter().flatten() {
        if matches!(key.as_str(), "external" | "name") || key.starts_with("x-") {
            continue;
        }

        match kind {
            "volume" => {
                report.error(value.key, format!("{kind} \"{name}\": is external, so \"{key}\" cannot be set here"))
            }
            _ => report.warn(Some(value.key), format!("{kind} \"{name}\": is external, so \"{key}\" is ignored")),
        }
    }
}

/// Checks that exactly one of the keys provides the content.
fn sources(kind: &str, name: &str, resource: &Node, keys: &[&str], report: &mut LoadReport) {
    if resource.get("external").and_then(Node::text).is_some_and(|text| text == "true") {
        return;
    }
    // The loader itself adds the value of the variable as content.
    let from_variable = resource.get("environment").is_some();
    let given: Vec<&&str> =
        keys.iter().filter(|key| resource.get(key).is_some() && !(from_variable && **key == "content")).collect();
    match given[..] {
        [_] => {}
        [] => {
            let list = keys.join("\", \"");
            report.error(resource.key, format!("{kind} \"{name}\": needs one of \"{list}\" or \"external: true\""));
        }
        [first, second, ..] => {
            let mark = resource.get(second).map_or(resource.key, |node| node.key);
            report.error(mark, format!("{kind} \"{name}\": \"{first}\" and \"{second}\" cannot be combined"));
        }
    }
}
