//! Takes the steps of moves, backups and restores on this node, and asks other nodes to take them.

use std::{
    collections::HashMap,
    io::{self, BufReader, BufWriter},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    Json,
    body::Body,
    extract::{Path, Request, State},
};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use hoist_cluster::VolumePass;
use hoist_proto::{
    id::NodeId,
    label,
    spec::{Node, NodePrerequisites, VolumeFacts, VolumeProgress, VolumeStep, VolumeStepError},
};
use hoist_toolbox::chain;
use hoist_volume::VolumeStore;
use serde::Serialize;
use serde_json::Value;
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::{
    data_calls::{FindMissingData, ForgetData, HasRestic, ListDeleted, MeasureData, ReleaseAnonymous, Undelete},
    direct_passes,
    node_call::{NodeCall, call_node, is_own, lost, refused_here, removed, request_failed},
};
use crate::{
    ApiState,
    body::JsonBody,
    docker::{images::reader, volumes::with_volumes},
    error::ApiError,
    params::QueryParams,
    proxy::fetch::{self, NodeRequestError},
};

const STREAM_BUFFER_BYTES: usize = 256 << 10;

/// The progress of the moves that this daemon leads.
#[derive(Debug, Default)]
pub struct VolumeWork {
    /// By the id of a move.
    progress: Mutex<HashMap<String, VolumeProgress>>,
    /// By the id of a move. It is chosen once, since a check that times out would lengthen the services' pause.
    routes: Mutex<HashMap<String, DataRoute>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DataRoute {
    Direct,
    ThroughLeader,
}

impl VolumeWork {
    fn all(&self) -> MutexGuard<'_, HashMap<String, VolumeProgress>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn routes(&self) -> MutexGuard<'_, HashMap<String, DataRoute>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn report(&self, key: &str, state: &str, done: u64, total: u64) {
        self.all().insert(key.to_owned(), VolumeProgress { state: state.to_owned(), done, total });
    }

    pub fn progress(&self, key: &str) -> Option<VolumeProgress> {
        self.all().get(key).cloned()
    }

    pub fn forget(&self, key: &str) {
        self.all().remove(key);
        self.routes().remove(key);
    }
}

pub(super) fn failure(error: impl std::error::Error + 'static) -> ApiError {
    ApiError::internal(chain(&error))
}

/// `POST /hoist/v1/volumes/step`
pub async fn step(
    State(state): State<ApiState>,
    JsonBody(step): JsonBody<VolumeStep>,
) -> Result<Json<Value>, ApiError> {
    fn value(result: impl Serialize) -> Json<Value> {
        Json(serde_json::to_value(result).unwrap_or_default())
    }
    Ok(match step {
        VolumeStep::Examine { volumes } => value(examine(&state, volumes).await?),
        VolumeStep::CheckRoom { volumes, bytes, users } => {
            for user in &users {
                check_prerequisites(&state, user).await?;
            }
            let check = move |store: &VolumeStore| {
                volumes.iter().try_for_each(|name| store.check_can_arrive(name))?;
                store.check_space(&volumes.join(", "), bytes)
            };
            with_volumes(&state, check).await.map(value)?
        }
        VolumeStep::Seal { id, volumes } => {
            with_volumes(&state, move |store| store.seal(&id, &volumes)).await.map(value)?
        }
        VolumeStep::Keep { id, facts } => {
            with_volumes(&state, move |store| store.keep_arrived(&id, facts)).await.map(value)?
        }
        VolumeStep::Activate { id, volumes } => {
            with_volumes(&state, move |store| store.activate(&id, &volumes)).await.map(value)?
        }
        VolumeStep::Retire { id, volumes } => {
            with_volumes(&state, move |store| store.retire(&id, &volumes)).await.map(value)?
        }
        VolumeStep::Abandon { id, volumes } => {
            with_volumes(&state, move |store| store.abandon(&id, &volumes)).await.map(value)?
        }
        VolumeStep::SaveCheckpoint { id, volumes } => {
            with_volumes(&state, move |store| store.save_checkpoint(&id, &volumes)).await.map(value)?
        }
        VolumeStep::EndCheckpoint { id, volumes, restores } => {
            with_volumes(&state, move |store| store.end_checkpoint(&id, &volumes, restores)).await.map(value)?
        }
        VolumeStep::Stage { volume } => state.backups.stage_volume(volume).await.map(value).map_err(failure)?,
        VolumeStep::Backup { volume, target, policy } => {
            state.backups.back_up_volume(volume, target, policy.mode).await.map(value).map_err(failure)?
        }
        VolumeStep::Restore { volume, target, snapshot, may_replace, generation } => state
            .backups
            .restore_volume(volume, target, snapshot, may_replace, generation)
            .await
            .map(value)
            .map_err(failure)?,
        VolumeStep::Progress { .. } => Json::default(),
        VolumeStep::BackupJob(request) => Json(state.backups.take(*request).await.map_err(failure)?),
        VolumeStep::SetAside { volume, new_name } => {
            with_volumes(&state, move |store| store.set_aside(&volume, &new_name)).await.map(value)?
        }
        VolumeStep::MeasureData { sources } => MeasureData { sources }.answer(&state).await.map(value)?,
        VolumeStep::FindMissingData { containers } => FindMissingData { containers }.answer(&state).await.map(value)?,
        VolumeStep::ForgetData { source, even_if_present } => {
            ForgetData { source, even_if_present }.answer(&state).await.map(value)?
        }
        VolumeStep::ReleaseAnonymous { services, deletes, needs_confirmation } => {
            ReleaseAnonymous { services, deletes, needs_confirmation }.answer(&state).await.map(value)?
        }
        VolumeStep::ListDeleted => ListDeleted.answer(&state).await.map(value)?,
        VolumeStep::Undelete { id, new_name, labels, replaces } => {
            Undelete { id, new_name, labels, replaces }.answer(&state).await.map(value)?
        }
        VolumeStep::HasRestic => HasRestic.answer(&state).await.map(value)?,
    })
}

async fn check_prerequisites(state: &ApiState, needs: &NodePrerequisites) -> Result<(), ApiError> {
    let lacks = |what: String, remedy: &str| {
        Err(ApiError::conflict(format!("it has no {what}, which service {} needs; {remedy}", needs.service)))
    };

    for name in &needs.networks {
        if state.engine.networks().inspect(name).await.is_err() {
            return lacks(format!("network {name}"), "create it there, or replace it with an overlay network");
        }
    }
    for path in &needs.devices {
        if tokio::fs::try_exists(path).await.is_ok_and(|exists| !exists) {
            return lacks(format!("device {path}"), "choose another node");
        }
    }
    for name in &needs.containers {
        if state.engine.inspect(name).await.is_err() {
            return lacks(format!("container {name}"), "start one there first");
        }
    }
    Ok(())
}

async fn examine(state: &ApiState, volumes: Vec<String>) -> Result<VolumeFacts, ApiError> {
    let mut facts = VolumeFacts { claims: state.engine.volumes().claims_on(&volumes), ..VolumeFacts::default() };
    for name in volumes {
        for id in state.engine.volumes().running_users(&name) {
            let container = state.engine.inspect(&id).await?;
            if !container.spec.labels.contains_key(label::TASK_SERVICE)
                || container.spec.labels.contains_key(label::JOB)
            {
                return Err(ApiError::conflict(format!(
                    "container {} has volume {name} mounted, and belongs to no service; stop it first",
                    container.name
                )));
            }
        }
        state.engine.volumes().check_claimed_volume(&name)?;
        let volume = state.engine.volumes().inspect_stored(&name)?;
        facts.bytes += with_volumes(state, move |_| Ok(hoist_volume::measure(&volume.mountpoint)?)).await?.bytes;
        facts.generations.insert(name.clone(), volume.generation);
        facts.labels.insert(name, volume.labels);
    }
    Ok(facts)
}

/// Returns what a blocking function writes, as a body that fails if the function does.
pub(super) fn body_of(write: impl FnOnce(&mut dyn io::Write) -> Result<(), ApiError> + Send + 'static) -> Body {
    let (reading, writing) = tokio::io::duplex(STREAM_BUFFER_BYTES);
    let bridge = SyncIoBridge::new(writing);
    let writer = tokio::task::spawn_blocking(move || {
        let mut buffered = BufWriter::with_capacity(STREAM_BUFFER_BYTES, bridge);
        write(&mut buffered)?;
        io::Write::flush(&mut buffered).map_err(|error| ApiError::internal(error.to_string()))
    });
    let outcome =
        stream::once(async { writer.await?.map(|()| Bytes::new()).map_err(|error| io::Error::other(error.message)) });
    let outcome = outcome.inspect_err(|error| tracing::warn!(%error, "cannot send files"));
    Body::from_stream(ReaderStream::with_capacity(reading, STREAM_BUFFER_BYTES).chain(outcome))
}

fn sent_pass(state: &ApiState, id: String, name: String, is_first: bool) -> Body {
    let store = state.engine.volumes().clone();
    body_of(move |stream| Ok(store.send_pass(&id, &name, is_first, stream)?))
}

async fn receive_pass(state: &ApiState, id: String, name: String, is_first: bool, body: Body) -> Result<(), ApiError> {
    let mut stream = BufReader::with_capacity(STREAM_BUFFER_BYTES, SyncIoBridge::new(reader(body)));
    with_volumes(state, move |store| {
        store.receive_pass(&id, &name, is_first, &mut stream)?;
        // The sender is ready for the next pass when its stream has ended.
        Ok(io::copy(&mut stream, &mut io::sink()).map(drop)?)
    })
    .await
}

/// `GET /hoist/v1/volumes/{name}/pass`
pub async fn send(State(state): State<ApiState>, Path(name): Path<String>, params: QueryParams) -> Body {
    sent_pass(&state, params.text("move").unwrap_or_default().to_owned(), name, params.flag("first"))
}

/// `PUT /hoist/v1/volumes/{name}/pass`
pub async fn receive(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
    body: Body,
) -> Result<(), ApiError> {
    receive_pass(&state, params.text("move").unwrap_or_default().to_owned(), name, params.flag("first"), body).await
}

fn find_node(state: &ApiState, id: &NodeId) -> Result<Node, VolumeStepError> {
    let node = id.short().to_owned();
    let Some(control) = state.member.control() else {
        return Err(VolumeStepError::NoAnswer { node, why: "this manager is stopping".into() });
    };
    control.node(id.as_str()).map_err(|_| removed(&node))
}

impl NodeCall for VolumeStep {
    type Answer = Value;
    const TIMEOUT: Option<Duration> = None;

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/volumes/step", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        Ok(step(State(state.clone()), JsonBody(self)).await?.0)
    }
}

struct Examine {
    volumes: Vec<String>,
}

impl NodeCall for Examine {
    type Answer = VolumeFacts;
    const TIMEOUT: Option<Duration> = None;

    fn into_request(self) -> Result<Request, NodeRequestError> {
        VolumeStep::Examine { volumes: self.volumes }.into_request()
    }

    async fn answer(self, state: &ApiState) -> Result<Self::Answer, ApiError> {
        examine(state, self.volumes).await
    }
}

/// Makes any node take a step that has no result, or one of a backup, whose call knows the type of its result.
///
/// # Errors
/// Fails if the node refuses, or goes down meanwhile.
pub async fn take_step(state: &ApiState, node: &NodeId, step: VolumeStep) -> Result<Value, VolumeStepError> {
    call_node(state, &find_node(state, node)?, step).await
}

/// Returns what a move has to know about volumes on any node.
///
/// # Errors
/// The same errors as [`take_step`].
pub async fn examine_on(state: &ApiState, node: &NodeId, volumes: Vec<String>) -> Result<VolumeFacts, VolumeStepError> {
    call_node(state, &find_node(state, node)?, Examine { volumes }).await
}

/// Copies a pass of a move from one node to another. `count` gets the size of each part.
///
/// # Errors
/// Fails if either node does.
pub async fn copy_pass(
    state: &ApiState,
    (from, to): (&NodeId, &NodeId),
    (id, name): (&str, &str),
    is_first: bool,
    count: impl Fn(usize) + Send + 'static,
) -> Result<(), VolumeStepError> {
    let (source, target) = (find_node(state, from)?, find_node(state, to)?);
    let pass = VolumePass { move_id: id.to_owned(), volume: name.to_owned(), is_first };

    let chosen = state.volume_work.routes().get(id).copied();
    let route = match chosen {
        Some(route) => route,
        None if direct_passes::is_possible(state, &source, &target, name).await => DataRoute::Direct,
        None => DataRoute::ThroughLeader,
    };
    state.volume_work.routes().insert(id.to_owned(), route);

    match route {
        DataRoute::Direct => direct_passes::copy(state, &source, &target, pass, count).await,
        DataRoute::ThroughLeader => relay_pass(state, source, target, pass, count).await,
    }
}

async fn relay_pass(
    state: &ApiState,
    source: Node,
    target: Node,
    VolumePass { move_id: id, volume: name, is_first }: VolumePass,
    count: impl Fn(usize) + Send + 'static,
) -> Result<(), VolumeStepError> {
    let path = format!("/hoist/v1/volumes/{name}/pass?move={id}&first={is_first}");
    let ask = async |node: &Node, method: &str, body: Body| {
        let request = Request::builder()
            .method(method)
            .uri(&path)
            .body(body)
            .map_err(|error| request_failed(node, &error.into()))?;
        fetch::exchange(state, node, request).await.map_err(|error| request_failed(node, &error))
    };
    let copying = async {
        let body = match is_own(state, &source) {
            true => sent_pass(state, id.clone(), name.clone(), is_first),
            false => ask(&source, "GET", Body::empty()).await?,
        };
        let body = Body::from_stream(body.into_data_stream().inspect_ok(move |part| count(part.len())));
        match is_own(state, &target) {
            true => receive_pass(state, id.clone(), name.clone(), is_first, body)
                .await
                .map_err(|error| refused_here(&target, error)),
            false => ask(&target, "PUT", body).await.map(drop),
        }
    };
    tokio::select! {
        copied = copying => copied,
        error = lost(state, &source) => Err(error),
        error = lost(state, &target) => Err(error),
    }
}
