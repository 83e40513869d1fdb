//! `/hoist/v1/deleted-volumes`: the trash of all nodes, or on a worker its own.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    Json,
    extract::{Path, State},
};
use futures_util::future::join_all;
use hoist_engine::{EventActor, NewVolume};
use hoist_manager::control::ControlApi;
use hoist_proto::spec::{DeletedVolume, DeletedVolumeList, DeletionCause, Node};
use hoist_proto::spec::{ProjectRole, VolumeSpec};
use hoist_toolbox::{blocking, chain};

use super::{
    data::reachable_nodes,
    data_calls::{ListDeleted, Undelete},
    node_call::{call_node, is_own},
};
use crate::{
    ApiState, docker::volumes::with_volumes, dto::volume::VolumeList, error::ApiError, params::QueryParams,
    proxy::fetch,
};

/// How often a trash that is not empty is compared with the disk's free space.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
const SWEEP_RETRY_DELAY: Duration = Duration::from_mins(10);
/// The copies that one `down --volumes` has deleted on several nodes are at most this far apart.
const ONE_DELETION_SECONDS: i64 = 60;
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps this node's trash within its limits, until the daemon stops.
pub fn sweep_deleted_volumes(state: &ApiState) {
    let store = state.engine.volumes().clone();
    let sweeping = hoist_toolbox::supervise("trash", move || sweep(store.clone()));
    state.tasks.spawn(state.stop.clone().run_until_cancelled_owned(sweeping));
}

async fn sweep(store: hoist_volume::VolumeStore) {
    loop {
        let sweeping = store.clone();
        match blocking(move || sweeping.sweep_trash()).await {
            Ok(true) => tokio::time::sleep(SWEEP_INTERVAL).await,
            Ok(false) => store.trash_filled().await,
            Err(error) => {
                tracing::warn!(error = chain(&error), "cannot drop deleted volumes");
                tokio::time::sleep(SWEEP_RETRY_DELAY).await;
            }
        }
    }
}

/// What the nodes have in their trash, the latest first.
struct ClusterTrash {
    volumes: Vec<(Node, DeletedVolume)>,
    /// Those that the caller may not see.
    hidden: Vec<DeletedVolume>,
    warnings: Vec<String>,
}

impl ClusterTrash {
    async fn read(state: &ApiState, control: &ControlApi) -> Result<Self, ApiError> {
        let nodes = reachable_nodes(state)?;
        let answers = nodes.iter().map(|node| call_node(state, node, ListDeleted));
        let answers = join_all(answers).await;

        let mut absent = control.nodes();
        absent.retain(|node| nodes.iter().all(|asked| asked.id != node.id));
        let warning = |node: &Node| {
            format!("node {} was not asked: it is down, or runs an older version (id {})", node.display_name(), node.id)
        };
        let mut trash =
            Self { volumes: Vec::new(), hidden: Vec::new(), warnings: absent.iter().map(warning).collect() };

        for (node, answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(volumes) => trash.volumes.extend(volumes.into_iter().map(|volume| (node.clone(), volume))),
                Err(error) => trash.warnings.push(chain(&error)),
            }
        }

        let hidden =
            trash.volumes.extract_if(.., |(_, volume)| !control.may(ProjectRole::View, volume.project.as_deref()));
        trash.hidden = hidden.map(|(_, volume)| volume).collect();
        trash.volumes.sort_by_key(|(_, volume)| std::cmp::Reverse(volume.deleted));
        Ok(trash)
    }

    /// Returns the latest volume with this name or id, and then the copies that other nodes have deleted with it.
    fn latest(&self, wanted: &str) -> Vec<(Node, DeletedVolume)> {
        let mut found: Vec<(Node, DeletedVolume)> = Vec::new();
        for (node, volume) in self.volumes.iter().filter(|(_, volume)| volume.is_named(wanted)).cloned() {
            let belongs = found.first().is_none_or(|(_, first)| {
                [first.cause, volume.cause] == [DeletionCause::Down; 2]
                    && first.deleted.as_second() - volume.deleted.as_second() <= ONE_DELETION_SECONDS
            });
            if belongs && found.iter().all(|(other, _)| other.id != node.id) {
                found.push((node, volume));
            }
        }
        found
    }

    /// Returns why a later volume with the name of this one may have been passed over, if one may.
    fn doubt_about(&self, latest: &DeletedVolume) -> Option<String> {
        let name = &latest.name;
        if self.hidden.iter().any(|other| other.name == *name && other.deleted > latest.deleted) {
            return Some(format!("a later {name} was deleted that only an admin can bring back"));
        }

        self.warnings.first().map(|silence| format!("{silence}, and it may have a later {name}"))
    }
}

/// `GET /hoist/v1/deleted-volumes`
pub async fn list(State(state): State<ApiState>) -> Result<Json<DeletedVolumeList>, ApiError> {
    let Ok(control) = state.control() else {
        let volumes = with_volumes(&state, |store| Ok(store.deleted())).await?;
        return Ok(Json(DeletedVolumeList { volumes, warnings: Vec::new() }));
    };

    let ClusterTrash { volumes, warnings, .. } = ClusterTrash::read(&state, &control).await?;
    let with_node = |(node, volume): (Node, _)| DeletedVolume { node_name: node.display_name().to_owned(), ..volume };
    Ok(Json(DeletedVolumeList { volumes: volumes.into_iter().map(with_node).collect(), warnings }))
}

/// `POST /hoist/v1/deleted-volumes/{name}/undelete?as=NAME` or `?replace=1`: returns the name that the volume has now.
pub async fn undelete(
    State(state): State<ApiState>,
    Path(wanted): Path<String>,
    params: QueryParams,
) -> Result<Json<String>, ApiError> {
    let new_name = params.text("as").map(str::to_owned);
    let may_replace = params.flag("replace");
    if may_replace && new_name.is_some() {
        return Err(ApiError::bad_request("as and replace cannot be combined"));
    }

    let Ok(control) = state.control() else {
        return Ok(Json(undelete_on_worker(&state, wanted, new_name, may_replace).await?));
    };

    let trash = ClusterTrash::read(&state, &control).await?;
    let mut copies = trash.latest(&wanted);
    let Some((node, latest)) = copies.first() else { return Err(hoist_volume::Error::NotDeleted(wanted).into()) };
    if let Some(doubt) = trash.doubt_about(latest).filter(|_| latest.id != wanted) {
        return Err(ApiError::unavailable(format!(
            "{doubt}; to take the one of node {}, name its id: {}",
            node.display_name(),
            latest.id
        )));
    }

    let name = new_name.clone().unwrap_or_else(|| latest.name.clone());
    let is_anonymous = latest.is_anonymous && new_name.is_none();
    let confinement = control.confinement(latest.project.as_deref().unwrap_or_default())?;
    if may_replace && is_on_any_node(&state, &control, &name).await {
        // The node checks that both belong to one project.
        let step = Undelete { id: latest.id.clone(), new_name: None, labels: BTreeMap::new(), replaces: true };
        call_node(&state, node, step).await.map_err(|error| ApiError::conflict(chain(&error)))?;
        if is_anonymous {
            let _ = tokio::time::timeout(CLAIM_TIMEOUT, control.wait_for_claim(&name)).await;
        }
        return Ok(Json(name));
    }

    // What a user with a role brings back stays the project's, also under a new name.
    let mut spec = VolumeSpec { name: name.clone(), ..VolumeSpec::default() };
    if let Some(confinement) = confinement {
        control.confine_volume(&confinement, &mut spec).await?;
    }
    if state.member.is_active() && is_on_any_node(&state, &control, &name).await {
        return Err(hoist_volume::Error::NameTaken(name).into());
    }
    copies.retain(|(_, volume)| control.may(ProjectRole::Deploy, volume.project.as_deref()));
    if new_name.is_some() {
        copies.truncate(1);
    }

    // An `up` that follows at once has to know where the data is.
    for (node, volume) in copies.into_iter().rev() {
        let step = Undelete { id: volume.id, new_name: new_name.clone(), labels: spec.labels.clone(), replaces: false };
        call_node(&state, &node, step).await.map_err(|error| ApiError::conflict(chain(&error)))?;
        if !is_anonymous {
            control.note_undeleted_volume(&name, &node.id).await?;
        }
    }
    if is_anonymous {
        let _ = tokio::time::timeout(CLAIM_TIMEOUT, control.wait_for_claim(&name)).await;
    }
    Ok(Json(name))
}

/// Asks the nodes themselves: the records also name a node on which a task only expects the volume.
async fn is_on_any_node(state: &ApiState, control: &ControlApi, name: &str) -> bool {
    let has_volume = async |node: &Node| {
        if is_own(state, node) {
            return state.engine.volumes().inspect(name).is_ok();
        }
        match fetch::json::<VolumeList>(state, node, "/volumes").await {
            Ok(list) => list.volumes.iter().any(|volume| volume.name == name),
            Err(_) => control.volumes_on(&node.id).iter().any(|known| known == name),
        }
    };

    let nodes = control.nodes();
    join_all(nodes.iter().map(has_volume).collect::<Vec<_>>()).await.contains(&true)
}

async fn undelete_on_worker(
    state: &ApiState,
    wanted: String,
    new_name: Option<String>,
    may_replace: bool,
) -> Result<String, ApiError> {
    let deleted = with_volumes(state, |store| Ok(store.deleted())).await?;
    let own_name = deleted.iter().find(|volume| volume.is_named(&wanted)).map(|volume| &volume.name);
    if may_replace && own_name.is_some_and(|name| state.engine.volumes().inspect(name).is_ok()) {
        return replace_here(state, wanted).await;
    }

    if let Some(name) = new_name.as_ref().or(own_name) {
        // Refuses a second volume of this name in the cluster.
        state.engine.check_new_volume(name, NewVolume::Filled).await?;
    }
    undelete_here(state, wanted, new_name, BTreeMap::new()).await
}

pub(super) async fn undelete_here(
    state: &ApiState,
    wanted: String,
    new_name: Option<String>,
    labels: BTreeMap<String, String>,
) -> Result<String, ApiError> {
    let undelete = move |store: &hoist_volume::VolumeStore| {
        store.undelete(&wanted, new_name.map(|name| VolumeSpec { name, labels, ..VolumeSpec::default() }))
    };
    let volume = with_volumes(state, undelete).await?;

    let attributes = [("driver".to_owned(), volume.driver)].into();
    state.engine.events().publish("volume", "create", EventActor { id: volume.name.clone(), attributes });
    Ok(volume.name)
}

pub(super) async fn replace_here(state: &ApiState, wanted: String) -> Result<String, ApiError> {
    Ok(with_volumes(state, move |store| store.undelete_in_place(&wanted)).await?.name)
}
