//! `hoist compose restart`. The containers remain, so only the engine is involved, except for some stopped services.

use std::collections::BTreeSet;

use hoist_cli_base::{CommandResult, Context, Exit, client::path_segment, failure::Failure, progress::ProgressBoard};
use hoist_compose::model::DependencyCondition;
use hoist_proto::{
    label::DEPENDS_ON,
    spec::{ProjectEvent, Service, ServiceLifecycle, StartOptions, UpdateState},
};

use super::{
    change,
    condition::{wait_for, why_unmet},
    print_containers, send_to_each,
};
use crate::compose::{
    args::{ProjectArgs, RestartArgs},
    containers::{self, Container, ContainerSelection, owner},
    project::{self, ResolvedProject},
};

/// Restarts containers, each after those that it depends on: it may have to join their namespaces.
#[hoist_toolbox::boxed(local)]
pub async fn restart(context: &Context, args: &ProjectArgs, restart: &RestartArgs) -> CommandResult {
    let known = project::resolve_project(context, args).await?;
    known.check_services(context, &restart.services).await?;
    let mut services = restart.services.clone();
    if !services.is_empty() && !restart.no_deps {
        add_dependents(&restart_dependencies(context, &known).await?, &mut services);
    }
    let all = known.own_containers(context, &services, ContainerSelection::All).await?;
    let mut found = without_replaced(context, all);
    if args.dry_run {
        return print_containers(context, &found, "restart");
    }

    // A change of `depends_on` recreates no container, so its label may be outdated.
    for container in &mut found {
        if let Some(service) = known.project.as_ref().and_then(|project| project.services.get(container.service())) {
            container.labels.insert(DEPENDS_ON.to_owned(), hoist_convert::depends_on_label(service));
        }
    }

    let stopped = left_to_managers(context, &known.name, &found).await?;
    found.retain(|container| container.is_running() || !stopped.iter().any(|name| name == owner(container)));
    // A service that cannot start does not keep the others from being restarted.
    let started = start_alone(context, args, &known.name, stopped).await;

    accept_deleted_paths(context, &known.name, &found).await;
    let routed = routed_services(context, &known.name).await;
    let mut board = ProgressBoard::new(context.printer, args.progress.unwrap_or_default(), "restart");
    let restarted = restart_in_order(context, &mut board, found, &routed, restart).await;
    board.finish();
    started.and(restarted).map(|()| Exit::OK)
}

/// Leaves out the containers of replaced tasks, and warns of the replicas that have no other.
fn without_replaced(context: &Context, all: Vec<Container>) -> Vec<Container> {
    let (replaced, current): (Vec<_>, Vec<_>) = all.into_iter().partition(|container| container.replaced);
    let replicas = |containers: &[Container]| -> BTreeSet<(String, u32)> {
        containers.iter().map(|container| (container.service().to_owned(), container.number())).collect()
    };

    for (service, number) in replicas(&replaced).difference(&replicas(&current)) {
        context.printer.warn(format!(
            "replica {number} of service {service:?} is not restarted: its container was replaced, and the next one was not found"
        ));
    }
    current
}

async fn start_alone(context: &Context, args: &ProjectArgs, name: &str, services: Vec<String>) -> Result<(), Failure> {
    if services.is_empty() {
        return Ok(());
    }

    let options = StartOptions { services, no_deps: true, ..StartOptions::default() };
    change(context, args, name, "start", &options).await.map(drop)
}

/// Whether a service's containers may have a release that only the managers can try, or that has failed.
fn has_guarded_release(service: &Service) -> bool {
    let update = service.update.as_ref().map(|update| update.state);
    matches!(update, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted))
        || service.spec.follow.as_ref().is_some_and(|policy| policy.undoes_data)
}

/// Returns those of the containers' stopped services that the managers have to start. In a cluster these are all: if they
/// ran without its knowledge, the next `up` could start them a second time on another node.
async fn left_to_managers(context: &Context, name: &str, containers: &[Container]) -> Result<Vec<String>, Failure> {
    let is_cluster = containers.iter().any(|container| container.node.is_some());
    if !is_cluster && containers.iter().all(Container::is_running) {
        return Ok(Vec::new());
    }

    let records = match project::records(context, name).await {
        // A single machine restarts containers without its manager too.
        Err(_) if !is_cluster => None,
        records => records?,
    };
    let mut services = records.map(|records| records.services).unwrap_or_default();
    services.retain(|service| is_cluster || has_guarded_release(service));
    let stopped = services.into_iter().filter(|service| {
        matches!(service.spec.lifecycle, ServiceLifecycle::Created | ServiceLifecycle::Stopped)
            || service.spec.is_asleep()
    });
    let names = stopped.filter_map(|service| Some(service.spec.compose?.service));
    let names: Vec<String> = names.filter(|name| containers.iter().any(|container| owner(container) == name)).collect();

    // The managers would wait until such a dependency is healthy or has succeeded, which a restart must not require.
    let is_stopped = |service: &str| names.iter().any(|name| name == service);
    let mut needed = containers.iter().filter(|container| is_stopped(container.service())).flat_map(dependencies);
    let may_block =
        needed.any(|dependency| dependency.condition != "service_started" && is_stopped(dependency.service));
    Ok(if may_block { Vec::new() } else { names })
}

/// Lets the containers start afresh on directories that a developer has deleted, as `stop` and `start` would.
async fn accept_deleted_paths(context: &Context, project: &str, containers: &[Container]) {
    let path = format!("/hoist/v1/projects/{}/accept-deleted-paths", path_segment(project));
    let ids: Vec<&String> = containers.iter().map(|container| &container.id).collect();
    let Ok(request) = context.client.post(path).json(&ids) else { return };

    // Older daemons lack this route. If data is missing, the restart says so.
    let notices: Vec<ProjectEvent> = request.answer().await.unwrap_or_default();
    for notice in notices {
        if let ProjectEvent::Warning { message } = notice {
            context.printer.warn(message);
        }
    }
}

/// Returns the services that have routes. Without a manager that knows them, their containers can still be restarted.
async fn routed_services(context: &Context, name: &str) -> BTreeSet<String> {
    let services =
        project::records(context, name).await.ok().flatten().into_iter().flat_map(|records| records.services);
    let routed = services.filter(|service| service.spec.task.route_port.is_some());
    routed.filter_map(|service| Some(service.spec.compose?.service)).collect()
}

/// Leaves all running replicas of a routed service but one for `later`, so that they serve meanwhile.
fn one_replica_at_a_time(due: Vec<Container>, routed: &BTreeSet<String>, later: &mut Vec<Container>) -> Vec<Container> {
    let mut begun = BTreeSet::new();
    let (now, waiting): (Vec<_>, Vec<_>) = due.into_iter().partition(|container| {
        !container.is_running() || !routed.contains(container.service()) || begun.insert(container.service().to_owned())
    });

    later.extend(waiting);
    now
}

async fn wait_for_earlier_replica(context: &Context, next: &Container, restarted: &[Container]) -> Result<(), Failure> {
    let Some(earlier) = restarted.iter().rfind(|other| other.service() == next.service()) else { return Ok(()) };
    let Some(why) = why_unmet(context, earlier, DependencyCondition::ServiceHealthy).await? else { return Ok(()) };

    let name = earlier.name();
    let message = format!("container {name} {why} after its restart, so the other replicas keep running");
    Err(Failure::new(message).hint(format!("see \"hoist logs {name}\"")))
}

async fn restart_in_order(
    context: &Context,
    board: &mut ProgressBoard,
    mut left: Vec<Container>,
    routed: &BTreeSet<String>,
    flags: &RestartArgs,
) -> Result<(), Failure> {
    let timeout = flags.timeout.map(|seconds| seconds.to_string());
    let mut restarted: Vec<Container> = Vec::new();
    while !left.is_empty() {
        let next = one_replica_at_a_time(take_independent(&mut left), routed, &mut left);
        for container in next.iter().filter(|container| routed.contains(container.service())) {
            wait_for_earlier_replica(context, container, &restarted).await?;
        }

        for dependency in next.iter().flat_map(dependencies).filter(|dependency| dependency.restart) {
            let condition = match dependency.condition {
                "service_healthy" => DependencyCondition::ServiceHealthy,
                "service_completed_successfully" => DependencyCondition::ServiceCompletedSuccessfully,
                _ => DependencyCondition::ServiceStarted,
            };
            for container in restarted.iter().filter(|container| container.service() == dependency.service) {
                wait_for(context, container, condition).await?;
            }
        }
        send_to_each(board, &next, ("Restarting", "Started"), |container| {
            let path = format!("/containers/{}/restart", path_segment(&container.id));
            context.client.post(path).query_opt("t", timeout.as_deref())
        })
        .await?;
        restarted.extend(next);
    }
    Ok(())
}

/// An entry of a container's `depends_on` label, which is also there when the project has no files.
struct LabelledDependency<'a> {
    service: &'a str,
    condition: &'a str,
    restart: bool,
}

fn dependencies(container: &Container) -> impl Iterator<Item = LabelledDependency<'_>> {
    let entries = container.labels.get(DEPENDS_ON).into_iter().flat_map(|label| label.split(','));
    entries.filter_map(|entry| {
        let mut parts = entry.split(':');
        let (service, condition) = (parts.next()?, parts.next()?);
        Some(LabelledDependency { service, condition, restart: parts.next() == Some("true") })
    })
}

/// Takes the containers that depend on none of the others. Containers that were created from different versions of a
/// file can form a cycle; then it takes all of them.
fn take_independent(left: &mut Vec<Container>) -> Vec<Container> {
    let all = std::mem::take(left);
    let is_left = |dependency: LabelledDependency<'_>| all.iter().any(|other| other.service() == dependency.service);
    let (waiting, independent): (Vec<_>, Vec<_>) =
        all.iter().cloned().partition(|container| dependencies(container).any(is_left));
    if independent.is_empty() {
        return waiting;
    }
    *left = waiting;
    independent
}

/// Returns pairs of a service and one that it depends on with `restart: true`.
async fn restart_dependencies(context: &Context, known: &ResolvedProject) -> Result<Vec<(String, String)>, Failure> {
    let mut pairs = Vec::new();
    if let Some(project) = &known.project {
        for (name, service) in &project.services {
            let restarting = service.depends_on.iter().filter(|(_, how)| how.restart);
            pairs.extend(restarting.map(|(dependency, _)| (name.clone(), dependency.clone())));
        }
    } else {
        for container in containers::reachable(context, &known.name, &[], ContainerSelection::All).await? {
            let restarting = dependencies(&container).filter(|dependency| dependency.restart);
            pairs.extend(restarting.map(|dependency| (container.service().to_owned(), dependency.service.to_owned())));
        }
    }
    Ok(pairs)
}

/// Adds the services that depend on these, directly or not.
fn add_dependents(pairs: &[(String, String)], services: &mut Vec<String>) {
    let mut next = 0;
    while next < services.len() {
        for (name, dependency) in pairs {
            if *dependency == services[next] && !services.contains(name) {
                services.push(name.clone());
            }
        }
        next += 1;
    }
}
