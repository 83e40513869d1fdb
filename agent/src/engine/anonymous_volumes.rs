//! Passes the anonymous volumes of a removed container on to the one that replaces it.
//!
//! A claim does that for volumes that count as a service's data. This covers the others: those of a container that has never
//! run, and of a service that may leave them behind. The new container may not come for long, so the names are also kept on
//! the disk, in one file for each service and slot.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use hoist_engine::{Container, Engine};
use hoist_proto::spec::{ContainerSpec, Mount, MountKind, Task};
use hoist_toolbox::{blocking, json};

use super::labels;
use crate::identity;

/// Anonymous volumes: where they were mounted, and their names.
pub(super) type AnonymousVolumes = Vec<(String, String)>;

/// The anonymous volumes that wait for their next container.
pub(super) struct VolumeHandover {
    engine: Engine,
    dir: PathBuf,
    /// The contents of the files. On a full disk, they are only here.
    waiting: Mutex<HashMap<PathBuf, AnonymousVolumes>>,
}

impl VolumeHandover {
    /// Reads what the last agent has left, and removes the files whose volumes no longer exist.
    pub(super) fn load(engine: Engine, agent_dir: &Path) -> Self {
        let handover = Self { engine, dir: agent_dir.join("anonymous-volumes"), waiting: Mutex::default() };
        hoist_toolbox::remove_temporaries(&handover.dir);
        for path in fs_err::read_dir(&handover.dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
            match fs_err::read(&path).and_then(|bytes| Ok(json::from_slice::<AnonymousVolumes>(&bytes)?)) {
                Ok(volumes) if volumes.iter().any(|(_, name)| handover.is_anonymous(name)) => {
                    handover.waiting().insert(path, volumes);
                }
                Ok(_) => remove_file(&path),
                Err(_) => hoist_toolbox::damage::report(&path, "the volumes that it lists stay; remove the file"),
            }
        }
        handover
    }

    /// Returns a container's anonymous volumes. This includes those that it has taken over from its predecessor, which it
    /// mounts by name.
    pub(super) fn volumes_of(&self, container: &Container) -> AnonymousVolumes {
        let is_inherited = |name: &String| {
            container.spec.mounts.iter().any(|mount| mount.source.as_ref() == Some(name)) && self.is_anonymous(name)
        };
        let mounts =
            container.mounts.iter().filter(|mount| mount.anonymous || mount.name.as_ref().is_some_and(is_inherited));
        mounts.filter_map(|mount| Some((mount.target.clone(), mount.name.clone()?))).collect()
    }

    /// Records the anonymous volumes of a container that is about to be removed.
    pub(super) async fn save(&self, task: &Task, container: &Container) {
        let volumes = self.volumes_of(container);
        if volumes.is_empty() {
            return;
        }
        // The task may remove the container of another service, whose `container_name` it takes over.
        let owner = labels::service_and_slot(&container.spec.labels).filter(|(service, _)| !service.contains('/'));
        let path = owner.map_or_else(|| self.path(task), |(service, slot)| self.slot_path(service, slot));
        let bytes = serde_json::to_vec(&volumes).expect("strings are valid JSON");
        self.waiting().insert(path.clone(), volumes);
        // Removing containers must work on a full disk.
        if let Err(error) = blocking(move || identity::write(&path, &bytes)).await {
            tracing::warn!(container = container.name, %error, "cannot save the list of anonymous volumes");
        }
    }

    /// Returns the volumes for a task's container, without those that were removed in the meantime.
    pub(super) fn get(&self, task: &Task) -> AnonymousVolumes {
        let mut volumes = self.sources(task).find_map(|path| self.waiting().get(&path).cloned()).unwrap_or_default();
        volumes.retain(|(_, name)| self.is_anonymous(name));
        volumes
    }

    /// Forgets the volumes once a container has them. A creation that fails leaves them to the next one.
    pub(super) fn forget(&self, task: &Task) {
        for path in self.sources(task) {
            if self.waiting().remove(&path).is_some() {
                remove_file(&path);
            }
        }
    }

    /// When a service changes its mode, its global task (slot 0) and its first replica succeed each other.
    fn sources(&self, task: &Task) -> impl Iterator<Item = PathBuf> {
        let in_other_mode = 1_u32.checked_sub(task.slot).map(|slot| self.slot_path(task.service.as_str(), slot));
        std::iter::once(self.path(task)).chain(in_other_mode)
    }

    fn is_anonymous(&self, volume: &str) -> bool {
        self.engine.volumes().inspect(volume).is_ok_and(|volume| volume.anonymous)
    }

    fn path(&self, task: &Task) -> PathBuf {
        self.slot_path(task.service.as_str(), task.slot)
    }

    fn slot_path(&self, service: &str, slot: u32) -> PathBuf {
        self.dir.join(format!("{service}.{slot}.json"))
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<PathBuf, AnonymousVolumes>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A file that stays does no harm: the next removal in its slot replaces it.
fn remove_file(path: &Path) {
    let _ = fs_err::remove_file(path);
}

/// Mounts the anonymous volumes of the container that this one replaces, where it would get new ones.
pub(super) fn take_over(spec: &mut ContainerSpec, image_volumes: &[String], left: AnonymousVolumes) {
    for (target, volume) in left {
        let is_target = |path: &String| path.trim_matches('/') == target.trim_matches('/');
        match spec.mounts.iter_mut().find(|mount| is_target(&mount.target)) {
            Some(mount) if mount.kind == MountKind::Volume && mount.source.is_none() => mount.source = Some(volume),
            None if image_volumes.iter().any(is_target) => {
                spec.mounts.push(Mount { kind: MountKind::Volume, source: Some(volume), target, ..Mount::default() });
            }
            // The new definition mounts something else at this path, or nothing.
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_volumes_are_inherited_unless_target_is_mounted() {
        let mut spec = ContainerSpec {
            mounts: vec![
                Mount { target: "/data".into(), ..Mount::default() },
                Mount { target: "/etc".into(), kind: MountKind::Bind, source: Some("/x".into()), ..Mount::default() },
            ],
            ..ContainerSpec::default()
        };
        let left = [("/data", "a"), ("/etc", "b"), ("/image", "c"), ("/dropped", "d")];
        take_over(
            &mut spec,
            &["/image/".into()],
            left.iter().map(|(t, v)| ((*t).to_owned(), (*v).to_owned())).collect(),
        );
        let mounts: Vec<_> = spec.mounts.iter().map(|m| (m.target.as_str(), m.source.as_deref())).collect();
        assert_eq!(mounts, [("/data", Some("a")), ("/etc", Some("/x")), ("/image", Some("c"))]);
    }
}
