//! `POST /containers/create`: translates Docker's JSON to a container's specification.

use std::{str::FromStr, time::Duration};

use hoist_proto::spec::{ContainerSpec, Healthcheck, NetworkMode, StoredClientSettings};

use super::{host, mounts, networks, ports, verbatim::VerbatimSettings};
use crate::{
    ApiVersion, InvalidRequest,
    dto::config::{Config, HealthConfig},
};

/// What Docker's stop timeout of -1 is stored as.
pub const UNLIMITED_STOP_TIMEOUT: Duration = Duration::from_secs(0xffff_ffff);

/// The parameters of the request besides its body.
#[derive(Debug, Clone, Copy, Default)]
pub struct CreateContainerQuery<'a> {
    pub name: Option<&'a str>,
    pub platform: Option<&'a str>,
}

/// The specification, with warnings for the user.
#[derive(Debug, Clone, PartialEq)]
pub struct TranslatedContainer {
    pub spec: ContainerSpec,
    pub warnings: Vec<String>,
}

/// Translates the body of a create request.
///
/// # Errors
/// 400 for invalid and unsupported values, with the field's name.
pub fn container(
    query: CreateContainerQuery<'_>,
    mut body: Config,
    version: ApiVersion,
) -> Result<TranslatedContainer, InvalidRequest> {
    let mut host = *body.host_config.take().unwrap_or_default();
    if version < ApiVersion(1, 44) {
        mounts::read_only_alone(&mut host);
    }
    let networking = body.networking_config.take().unwrap_or_default();
    if version < ApiVersion(1, 44) && networking.endpoints_config.len() > 1 {
        let names: Vec<&str> = networking.endpoints_config.keys().map(String::as_str).collect();
        return Err(InvalidRequest::new(format!(
            "Container cannot be created with multiple network endpoints: {} (API version 1.44 and newer can)",
            names.join(", ")
        )));
    }
    let mut warnings = Vec::new();
    let noted = StoredClientSettings {
        attached: [body.attach_stdin, body.attach_stdout, body.attach_stderr],
        console_size: host.console_size,
        id_file: host.container_id_file.clone(),
        volume_driver: host.volume_driver.clone(),
        network_disabled: body.network_disabled,
        verbatim: None,
    };
    let mut spec = ContainerSpec {
        noted: Some(noted),
        name: query.name.map(name).transpose()?.unwrap_or_default(),
        platform: query.platform.map(str::to_owned),
        ..ContainerSpec::default()
    };
    mounts::apply(&mut spec, &body, &host, &mut warnings)?;
    ports::apply(&mut spec, &body, &host)?;
    networks::apply(&mut spec, &body, &host, networking)?;
    host::apply(&mut spec, host, version, &mut warnings)?;
    config(&mut spec, body, &mut warnings)?;
    if spec.auto_remove && spec.restart != hoist_proto::spec::RestartPolicy::No {
        return Err(InvalidRequest::new("can't create 'AutoRemove' container with restart policy"));
    }
    Ok(TranslatedContainer { spec, warnings })
}

/// Like [`container`], for a container that is created exactly as requested: inspect then returns the request's own
/// spelling.
///
/// # Errors
/// The same errors as [`container`].
pub fn container_verbatim(
    query: CreateContainerQuery<'_>,
    body: Config,
    version: ApiVersion,
) -> Result<TranslatedContainer, InvalidRequest> {
    let verbatim = VerbatimSettings::of_request(&body);
    let mut translated = container(query, body, version)?;
    verbatim.store(&mut translated.spec);
    Ok(translated)
}

/// A container's name, without the slash that older clients put before it.
fn name(text: &str) -> Result<String, InvalidRequest> {
    let name = text.strip_prefix('/').unwrap_or(text);
    let mut chars = name.chars();
    let valid = chars.next().is_some_and(|c| c.is_ascii_alphanumeric())
        && name.len() > 1
        && chars.all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    if valid {
        Ok(name.to_owned())
    } else {
        Err(InvalidRequest::new(format!("Invalid container name ({text}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed")))
    }
}

fn config(spec: &mut ContainerSpec, body: Config, warnings: &mut Vec<String>) -> Result<(), InvalidRequest> {
    if body.image.is_empty() {
        return Err(InvalidRequest::new("config cannot be empty in order to create a container: Image is empty"));
    }
    if let Some(bad) = body.env.iter().find(|entry| entry.is_empty() || entry.starts_with('=')) {
        return Err(InvalidRequest::new(format!("invalid environment variable: {bad}")));
    }
    if body.on_build.is_some_and(|list| !list.is_empty()) {
        warnings.push("OnBuild applies only to images and has no effect on a container".to_owned());
    }
    if body.args_escaped {
        warnings.push("ArgsEscaped is ignored: it applies only to Windows".to_owned());
    }
    if body.shell.is_some_and(|shell| !shell.is_empty()) {
        warnings.push("Shell applies only to images and has no effect on a container".to_owned());
    }
    if body.network_disabled {
        spec.network_mode = NetworkMode::None;
        spec.networks.clear();
    }
    spec.image = body.image;
    spec.entrypoint = body.entrypoint;
    spec.command = body.cmd.filter(|cmd| !cmd.is_empty());
    spec.env = body.env;
    spec.working_dir = text(body.working_dir);
    if let Some(dir) = spec.working_dir.as_deref().filter(|dir| !dir.starts_with('/')) {
        return Err(InvalidRequest::new(format!(
            "the working directory '{dir}' is invalid, it needs to be an absolute path"
        )));
    }
    spec.user = text(body.user);
    spec.hostname = text(body.hostname);
    spec.domainname = text(body.domainname);
    spec.labels = body.labels;
    spec.tty = body.tty;
    spec.open_stdin = body.open_stdin;
    spec.stdin_once = body.stdin_once;
    spec.stop_signal = text(body.stop_signal);
    spec.stop_grace_period = match body.stop_timeout {
        Some(seconds) if seconds < 0 => Some(UNLIMITED_STOP_TIMEOUT),
        Some(seconds) => Some(Duration::from_secs(seconds.unsigned_abs())),
        None => None,
    };
    spec.healthcheck = body.healthcheck.map(healthcheck).transpose()?;
    Ok(())
}

pub fn healthcheck(config: HealthConfig) -> Result<Healthcheck, InvalidRequest> {
    if let Some(first) = config.test.first()
        && !matches!(first.as_str(), "" | "NONE" | "CMD" | "CMD-SHELL")
    {
        return Err(InvalidRequest::new(format!(
            "unknown healthcheck type {first:?}: expected NONE, CMD or CMD-SHELL"
        )));
    }
    let times = [
        ("Interval", config.interval),
        ("Timeout", config.timeout),
        ("StartPeriod", config.start_period),
        ("StartInterval", config.start_interval),
    ];
    if let Some((name, _)) = times.iter().find(|(_, nanos)| *nanos != 0 && *nanos < 1_000_000) {
        return Err(InvalidRequest::new(format!("{name} in Healthcheck cannot be less than 1ms")));
    }
    if config.retries < 0 {
        return Err(InvalidRequest::new("Retries in Healthcheck cannot be negative"));
    }
    if u32::try_from(config.retries).is_err() {
        return Err(InvalidRequest::new(format!("Retries in Healthcheck cannot be {}", config.retries)));
    }
    Ok(config.into())
}

/// Treats an empty string as absent.
pub fn text(value: String) -> Option<String> {
    Some(value).filter(|value| !value.is_empty())
}

/// Parses a part of the body, with an error that names the field.
pub fn parsed<T: FromStr>(field: &str, value: &str, expected: &str) -> Result<T, InvalidRequest> {
    value.parse().map_err(|_| InvalidRequest::new(format!("invalid {field} {value:?}: expected {expected}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    fn translate(json: &str) -> Result<TranslatedContainer, InvalidRequest> {
        container(
            CreateContainerQuery { name: Some("/web"), platform: None },
            json::parse(json.as_bytes())?,
            ApiVersion::NEWEST,
        )
    }

    #[test]
    fn plain_create_request_translates_to_spec() {
        let made = translate(
            r#"{"Image":"busybox","Cmd":"ls","Entrypoint":null,"Env":["A=b","C"],"Tty":true,"Labels":{"x":"y"},
                "Healthcheck":{"Test":["CMD","true"],"Interval":2000000000},"StopTimeout":3}"#,
        )
        .unwrap();
        assert!(made.warnings.is_empty());
        let spec = made.spec;
        assert_eq!(spec.name, "web");
        assert_eq!(spec.command, Some(vec!["ls".to_owned()]));
        assert_eq!(spec.entrypoint, None);
        assert_eq!(spec.stop_grace_period, Some(Duration::from_secs(3)));
        assert_eq!(spec.healthcheck.unwrap().interval, Some(Duration::from_secs(2)));
    }

    #[test]
    fn invalid_create_request_error_names_the_field() {
        for (json, message) in [
            ("{}", "Image is empty"),
            (r#"{"Image":"x","Env":["=x"]}"#, "invalid environment variable: =x"),
            (r#"{"Image":"x","WorkingDir":"a"}"#, "'a' is invalid"),
            (r#"{"Image":"x","Healthcheck":{"Interval":5}}"#, "Interval in Healthcheck cannot be less than 1ms"),
            (r#"{"Image":"x","Healthcheck":{"Test":["x"]}}"#, "unknown healthcheck type"),
            (r#"{"Image":"x","HostConfig":{"Memory":"x"}}"#, "HostConfig.Memory: invalid type"),
            (r#"{"Image":"x","HostConfig":{"Isolation":"hyperv"}}"#, "Isolation"),
            (r#"{"Image":"x","HostConfig":{"AutoRemove":true,"RestartPolicy":{"Name":"always"}}}"#, "AutoRemove"),
        ] {
            let err = translate(json).unwrap_err();
            assert!(err.message.contains(message), "{json}: {}", err.message);
        }
        let err = container(
            CreateContainerQuery { name: Some("a b"), platform: None },
            Config::default(),
            ApiVersion::NEWEST,
        );
        assert!(err.unwrap_err().message.starts_with("Invalid container name (a b)"));
    }
}
