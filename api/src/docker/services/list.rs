//! `GET /services` and `GET /services/{id}`.

use std::{collections::HashMap, sync::Arc};

use axum::{
    Json,
    extract::{Path, State},
};
use hoist_manager::control::ControlApi;
use hoist_proto::spec::{Config, Secret, Service, ServiceMode, Task, TaskState, UpdateConfig};

use crate::{
    ApiState,
    docker::swarm,
    dto::service as dto,
    error::ApiError,
    params::{QueryFilters, QueryParams},
    translate::{service_back, time},
};

pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Json<Vec<dto::Service>>, ApiError> {
    let control = swarm::manager(&state)?;
    let filters = params.filters()?.only(&["id", "label", "label!", "mode", "name", "runtime"])?;
    if let Some(bad) = filters.get("mode").iter().find(|mode| !SERVICE_MODES.contains(&mode.as_str())) {
        return Err(ApiError::bad_request(format!("unsupported mode filter: {bad}")));
    }
    let with_status = params.flag("status");
    let mut found = all_records(&control).await?.services;
    found.retain(|service| fits(service, &filters));
    let names = file_names(&control, &found);
    let shown = found.iter().map(|service| {
        let mut shown = service_back::service(service);
        name_files(&mut shown, &names);
        without_defaults(&mut shown);
        let tasks = control.tasks_of(&service.id);
        shown.service_status = with_status.then(|| status(service, &tasks));
        shown.job_status = job_status(service, &tasks);
        shown
    });
    Ok(Json(shown.collect()))
}

pub async fn inspect(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<Json<dto::Service>, ApiError> {
    let control = swarm::manager(&state)?;
    let service = control.service(&id)?;
    let mut shown = service_back::service(&service);
    name_files(&mut shown, &file_names(&control, std::slice::from_ref(&service)));
    // With a route, a client that sends the definition back would get other defaults.
    if !params.flag("insertDefaults") && service.spec.task.route_port.is_none() {
        without_defaults(&mut shown);
    }
    shown.job_status = job_status(&service, &control.tasks_of(&service.id));
    Ok(Json(shown))
}

/// The services and tasks of a cluster.
pub(crate) struct ServiceRecords {
    pub(crate) services: Vec<Arc<Service>>,
    pub(crate) tasks: Vec<Arc<Task>>,
}

/// Returns all services and tasks, with those of finished jobs, in the order of their ids.
pub(crate) async fn all_records(control: &ControlApi) -> Result<ServiceRecords, ApiError> {
    let mut services = control.services();
    let mut tasks = control.tasks();

    let control = control.clone();
    for archived in hoist_toolbox::blocking(move || control.archived_records()).await? {
        services.push(archived.service);
        tasks.extend(archived.tasks);
    }

    // A job that was archived just now is in both lists.
    services.sort_by(|one, other| one.id.cmp(&other.id));
    services.dedup_by(|one, other| one.id == other.id);
    tasks.sort_by(|one, other| one.id.cmp(&other.id));
    tasks.dedup_by(|one, other| one.id == other.id);
    Ok(ServiceRecords { services, tasks })
}

/// Returns the names of the secrets and configs by their ids, unless none of the services could need them.
fn file_names(control: &ControlApi, services: &[Arc<Service>]) -> HashMap<String, String> {
    if services.iter().all(|service| service.spec.compose.is_none()) {
        return HashMap::new();
    }
    let secrets = control.files::<Secret>().into_iter().map(|file| (file.id.to_string(), file.name.clone()));
    let configs = control.files::<Config>().into_iter().map(|file| (file.id.to_string(), file.name.clone()));
    secrets.chain(configs).collect()
}

/// Replaces the keys that a project's file has for its secrets and configs by the names under which they are listed.
fn name_files(shown: &mut dto::Service, names: &HashMap<String, String>) {
    let specs = std::iter::once(&mut shown.spec).chain(&mut shown.previous_spec);
    for container in specs.filter_map(|spec| spec.task_template.container_spec.as_mut()) {
        let secrets = container.secrets.iter_mut().map(|file| (&file.secret_id, &mut file.secret_name));
        let configs = container.configs.iter_mut().map(|file| (&file.config_id, &mut file.config_name));
        for (id, name) in secrets.chain(configs) {
            if let Some(listed) = names.get(id) {
                name.clone_from(listed);
            }
        }
    }
}

/// Leaves out update settings that have their default values: Docker's clients request defaults with `insertDefaults`.
fn without_defaults(shown: &mut dto::Service) {
    let default = service_back::update(&UpdateConfig::default());
    for spec in std::iter::once(&mut shown.spec).chain(&mut shown.previous_spec) {
        for config in [&mut spec.update_config, &mut spec.rollback_config] {
            config.take_if(|config| *config == default);
        }
    }
}

const SERVICE_MODES: [&str; 4] = ["replicated", "global", "replicated-job", "global-job"];

fn mode_name(mode: ServiceMode) -> &'static str {
    match mode {
        ServiceMode::Replicated { .. } => "replicated",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated-job",
        ServiceMode::GlobalJob => "global-job",
    }
}

fn fits(service: &Service, filters: &QueryFilters) -> bool {
    filters.any("id", |value| service.id.as_str().starts_with(value.as_str()))
        && filters.any("name", |value| service.spec.name.starts_with(value.as_str()))
        && filters.any("mode", |value| value == mode_name(service.spec.mode))
        && filters.any("runtime", |value| value == "container")
        && filters.labels(&service.spec.labels)
}

/// Returns the numbers of running and desired tasks.
pub fn status(service: &Service, tasks: &[Arc<Task>]) -> dto::ServiceStatus {
    let current = || tasks.iter().filter(|task| task.spec_hash == service.spec_hash);
    let job = service.spec.mode.is_job();
    let counted = |task: &&Arc<Task>| !job || task.spec_hash == service.spec_hash;
    let running = tasks
        .iter()
        .filter(counted)
        .filter(|task| task.status.is_serving() && task.desired == TaskState::Running)
        .count();
    let desired = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas as usize,
        ServiceMode::ReplicatedJob { total_completions, max_concurrent } => {
            let left = total_completions.saturating_sub(completed(current()) as u32);
            if max_concurrent == 0 { left } else { left.min(max_concurrent) }.max(running as u32) as usize
        }
        // There is already one task for each suitable node; finished tasks are not replaced.
        ServiceMode::Global => tasks
            .iter()
            .filter(|task| task.desired <= TaskState::Running && task.status.state != TaskState::Orphaned)
            .count(),
        ServiceMode::GlobalJob => {
            current().filter(|task| task.desired <= TaskState::Running && !task.status.state.is_final()).count()
        }
    };
    dto::ServiceStatus {
        running_tasks: running as u64,
        desired_tasks: desired as u64,
        completed_tasks: completed(current()) as u64,
    }
}

fn completed<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> usize {
    tasks.filter(|task| task.status.state == TaskState::Complete).count()
}

fn job_status(service: &Service, tasks: &[Arc<Task>]) -> Option<dto::JobStatus> {
    if !service.spec.mode.is_job() {
        return None;
    }
    let newest = tasks.iter().filter(|task| task.spec_hash == service.spec_hash).map(|task| task.meta.created).max();
    Some(dto::JobStatus {
        job_iteration: dto::ObjectVersion { index: service.spec.task.force_update },
        last_execution: time::format_rfc3339(newest.or(Some(service.meta.created))),
    })
}
