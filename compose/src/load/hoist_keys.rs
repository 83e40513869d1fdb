//! Checks Hoist's own keys, to which the specification's schema allows any value.

use super::node::Node;
use super::pattern::subject;
use super::report::LoadReport;
use crate::diagnostic::nearest;
use crate::model::hoist_keys::{
    self, AS_ME, BACKUP, CONTEXT, JOB, KeyError, MOVE, PROBE, QUEUE, ROUTE, SCALE, SEND, UPDATE,
};

const PREFIX: &str = "x-hoist";
const PROJECT_KEYS: [&str; 4] = [AS_ME, BACKUP, CONTEXT, SEND];
const SERVICE_KEYS: [&str; 9] = [AS_ME, BACKUP, JOB, PROBE, QUEUE, ROUTE, SCALE, SEND, UPDATE];

const VOLUME_KEYS: [&str; 2] = [BACKUP, MOVE];

pub(super) fn check(tree: &Node, report: &mut LoadReport) {
    // The top level is also where users define anchors, under any name.
    for (key, value) in own_keys(tree).filter(|(key, _)| !SERVICE_KEYS.contains(key) || PROJECT_KEYS.contains(key)) {
        let checked = match key {
            BACKUP if !hoist_keys::is_project_policy(&value.to_json()) => {
                report
                    .warn(Some(value.key), format!("{BACKUP} has no effect here without \"to\", the name of a target"));
                Ok(())
            }
            BACKUP => check_backup(&value.to_json()),
            CONTEXT => hoist_keys::context(&value.to_json()).map(drop),
            SEND => hoist_keys::send(&value.to_json()).map(drop),
            _ => Ok(()),
        };
        warn_if_unknown(key, value, &PROJECT_KEYS, report);
        report_error(tree, "", checked, report);
    }
    for (name, service) in entries(tree.get("services")) {
        report.set_service(Some(name));
        for (key, value) in own_keys(service) {
            warn_if_unknown(key, value, &SERVICE_KEYS, report);
            let owner = format!("{}: ", subject(["services", name]));
            report_error(service, &owner, check_service_key(tree, service, key, value), report);
        }
        for (key, value) in service.get("deploy").into_iter().flat_map(own_keys) {
            warn_if_unknown(key, value, &[], report);
        }
    }
    report.set_service(None);
    for (name, volume) in entries(tree.get("volumes")) {
        own_keys(volume).for_each(|(key, value)| warn_if_unknown(key, value, &VOLUME_KEYS, report));
        let [moves, backup] = [MOVE, BACKUP].map(|key| volume.get(key).map(Node::to_json));
        let checked = hoist_keys::volume_labels(Default::default(), moves.as_ref(), backup.as_ref()).map(drop);
        report_error(volume, &format!("{}: ", subject(["volumes", name])), checked, report);
    }
    let services_and_volumes = entries(tree.get("services")).chain(entries(tree.get("volumes")));
    for owner in services_and_volumes.map(|(_, owner)| owner).chain([tree]) {
        warn_if_dumped_service_is_unknown(tree, owner, report);
    }

    let resources = ["networks", "secrets", "configs"].map(|section| entries(tree.get(section)));
    for (key, value) in resources.into_iter().flatten().flat_map(|(_, resource)| own_keys(resource)) {
        warn_if_unknown(key, value, &[], report);
    }
}

fn check_service_key(tree: &Node, service: &Node, key: &str, value: &Node) -> Result<(), KeyError> {
    let value = value.to_json();
    let is_replicated = service.at(["deploy", "mode"]).and_then(Node::as_str).is_none_or(|mode| mode == "replicated");
    match key {
        BACKUP => check_backup(&value),
        PROBE => hoist_keys::probes(&value).map(drop),
        QUEUE => {
            hoist_keys::queue(&value)?;
            let order = |config| service.at(["deploy", config, "order"]).and_then(Node::as_str);
            let message = if !is_replicated {
                "only a replicated service can be in the queue"
            } else if ["update_config", "rollback_config"].map(order).contains(&Some("start-first")) {
                "the order start-first is not supported: a new container takes over the old one's devices"
            } else {
                return Ok(());
            };
            Err(KeyError { path: vec![QUEUE.to_owned()], message: message.to_owned() })
        }
        ROUTE => check_routes(tree, &value),
        SEND => hoist_keys::send(&value).map(drop),
        UPDATE => {
            let image = service.get("image").filter(|_| service.get("build").is_none());
            hoist_keys::follow(&value, image.and_then(Node::as_str)).map(drop)
        }
        SCALE => {
            hoist_keys::scaling(&value)?;
            if is_replicated && service.get("container_name").is_none() {
                return Ok(());
            }
            let message = "only a replicated service without container_name can be scaled".to_owned();
            Err(KeyError { path: vec![SCALE.to_owned()], message })
        }
        _ => Ok(()),
    }
}

fn check_routes(tree: &Node, routes: &serde_json::Value) -> Result<(), KeyError> {
    hoist_keys::routes(routes)?;

    for (kind, names) in [("secret", hoist_keys::route_secrets(routes)), ("config", hoist_keys::route_configs(routes))]
    {
        let section = format!("{kind}s");
        if let Some(unknown) = names.iter().find(|name| tree.at([section.as_str(), name.as_str()]).is_none()) {
            let message = format!("the {kind} {unknown:?} is not defined");
            return Err(KeyError { path: vec![ROUTE.to_owned()], message });
        }
    }
    Ok(())
}

fn check_backup(policy: &serde_json::Value) -> Result<(), KeyError> {
    hoist_keys::service_labels("", Default::default(), Some(policy), None).map(drop)
}

/// It is no error, because a service of another project may mount the volume.
fn warn_if_dumped_service_is_unknown(tree: &Node, owner: &Node, report: &mut LoadReport) {
    let Some(node) = owner.at([BACKUP, "dump", "service"]) else { return };
    let Some(wanted) = node.as_str() else { return };

    let names = || entries(tree.get("services")).map(|(name, _)| name);
    if names().any(|name| wanted == name || wanted.ends_with(&format!("_{name}"))) {
        return;
    }
    let hint = nearest(wanted, names()).map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
    report.warn(Some(node.key), format!("{BACKUP}: the project has no service {wanted:?} to make the dump{hint}"));
}

fn entries(node: Option<&Node>) -> impl Iterator<Item = (&str, &Node)> {
    node.and_then(Node::as_map).into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}

fn own_keys(node: &Node) -> impl Iterator<Item = (&str, &Node)> {
    entries(Some(node)).filter(|(key, _)| key.starts_with(PREFIX))
}

fn warn_if_unknown(key: &str, value: &Node, known: &[&str], report: &mut LoadReport) {
    if known.contains(&key) {
        return;
    }
    let all = || SERVICE_KEYS.into_iter().chain(PROJECT_KEYS).chain(VOLUME_KEYS);
    let hint = match nearest(key, all()) {
        Some(CONTEXT) if key == CONTEXT => "; it belongs at the top level".to_owned(),
        Some(MOVE) if key == MOVE => "; it belongs directly below a volume at the top level".to_owned(),
        Some(same) if same == key => "; it belongs directly below a service".to_owned(),
        Some(other) => format!("; did you mean {other:?}?"),
        None => String::new(),
    };
    report.warn(Some(value.key), format!("the key {key:?} is unknown here and has no effect{hint}"));
}

/// Reports a mistake at the innermost key of its path.
fn report_error(parent: &Node, owner: &str, checked: Result<(), KeyError>, report: &mut LoadReport) {
    let Err(error) = checked else { return };
    let node = error.path.iter().fold(parent, |node, key| node.get(key).unwrap_or(node));
    report.error(node.key, format!("{owner}{error}"));
}

#[cfg(test)]
mod tests {
    use crate::{LoadOptions, load_str};

    /// Returns the errors and warnings of a service `web` with one more line.
    fn diagnostics(line: &str) -> String {
        let text = format!("name: shop\nservices:\n  web:\n    image: nginx:1.27\n    {line}\n");
        match load_str(&text, &LoadOptions::new("/shop")) {
            Ok(loaded) => loaded.warnings.iter().map(ToString::to_string).collect(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn valid_settings_are_accepted() {
        for line in [
            "x-hoist-probe: {ready: {http: 8000/up, interval: 1s}, live: {tcp: '80'}, startup: {grpc: 50051}}",
            "x-hoist-update: {tags: '~1.27', min_age: 3d, cron: '0 4 * * *', action: apply}",
            "x-hoist-update: {}",
            "x-hoist-scale: {max: 8, cpu: 70}",
            "x-hoist-send: false",
            "x-hoist-scale: {idle: 15m}",
            "x-hoist-queue: {partition: day, priority: -3, project: vision}",
            "x-hoist-queue: {}",
            "x-hoist-route: [a.example, {host: b.example, path: /api, port: 9000, protocol: h2c, tls: local}]",
            "x-hoist-backup: {to: offsite, exclude: [/cache], dump: {command: pg_dumpall}, drill: {cron: '@weekly'}}",
            "x-hoist-backup: false",
            "x-other: 1",
        ] {
            assert_eq!(diagnostics(line), "", "{line}");
        }
    }

    #[test]
    fn mistakes_are_reported_with_their_line() {
        for (line, message) in [
            ("x-hoist-prob: {}", "did you mean \"x-hoist-probe\"?"),
            ("deploy: {x-hoist-scale: {}}", "it belongs directly below a service"),
            ("x-hoist-probe: {redy: {tcp: 80}}", "x-hoist-probe.redy: unknown key; did you mean \"ready\"?"),
            ("x-hoist-probe: {ready: {tcp: 80, http: 80}}", "exactly one of http, tcp and grpc"),
            ("x-hoist-probe: {live: {http: /up}}", "expected PORT or PORT/PATH"),
            ("x-hoist-probe: {live: {tcp: 80, interval: 0s}}", "at least 10ms"),
            ("x-hoist-probe: 80", "expected a mapping"),
            ("x-hoist-scale: {min: 3, max: 2, cpu: 70}", "2 is less than min"),
            ("x-hoist-scale: {max: 2}", "max with cpu or requests"),
            ("x-hoist-queue: {priority: high}", "expected a whole number"),
            ("x-hoist-queue: {}\n    deploy: {mode: global}", "only a replicated service"),
            ("x-hoist-queue: {}\n    deploy: {update_config: {order: start-first}}", "start-first is not supported"),
            ("x-hoist-route: {host: a.test, wait: 2h}", "from 1s to 1h"),
            ("x-hoist-route: https://a.example", "without a scheme"),
            ("x-hoist-route: [{host: a, allow: [10.0.0.0/33]}]", "expected a network"),
            ("x-hoist-route: {host: a, allow: []}", "the list is empty"),
            ("x-hoist-route: {host: a, tls: {secret: none}}", "is not defined"),
            ("x-hoist-update: {tags: newest}", "expected versions"),
            ("x-hoist-update: {cron: daily at four}", "x-hoist-update.cron"),
            ("x-hoist-update: {undo_data: always}", "expected true or false"),
            ("x-hoist-backup: {to: offsite, dump: {service: webb, command: dump}}", "did you mean \"web\"?"),
            ("x-hoist-backup: true", "expected a mapping"),
            ("x-hoist-backup: {to: offsite, exclude: ./cache}", "where a mount is in the container"),
            ("x-hoist-backup: {to: offsite, drill: {timeout: soon}}", "expected a duration"),
            ("x-hoist-send: maybe", "expected true or false"),
        ] {
            let found = diagnostics(line);
            assert!(found.contains("compose.yaml:5:") && found.contains(message), "{line}: {found}");
        }
    }
}
