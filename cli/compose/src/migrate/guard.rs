//! Warns before `up` starts a project that still runs under Docker, or whose data is still there.

use std::{collections::BTreeMap, io::IsTerminal, path::Path, time::Duration};

use hoist_cli_base::{
    Context,
    client::{Client, ClientError, path_segment},
    failure::Failure,
};
use hoist_cli_engine::prompt;
use hoist_compose::model::Project;
use hoist_docker::dto::{container::ContainerListEntry, system::SystemInfoResponse, volume::Volume};
use hoist_proto::{clock::Timestamp, label, spec::PathState};

use super::{
    inventory::{self, Container},
    source::{self, KNOWN_ENGINES, SourceEngine},
};

/// An engine that hangs must not block `up`.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);

/// What another engine has of a project.
struct Findings {
    engine: &'static str,
    is_reachable: bool,
    is_running: bool,
    /// Its volumes that have data and that Hoist lacks, or has without any files.
    volumes: Vec<Volume>,
    /// Its containers that have run after Hoist's copies of their data were made, or whose data Hoist has never had.
    newer: Vec<String>,
}

/// What Hoist has of a project.
struct OwnData<'a> {
    /// The names of the volumes that it lacks, or that are empty.
    missing: &'a [&'a str],
    volumes: &'a [Volume],
    has_run: bool,
}

/// Prints the warnings. On a terminal, and without `assume_yes`, it fails unless the user wants to continue.
#[hoist_toolbox::boxed(local)]
pub async fn check_before_up(context: &Context, project: &Project, assume_yes: bool) -> Result<(), Failure> {
    // An error of Hoist's daemon is reported by `up` itself.
    let Ok(Some(found)) = find(context, project).await else { return Ok(()) };
    let Findings { engine, is_reachable, is_running, volumes, newer } = found;
    if is_running {
        context.printer.warn(format!("{engine} is running project {}; this starts a second copy", project.name));
    }
    for finding in &newer {
        context.printer.warn(format!("{engine} may have newer data: {finding}"));
    }
    let mut names = vec![project.name.as_str()];
    for volume in &volumes {
        context
            .printer
            .warn(format!("volume {} will be empty, but {engine} has one of that name with data", volume.name));
        let owner = volume.labels.as_ref().and_then(|labels| labels.get(label::PROJECT));
        if !is_running && owner != Some(&project.name) {
            names.push(&volume.name);
        }
    }
    // The other engine may know only the volumes.
    let names = if names.len() > volumes.len() && !is_running && newer.is_empty() { &names[1..] } else { &names[..] };
    let first = if is_reachable { String::new() } else { format!("start {engine} and ") };
    let flag = if is_running { " --move" } else { "" };
    let advice = format!("To bring it over with its data, {first}run: hoist migrate{flag} {}", names.join(" "));
    if assume_yes || !std::io::stdin().is_terminal() || !context.printer.err_is_terminal() {
        context.printer.say(advice);
    } else if !prompt::confirm(context, &advice)? {
        return Err(Failure::quiet(1));
    }
    Ok(())
}

async fn find(context: &Context, project: &Project) -> Result<Option<Findings>, ClientError> {
    if source::own_socket(context).is_none() {
        return Ok(None);
    }
    let engines: Vec<SourceEngine> =
        SourceEngine::candidates(context).into_iter().filter(|engine| !engine.is_dormant()).collect();
    let mut missing = Vec::new();
    let mut ours = Vec::new();
    // A volume with options keeps its data outside of both engines.
    for volume in project.volumes.values().filter(|volume| volume.driver_opts.is_empty()) {
        match inspect_volume(&context.client, &volume.name).await? {
            Some(own) if engines.is_empty() || has_files(context, &own).await? => ours.push(own),
            _ => missing.push(volume.name.as_str()),
        }
    }
    let mut asked = Vec::new();
    for engine in &engines {
        // The user has decided already if the project runs under Hoist.
        let has_run = has_started(&context.client, &project.name).await?;
        if missing.is_empty() && is_running(&context.client, &project.name).await? {
            return Ok(None);
        }

        let own = OwnData { missing: &missing, volumes: &ours, has_run };
        let Ok(Ok(Some(found))) = tokio::time::timeout(ENGINE_TIMEOUT, ask(engine, project, &own)).await else {
            continue;
        };
        asked.push(engine.name);
        if let Some(found) = keep_relevant(context, found).await? {
            return Ok(Some(found));
        }
    }
    if missing.is_empty() {
        return Ok(None);
    }
    // Users often stop Docker before they try Hoist.
    let info: SystemInfoResponse = context.client.get("/info").answer().await?;
    for (engine, _, directory) in KNOWN_ENGINES.into_iter().filter(|(engine, ..)| !asked.contains(engine)) {
        let directory = Path::new(&info.docker_root_dir).with_file_name(directory);
        let volume = |name: &&str| Volume {
            name: (*name).to_owned(),
            mountpoint: directory.join(name).join("_data").display().to_string(),
            ..Volume::default()
        };
        let volumes = missing.iter().map(volume).collect();
        let found = Findings { engine, is_reachable: false, is_running: false, volumes, newer: Vec::new() };
        if let Some(found) = keep_relevant(context, found).await? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Returns what an engine has, or `None` if it is Hoist under another name.
async fn ask(engine: &SourceEngine, project: &Project, own: &OwnData<'_>) -> Result<Option<Findings>, ClientError> {
    if source::is_hoist(&engine.client).await? {
        return Ok(None);
    }
    let mut volumes = Vec::new();
    for name in own.missing {
        volumes.extend(inspect_volume(&engine.client, name).await?);
    }
    let is_running = is_running(&engine.client, &project.name).await?;
    let newer = if is_running || own.has_run { Vec::new() } else { newer_data(engine, project, own).await? };
    Ok(Some(Findings { engine: engine.name, is_reachable: true, is_running, volumes, newer }))
}

/// Describes the data that an engine's stopped containers of the project have written, and that Hoist lacks.
async fn newer_data(engine: &SourceEngine, project: &Project, own: &OwnData<'_>) -> Result<Vec<String>, ClientError> {
    let mut newer = Vec::new();
    for listed in containers_of(&engine.client, &project.name, true).await? {
        let container: Container = engine.client.get(format!("/containers/{}/json", listed.id)).answer().await?;
        let name = inventory::name_of(&container);
        let Some(ended) = container.state.finished_at.parse::<Timestamp>().ok().filter(|at| at.as_second() > 0) else {
            continue;
        };

        for mount in container.mounts.iter().filter(|mount| mount.kind == "volume" && mount.rw) {
            let copy = own.volumes.iter().find(|volume| volume.name == mount.name);
            let copied = copy.and_then(|copy| copy.created_at.parse::<Timestamp>().ok());
            if inventory::is_anonymous(&mount.name) {
                newer.push(format!("its container {name} has an anonymous volume at {}", mount.destination));
            } else if copied.is_some_and(|copied| copied.as_second() < ended.as_second()) {
                newer.push(format!("its container {name} has run since Hoist's volume {} was made", mount.name));
            }
        }
    }
    Ok(newer)
}

async fn has_files(context: &Context, volume: &Volume) -> Result<bool, ClientError> {
    let request = context.client.post("/hoist/v1/paths").json(&[&volume.mountpoint])?;
    let states: BTreeMap<String, PathState> = request.read().await?;
    Ok(states.get(&volume.mountpoint) == Some(&PathState::Present))
}

/// Leaves out the volumes without data, which only the daemon has the right to find out. Returns `None` if there is
/// nothing to warn about.
async fn keep_relevant(context: &Context, mut found: Findings) -> Result<Option<Findings>, ClientError> {
    let paths: Vec<&str> = found.volumes.iter().map(|volume| volume.mountpoint.as_str()).collect();
    let states: BTreeMap<String, PathState> = context.client.post("/hoist/v1/paths").json(&paths)?.read().await?;
    found.volumes.retain(|volume| states.get(&volume.mountpoint) == Some(&PathState::Present));
    Ok((found.is_running || !found.volumes.is_empty() || !found.newer.is_empty()).then_some(found))
}

async fn inspect_volume(client: &Client, name: &str) -> Result<Option<Volume>, ClientError> {
    match client.get(format!("/volumes/{}", path_segment(name))).answer().await {
        Err(error) if error.status() == Some(404) => Ok(None),
        volume => volume.map(Some),
    }
}

async fn containers_of(client: &Client, project: &str, all: bool) -> Result<Vec<ContainerListEntry>, ClientError> {
    let filters = serde_json::json!({ "label": [format!("{}={project}", label::PROJECT)] });
    client.get("/containers/json").flag("all", all).query("filters", filters.to_string()).answer().await
}

async fn is_running(client: &Client, project: &str) -> Result<bool, ClientError> {
    Ok(!containers_of(client, project, false).await?.is_empty())
}

/// Returns whether any of a project's containers has been started.
async fn has_started(client: &Client, project: &str) -> Result<bool, ClientError> {
    Ok(containers_of(client, project, true).await?.iter().any(|container| container.state != "created"))
}
