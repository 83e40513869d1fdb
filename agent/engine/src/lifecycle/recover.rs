//! Recovers the containers of an earlier engine: adopts running ones, handles those that have exited, and removes
//! leftovers.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hoist_proto::id::ContainerId;
use hoist_proto::spec::{MountKind, RestartPolicy};
use hoist_runtime::supervisor::{SupervisorReply, SupervisorRequest};
use hoist_toolbox::{CleanUp, damage};

use super::end::{AGENT_TIMEOUT, wants_restart};
use super::start::{remove_cgroup, remove_run_dir};
use crate::Result;
use crate::container::{ContainerHandle, STATE_FILE, make_private, read_json};
use crate::inner::EngineInner;
use crate::io::SupervisorChannel;
use crate::model::{ContainerRemoveOptions, ContainerRunState, ContainerStatus};
use crate::record::{ContainerRecord, initial_health};

/// Recovers all containers. An error in one container is logged and does not affect the others.
pub(crate) async fn recover(engine: &Arc<EngineInner>) -> Result<()> {
    let root = engine.options.data_root.join("containers");
    fs_err::create_dir_all(&root)?;
    fs_err::create_dir_all(engine.states_dir())?;
    let running = engine.options.run_root.join("containers");
    fs_err::create_dir_all(&running)?;
    for dir in [&root, &running] {
        hoist_image::spread_subdirectories(dir);
    }
    let mut unreadable = HashSet::new();
    for entry in fs_err::read_dir(&root)? {
        let entry = entry?;
        let Ok(id) = entry.file_name().to_string_lossy().parse::<ContainerId>() else { continue };
        match load(engine, &id) {
            Some(handle) => engine.registry.insert_recovered(handle),
            None if !is_unfinished(&entry.path()) => {
                let remedy =
                    "cannot read a container's record, so it is not listed: repair the file, or remove its directory";
                damage::report(&entry.path().join("container.json"), remedy);
                engine.note_unlisted(&id);
                unreadable.insert(id);
            }
            None => {
                tracing::info!(container = %id, "removing a container whose creation or removal was interrupted");
                engine
                    .options
                    .images
                    .remove_snapshot(id.as_str())
                    .await
                    .or_warn("remove a container's files", id.as_str());
                std::fs::remove_dir_all(engine.secrets.dir(&id)).or_warn("remove a container's secrets", id.as_str());
                std::fs::remove_dir_all(entry.path()).or_warn("remove a container's directory", id.as_str());
            }
        }
    }
    let is_known = |id: &ContainerId| engine.registry.contains(id) || unreadable.contains(id);
    let handles = engine.registry.loaded();
    let mut alive = Vec::new();
    for handle in &handles {
        if let Some(channel) = adopt(engine, handle).await {
            engine.restore_devices(handle).await;
            engine.adopt_share(handle).await;
            engine.remember_connected(handle).await;
            alive.push((handle.clone(), channel));
        }
    }
    let live: Vec<String> = alive.iter().map(|(handle, _)| handle.id.to_string()).collect();
    if let Err(error) = engine.options.networks.reconcile(&live).await {
        tracing::warn!(%error, "cannot restore the networks");
    }
    for snapshot in engine.options.images.snapshots().await.unwrap_or_default() {
        if snapshot.parse::<ContainerId>().is_ok_and(|id| !is_known(&id)) {
            engine.options.images.remove_snapshot(&snapshot).await.or_warn("remove a container's files", &snapshot);
        }
    }
    let live: HashSet<String> = live.into_iter().collect();
    remove_leftovers(engine, is_known, &live);
    engine.adopt_claims();
    for (handle, channel) in alive {
        engine.spawn_exit_monitor(&handle, channel);
    }
    for handle in handles.iter().filter(|handle| !live.contains(handle.id.as_str())) {
        if let Err(error) = settle(engine, handle).await {
            tracing::error!(container = %handle.id, error = %error.message(), "cannot recover a container");
        }
    }
    Ok(())
}

/// Returns whether a directory is what an interrupted creation or removal leaves behind: one without a record, or with
/// half a record of a container that never ran. Anything else may be the only copy of someone's data.
fn is_unfinished(dir: &Path) -> bool {
    let has = |name: &str| dir.join(name).try_exists().unwrap_or(true);
    let is_truncated = |bytes: Vec<u8>| serde_json::from_slice::<serde_json::Value>(&bytes).is_err();
    // Docker keeps its containers in directories with the same names.
    if has("config.v2.json") || has("hostconfig.json") {
        return false;
    }
    !has("container.json") || !has("state.json") && std::fs::read(dir.join("container.json")).is_ok_and(is_truncated)
}

/// Loads a container's record; returns `None` if there is no valid one.
fn load(engine: &EngineInner, id: &ContainerId) -> Option<ContainerHandle> {
    let dir = engine.container_dir(id);
    let record: ContainerRecord = read_json(&dir.join("container.json"))?;
    if record.version != ContainerRecord::FORMAT_VERSION || record.id != *id {
        return None;
    }
    restrict_permissions(&dir);
    let state = stored_state(&dir, &record);
    if let Err(error) = engine.registry.reserve(&record.name, id) {
        tracing::error!(container = %id, %error, "two containers have the same name");
        return None;
    }
    for planned in record.mounts.iter().filter(|planned| planned.mount.kind == MountKind::Volume) {
        let name = planned.mount.source.as_deref().unwrap_or_default();
        if let Err(error) = engine.options.volumes.acquire(name, id.as_str()) {
            tracing::warn!(container = %id, %error, "a volume of a container is missing");
        }
    }
    engine.selinux.adopt(id, &engine.selinux.effective_labels(record.selinux.as_ref(), &record.spec.security.selinux));
    Some(ContainerHandle::new(dir, engine.run_dir(id), &engine.states_dir(), record, state))
}

fn stored_state(dir: &Path, record: &ContainerRecord) -> ContainerRunState {
    let path = dir.join(STATE_FILE);
    // A container that was never started has no state file.
    let fresh =
        ContainerRunState { health: initial_health(&record.spec, &record.effective), ..ContainerRunState::default() };
    if !path.exists() {
        return fresh;
    }

    read_json(&path).unwrap_or_else(|| {
        if !record.spec.auto_remove {
            damage::report(&path, &format!("container {} is taken to have been running", record.name));
        }
        ContainerRunState { status: ContainerStatus::Running, started_at: Some(record.created), ..fresh }
    })
}

/// Makes environments and logs inaccessible to other users of the machine, who could read those of earlier versions.
fn restrict_permissions(dir: &Path) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let private = name.contains("-json.log") || matches!(&*name, "container.json" | "state.json");
        if private && let Err(error) = make_private(&entry.path()) {
            tracing::warn!(%error, "cannot make a container's file private");
        }
    }
}

/// Connects to the supervisor of a container; returns `None` if there is none, which means that the container does not
/// run.
async fn adopt(engine: &EngineInner, handle: &ContainerHandle) -> Option<SupervisorChannel> {
    let channel = SupervisorChannel::open(&handle.run_dir).ok()?;
    channel.send_request(&SupervisorRequest::Watch, &[]).await.ok()?;
    let SupervisorReply::Started { pid, at } = channel.receive_reply().await.ok()??.message else { return None };
    let record = handle.record();
    for planned in record.mounts.iter().filter(|planned| planned.mount.kind == MountKind::Volume) {
        let name = planned.mount.source.as_deref().unwrap_or_default();
        engine
            .options
            .volumes
            .mount(name, handle.id.as_str())
            .or_warn("note that a running container has mounted a volume", name);
    }
    handle.change(|cell| {
        // A start counts even if its engine was killed before it was complete.
        if !cell.state.status.is_up() {
            cell.state.status = ContainerStatus::Running;
        }
        cell.state.pid = Some(pid);
        cell.state.started_at = Some(at);
    });
    Some(channel)
}

/// Handles a container that is not running: processes an exit that has not been handled yet, and applies the restart
/// policy.
async fn settle(engine: &Arc<EngineInner>, handle: &Arc<ContainerHandle>) -> Result<()> {
    let record = handle.record();
    match handle.status() {
        ContainerStatus::Running | ContainerStatus::Paused => {
            // The run root does not survive a reboot.
            let interrupted = !handle.run_dir.exists();
            handle.change_in_memory(|cell| cell.state.interrupted = interrupted);
            let exit = engine.exit_of(handle).await;
            return engine.handle_exit(handle, exit).await;
        }
        ContainerStatus::Removing | ContainerStatus::Dead => {
            return engine.remove_handle(handle, ContainerRemoveOptions { force: true, volumes: false }).await;
        }
        ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Restarting => {}
    }
    engine.clean_up(handle, &record).await;
    if record.spec.auto_remove && handle.status() != ContainerStatus::Created {
        return engine.remove_handle(handle, ContainerRemoveOptions { force: false, volumes: true }).await;
    }
    let restarting = handle.status() == ContainerStatus::Restarting;
    let again = match record.spec.restart {
        // A task that was stopped here may be running on another node by now.
        _ if record.belongs_to_task() => restarting,
        RestartPolicy::Always | RestartPolicy::UnlessStopped => {
            let state = handle.cell().state.clone();
            state.started_at.is_some() && wants_restart(record.spec.restart, &state, 0)
        }
        _ => restarting,
    };
    if again {
        // The agent has yet to find out whether the task has moved while its restart was due.
        let pause = if record.belongs_to_task() { AGENT_TIMEOUT } else { Duration::ZERO };
        handle.change(|cell| cell.state.status = ContainerStatus::Restarting);
        engine.restart_later(handle, pause);
    } else if restarting {
        handle.change(|cell| cell.state.status = ContainerStatus::Exited);
    }
    Ok(())
}

/// Removes what belongs to no existing container: run directories, secrets, cgroups.
fn remove_leftovers(engine: &EngineInner, is_known: impl Fn(&ContainerId) -> bool, live: &HashSet<String>) {
    let names = |dir: &std::path::Path| -> Vec<ContainerId> {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_string_lossy().parse().ok()).collect()
    };
    let run = engine.options.run_root.join("containers");
    for id in names(&run) {
        if !is_known(&id) && !live.contains(id.as_str()) {
            let path = format!("{}/{id}", engine.options.cgroup_parent.trim_matches('/'));
            if let Err(error) = remove_cgroup(&path) {
                tracing::warn!(container = %id, %error, "cannot remove a leftover cgroup");
            }
            let _ = nix::mount::umount2(&run.join(id.as_str()).join("shm"), nix::mount::MntFlags::MNT_DETACH);
            remove_run_dir(&run.join(id.as_str()));
        }
    }
    for id in names(engine.secrets.root()) {
        if !is_known(&id) {
            std::fs::remove_dir_all(engine.secrets.dir(&id)).or_warn("remove a container's secrets", id.as_str());
        }
    }
}
