//! `/volumes`.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use hoist_engine::{EventActor, NewVolume};
use hoist_proto::spec::{ClaimHolders, DeletionCause, VolumeSpec};
use hoist_proto::{config_hash, label};
use hoist_volume::{PruneOptions, Volume, VolumeStore};

use crate::{
    ApiState, access::Confined, body::OptionalBody, dto::volume as dto, error::ApiError, params::QueryParams,
    translate::time, version::ApiVersion,
};

/// Calls the volume store in a thread that may block on the file system.
pub async fn with_volumes<T: Send + 'static>(
    state: &ApiState,
    call: impl FnOnce(&VolumeStore) -> Result<T, hoist_volume::Error> + Send + 'static,
) -> Result<T, ApiError> {
    let volumes = state.engine.volumes().clone();
    Ok(hoist_toolbox::blocking(move || call(&volumes)).await?)
}

pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Json<dto::VolumeList>, ApiError> {
    Ok(Json(dto::VolumeList { volumes: matching(&state, &params).await?, warnings: None }))
}

/// Returns this machine's volumes that match the request's filters.
pub async fn matching(state: &ApiState, params: &QueryParams) -> Result<Vec<dto::Volume>, ApiError> {
    let filters = params.filters()?.only(&["dangling", "driver", "label", "label!", "name"])?;
    let dangling = filters.flag("dangling")?;
    let volumes = with_volumes(state, |volumes| Ok(volumes.list())).await?;
    let is_named = filters.name_matcher();
    let fits = |volume: &Volume| {
        filters.any("driver", |value| *value == volume.driver)
            && is_named(&volume.name)
            && filters.labels(&volume.labels)
            && dangling.is_none_or(|dangling| volume.users.is_empty() == dangling)
    };
    Ok(volumes.iter().filter(|volume| fits(volume)).map(show).collect())
}

/// Converts a volume to Docker's format.
pub fn show(volume: &Volume) -> dto::Volume {
    dto::Volume {
        created_at: time::format_rfc3339(Some(volume.created)),
        driver: volume.driver.clone(),
        labels: (!volume.labels.is_empty()).then(|| shown_labels(&volume.labels)),
        mountpoint: volume.mountpoint.to_string_lossy().into_owned(),
        name: volume.name.clone(),
        options: (!volume.options.is_empty()).then(|| volume.options.clone()),
        scope: "local".to_owned(),
        usage_data: None,
        node: None,
    }
}

/// Leaves out a digest for which Docker Compose would delete the volume. Its loader rewrites labels whose names begin with
/// `x-` and the notation of fractions and large numbers, so Hoist's digest may differ for those.
fn shown_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let has_notations = |value: &str| value.parse::<f64>().is_ok() && value.parse::<i16>().is_err();
    let may_differ = labels.iter().any(|(name, value)| name.starts_with("x-") || has_notations(value));

    let mut shown = config_hash::without_legacy(labels);
    if may_differ && !config_hash::is_foreign(labels) {
        shown.remove(label::CONFIG_HASH);
    }
    shown
}

pub async fn create(
    State(state): State<ApiState>,
    Confined(confinement): Confined,
    OptionalBody(body): OptionalBody<dto::VolumeCreateRequest>,
) -> Result<(StatusCode, Json<dto::Volume>), ApiError> {
    if body.cluster_volume_spec.is_some() {
        return Err(ApiError::bad_request("cluster volumes are not supported"));
    }
    let mut spec =
        VolumeSpec { name: body.name, driver: body.driver, driver_options: body.driver_opts, labels: body.labels };
    if let Some(confinement) = &confinement {
        state.control()?.confine_volume(confinement, &mut spec).await?;
    }

    // Compose creates a project's volumes implicitly.
    let is_implicit = spec.labels.contains_key(label::PROJECT);
    if is_implicit
        && spec.driver_options.is_empty()
        && let Some(warning) = state.engine.check_new_volume(&spec.name, NewVolume::Empty).await?
    {
        tracing::warn!("{warning}");
    }
    let name = spec.name.clone();
    let has_settings = !is_implicit && spec.labels.keys().any(|label| VolumeSpec::is_setting(label));
    let (action, volume) = with_volumes(&state, move |volumes| {
        let action = match volumes.inspect(&name) {
            Ok(_) if has_settings => volumes.change_settings(&name, &spec.labels)?.then_some("update"),
            Ok(_) => None,
            Err(_) => Some("create"),
        };
        let volume = if is_implicit { volumes.ensure(spec)? } else { volumes.create(spec)? };
        Ok((action, volume))
    })
    .await?;
    if let Some(action) = action {
        publish(&state, action, &volume.name, BTreeMap::from([("driver".to_owned(), volume.driver.clone())]));
    }
    Ok((StatusCode::CREATED, Json(show(&volume))))
}

fn publish(state: &ApiState, action: &str, name: &str, attributes: BTreeMap<String, String>) {
    state.engine.events().publish("volume", action, EventActor { id: name.to_owned(), attributes });
}

pub async fn inspect(State(state): State<ApiState>, Path(name): Path<String>) -> Result<Json<dto::Volume>, ApiError> {
    let volume = with_volumes(&state, move |volumes| volumes.inspect(&name)).await?;
    Ok(Json(show(&volume)))
}

/// `PUT /volumes/{name}` only changes cluster volumes, which are not supported.
pub async fn update(Path(name): Path<String>) -> ApiError {
    ApiError::unavailable(format!(
        "volume {name}: only cluster volumes can be changed, and this node is not part of a cluster"
    ))
}

pub async fn remove(
    State(state): State<ApiState>,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<StatusCode, ApiError> {
    let is_forced = params.flag("force");
    let holders = if is_forced { ClaimHolders::none() } else { check_unneeded(&state, &name).await? };
    let cause = if params.flag("undoable") { DeletionCause::Down } else { DeletionCause::Removal };

    match state.engine.delete_volume(&name, cause, holders).await.map_err(ApiError::from) {
        Ok(()) => forget(&state, std::slice::from_ref(&name)).await,
        // With `force`, a missing volume is not an error.
        Err(err) if err.status == StatusCode::NOT_FOUND && is_forced => {}
        Err(err) => return Err(err),
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Refuses to remove a volume that a service or a job needs. Returns the claims that still count: none, unless no manager
/// could be asked.
async fn check_unneeded(state: &ApiState, name: &str) -> Result<ClaimHolders, ApiError> {
    let volumes = state.engine.volumes();
    let is_claimed = || !volumes.claims_on(&[name.to_owned()]).is_empty();
    if !volumes.inspect(name).is_ok_and(|volume| volume.users.is_empty() && (!volume.anonymous || is_claimed())) {
        return Ok(ClaimHolders::none());
    }

    let in_use = state.resources_in_use().await.unwrap_or_default();
    if let Some(user) = in_use.volumes.get(name) {
        return Err(ApiError::conflict(format!(
            "volume is in use: {name} by {user}; remove that first, or use --force"
        )));
    }
    Ok(match in_use.claim_holders {
        ClaimHolders::Unknown => ClaimHolders::Unknown,
        ClaimHolders::Services(_) => ClaimHolders::none(),
    })
}

/// Tells the cluster that volumes were removed, so that tasks with data in them are no longer bound to this node.
async fn forget(state: &ApiState, names: &[String]) {
    if let (Ok(control), Some(node)) = (state.control(), state.member.node())
        && let Err(error) = control.forget_volumes(names, &node).await
    {
        tracing::debug!(%error, "cannot report removed volumes to the cluster");
    }
}

pub async fn prune(
    State(state): State<ApiState>,
    version: ApiVersion,
    params: QueryParams,
) -> Result<Json<dto::VolumePruneResponse>, ApiError> {
    let filters = params.filters()?.only(&["all", "label", "label!"])?;
    // Before version 1.42, named volumes were removed too.
    let all = filters.flag("all")?.unwrap_or(version < ApiVersion(1, 42));
    let (keep, holders) = match state.resources_in_use().await {
        Some(in_use) => (in_use.volumes.into_keys().collect(), in_use.claim_holders),
        None if all => {
            return Err(ApiError::unavailable(
                "cannot prune named volumes while this node's part of the cluster is not running, as services may need them: see \"hoist info\", or remove them by name",
            ));
        }
        None => (Vec::new(), ClaimHolders::Unknown),
    };
    let options = PruneOptions {
        all,
        keep,
        holders,
        labels: filters.get("label").to_vec(),
        without_labels: filters.get("label!").to_vec(),
    };
    let report = with_volumes(&state, move |volumes| volumes.prune(&options)).await?;
    forget(&state, &report.removed).await;
    for name in &report.removed {
        publish(&state, "destroy", name, BTreeMap::from([("driver".to_owned(), "local".to_owned())]));
    }
    publish(&state, "prune", "", BTreeMap::from([("reclaimed".to_owned(), report.reclaimed.to_string())]));
    Ok(Json(dto::VolumePruneResponse {
        volumes_deleted: (!report.removed.is_empty()).then_some(report.removed),
        space_reclaimed: report.reclaimed,
        volumes_kept: report.claimed,
    }))
}
