//! `/secrets` and `/configs`.

use std::{collections::BTreeMap, str::FromStr};

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hoist_engine::EventActor;
use hoist_manager::control::{FileChange, StoredFile};
use hoist_proto::spec::DriverChoice;

use crate::{
    ApiState,
    body::JsonBody,
    docker::{auth, swarm},
    dto::{file as dto, service as services},
    error::ApiError,
    params::QueryParams,
    translate::time,
};

pub async fn list<T: StoredFile>(
    State(state): State<ApiState>,
    params: QueryParams,
) -> Result<Json<Vec<dto::SecretOrConfig>>, ApiError> {
    swarm::require_manager(&state)?;
    let filters = params.filters()?.only(&["id", "label", "label!", "name", "names"])?;
    let fits = |file: &T| {
        let name = |value: &String| file.name().starts_with(value.as_str());
        filters.any("id", |value| file.id().to_string().starts_with(value.as_str()))
            && filters.any("name", name)
            && filters.any("names", |value| file.name() == value)
            && filters.labels(file.labels())
    };
    Ok(Json(state.control()?.files::<T>().iter().filter(|file| fits(file)).map(|file| show(&**file)).collect()))
}

pub async fn inspect<T: StoredFile>(
    State(state): State<ApiState>,
    Path(id): Path<String>,
) -> Result<Json<dto::SecretOrConfig>, ApiError>
where
    T::Id: FromStr,
{
    swarm::require_manager(&state)?;
    Ok(Json(show(&*state.control()?.file::<T>(&id)?)))
}

fn show<T: StoredFile>(file: &T) -> dto::SecretOrConfig {
    let meta = file.meta();
    dto::SecretOrConfig {
        id: file.id().to_string(),
        version: services::ObjectVersion { index: meta.version },
        created_at: time::format_rfc3339(Some(meta.created)),
        updated_at: time::format_rfc3339(Some(meta.updated)),
        spec: dto::SecretOrConfigSpec {
            name: file.name().to_owned(),
            labels: file.labels().clone(),
            data: (T::WORD == "config").then(|| STANDARD.encode(file.data())),
            driver: None,
            templating: file
                .templating()
                .map(|driver| services::SwarmDriver { name: driver.name.clone(), options: driver.options.clone() }),
        },
    }
}

pub async fn create<T: StoredFile>(
    State(state): State<ApiState>,
    JsonBody(body): JsonBody<dto::SecretOrConfigSpec>,
) -> Result<(StatusCode, Json<dto::SecretOrConfigCreated>), ApiError> {
    swarm::require_manager(&state)?;
    if let Some(driver) = &body.driver {
        return Err(ApiError::not_implemented(format!(
            "{} driver {:?} is not supported: the cluster stores the contents itself",
            T::WORD,
            driver.name
        )));
    }
    let data = decode::<T>(body.data.as_deref())?.unwrap_or_default();
    let templating = body.templating.map(|driver| DriverChoice { name: driver.name, options: driver.options });
    let name = body.name.clone();
    let id = state.control()?.create_file::<T>(body.name, body.labels, data, templating).await?.to_string();
    publish::<T>(&state, "create", &id, &name);
    Ok((StatusCode::CREATED, Json(dto::SecretOrConfigCreated { id })))
}

fn decode<T: StoredFile>(data: Option<&str>) -> Result<Option<Vec<u8>>, ApiError> {
    let decode = |text| {
        auth::decode_base64(text).ok_or_else(|| ApiError::bad_request(format!("{}: Data is not base64", T::WORD)))
    };
    data.map(decode).transpose()
}

pub async fn update<T: StoredFile>(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
    JsonBody(body): JsonBody<dto::SecretOrConfigSpec>,
) -> Result<StatusCode, ApiError>
where
    T::Id: FromStr,
{
    swarm::require_manager(&state)?;
    let version = params.number("version")?.ok_or_else(|| {
        ApiError::bad_request(format!("invalid {} version: pass the version that inspect returned", T::WORD))
    })?;
    let data = decode::<T>(body.data.as_deref())?;
    let file = state.control()?.file::<T>(&id)?;
    let change = FileChange { name: body.name, labels: body.labels, data };
    state.control()?.update_file::<T>(&file.id().to_string(), version, change).await?;
    publish::<T>(&state, "update", &file.id().to_string(), file.name());
    Ok(StatusCode::OK)
}

/// `POST /hoist/v1/secrets/{id}/rotate`, `POST /hoist/v1/configs/{id}/rotate`.
pub async fn rotate<T: StoredFile>(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<dto::RotateRequestBody>,
) -> Result<Json<dto::RotateResponseBody>, ApiError>
where
    T::Id: FromStr,
{
    swarm::require_manager(&state)?;
    let data = decode::<T>(Some(&body.data))?.unwrap_or_default();
    let name = state.control()?.file::<T>(&id)?.name().to_owned();
    let (new, services) = state.control()?.rotate_file::<T>(&id, data).await?;
    publish::<T>(&state, "update", &new.to_string(), &name);
    Ok(Json(dto::RotateResponseBody {
        id: new.to_string(),
        services: services.iter().map(ToString::to_string).collect(),
    }))
}

pub async fn remove<T: StoredFile>(
    State(state): State<ApiState>,
    Path(id): Path<String>,
) -> Result<StatusCode, ApiError>
where
    T::Id: FromStr,
{
    swarm::require_manager(&state)?;
    let removed = state.control()?.remove_file::<T>(&id).await?;
    publish::<T>(&state, "remove", &removed.id().to_string(), removed.name());
    Ok(StatusCode::NO_CONTENT)
}

fn publish<T: StoredFile>(state: &ApiState, action: &str, id: &str, name: &str) {
    let attributes = BTreeMap::from([("name".to_owned(), name.to_owned())]);
    state.engine.events().publish(T::WORD, action, EventActor { id: id.to_owned(), attributes });
}
