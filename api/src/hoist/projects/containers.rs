//! Lists a project's containers on all nodes and reports their events. Each node's engine contributes its own.

use std::collections::{BTreeMap, BTreeSet};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
    http::header,
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, future::join_all, stream::SelectAll};
use hoist_engine::{ContainerListOptions, ContainerStatus, HealthStatus};
use hoist_manager::control::{SlotContainer, SlotHolders};
use hoist_proto::{
    id::NodeId,
    label::{self, PROJECT},
    spec::{Claim, Node, ProjectSummary},
};
use serde_json::json;

use super::{
    node_events::{self, NodeEventsRequest},
    unreachable,
};
use crate::{
    ApiState,
    docker::events,
    dto::container::{ContainerListEntry, PortSummary, ProjectContainerList},
    error::ApiError,
    params::{QueryFilters, QueryParams, parse_timestamp},
    proxy::{fetch, was_forwarded},
    translate::inspect,
    version::ApiVersion,
};

/// `GET /hoist/v1/projects/{name}/containers`: with `all`, includes those that are not running.
pub async fn list(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    request: Request,
) -> Result<Json<ProjectContainerList>, ApiError> {
    let options = ContainerListOptions { all: params.flag("all"), labels: vec![format!("{PROJECT}={name}")] };
    let now = state.now();
    let mut listed = ProjectContainerList::default();
    for container in state.engine.list(options).await? {
        // Docker's list has the exit code only in the human-readable status.
        let has_ended = matches!(
            container.state.status,
            ContainerStatus::Exited | ContainerStatus::Restarting | ContainerStatus::Dead
        );
        let exit_code = container.state.exit_code.filter(|_| has_ended).map(i64::from);
        listed
            .containers
            .push(ContainerListEntry { exit_code, ..inspect::summary(&container, now, ApiVersion::NEWEST) });
    }
    if let Some(own) = state.member.node() {
        mark_replaced(&state, &mut listed.containers, &own);
    }

    let Some((own, others)) = nodes(&state, &name, was_forwarded(&request)) else { return Ok(Json(listed)) };
    set_node_of_containers(&mut listed.containers, &own, false);
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let answers = join_all(others.iter().map(|node| fetch::json::<ProjectContainerList>(&state, node, path))).await;
    let mut silent = BTreeSet::new();
    for (node, answer) in others.iter().zip(answers) {
        match answer {
            Ok(mut theirs) => {
                // Manually started containers can only be reached on their own node.
                theirs.containers.retain(|container| container.labels.contains_key(label::TASK));
                set_node_of_containers(&mut theirs.containers, node, true);
                mark_replaced(&state, &mut theirs.containers, &node.id);
                listed.containers.append(&mut theirs.containers);
            }
            Err(why) => {
                silent.insert(node.id.clone());
                listed.warnings.push(format!("cannot list the containers on node {}: {why}", node.display_name()));
            }
        }
    }
    unreachable::add_containers(&state, &name, &others, &silent, &mut listed);
    add_mesh(&state, &mut listed.containers);
    Ok(Json(listed))
}

/// Describes the projects on this node by their containers, no matter which tool has created them.
pub(super) async fn summaries(state: &ApiState) -> Result<BTreeMap<String, ProjectSummary>, ApiError> {
    let options =
        ContainerListOptions { all: true, labels: vec![PROJECT.to_owned(), format!("{}=False", label::ONE_OFF)] };
    let mut summaries = BTreeMap::new();
    for container in state.engine.list(options).await? {
        let Some(project) = container.spec.labels.get(PROJECT) else { continue };
        let health = container.state.health.as_ref().map(|health| health.status);
        let word = match container.state.status {
            ContainerStatus::Created => "created",
            ContainerStatus::Running if health == Some(HealthStatus::Unhealthy) => "unhealthy",
            ContainerStatus::Running => "running",
            ContainerStatus::Paused => "paused",
            ContainerStatus::Restarting => "restarting",
            ContainerStatus::Exited | ContainerStatus::Removing | ContainerStatus::Dead => "exited",
        };

        let text = |key: &str| container.spec.labels.get(key).cloned().unwrap_or_default();
        let summary = summaries.entry(project.clone()).or_insert_with(|| ProjectSummary {
            name: project.clone(),
            states: BTreeMap::new(),
            working_dir: text(label::WORKING_DIR),
            config_files: text(label::CONFIG_FILES).split_terminator(',').map(str::to_owned).collect(),
        });
        *summary.states.entry(word.to_owned()).or_default() += 1;
    }
    Ok(summaries)
}

/// Returns this node, and the others that have tasks of the project. Returns `None` if only this node's containers are
/// wanted: on a standalone machine, on a worker, and when another manager asks.
fn nodes(state: &ApiState, project: &str, passed: bool) -> Option<(Node, Vec<Node>)> {
    if !state.member.is_active() || passed {
        return None;
    }
    let (control, own) = (state.member.control()?, state.member.node()?);
    let others = control.nodes_of_project(project).into_iter().filter(|node| node.id != own).collect();
    Some((control.node(own.as_str()).ok()?, others))
}

/// Sets the node of containers.
fn set_node_of_containers(containers: &mut [ContainerListEntry], node: &Node, elsewhere: bool) {
    for container in containers {
        (container.node, container.elsewhere) = (Some(node.display_name().to_owned()), elsewhere);
    }
}

/// Marks those of a node's containers whose place another task has taken. Only managers know that.
fn mark_replaced(state: &ApiState, containers: &mut [ContainerListEntry], node: &NodeId) {
    let Some(control) = state.member.control() else { return };
    let mut by_service = BTreeMap::new();

    for container in containers {
        let Some(Claim { service, owner, .. }) = Claim::of_container(&container.labels) else { continue };
        let holders = by_service
            .entry(service)
            .or_insert_with_key(|service| control.store().view(|tables| SlotHolders::of(tables, service)));

        let in_slot = SlotContainer { id: &container.id, name: container.name(), node, slot: owner.slot };
        container.replaced = holders.successor_of(in_slot).is_some();
    }
}

/// Adds the ports that every node publishes for the containers' services.
fn add_mesh(state: &ApiState, containers: &mut [ContainerListEntry]) {
    let Some(control) = state.member.control() else { return };
    let mut known = BTreeMap::<String, Vec<PortSummary>>::new();
    for container in containers {
        let Some(service) = container.labels.get(label::TASK_SERVICE) else { continue };
        let ports = known.entry(service.clone()).or_insert_with(|| {
            let mesh = control.service(service).ok().and_then(|service| service.mesh.clone());
            let line = |port: hoist_proto::spec::MeshPort| PortSummary {
                ip: "0.0.0.0".to_owned(),
                private: port.target,
                public: Some(port.published),
                protocol: port.protocol.to_string(),
            };
            mesh.into_iter().flat_map(|mesh| mesh.ports).map(line).collect()
        });
        if container.state == "running" {
            // Do not list a published port a second time as unpublished.
            container.ports.retain(|one| one.public.is_some() || ports.iter().all(|port| port.private != one.private));
            container.ports.extend(ports.iter().cloned());
        }
    }
}

/// `GET /hoist/v1/projects/{name}/containers/events`: like `GET /events`, one event per line. Includes nodes that only
/// later get a task of the project. With `notices`, events of the type `node` say which do not answer.
pub async fn events(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    request: Request,
) -> Result<Response, ApiError> {
    let now = state.now();
    let span = events::EventTimeRange::read(&params, now)?;
    let filters = json!({ "type": ["container"], "label": [format!("{PROJECT}={name}")] }).to_string();
    let own = events::lines(
        &state,
        span,
        QueryFilters::parse(&filters)?,
        events::EventStreamFormat::Json,
        ApiVersion::NEWEST,
    );
    let head = [(header::CONTENT_TYPE, "application/json")];
    if nodes(&state, &name, was_forwarded(&request)).is_none() {
        return Ok((head, Body::from_stream(own)).into_response());
    }

    let time = |name: &str| params.text(name).map(|text| parse_timestamp(text, name, now)).transpose();
    let of_node = NodeEventsRequest {
        path: request.uri().path().to_owned(),
        // Nodes that are added later are asked for their events since now.
        since: time("since")?.unwrap_or(now),
        until: time("until")?,
        notices: params.flag("notices"),
    };
    let mut changes = state.control()?.events();

    let lines = async_stream::stream! {
        let mut all = SelectAll::from_iter([own.filter_map(async |line| line.ok()).boxed()]);
        let mut asked = BTreeSet::new();
        loop {
            for node in nodes(&state, &name, false).map(|(_, others)| others).unwrap_or_default() {
                if asked.insert(node.id.clone()) {
                    all.push(node_events::lines(state.clone(), node, of_node.clone()));
                }
            }

            tokio::select! {
                next = all.next() => match next {
                    Some(line) => yield Ok(line),
                    None => return,
                },
                Some(_) = changes.next() => {}
                () = state.stop.cancelled() => break,
            }
        }
        yield Err(std::io::Error::other("the daemon is stopping"));
    };
    Ok((head, Body::from_stream(lines)).into_response())
}
