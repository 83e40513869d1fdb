//! Converts the container of a service: what it runs, and its environment.

use hoist_compose::model::{self, Project, Service, hoist_keys};
use hoist_proto::spec::{ContainerSpec, Healthcheck, LifecycleHook, Logging, PullPolicy, RestartPolicy, Ulimit};

use super::{ConversionErrors, ConversionInputs, mounts, network, resources, security};
use crate::pairs::pairs;

pub(super) fn container(
    project: &Project,
    service: &Service,
    inputs: &ConversionInputs,
    problems: &mut ConversionErrors,
) -> ContainerSpec {
    let namespaces = security::namespaces(project, service, problems);
    ContainerSpec {
        run_as: None,
        fence: None,
        isolation: None,
        noted: None,
        // The orchestrator names the container after its slot.
        name: String::new(),
        image: project.image_of(service),
        platform: service.platform.clone(),
        pull: pull(service),
        entrypoint: service.entrypoint.clone(),
        command: service.command.clone(),
        env: environment(&service.environment),
        working_dir: service.working_dir.clone(),
        user: service.user.clone(),
        group_add: service.group_add.clone(),
        hostname: service.hostname.clone(),
        domainname: service.domainname.clone(),
        labels: pairs(&service.labels),
        annotations: pairs(&service.annotations),
        tty: service.tty,
        open_stdin: service.stdin_open,
        stdin_once: false,
        stop_signal: service.stop_signal.clone(),
        stop_grace_period: service.stop_grace_period.map(model::Duration::as_std),
        healthcheck: service.healthcheck.as_ref().map(healthcheck),
        // A step serves nothing. It keeps the key, which is part of its digest.
        probes: problems
            .read_key(service, hoist_keys::PROBE, hoist_keys::probes)
            .filter(|_| !service.labels.contains_key(hoist_proto::label::PRE_START_OF))
            .map(Box::new),
        init: service.init,
        restart: restart(service, problems),
        auto_remove: false,
        read_only: service.read_only,
        mounts: mounts::mounts(project, service, problems),
        volumes_from: mounts::volumes_from(project, service),
        files: mounts::files(project, service, inputs, problems),
        network_mode: network::mode(project, service, problems),
        networks: network::attachments(project, service, problems),
        ports: network::ports(service, problems),
        expose: service.expose.iter().filter_map(|port| port.rsplit(':').next()).map(str::to_ascii_lowercase).collect(),
        publish_all: false,
        dns: service.dns.clone(),
        dns_search: service.dns_search.clone(),
        dns_options: service.dns_opt.clone(),
        extra_hosts: service.extra_hosts.pairs().map(|(host, ip)| (host.to_owned(), ip.to_owned())).collect(),
        links: network::links(project, service),
        resources: resources::resources(service),
        security: security::security(service, inputs, problems),
        namespaces,
        sysctls: pairs(&service.sysctls),
        ulimits: service
            .ulimits
            .iter()
            .map(|(name, limit)| Ulimit { name: name.clone(), soft: limit.soft, hard: limit.hard })
            .collect(),
        shm_size: service.shm_size.and_then(|size| u64::try_from(size.0).ok()),
        storage_options: pairs(&service.storage_opt),
        oom_kill_disable: service.oom_kill_disable,
        oom_score_adj: service.oom_score_adj.and_then(|adj| i32::try_from(adj).ok()),
        logging: service.logging.as_ref().map_or_else(Logging::default, |logging| Logging {
            driver: logging.driver.clone(),
            options: pairs(&logging.options),
        }),
        runtime: service.runtime.clone(),
        post_start: service.post_start.iter().map(hook).collect(),
        pre_stop: service.pre_stop.iter().map(hook).collect(),
    }
}

/// Returns the variables as `KEY=value`. A key without a value removes the image's variable.
fn environment(variables: &model::Map<Option<String>>) -> Vec<String> {
    variables
        .iter()
        .map(|(key, value)| match value {
            Some(value) => format!("{key}={value}"),
            None => key.clone(),
        })
        .collect()
}

fn pull(service: &Service) -> PullPolicy {
    match service.pull_policy() {
        None | Some(model::PullPolicy::Missing | model::PullPolicy::Build) => PullPolicy::Missing,
        Some(model::PullPolicy::Never) => PullPolicy::Never,
        // The manager skips the pull of an image that is younger than the refresh interval.
        Some(model::PullPolicy::Always | model::PullPolicy::Refresh(_)) => PullPolicy::Always,
    }
}

fn healthcheck(check: &model::Healthcheck) -> Healthcheck {
    if check.disable {
        return Healthcheck { test: vec!["NONE".into()], ..Healthcheck::default() };
    }
    Healthcheck {
        test: check.test.clone().unwrap_or_default(),
        interval: check.interval.map(model::Duration::as_std),
        timeout: check.timeout.map(model::Duration::as_std),
        start_period: check.start_period.map(model::Duration::as_std),
        start_interval: check.start_interval.map(model::Duration::as_std),
        retries: check.retries.map(|retries| u32::try_from(retries).unwrap_or(u32::MAX)),
    }
}

/// Reads `restart:`, which the engine handles; `deploy.restart_policy` is handled by the orchestrator.
fn restart(service: &Service, problems: &mut ConversionErrors) -> RestartPolicy {
    let Some(text) = service.restart.as_deref() else { return RestartPolicy::No };
    let (name, count) = text.split_once(':').map_or((text, None), |(name, count)| (name, Some(count)));
    match (name, count) {
        ("no" | "", None) => RestartPolicy::No,
        ("always", None) => RestartPolicy::Always,
        ("unless-stopped", None) => RestartPolicy::UnlessStopped,
        ("on-failure", None) => RestartPolicy::OnFailure { max_retries: None },
        ("on-failure", Some(count)) => match count.parse() {
            Ok(0) => RestartPolicy::OnFailure { max_retries: None },
            Ok(count) => RestartPolicy::OnFailure { max_retries: Some(count) },
            Err(_) => {
                problems.add(&service.name, format!("restart {text:?}: {count:?} is not a number"));
                RestartPolicy::No
            }
        },
        _ => {
            problems.add(
                &service.name,
                format!("invalid restart {text:?}: expected no, always, unless-stopped, on-failure or on-failure:N"),
            );
            RestartPolicy::No
        }
    }
}

fn hook(hook: &model::Hook) -> LifecycleHook {
    LifecycleHook {
        command: hook.command.clone().unwrap_or_default(),
        user: hook.user.clone(),
        privileged: hook.privileged,
        working_dir: hook.working_dir.clone(),
        env: environment(&hook.environment),
    }
}
