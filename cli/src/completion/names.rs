//! Gets the names of existing objects, mostly from the daemon.

use std::{collections::BTreeMap, path::Path, time::Duration};

use hoist_cli_base::escape::one_line;
use hoist_docker::dto::container::ContainerListEntry;
use hoist_docker::dto::file::SecretOrConfig;
use hoist_docker::dto::image::ImageListEntry;
use hoist_docker::dto::network::Network;
use hoist_docker::dto::node::Node;
use hoist_docker::dto::service::Service;
use hoist_docker::dto::volume::{Volume, VolumeList};
use hoist_proto::spec::{Job, ProjectSummary, PushedImage, RouteSummary, Session, TokenSummary};
use serde::de::DeserializeOwned;

use super::here;
use crate::{client::Client, contexts};

/// How long to wait for the daemon.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of objects whose names are candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CandidateKind {
    Containers,
    Running,
    Stopped,
    Images,
    Networks,
    Volumes,
    Services,
    ComposeServices,
    Stacks,
    Projects,
    Nodes,
    Secrets,
    Configs,
    Contexts,
    Jobs,
    Sessions,
    RouteHosts,
    Tokens,
    PushedImages,
    /// `CONTAINER:` for `cp`, which also takes paths.
    ContainerPaths,
    /// `JOB:` for `job cp`.
    JobPaths,
    /// All objects that `inspect` can show.
    Objects,
}

impl CandidateKind {
    /// Determines the kind for a flag or argument by the name of its value, its own name, and the commands before it.
    pub fn of(value: &str, id: &str, commands: &[String]) -> Option<Self> {
        let first = commands.first().map_or("", String::as_str);
        let verb = commands.last().map_or("", String::as_str);
        Some(match (value, id) {
            ("CONTAINER", _) => match verb {
                "start" => Self::Stopped,
                "attach" | "exec" | "kill" | "pause" | "port" | "stats" | "stop" | "top" => Self::Running,
                _ => Self::Containers,
            },
            (_, "volumes_from" | "links") => Self::Containers,
            ("IMAGE", _) => Self::Images,
            ("NAME[:TAG]" | "REPOSITORY[:TAG]", _) if matches!(verb, "push" | "save" | "tag") => Self::Images,
            ("NETWORK", _) | (_, "network" | "networks") => Self::Networks,
            ("VOLUME", _) => Self::Volumes,
            ("SERVICE", _) if matches!(first, "compose" | "up" | "down" | "watch") => Self::ComposeServices,
            ("SERVICE", _) => Self::Services,
            ("HOST", _) if first == "route" => Self::RouteHosts,
            ("JOB", _) => Self::Jobs,
            ("TOKEN", _) if first == "token" => Self::Tokens,
            ("PUSHED", _) => Self::PushedImages,
            ("JOB:PATH", _) => Self::JobPaths,
            ("SESSION", _) if verb != "create" => Self::Sessions,
            ("SRC" | "DEST", _) if commands == ["cp"] || commands == ["container", "cp"] => Self::ContainerPaths,
            ("PROJECT", _) => Self::Projects,
            ("STACK", _) => Self::Stacks,
            ("NODE" | "self|NODE", _) => Self::Nodes,
            ("SECRET", _) => Self::Secrets,
            ("CONFIG", _) => Self::Configs,
            ("CONTEXT", _) => Self::Contexts,
            ("NAME", _) if verb == "inspect" => Self::Objects,
            _ => return None,
        })
    }
}

type NameCandidates = Vec<(String, String)>;

/// Returns all names of a kind, or `None` if they are not available.
pub fn all(kind: CandidateKind, client: &Client, config_dir: &Path) -> Option<NameCandidates> {
    match kind {
        CandidateKind::ComposeServices => return compose(),
        CandidateKind::Contexts => {
            let store = contexts::ContextStore::in_config_dir(config_dir);
            return Some(store.list().ok()?.into_iter().map(|meta| (meta.name, String::new())).collect());
        }
        _ => {}
    }

    let is_for_queue = matches!(kind, CandidateKind::Jobs | CandidateKind::JobPaths | CandidateKind::Sessions);
    let client = &if is_for_queue { client.clone().for_queue() } else { client.clone() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(DAEMON_TIMEOUT, ask(kind, client)).await.ok() })
}

async fn ask(kind: CandidateKind, client: &Client) -> NameCandidates {
    match kind {
        CandidateKind::Containers => containers(client, |_| true).await,
        CandidateKind::Running => {
            containers(client, |state| matches!(state, "running" | "paused" | "restarting")).await
        }
        CandidateKind::Stopped => containers(client, |state| matches!(state, "created" | "exited" | "dead")).await,
        CandidateKind::ContainerPaths => {
            containers(client, |_| true).await.into_iter().map(|(name, about)| (name + ":", about)).collect()
        }
        CandidateKind::Jobs | CandidateKind::JobPaths => {
            let ending = if kind == CandidateKind::JobPaths { ":" } else { "" };
            let jobs: Vec<Job> = client.get("/hoist/v1/jobs").read().await.unwrap_or_default();
            let mut numbers: NameCandidates =
                jobs.iter().map(|job| (format!("{}{ending}", job.number), one_line(&job.spec.name))).collect();
            numbers.dedup();
            numbers
        }
        CandidateKind::Sessions => {
            named(client, "/hoist/v1/sessions", |one: Session| (one.name, one.state.to_string())).await
        }
        CandidateKind::Projects => {
            named(client, "/hoist/v1/projects", |one: ProjectSummary| (one.name, String::new())).await
        }
        CandidateKind::Tokens => {
            named(client, "/hoist/v1/tokens", |one: TokenSummary| (one.id.to_string(), one.user)).await
        }
        CandidateKind::PushedImages => {
            named(client, "/hoist/v1/registry/images", |one: PushedImage| (one.name(), String::new())).await
        }
        CandidateKind::RouteHosts => route_hosts(client).await,
        CandidateKind::Images => images(client).await,
        CandidateKind::Networks => named(client, "/networks", |one: Network| (one.name, one.driver)).await,
        CandidateKind::Volumes => volumes(client).await.map(|one| (one.name, one.driver)).collect(),
        CandidateKind::Services => named(client, "/services", |one: Service| (one.spec.name, String::new())).await,
        CandidateKind::Stacks => {
            let label = |mut one: Service| one.spec.labels.remove("com.docker.stack.namespace").unwrap_or_default();
            let mut names = named(client, "/services", |one| (label(one), String::new())).await;
            names.retain(|(name, _)| !name.is_empty());
            names.sort();
            names.dedup();
            names
        }
        CandidateKind::Nodes => named(client, "/nodes", |one: Node| (one.description.hostname, one.status.state)).await,
        CandidateKind::Secrets => named(client, "/secrets", |one: SecretOrConfig| (one.spec.name, String::new())).await,
        CandidateKind::Configs => named(client, "/configs", |one: SecretOrConfig| (one.spec.name, String::new())).await,
        CandidateKind::Objects => {
            let mut names = containers(client, |_| true).await;
            names.extend(images(client).await);
            names.extend(named(client, "/networks", |one: Network| (one.name, "network".to_owned())).await);
            names.extend(volumes(client).await.map(|one| (one.name, "volume".to_owned())));
            names
        }
        CandidateKind::ComposeServices | CandidateKind::Contexts => NameCandidates::new(),
    }
}

async fn named<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    name: impl Fn(T) -> (String, String),
) -> NameCandidates {
    client.get(path).answer::<Vec<T>>().await.unwrap_or_default().into_iter().map(name).collect()
}

/// Returns each host once. One that is in maintenance need not have a route.
async fn route_hosts(client: &Client) -> NameCandidates {
    let routed = named(client, "/hoist/v1/routes", |one: RouteSummary| (one.host, one.service)).await;
    let closed = named(client, "/hoist/v1/routes/maintenance", |host| (host, "in maintenance".to_owned())).await;
    routed.into_iter().chain(closed).collect::<BTreeMap<_, _>>().into_iter().collect()
}

async fn volumes(client: &Client) -> impl Iterator<Item = Volume> {
    client.get("/volumes").answer::<VolumeList>().await.unwrap_or_default().volumes.into_iter()
}

async fn containers(client: &Client, wanted: impl Fn(&str) -> bool) -> NameCandidates {
    let Ok(found) = client.get("/containers/json").query("all", "1").answer::<Vec<ContainerListEntry>>().await else {
        return NameCandidates::new();
    };
    let mut names = NameCandidates::new();
    for one in found.iter().filter(|one| wanted(&one.state)) {
        let what = format!("{}, {}", one.image, one.status);
        for name in &one.names {
            names.push((name.trim_start_matches('/').to_owned(), what.clone()));
        }
    }
    names
}

/// Returns the names of images with their tags, and also without the default tag.
async fn images(client: &Client) -> NameCandidates {
    let Ok(found) = client.get("/images/json").answer::<Vec<ImageListEntry>>().await else {
        return NameCandidates::new();
    };
    let tags = found.into_iter().flat_map(|one| one.repo_tags);
    let mut names = NameCandidates::new();
    for tag in tags.filter(|tag| !tag.contains("<none>")) {
        if let Some(name) = tag.strip_suffix(":latest") {
            names.push((name.to_owned(), "image".to_owned()));
        }
        names.push((tag, "image".to_owned()));
    }
    names
}

/// Returns the services of the compose files in this directory.
fn compose() -> Option<NameCandidates> {
    let env = std::env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)));
    let options = hoist_compose::LoadOptions { env: env.collect(), ..hoist_compose::LoadOptions::new(here()) };
    let project = hoist_compose::load(&options).ok()?.project;
    let image = |service: &hoist_compose::model::Service| service.image.clone().unwrap_or_default();
    Some(project.services.iter().map(|(name, service)| (name.clone(), image(service))).collect())
}
