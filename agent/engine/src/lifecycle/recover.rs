//! Recovers the containers of an earlier engine: finds those that run, handles those that have ended, and removes
//! leftovers.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hoist_proto::id::ContainerId;
use hoist_proto::spec::{MountKind, RestartPolicy};
use hoist_runtime::supervisor::{Reply, Request};

use super::end::wants_restart;
use super::start::{remove_cgroup, remove_run_dir};
use crate::Result;
use crate::container::{Handle, make_private, read_json};
use crate::inner::Inner;
use crate::io::Channel;
use crate::model::{Health, RemoveOptions, State, Status};
use crate::record::Record;

/// Recovers all containers. An error in one container is logged and does not affect the others.
pub(crate) async fn recover(engine: &Arc<Inner>) -> Result<()> {
    let root = engine.options.data_root.join("containers");
    fs_err::create_dir_all(&root)?;
    let running = engine.options.run_root.join("containers");
    fs_err::create_dir_all(&running)?;
    for dir in [&root, &running] {
        hoist_image::keep_apart(dir);
    }
    let mut ids = HashSet::new();
    for entry in fs_err::read_dir(&root)? {
        let entry = entry?;
        let Ok(id) = entry.file_name().to_string_lossy().parse::<ContainerId>() else { continue };
        match load(engine, &id) {
            Some(handle) => {
                ids.insert(id);
                engine.registry.insert(Arc::new(handle));
            }
            None if !is_unfinished(&entry.path()) => {
                tracing::error!(
                    path = %entry.path().display(),
                    "cannot read a container's record, so it is not listed: repair container.json, or remove the directory"
                );
                ids.insert(id);
            }
            None => {
                tracing::info!(container = %id, "removing a container whose creation or removal was interrupted");
                let _ = engine.options.images.remove_snapshot(id.as_str()).await;
                let _ = std::fs::remove_dir_all(engine.secrets.dir(&id));
                let _ = std::fs::remove_dir_all(entry.path());
            }
        }
    }
    let handles = engine.registry.all();
    let mut alive = Vec::new();
    for handle in &handles {
        if let Some(channel) = adopt(engine, handle).await {
            engine.restore_devices(handle).await;
            engine.remember_connected(handle).await;
            alive.push((handle.clone(), channel));
        }
    }
    let live: Vec<String> = alive.iter().map(|(handle, _)| handle.id.to_string()).collect();
    if let Err(error) = engine.options.networks.reconcile(&live).await {
        tracing::warn!(%error, "cannot restore the networks");
    }
    for snapshot in engine.options.images.snapshots().await.unwrap_or_default() {
        if snapshot.parse::<ContainerId>().is_ok_and(|id| !ids.contains(&id)) {
            let _ = engine.options.images.remove_snapshot(&snapshot).await;
        }
    }
    let live: HashSet<String> = live.into_iter().collect();
    leftovers(engine, &ids, &live);
    for (handle, channel) in alive {
        engine.look_after(&handle, channel);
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
fn load(engine: &Inner, id: &ContainerId) -> Option<Handle> {
    let dir = engine.container_dir(id);
    let record: Record = read_json(&dir.join("container.json"))?;
    if record.version != Record::VERSION || record.id != *id {
        return None;
    }
    keep_from_others(&dir);
    // A container that was never started has no state file.
    let fresh = || State { health: record.effective.healthcheck.is_some().then(Health::default), ..State::default() };
    let state: State = read_json(&dir.join("state.json")).unwrap_or_else(fresh);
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
    engine.selinux.adopt(id, &engine.selinux.in_force(record.selinux.as_ref(), &record.spec.security.selinux));
    Some(Handle::new(dir, engine.run_dir(id), record, state))
}

/// Makes environments and logs inaccessible to other users of the machine, who could read those of earlier versions.
fn keep_from_others(dir: &Path) {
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
async fn adopt(engine: &Inner, handle: &Handle) -> Option<Channel> {
    let channel = Channel::open(&handle.run_dir).ok()?;
    channel.say(&Request::Watch, &[]).await.ok()?;
    let Reply::Started { pid, at } = channel.hear().await.ok()??.message else { return None };
    let record = handle.record();
    for planned in record.mounts.iter().filter(|planned| planned.mount.kind == MountKind::Volume) {
        let name = planned.mount.source.as_deref().unwrap_or_default();
        let _ = engine.options.volumes.mount(name, handle.id.as_str());
    }
    handle.change(false, |cell| {
        // A start counts even if its engine was killed before it was complete.
        if !cell.state.status.is_up() {
            cell.state.status = Status::Running;
        }
        cell.state.pid = Some(pid);
        cell.state.started_at = Some(at);
    });
    Some(channel)
}

/// Handles a container that does not run: processes an end that nobody has noticed, and applies the restart policy.
async fn settle(engine: &Arc<Inner>, handle: &Arc<Handle>) -> Result<()> {
    let record = handle.record();
    match handle.status() {
        Status::Running | Status::Paused => {
            // The run root does not survive a reboot.
            let interrupted = !handle.run_dir.exists();
            handle.note(|cell| cell.state.interrupted = interrupted);
            let exit = engine.exit_of(handle).await;
            return engine.ended(handle, exit).await;
        }
        Status::Removing | Status::Dead => {
            return engine.remove_handle(handle, RemoveOptions { force: true, volumes: false }).await;
        }
        Status::Created | Status::Exited | Status::Restarting => {}
    }
    engine.clean_up(handle, &record).await;
    if record.spec.auto_remove && handle.status() != Status::Created {
        return engine.remove_handle(handle, RemoveOptions { force: false, volumes: true }).await;
    }
    let restarting = handle.status() == Status::Restarting;
    let again = match record.spec.restart {
        // A task that was stopped here may be running on another node by now.
        _ if record.is_of_task() => restarting,
        RestartPolicy::Always | RestartPolicy::UnlessStopped => {
            let state = handle.cell().state.clone();
            state.started_at.is_some() && wants_restart(record.spec.restart, &state, 0)
        }
        _ => restarting,
    };
    if again {
        handle.change(false, |cell| cell.state.status = Status::Restarting);
        engine.restart_later(handle, Duration::ZERO);
    } else if restarting {
        handle.change(false, |cell| cell.state.status = Status::Exited);
    }
    Ok(())
}

/// Removes what belongs to no existing container: run directories, secrets, cgroups.
fn leftovers(engine: &Inner, known: &HashSet<ContainerId>, live: &HashSet<String>) {
    let names = |dir: &std::path::Path| -> Vec<ContainerId> {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_string_lossy().parse().ok()).collect()
    };
    let run = engine.options.run_root.join("containers");
    for id in names(&run) {
        if !known.contains(&id) && !live.contains(id.as_str()) {
            let path = format!("{}/{id}", engine.options.cgroup_parent.trim_matches('/'));
            if let Err(error) = remove_cgroup(&path) {
                tracing::warn!(container = %id, %error, "cannot remove a leftover cgroup");
            }
            let _ = nix::mount::umount2(&run.join(id.as_str()).join("shm"), nix::mount::MntFlags::MNT_DETACH);
            remove_run_dir(&run.join(id.as_str()));
        }
    }
    for id in names(engine.secrets.root()) {
        if !known.contains(&id) {
            let _ = std::fs::remove_dir_all(engine.secrets.dir(&id));
        }
    }
}
