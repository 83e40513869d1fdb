//! `/hoist/v1/backup-targets`

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use futures_util::future::join_all;
use hoist_proto::spec::{AddedBackupTarget, BackupTarget, NewBackupTarget, Node, SecretText};

use super::{data_calls::HasRestic, node_call::call_node};
use crate::{ApiState, body::JsonBody, error::ApiError};

const MAX_TARGET_NAME_BYTES: usize = 64;

/// `GET`: the addresses, by name.
pub async fn list(State(state): State<ApiState>) -> Result<Json<BTreeMap<String, String>>, ApiError> {
    Ok(Json(state.control()?.backup_targets().into_iter().map(|(name, target)| (name, target.address)).collect()))
}

/// `PUT /{name}`. It can be repeated: a shell has emptied the key's file by the time it would be refused.
pub async fn add(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    JsonBody(new): JsonBody<NewBackupTarget>,
) -> Result<Json<AddedBackupTarget>, ApiError> {
    let control = state.control()?;
    if name.len() > MAX_TARGET_NAME_BYTES || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        return Err(ApiError::bad_request(format!(
            "invalid name {name:?}: expected up to {MAX_TARGET_NAME_BYTES} letters, digits, _, . and -"
        )));
    }

    let present = control.backup_target(&name).ok();
    let key_advice = format!("\"hoist backup target key {name}\" prints its key");
    if let Some(other) = present.as_ref().filter(|present| present.address != new.address) {
        let address = &other.address;
        return Err(ApiError::conflict(format!(
            "backup target {name} already exists at {address}; choose another name. {key_advice}"
        )));
    }

    let known_key = new.key.clone().or_else(|| Some(present.as_ref()?.key.clone()));
    let kept_variables = present.as_ref().filter(|_| new.variables.is_empty()).map(|present| present.variables.clone());
    let target = BackupTarget {
        address: new.address,
        key: known_key.clone().unwrap_or_else(|| SecretText(hoist_toolbox::hex(&hoist_toolbox::random::<24>()))),
        variables: kept_variables.unwrap_or(new.variables),
    };

    if present.as_ref() != Some(&target) {
        state.backups.open_target(&target, known_key.is_none()).await.map_err(|error| match present {
            Some(_) => ApiError::conflict(format!("{error}; the target stays as it was, and {key_advice}")),
            None => ApiError::bad_request(error.to_string()),
        })?;
        control.set_backup_target(&name, target.clone()).await?;
    }

    let warnings = warnings(&state, &control.nodes(), &target).await;
    Ok(Json(AddedBackupTarget { key: new.key.is_none().then_some(target.key), warnings }))
}

async fn warnings(state: &ApiState, nodes: &[Node], target: &BackupTarget) -> Vec<String> {
    let asked = nodes.iter().map(|node| call_node(state, node, HasRestic));
    let lacking = nodes.iter().zip(join_all(asked).await).filter(|(_, answer)| matches!(answer, Ok(false)));

    let mut warnings: Vec<String> =
        lacking.map(|(node, _)| format!("restic is not installed on node {}", node.display_name())).collect();
    if nodes.len() > 1 && target.address.starts_with('/') {
        warnings.push("every node must see this directory at the same path".into());
    }
    warnings
}

/// `POST /{name}/key`, so that the audit history has it.
pub async fn key(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Json<SecretText>, ApiError> {
    Ok(Json(state.control()?.backup_target(&name)?.key))
}

/// `DELETE /{name}`: forgets it; its backups stay.
pub async fn remove(State(state): State<ApiState>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    state.control()?.remove_backup_target(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
