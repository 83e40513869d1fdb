//! Per-node information: volumes, active tasks and host paths.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, RawQuery, State},
};
use futures_util::future::join_all;
use hoist_proto::spec::{ActiveTask, PathState};
use hoist_toolbox::blocking;

use crate::{
    ApiState, access::Confined, body::JsonBody, docker::volumes, dto::volume::VolumeList, error::ApiError,
    params::QueryParams, proxy::fetch,
};

/// `GET /hoist/v1/volumes`: the volumes of all nodes, with the filters of `GET /volumes`.
pub async fn volumes(
    State(state): State<ApiState>,
    RawQuery(query): RawQuery,
    params: QueryParams,
) -> Result<Json<VolumeList>, ApiError> {
    let (control, own) = (state.control()?, volumes::matching(&state, &params).await?);
    let (nodes, path) = (control.nodes(), format!("/volumes?{}", query.unwrap_or_default()));
    let answers = join_all(nodes.iter().map(async |node| match state.member.node().as_ref() == Some(&node.id) {
        true => Ok(own.clone()),
        false => fetch::json::<VolumeList>(&state, node, &path).await.map(|list| list.volumes),
    }));
    let (mut volumes, mut warnings) = (Vec::new(), Vec::new());
    for (node, answer) in nodes.iter().zip(answers.await) {
        match answer {
            Ok(mut found) => {
                found.iter_mut().for_each(|volume| volume.node = Some(node.display_name().to_owned()));
                volumes.append(&mut found);
            }
            Err(why) => {
                let known = control.volumes_on(&node.id);
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                warnings.push(format!(
                    "cannot list the volumes of node {}: {why}; last known: {known}",
                    node.display_name()
                ));
            }
        }
    }
    Ok(Json(VolumeList { volumes, warnings: (!warnings.is_empty()).then_some(warnings) }))
}

/// `GET /hoist/v1/nodes/{id}/tasks`: the tasks that a drain has to move.
pub async fn active_tasks(
    State(state): State<ApiState>,
    Path(name): Path<String>,
) -> Result<Json<Vec<ActiveTask>>, ApiError> {
    Ok(Json(state.control()?.active_tasks(&name)?))
}

/// `POST /hoist/v1/paths`: whether this machine has the paths that a client wants to mount.
pub async fn paths(
    Confined(confinement): Confined,
    JsonBody(paths): JsonBody<Vec<String>>,
) -> Json<BTreeMap<String, PathState>> {
    let examine = move |path: String| match &confinement {
        Some(confinement) if !confinement.limits.allows_mount(&path, false) => (path, PathState::Forbidden),
        _ => (path.clone(), PathState::of(&path)),
    };
    Json(blocking(move || paths.into_iter().map(examine).collect()).await)
}

/// Returns the labels of a volume on another node, unless that lacks it or does not answer.
#[hoist_toolbox::boxed]
pub async fn volume_labels_on(
    state: &ApiState,
    node: &hoist_proto::spec::Node,
    name: &str,
) -> Option<BTreeMap<String, String>> {
    let path = format!("/volumes/{}", hoist_toolbox::percent_encode(name, hoist_toolbox::URL_UNRESERVED));
    let volume: crate::dto::volume::Volume = fetch::json(state, node, &path).await.ok()?;
    Some(volume.labels.unwrap_or_default())
}
