//! `/hoist/v1/jobs`, `/hoist/v1/queue` and `/hoist/v1/usage`.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
};
use hoist_proto::spec::{
    CronSpec, DeviceBudget, Job, JobChange, JobRequest, JobSpec, JobStartProgress, QueueNode, QueueNodeChange,
    QueueSpec, RecurringJob, SubmittedJob, Task, TaskImage, UsageRow,
};

use crate::{
    ApiState, body::NullPreservingBody, client_identity::ClientIdentity, docker::auth, error::ApiError,
    params::QueryParams, proxy::origin_node,
};

/// The length of an image's id as lists show it.
const SHORT_ID_DIGITS: usize = 12;

/// `GET /hoist/v1/jobs`; with `me=true` only the caller's jobs, with `others=true` also those that `public_queue` shows.
pub async fn list(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    params: QueryParams,
) -> Result<Json<Vec<Job>>, ApiError> {
    let caller = peer.caller();
    let control = state.control()?;

    let mut jobs = if params.flag("others") { control.jobs_with_others(&caller) } else { control.jobs(&caller) };
    if params.flag("me") {
        jobs.retain(|job| job.user == caller.user);
    }

    let complete = move || control.add_archived_input(&mut jobs).map(|()| jobs);
    let jobs = hoist_toolbox::blocking(complete).await?;
    Ok(Json(jobs))
}

/// `POST /hoist/v1/jobs`.
pub async fn submit(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    headers: HeaderMap,
    NullPreservingBody(mut request): NullPreservingBody<JobRequest>,
) -> Result<(StatusCode, Json<SubmittedJob>), ApiError> {
    with_image(&state, &peer, &headers, &mut request.spec).await?;
    let copies = image_copies(&state, &request.spec);
    let submitted = state.control()?.submit(peer.caller(), request).await?;
    copies.await;
    Ok((StatusCode::CREATED, Json(submitted)))
}

/// Returns the wait for the copies of a job's image and snapshot, for when the job is stored.
pub(super) fn image_copies(state: &ApiState, spec: &JobSpec) -> impl Future<Output = ()> + use<> {
    let control = state.member.control();
    let mut images = vec![(spec.container.image.clone(), spec.image.clone())];
    images.extend(spec.code.as_ref().map(|code| (code.snapshot.name.clone(), code.image.clone())));

    async move {
        if let Some(control) = control {
            // The queue's users cannot remedy a shortage; notifications report it to the administrators.
            for (name, image) in images {
                control.wait_for_image_copies(&name, image.as_ref()).await;
            }
        }
    }
}

/// Adds the information that the job's nodes need to pull its image and its snapshot.
pub(super) async fn with_image(
    state: &ApiState,
    peer: &ClientIdentity,
    headers: &HeaderMap,
    spec: &mut JobSpec,
) -> Result<(), ApiError> {
    if let Some(run_as) = peer.caller().run_as {
        let control = state.control()?;
        let user = crate::access::user_with_id(state, &control, run_as.uid).await;
        control.confine_job_images(&user, &mut spec.container).await?;
    }

    spec.image = state.member.resolve_task_image(&spec.container.image, origin_node(headers).as_ref()).await;
    let text = spec.container.image.trim_start_matches("sha256:");
    let is_guess =
        |image: &TaskImage| text.len() < SHORT_ID_DIGITS && image.id.trim_start_matches("sha256:").starts_with(text);
    // A few digits could be those of another user's private image.
    spec.image = spec.image.take().filter(|image| !peer.is_unprivileged() || !is_guess(image));
    spec.registry_auth = auth::raw_registry_auth(headers)?;

    if let Some(code) = &mut spec.code {
        let name = &code.snapshot.name;
        let found = state.member.resolve_task_image(name, None).await;
        let missing = || ApiError::conflict(format!("no manager has the snapshot {name}; submit the job again"));
        code.image = Some(found.ok_or_else(missing)?);
    }
    Ok(())
}

/// `GET /hoist/v1/jobs/{name}`: one job, or all of an array.
pub async fn inspect(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<Job>>, ApiError> {
    Ok(Json(state.control()?.jobs_named(&peer.caller(), &name)?))
}

/// `GET /hoist/v1/jobs/{name}/tasks`: the tasks of their last attempts, by rank.
pub async fn tasks(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<Task>>, ApiError> {
    Ok(Json(state.control()?.job_tasks(&peer.caller(), &name)?))
}

/// `GET /hoist/v1/jobs/{name}/start?reason=TEXT`: responds when the job's first task has a container, when the job has
/// ended, or when it waits for another reason than TEXT.
pub async fn start(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Json<JobStartProgress>, ApiError> {
    let told = params.text("reason").unwrap_or_default();
    Ok(Json(state.control()?.wait_for_start(&peer.caller(), &name, told).await?))
}

/// `GET /hoist/v1/crons`.
pub async fn crons(
    State(state): State<ApiState>,
    peer: ClientIdentity,
) -> Result<Json<BTreeMap<String, RecurringJob>>, ApiError> {
    Ok(Json(state.control()?.crons(&peer.caller())))
}

/// `POST /hoist/v1/crons`: returns the new entry's name.
pub async fn add_cron(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    headers: HeaderMap,
    NullPreservingBody(mut spec): NullPreservingBody<CronSpec>,
) -> Result<(StatusCode, Json<String>), ApiError> {
    with_image(&state, &peer, &headers, &mut spec.request.spec).await?;
    let copies = image_copies(&state, &spec.request.spec);
    let name = state.control()?.add_cron(peer.caller(), spec).await?;
    copies.await;
    Ok((StatusCode::CREATED, Json(name)))
}

/// `DELETE /hoist/v1/crons/{name}`.
pub async fn remove_cron(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    state.control()?.remove_cron(peer.caller(), &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/crons/{name}/pause`.
pub async fn pause_cron(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    state.control()?.pause_cron(peer.caller(), &name, true).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/crons/{name}/resume`.
pub async fn resume_cron(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    state.control()?.pause_cron(peer.caller(), &name, false).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/jobs/{name}/wait`: responds when the jobs have ended.
pub async fn wait(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<Job>>, ApiError> {
    Ok(Json(state.control()?.wait_for_jobs(&peer.caller(), &name).await?))
}

/// `POST /hoist/v1/jobs/{name}/cancel`.
pub async fn cancel(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.cancel_jobs(peer.caller(), &name).await?))
}

/// `POST /hoist/v1/jobs/{name}/update`.
pub async fn update(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
    NullPreservingBody(change): NullPreservingBody<JobChange>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.update_jobs(peer.caller(), &name, change).await?))
}

/// `POST /hoist/v1/jobs/{name}/hold`; with `owner=true`, the job's owner can release an admin's hold.
pub async fn hold(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
    params: QueryParams,
) -> Result<Json<Vec<String>>, ApiError> {
    if params.flag("owner") {
        return Ok(Json(state.control()?.hold_jobs_for_owner(peer.caller(), &name).await?));
    }

    Ok(Json(state.control()?.hold_jobs(peer.caller(), &name, true).await?))
}

/// `POST /hoist/v1/jobs/{name}/release`.
pub async fn release(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.hold_jobs(peer.caller(), &name, false).await?))
}

/// `POST /hoist/v1/jobs/{name}/requeue`.
pub async fn requeue(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.requeue_jobs(peer.caller(), &name).await?))
}

/// `DELETE /hoist/v1/jobs/{name}`.
pub async fn remove(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
) -> Result<Json<Vec<String>>, ApiError> {
    Ok(Json(state.control()?.remove_jobs(peer.caller(), &name).await?))
}

/// `GET /hoist/v1/queue`: the queue's rules, without the entries for users whom the caller may not see.
pub async fn rules(State(state): State<ApiState>, peer: ClientIdentity) -> Result<Json<QueueSpec>, ApiError> {
    Ok(Json(state.control()?.rules_for(&peer.caller())))
}

/// `GET /hoist/v1/queue/nodes`: the nodes, with the information that users need to submit jobs.
pub async fn nodes(State(state): State<ApiState>) -> Result<Json<Vec<QueueNode>>, ApiError> {
    Ok(Json(state.control()?.queue_nodes()))
}

/// `POST /hoist/v1/queue/nodes/{name}`: makes a node accept no new jobs, or accept them again.
pub async fn change_node(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    Path(name): Path<String>,
    NullPreservingBody(change): NullPreservingBody<QueueNodeChange>,
) -> Result<StatusCode, ApiError> {
    state.control()?.pause_queue_node(peer.caller(), &name, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /hoist/v1/queue/check`: answers whether the queue would accept a job.
pub async fn check(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    NullPreservingBody(request): NullPreservingBody<JobRequest>,
) -> Result<StatusCode, ApiError> {
    state.control()?.check_job(peer.caller(), request).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `PUT /hoist/v1/queue`.
pub async fn set_rules(
    State(state): State<ApiState>,
    peer: ClientIdentity,
    NullPreservingBody(spec): NullPreservingBody<QueueSpec>,
) -> Result<StatusCode, ApiError> {
    state.control()?.set_queue_spec(peer.caller(), spec).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /hoist/v1/usage/budgets`: the device hours of accounts in the current period.
pub async fn budgets(State(state): State<ApiState>, peer: ClientIdentity) -> Result<Json<Vec<DeviceBudget>>, ApiError> {
    Ok(Json(state.control()?.budgets(&peer.caller())))
}

/// `GET /hoist/v1/usage`.
pub async fn usage(State(state): State<ApiState>, peer: ClientIdentity) -> Result<Json<Vec<UsageRow>>, ApiError> {
    Ok(Json(state.control()?.usage(&peer.caller())))
}
