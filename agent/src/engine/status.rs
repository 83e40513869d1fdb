//! Converts the state of a container to the status of its task.

use std::net::IpAddr;

use hoist_engine::{Container, ContainerStatus, HealthStatus};
use hoist_proto::{
    label,
    spec::{HealthState, TaskAddress, TaskState, TaskStatus},
};

use super::labels::SWARM_TASK_LABEL;

/// Returns the status with which a task adopts a container. One that has never run counts as stopped.
pub fn status_of_container(container: &Container) -> TaskStatus {
    let never_started = TaskStatus { state: TaskState::Shutdown, message: "created".into(), ..TaskStatus::default() };
    let mut status = from_container(container, &never_started);

    status.at = container.state.started_at.unwrap_or(container.created);
    status.running_since = container.state.started_at.filter(|_| status.is_serving());
    status
}

/// Returns the status of a task with this container; keeps previous values that the container does not determine.
pub(super) fn from_container(container: &Container, before: &TaskStatus) -> TaskStatus {
    let state = &container.state;
    let mut status = before.clone();
    status.container_id = Some(container.id.to_string());
    status.image_id = Some((&container.image_id).into());
    status.restart_count = state.restart_count;
    status.pid = state.pid;
    status.withholds_ports = state.withholds_ports;
    status.interrupted = state.interrupted && !state.stopped_by_hand;
    status.health = match state.health.as_ref().map(|health| health.status) {
        None => HealthState::None,
        Some(HealthStatus::Starting) => HealthState::Starting,
        Some(HealthStatus::Healthy) => HealthState::Healthy,
        Some(HealthStatus::Unhealthy) => HealthState::Unhealthy,
    };
    match state.status {
        ContainerStatus::Running | ContainerStatus::Paused | ContainerStatus::Restarting => {
            status.state = TaskState::Running;
            // Report why the restart policy cannot start the container.
            status.error = Some(state.error.clone())
                .filter(|error| !error.is_empty() && state.status == ContainerStatus::Restarting);
            status.exit_code = state.exit_code.filter(|_| state.status == ContainerStatus::Restarting);
            status.message = match state.status {
                ContainerStatus::Paused => TaskStatus::PAUSED_MESSAGE.into(),
                ContainerStatus::Restarting => {
                    format!("restarting after exit code {}", state.exit_code.unwrap_or_default()).into()
                }
                _ => "running".into(),
            };
            status.addresses = addresses(container);
            status.ports.clone_from(&container.ports);
        }
        // The container was created, but has not been started yet.
        ContainerStatus::Created => {}
        ContainerStatus::Exited | ContainerStatus::Removing | ContainerStatus::Dead => ended(container, &mut status),
    }
    status
}

fn ended(container: &Container, status: &mut TaskStatus) {
    let state = &container.state;
    let code = state.exit_code.unwrap_or(0);
    status.exit_code = Some(code);
    status.report.clone_from(&state.report);
    status.addresses.clear();
    status.ports.clear();
    // In Swarm, a task whose container is killed has failed, so `on-failure` replaces it.
    let labels = &container.spec.labels;
    let is_swarm_task = labels.contains_key(SWARM_TASK_LABEL) && !labels.contains_key(label::JOB);
    if state.stopped_by_hand && (code == 0 || !is_swarm_task) {
        status.state = TaskState::Shutdown;
        status.message = "stopped by hand".into();
        return;
    }
    if code == 0 && state.error.is_empty() {
        status.state = TaskState::Complete;
        status.message = "finished".into();
        status.error = None;
        return;
    }
    status.state = TaskState::Failed;
    status.message = TaskStatus::exit_message(code).into();
    status.error = Some(match (state.error.is_empty(), state.oom_killed) {
        (false, _) => state.error.clone(),
        (true, _) if state.interrupted => format!("exited ({code}): its machine went down"),
        (true, true) => format!("exited ({code}): killed because it ran out of memory"),
        (true, false) => format!("exited ({code})"),
    });
}

fn addresses(container: &Container) -> Vec<TaskAddress> {
    let all = container.endpoints.iter().flat_map(|endpoint| {
        let v4 = endpoint.ipv4.map(|(address, _)| IpAddr::V4(address));
        let v6 = endpoint.ipv6.map(|(address, _)| IpAddr::V6(address));
        let network = endpoint.network_name.clone();
        v4.into_iter().chain(v6).map(move |address| TaskAddress { network: network.clone(), address })
    });
    all.collect()
}

/// Returns why a container is unhealthy: the first line of the last output of its health check.
pub(super) fn unhealthy(container: &Container) -> String {
    let last = container.state.health.as_ref().and_then(|health| health.log.last());
    let words = last.and_then(|last| last.output.lines().map(str::trim).find(|line| !line.is_empty()));
    match (last, words) {
        (_, Some(words)) => format!("{}{words}", TaskStatus::UNHEALTHY_PREFIX),
        (Some(last), None) => format!("{}its health check exited ({})", TaskStatus::UNHEALTHY_PREFIX, last.exit_code),
        (None, None) => "unhealthy".into(),
    }
}
