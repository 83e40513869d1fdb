//! Lists a project's containers on all nodes and reports their events. Each node's engine contributes its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    pin::Pin,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State as With},
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, future::join_all};
use hoist_engine::{ContainerListOptions, ContainerStatus, HealthStatus};
use hoist_manager::control::{SlotContainer, SlotHolders};
use hoist_proto::{
    id::NodeId,
    label::{self, PROJECT},
    spec::{Claim, Node, ProjectSummary},
};
use hoist_toolbox::json;
use serde::Deserialize;
use serde_json::json;
use tokio_stream::StreamMap;
use tokio_util::codec::{FramedRead, LinesCodec};

use crate::{
    ApiState,
    docker::events,
    dto::container::{ContainerListEntry, PortSummary, ProjectContainerList},
    error::ApiError,
    params::{QueryFilters, QueryParams},
    proxy::{fetch, was_forwarded},
    translate::inspect,
    version::ApiVersion,
};

/// The longest line of an event, in bytes; labels can make it long.
const MAX_EVENT_LINE_BYTES: usize = 1 << 20;

/// `GET /hoist/v1/projects/{name}/containers`: with `all`, includes those that are not running.
pub async fn list(
    With(state): With<ApiState>,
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
                listed.warnings.push(format!("cannot list the containers on node {}: {why}", node.display_name()));
            }
        }
    }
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

type EventLineStream = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

/// `GET /hoist/v1/projects/{name}/containers/events`: like `GET /events`, one event per line. Includes nodes that only
/// later get a task of the project.
pub async fn events(
    With(state): With<ApiState>,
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
    // Nodes that are added later are asked for their events since now.
    let since = params.text("since").map_or_else(|| stamp(now.as_nanosecond()), str::to_owned);
    let until = params.text("until").map(|until| format!("&until={until}")).unwrap_or_default();
    let path = format!("{}?since=", request.uri().path());
    let mut changes = state.control()?.events();
    let stop = state.stop.clone().cancelled_owned();
    let lines = async_stream::stream! {
        let mut all = StreamMap::<Option<NodeId>, EventLineStream>::new();
        all.insert(None, Box::pin(own.filter_map(async |line| line.ok())));
        let mut heard = BTreeMap::<NodeId, i128>::new();
        loop {
            let present: BTreeSet<&NodeId> = all.keys().flatten().collect();
            let others = nodes(&state, &name, false).map(|(_, others)| others).unwrap_or_default();
            let new: Vec<Node> = others.into_iter().filter(|node| !present.contains(&node.id)).collect();
            for node in new {
                // After a broken connection, continue after the node's last event.
                let since = heard.get(&node.id).map_or_else(|| since.clone(), |last| stamp(last + 1));
                let id = Some(node.id.clone());
                all.insert(id, elsewhere(state.clone(), node, format!("{path}{since}{until}")));
            }
            tokio::select! {
                next = all.next() => match next {
                    Some((node, line)) => {
                        if let Some((node, moment)) = node.zip(moment(&line)) {
                            heard.insert(node, moment);
                        }
                        yield Ok::<_, Infallible>(line);
                    }
                    None => return,
                },
                Some(_) = changes.next() => {}
            }
        }
    };
    Ok((head, Body::from_stream(lines.take_until(stop))).into_response())
}

/// Formats a time in nanoseconds as the API expects it.
fn stamp(nanoseconds: i128) -> String {
    format!("{}.{:09}", nanoseconds / 1_000_000_000, nanoseconds % 1_000_000_000)
}

/// Returns the time of the event in a line.
fn moment(line: &[u8]) -> Option<i128> {
    #[derive(Deserialize)]
    struct EventTimeField {
        #[serde(rename = "timeNano")]
        nanoseconds: i64,
    }
    json::from_slice::<EventTimeField>(line).ok().map(|moment| moment.nanoseconds.into())
}

/// Returns another node's events as whole lines; ends if the node cannot be reached.
fn elsewhere(state: ApiState, node: Node, path: String) -> EventLineStream {
    Box::pin(async_stream::stream! {
        let answer = match fetch::open(&state, &node, &path).await {
            Ok(answer) => answer,
            Err(why) => {
                tracing::debug!(node = node.display_name(), %why, "cannot get a project's events from the node");
                return;
            }
        };
        let body = answer.into_body().into_data_stream().map(|part| part.map_err(std::io::Error::other));
        let reader = tokio_util::io::StreamReader::new(body);
        let mut lines = FramedRead::new(reader, LinesCodec::new_with_max_length(MAX_EVENT_LINE_BYTES));
        while let Some(Ok(mut line)) = lines.next().await {
            line.push('\n');
            yield Bytes::from(line);
        }
    })
}
