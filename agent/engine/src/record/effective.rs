//! Combines a spec with its image, without side effects.

use std::collections::HashMap;
use std::time::Duration;

use hoist_image::ContainerConfig;
use hoist_proto::id::ContainerId;
use hoist_proto::signal::Signal;
use hoist_proto::spec::{ContainerSpec, Healthcheck, NamespaceMode, NetworkMode};

use crate::model::EffectiveConfig;
use crate::{EngineError, Result};

const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the settings that the container actually runs with. `shared_name` is the hostname of the machine or container
/// whose namespace it joins, if any.
pub(crate) fn effective(
    spec: &ContainerSpec,
    image: &ContainerConfig,
    id: &ContainerId,
    shared_name: &str,
) -> Result<EffectiveConfig> {
    let entrypoint = spec.entrypoint.clone().or_else(|| image.entrypoint.clone()).unwrap_or_default();
    let command = match (&spec.command, &spec.entrypoint) {
        // Without an entrypoint, an empty command would leave nothing to run.
        (Some(command), None) if command.is_empty() && entrypoint.is_empty() => image.cmd.clone().unwrap_or_default(),
        (Some(command), _) => command.clone(),
        // The image's arguments were meant for its own entrypoint.
        (None, Some(_)) => Vec::new(),
        (None, None) => image.cmd.clone().unwrap_or_default(),
    };
    // `--entrypoint ""` clears the entrypoint, and arrives as one empty word.
    let entrypoint = if entrypoint == [""] { Vec::new() } else { entrypoint };
    if entrypoint.is_empty() && command.is_empty() {
        return Err(EngineError::InvalidParameter(format!(
            "no command specified: neither the container nor image {:?} has one",
            spec.image
        )));
    }
    let shares_host_name = spec.namespaces.uts == NamespaceMode::Host
        || (spec.network_mode == NetworkMode::Host && spec.hostname.is_none())
        || matches!(spec.network_mode, NetworkMode::Container(_));
    let hostname = match &spec.hostname {
        Some(name) if !name.is_empty() => name.clone(),
        _ if shares_host_name => shared_name.to_owned(),
        _ => id.short().to_owned(),
    };
    let mut labels = image.labels.clone();
    labels.extend(spec.labels.clone());
    let mut exposed_ports = image.exposed_ports.clone();
    for port in &spec.expose {
        exposed_ports.extend(expand_ports(port)?);
    }
    for port in &spec.ports {
        exposed_ports.extend((port.container_port.0..=port.container_port.1).map(|p| format!("{p}/{}", port.protocol)));
    }
    for port in &mut exposed_ports {
        if !port.contains('/') {
            port.push_str("/tcp");
        }
    }
    exposed_ports.sort_by_key(|port| {
        let (number, protocol) = port.split_once('/').unwrap_or((port, ""));
        (number.parse::<u16>().unwrap_or(0), protocol.to_owned())
    });
    exposed_ports.dedup();
    let mut effective = EffectiveConfig {
        default_init: false,
        env: environment(spec, image, &hostname),
        own_env: Some(own(spec, image)),
        entrypoint,
        command,
        working_dir: spec
            .working_dir
            .clone()
            .filter(|dir| !dir.is_empty())
            .unwrap_or_else(|| if image.working_dir.is_empty() { "/".into() } else { image.working_dir.clone() }),
        user: spec.user.clone().unwrap_or_else(|| image.user.clone()),
        hostname,
        labels,
        exposed_ports,
        volumes: image.volumes.clone(),
        healthcheck: healthcheck(spec, image)?,
        stop_signal: spec.stop_signal.clone().or_else(|| image.stop_signal.clone()).unwrap_or_default(),
        stop_timeout: spec
            .stop_grace_period
            .or_else(|| image.stop_timeout.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs)),
        shell: image.shell.clone(),
        on_build: image.on_build.clone(),
    };
    if effective.working_dir.len() > 1 {
        let plain = effective.working_dir.trim_end_matches('/').len().max(1);
        effective.working_dir.truncate(plain);
    }
    if !effective.working_dir.starts_with('/') {
        return Err(EngineError::InvalidParameter(format!(
            "the working directory {:?} is invalid: it must be an absolute path",
            effective.working_dir
        )));
    }
    stop_signal(&effective)?;
    Ok(effective)
}

/// Expands a port such as `80`, `80/udp` or `8000-8010/tcp`.
fn expand_ports(text: &str) -> Result<Vec<String>> {
    let bad = || EngineError::InvalidParameter(format!("invalid exposed port {text:?}"));
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let (first, last): (u16, u16) = (first.parse().map_err(|_| bad())?, last.parse().map_err(|_| bad())?);
    if first == 0 || last < first || !matches!(protocol, "tcp" | "udp" | "sctp") {
        return Err(bad());
    }
    Ok((first..=last).map(|port| format!("{port}/{protocol}")).collect())
}

/// Returns the image's variables followed by the container's own. A later value replaces an earlier one at its
/// position.
fn environment(spec: &ContainerSpec, image: &ContainerConfig, hostname: &str) -> Vec<String> {
    let mut env: Vec<Option<String>> = Vec::new();
    let mut places: HashMap<String, usize> = HashMap::new();
    let mut defaults = vec![DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
    if spec.tty {
        defaults.push("TERM=xterm".into());
    }
    for variable in defaults.iter().chain(&image.env).chain(&spec.env) {
        let key = variable.split_once('=').map_or(variable.as_str(), |(key, _)| key);
        let value = variable.contains('=').then(|| variable.clone());
        match places.get(key) {
            Some(&place) => env[place] = value,
            None => {
                places.insert(key.to_owned(), env.len());
                env.push(value);
            }
        }
    }
    env.into_iter().flatten().collect()
}

/// Returns the container's own variables, and those of the image that it does not override.
fn own(spec: &ContainerSpec, image: &ContainerConfig) -> Vec<String> {
    let name = |line: &str| line.split('=').next().unwrap_or_default().to_owned();
    let theirs = image.env.iter().filter(|line| !spec.env.iter().any(|own| name(own) == name(line)));
    spec.env.iter().chain(theirs).cloned().collect()
}

/// Merges the container's settings over the image's; returns `None` if there is nothing to run.
fn healthcheck(spec: &ContainerSpec, image: &ContainerConfig) -> Result<Option<Healthcheck>> {
    if spec.probes.as_ref().is_some_and(|probes| probes.ready.is_some()) {
        return Ok(None);
    }
    let check = match (spec.healthcheck.clone(), image.healthcheck.clone()) {
        (None, base) => base,
        (Some(own), None) => Some(own),
        (Some(own), Some(base)) => Some(Healthcheck {
            test: if own.test.is_empty() { base.test } else { own.test },
            interval: own.interval.or(base.interval),
            timeout: own.timeout.or(base.timeout),
            start_period: own.start_period.or(base.start_period),
            start_interval: own.start_interval.or(base.start_interval),
            retries: own.retries.or(base.retries),
        }),
    };
    let Some(check) = check else { return Ok(None) };
    match check.test.first().map(String::as_str) {
        None | Some("NONE") => Ok(None),
        Some("CMD" | "CMD-SHELL") if check.test.len() > 1 => Ok(Some(check)),
        Some(_) => Err(EngineError::InvalidParameter(format!(
            "invalid healthcheck test {:?}: it must begin with CMD, CMD-SHELL or NONE",
            check.test
        ))),
    }
}

/// Returns the number of the signal that asks the container to stop.
pub(crate) fn stop_signal(effective: &EffectiveConfig) -> Result<i32> {
    if effective.stop_signal.is_empty() { Ok(15) } else { signal_number(&effective.stop_signal) }
}

/// Parses a signal such as `TERM`, `SIGTERM`, `15` or `RTMIN+3`.
pub(crate) fn signal_number(text: &str) -> Result<i32> {
    match text.parse::<Signal>() {
        Ok(signal) => Ok(signal.number()),
        Err(error) => Err(EngineError::InvalidParameter(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(spec: &ContainerSpec, image: &ContainerConfig) -> EffectiveConfig {
        effective(spec, image, &ContainerId::random(), "machine").unwrap()
    }

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn image_config_supplies_defaults_for_the_spec() {
        let image = ContainerConfig {
            entrypoint: Some(words("/entry")),
            cmd: Some(words("arg")),
            env: words("A=1 B=2 C=3"),
            exposed_ports: words("80 443/tcp"),
            ..ContainerConfig::default()
        };
        let own = merge(&ContainerSpec { env: words("B=x D=4 C"), ..ContainerSpec::default() }, &image);
        assert_eq!((own.entrypoint, own.command), (words("/entry"), words("arg")));
        assert_eq!(own.env[2..], words("A=1 B=x D=4"));
        assert_eq!(own.exposed_ports, words("80/tcp 443/tcp"));
        let spec = ContainerSpec { entrypoint: Some(words("/other")), ..ContainerSpec::default() };
        let own = merge(&spec, &image);
        assert_eq!((own.entrypoint, own.command), (words("/other"), words("")));
        let spec = ContainerSpec { entrypoint: Some(vec![String::new()]), ..ContainerSpec::default() };
        assert!(effective(&spec, &image, &ContainerId::random(), "").is_err());
    }

    #[test]
    fn signals_are_parsed_by_name_or_number() {
        for (text, number) in [("TERM", 15), ("sigkill", 9), ("15", 15), ("RTMIN+3", 37), ("SIGRTMAX", 64)] {
            assert_eq!(signal_number(text).unwrap(), number, "{text}");
        }
        for text in ["", "0", "65", "FOO", "RTMIN+31"] {
            assert!(signal_number(text).is_err(), "{text}");
        }
    }
}
