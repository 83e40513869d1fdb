//! `deploy:`: how many containers, on which nodes, and how they are restarted and updated.

use std::collections::BTreeMap;

use hoist_compose::model::{self, Deploy, Project, Service, hoist_keys};
use hoist_proto::spec::{
    Constraint, EndpointMode, ExclusiveTasks, FailureAction, Placement, PlacementStrategy, RebalancePolicy,
    RestartCondition, ServiceMode, ServiceRestart, UpdateConfig, UpdateOrder, VolumePolicy,
};

use super::ConversionErrors;

/// Returns the labels of the service itself, not of its containers. Docker's clients recognise a stack by the last one.
pub(super) fn labels(
    project: &Project,
    service: &Service,
    problems: &mut ConversionErrors,
) -> BTreeMap<String, String> {
    let mut labels: BTreeMap<String, String> =
        service.deploy.as_ref().map(|deploy| super::pairs::pairs(&deploy.labels)).unwrap_or_default();
    labels.insert(hoist_proto::label::STACK.into(), project.name.clone());

    let own = service.extensions.get(hoist_keys::BACKUP);
    let with_policy =
        hoist_keys::service_labels(&service.name, labels, own, project.extensions.get(hoist_keys::BACKUP));
    with_policy.map_err(|error| problems.add(&service.name, error.to_string())).unwrap_or_default()
}

pub(super) fn mode(service: &Service, replicas: u32, problems: &mut ConversionErrors) -> ServiceMode {
    match service.deploy.as_ref().and_then(|deploy| deploy.mode.as_deref()) {
        None | Some("replicated") => ServiceMode::Replicated { replicas },
        Some("global") => ServiceMode::Global,
        Some("replicated-job") => ServiceMode::ReplicatedJob { max_concurrent: replicas, total_completions: replicas },
        Some("global-job") => ServiceMode::GlobalJob,
        Some(other) => {
            problems.add(
                &service.name,
                format!("invalid deploy.mode {other:?}: expected replicated, global, replicated-job or global-job"),
            );
            ServiceMode::Replicated { replicas }
        }
    }
}

pub(super) fn endpoint_mode(service: &Service, problems: &mut ConversionErrors) -> EndpointMode {
    match service.deploy.as_ref().and_then(|deploy| deploy.endpoint_mode.as_deref()) {
        None | Some("vip") => EndpointMode::Vip,
        Some("dnsrr") => EndpointMode::Dnsrr,
        Some(other) => {
            problems.add(&service.name, format!("invalid deploy.endpoint_mode {other:?}: expected vip or dnsrr"));
            EndpointMode::Vip
        }
    }
}

pub(super) fn restart(service: &Service, problems: &mut ConversionErrors) -> Option<ServiceRestart> {
    let policy = service.deploy.as_ref()?.restart_policy.as_ref()?;
    let condition = match policy.condition.as_deref() {
        None | Some("any" | "always" | "unless-stopped") => RestartCondition::Any,
        Some("on-failure") => RestartCondition::OnFailure,
        Some("none" | "no") => RestartCondition::None,
        Some(other) => {
            problems.add(
                &service.name,
                format!("invalid deploy.restart_policy.condition {other:?}: expected none, on-failure or any"),
            );
            RestartCondition::Any
        }
    };
    let default = ServiceRestart::default();
    Some(ServiceRestart {
        condition,
        delay: policy.delay.map_or(default.delay, model::Duration::as_std),
        max_attempts: policy.max_attempts.map(|most| u32::try_from(most).unwrap_or(u32::MAX)),
        window: policy.window.map_or(default.window, model::Duration::as_std),
        follows_compose: false,
    })
}

pub(super) fn check_constraints(service: &Service, problems: &mut ConversionErrors) {
    for text in service.deploy.iter().flat_map(|deploy| &deploy.placement.constraints) {
        if let Err(error) = text.parse::<Constraint>() {
            problems.add(&service.name, format!("deploy.{error}"));
        }
    }
}

pub(super) fn placement(service: &Service, problems: &mut ConversionErrors) -> Placement {
    let Some(deploy) = &service.deploy else { return Placement::default() };
    let placement = &deploy.placement;
    let labels = super::pairs::pairs(&deploy.labels);
    if let Err(why) = RebalancePolicy::of_labels(&labels) {
        problems.add(&service.name, format!("deploy.labels: {why}"));
    }
    if let Err(why) = VolumePolicy::of_labels(&labels) {
        problems.add(&service.name, format!("deploy.labels: {why}"));
    }
    if let Err(why) = ExclusiveTasks::of_labels(&labels) {
        problems.add(&service.name, format!("deploy.labels: {why}"));
    }
    Placement {
        constraints: placement.constraints.clone(),
        spread: placement.preferences.iter().filter_map(|preference| preference.spread.clone()).collect(),
        max_replicas_per_node: (placement.max_replicas_per_node > 0)
            .then(|| u32::try_from(placement.max_replicas_per_node).unwrap_or(u32::MAX)),
        platforms: Vec::new(),
        strategy: PlacementStrategy::of_labels(&labels).unwrap_or_else(|why| {
            problems.add(&service.name, format!("deploy.labels: {why}"));
            PlacementStrategy::default()
        }),
    }
}

pub(super) fn rollback(service: &Service, problems: &mut ConversionErrors) -> Option<UpdateConfig> {
    let mut config = update(service, |deploy| deploy.rollback_config.as_ref(), problems)?;
    if config.failure_action == FailureAction::Rollback {
        problems.add(&service.name, "invalid deploy.rollback_config.failure_action: expected pause or continue");
        config.failure_action = FailureAction::Pause;
    }
    Some(config)
}

pub(super) fn update(
    service: &Service,
    part: impl Fn(&Deploy) -> Option<&model::UpdateConfig>,
    problems: &mut ConversionErrors,
) -> Option<UpdateConfig> {
    let config = part(service.deploy.as_ref()?)?;
    let default = UpdateConfig::default();
    let failure_action = match config.failure_action.as_deref() {
        None | Some("pause") => FailureAction::Pause,
        Some("continue") => FailureAction::Continue,
        Some("rollback") => FailureAction::Rollback,
        Some(other) => {
            problems.add(
                &service.name,
                format!("invalid failure_action {other:?} in deploy: expected pause, continue or rollback"),
            );
            FailureAction::Pause
        }
    };
    let order = match config.order.as_deref() {
        None | Some("stop-first") => UpdateOrder::StopFirst,
        Some("start-first") => UpdateOrder::StartFirst,
        Some(other) => {
            problems.add(
                &service.name,
                format!("invalid deploy.update_config.order {other:?}: expected stop-first or start-first"),
            );
            UpdateOrder::StopFirst
        }
    };
    Some(UpdateConfig {
        parallelism: config.parallelism.map_or(default.parallelism, |n| u32::try_from(n).unwrap_or(u32::MAX)),
        delay: config.delay.map_or(default.delay, model::Duration::as_std),
        failure_action,
        monitor: config.monitor.map_or(default.monitor, model::Duration::as_std),
        max_failure_ratio: config.max_failure_ratio.map_or(default.max_failure_ratio, |ratio| ratio as f32),
        order,
    })
}
