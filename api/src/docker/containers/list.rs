//! `GET /containers/json`.

use std::collections::BTreeSet;

use axum::{Json, extract::State, http::HeaderMap};
use hoist_engine::{Container, ContainerListOptions, ContainerStatus, FinishedJobs};
use hoist_proto::{clock::Timestamp, label};
use regex::Regex;

use crate::{
    ApiState,
    docker::compose_client,
    dto::container::ContainerListEntry,
    error::ApiError,
    params::{QueryFilters, QueryParams},
    translate::inspect,
    version::ApiVersion,
};

const CONTAINER_FILTERS: [&str; 18] = [
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "label!",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
    "annotation",
    "annotation!",
];
const CONTAINER_STATES: [&str; 7] = ["created", "restarting", "running", "removing", "paused", "exited", "dead"];

pub async fn list(
    State(state): State<ApiState>,
    version: ApiVersion,
    headers: HeaderMap,
    params: QueryParams,
) -> Result<Json<Vec<ContainerListEntry>>, ApiError> {
    let filters = params.filters()?.only(&CONTAINER_FILTERS)?;
    let limit: Option<i64> = params.number("limit")?;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| *limit > 0);
    // A limit, or a filter by state, exit code or age, also selects containers that are not running.
    let all = params.flag("all")
        || limit.is_some()
        || filters.has("status")
        || filters.has("exited")
        || filters.has("before")
        || filters.has("since");
    let condition = ContainerListFilter::read(&state, filters).await?;
    let options = ContainerListOptions { all, labels: condition.filters.get("label").to_vec() };
    let mut containers = state.engine.containers(options, condition.finished_jobs()).await;
    let now = state.now();
    let links = state.engine.links();

    let mut lines = Vec::new();
    while lines.len() < limit.unwrap_or(usize::MAX)
        && let Some(container) = containers.next().await
    {
        if !condition.fits(&container) {
            continue;
        }

        let mut line = if params.flag("size") {
            sized_summary(&state, &container, version).await
        } else {
            inspect::summary(&container, now, version)
        };
        let aliases = links.iter().filter(|link| link.to == container.id);
        line.names.extend(aliases.map(|link| format!("/{}/{}", link.holder_name, link.alias)));
        lines.push(line);
    }

    if compose_client::version(&headers).is_some_and(|version| version.starts_with("2.")) {
        lines.iter_mut().for_each(show_compose_2_hash);
    }
    Ok(Json(lines))
}

/// With the digest of Compose 5, Compose 2 would recreate an unchanged container.
fn show_compose_2_hash(line: &mut ContainerListEntry) {
    if let Some(digest) = line.labels.remove(label::COMPOSE_2_CONFIG_HASH) {
        line.labels.insert(label::CONFIG_HASH.to_owned(), digest);
    }
}

/// Returns a container's summary with the sizes of its files, if they can be read.
pub async fn sized_summary(state: &ApiState, container: &Container, version: ApiVersion) -> ContainerListEntry {
    let mut line = inspect::summary(container, state.now(), version);
    if let Ok((own, all)) = state.engine.size(container.id.as_str()).await {
        line.size_rw = i64::try_from(own).ok();
        line.size_root_fs = i64::try_from(all).ok();
    }
    line
}

/// Returns the images of containers that were committed from one of these, directly or not.
async fn descendants(state: &ApiState, ancestors: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    for id in state.engine.images_in_use().iter().map(|user| user.image.to_string()).collect::<BTreeSet<_>>() {
        let (mut lineage, mut next) = (BTreeSet::new(), Some(id.clone()));
        while let Some(image) = next.filter(|image| lineage.insert(image.clone())) {
            next = state.engine.images().get(&image).await.ok().and_then(|image| Some(image.parent?.to_string()));
        }
        found.extend(ancestors.iter().any(|ancestor| lineage.contains(ancestor)).then_some(id));
    }
    found
}

/// The filters, with the values that must be looked up first.
struct ContainerListFilter {
    filters: QueryFilters,
    names: Vec<Regex>,
    before: Option<Timestamp>,
    since: Option<Timestamp>,
    /// Ids of the images that `ancestor` names, and of those that were committed from them.
    ancestors: Vec<String>,
    ports: Vec<(&'static str, String)>,
}

impl ContainerListFilter {
    async fn read(state: &ApiState, filters: QueryFilters) -> Result<Self, ApiError> {
        if let Some(bad) = filters.get("status").iter().find(|value| !CONTAINER_STATES.contains(&value.as_str())) {
            return Err(ApiError::bad_request(format!("invalid filter 'status={bad}'")));
        }
        let known = ["starting", "healthy", "unhealthy", "none"];
        if let Some(bad) = filters.get("health").iter().find(|value| !known.contains(&value.as_str())) {
            return Err(ApiError::bad_request(format!("invalid filter 'health={bad}'")));
        }
        if let Some(bad) = filters.get("exited").iter().find(|value| value.parse::<i32>().is_err()) {
            return Err(ApiError::bad_request(format!("invalid filter 'exited={bad}'")));
        }
        let names = filters
            .get("name")
            .iter()
            .map(|name| {
                Regex::new(name).map_err(|err| ApiError::bad_request(format!("invalid filter 'name={name}': {err}")))
            })
            .collect::<Result<_, _>>()?;
        let mut moments = [None, None];
        for (moment, key) in moments.iter_mut().zip(["before", "since"]) {
            if let Some(name) = filters.get(key).first() {
                *moment = Some(state.engine.inspect(name).await?.created);
            }
        }
        let mut ancestors = Vec::new();
        for name in filters.get("ancestor") {
            // An image that does not exist locally has no containers.
            ancestors.extend(state.engine.images().get(name).await.ok().map(|image| image.id.to_string()));
        }
        if !ancestors.is_empty() {
            ancestors.extend(descendants(state, &ancestors).await);
        }
        let ports = ["publish", "expose"]
            .into_iter()
            .flat_map(|kind| filters.get(kind).iter().map(move |port| (kind, port.clone())))
            .collect();
        let [before, since] = moments;
        Ok(Self { filters, names, before, since, ancestors, ports })
    }

    /// Avoids reading the containers of finished jobs if none can fit.
    fn finished_jobs(&self) -> FinishedJobs {
        let allows_exited = self.filters.any("status", |status| status == ContainerStatus::Exited.as_str());
        let allows_tasks = self.filters.any("is-task", |value| matches!(value.as_str(), "true" | "1"));
        if allows_exited && allows_tasks { FinishedJobs::Include } else { FinishedJobs::Omit }
    }

    fn fits(&self, one: &Container) -> bool {
        let filters = &self.filters;
        let state = &one.state;
        let health = inspect::health_status(state);
        let exited = matches!(state.status, ContainerStatus::Exited | ContainerStatus::Dead);
        let networks = || inspect::networks(one, ApiVersion::NEWEST);
        filters.any("id", |id| one.id.as_str().starts_with(id.as_str()))
            && (self.names.is_empty()
                || self.names.iter().any(|name| name.is_match(&one.name) || name.is_match(&format!("/{}", one.name))))
            && filters.any("status", |status| status == state.status.as_str())
            && filters.any("health", |wanted| wanted == health)
            && filters
                .any("exited", |code| exited && code.parse::<i32>().is_ok_and(|code| state.exit_code == Some(code)))
            && self.before.is_none_or(|before| one.created < before)
            && self.since.is_none_or(|since| one.created > since)
            && filters.any("ancestor", |name| self.ancestors.contains(&one.image_id) || one.spec.image == *name)
            && filters.labels(&one.effective.labels)
            && filters.any("network", |wanted| {
                networks().iter().any(|(name, end)| {
                    name == wanted || (!end.network_id.is_empty() && end.network_id.starts_with(wanted.as_str()))
                })
            })
            && filters.any("volume", |wanted| {
                one.mounts.iter().any(|mount| {
                    mount.target == *wanted || mount.name.as_ref() == Some(wanted) || mount.source == *wanted
                })
            })
            && filters.any("isolation", |value| value == "default")
            && filters.any("is-task", |value| {
                let task = one.effective.labels.contains_key(hoist_proto::label::TASK);
                matches!(value.as_str(), "true" | "1") == task
            })
            && self.annotations(one)
            && self.ports(one)
    }

    fn annotations(&self, one: &Container) -> bool {
        let holds = |filter: &String| match filter.split_once('=') {
            Some((key, value)) => one.spec.annotations.get(key).is_some_and(|have| have == value),
            None => one.spec.annotations.contains_key(filter.as_str()),
        };
        self.filters.get("annotation").iter().all(holds) && !self.filters.get("annotation!").iter().any(holds)
    }

    /// Checks `publish` and `expose`: a port or range with an optional protocol.
    fn ports(&self, one: &Container) -> bool {
        let all = inspect::ports(one);
        ["publish", "expose"].into_iter().all(|kind| {
            let mut wanted = self.ports.iter().filter(|(of, _)| *of == kind).map(|(_, port)| port).peekable();
            wanted.peek().is_none()
                || wanted.any(|wanted| {
                    let (range, protocol) = wanted.split_once('/').unwrap_or((wanted, "tcp"));
                    let (first, last) = range.split_once('-').unwrap_or((range, range));
                    let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) else { return false };
                    all.iter().any(|(key, bindings)| {
                        let Some((port, of)) = key.split_once('/') else { return false };
                        let fits = |port: &str| port.parse().is_ok_and(|port: u16| (first..=last).contains(&port));
                        // For `publish`, Docker's manual uses the container's port, and its daemon the host's.
                        let publishes = bindings
                            .as_ref()
                            .is_some_and(|bindings| fits(port) || bindings.iter().any(|bound| fits(&bound.host_port)));
                        of == protocol && if kind == "expose" { fits(port) } else { publishes }
                    })
                })
        })
    }
}
