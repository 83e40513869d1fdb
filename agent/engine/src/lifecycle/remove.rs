//! Removes containers with everything that belongs to them.

use std::sync::Arc;
use std::time::Duration;

use hoist_proto::id::ContainerId;
use hoist_toolbox::CleanUp;

use super::mounts;
use super::start::remove_run_dir;
use crate::container::ContainerHandle;
use crate::events::EventActor;
use crate::inner::EngineInner;
use crate::model::{ContainerRemoveOptions, ContainerStatus, PruneOptions, PruneReport};
use crate::record::ContainerRecord;
use crate::{EngineError, Result, StopTimeout};

impl EngineInner {
    pub(crate) async fn remove(self: &Arc<Self>, name: &str, options: ContainerRemoveOptions) -> Result<()> {
        let handle = match self.registry.find(name) {
            Err(error @ EngineError::UnreadableRecord { .. }) => return self.remove_unreadable(name, error).await,
            found => found?,
        };
        let status = handle.status();
        if (status.is_up() || status == ContainerStatus::Restarting) && !options.force {
            let state = status.as_str();
            return Err(EngineError::Conflict(format!(
                "cannot remove container {name:?}: container is {state}: stop the container before removing or force remove"
            )));
        }
        self.remove_handle(&handle, options).await
    }

    pub(crate) async fn remove_handle(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        options: ContainerRemoveOptions,
    ) -> Result<()> {
        let _op = self.lock_to_stop(handle, options.force.then_some(StopTimeout::After(Duration::ZERO))).await?;
        if handle.cell().removed {
            return Ok(());
        }
        if handle.status().is_up() {
            if !options.force {
                return Err(EngineError::Conflict(format!("container {} was started in the meantime", handle.id)));
            }
            self.kill_for_removal(handle).await?;
        }
        handle.change_in_memory(|cell| {
            cell.care.cancel();
            cell.removed = true;
            cell.state.status = ContainerStatus::Removing;
            cell.attached.clear();
        });
        let record = handle.record();
        self.release_devices(handle);
        if let Err(error) = self.remove_files(handle).await {
            // The container stays, so that its removal can be retried.
            handle.change(|cell| {
                cell.removed = false;
                cell.state.status = ContainerStatus::Dead;
                cell.state.error = error.message();
            });
            return Err(error);
        }
        self.forget(handle, &record, options.volumes);
        Ok(())
    }

    /// Removes the container of a finished job without its record. Its anonymous volumes stay.
    async fn remove_unreadable(&self, name: &str, error: EngineError) -> Result<()> {
        let id = self.registry.resolve(name)?;
        // Another call may have read the record meanwhile.
        let name = self.registry.remove_shelved(&id).ok_or(error)?;

        let volumes = &self.options.volumes;
        volumes.list().into_iter().for_each(|volume| volumes.release(&volume.name, id.as_str()));
        self.selinux.release(&id);
        self.execs.remove_finished(&id);
        let attributes = [("name".to_owned(), name)].into();
        self.events.publish("container", "destroy", EventActor { id: id.to_string(), attributes });

        std::fs::remove_dir_all(self.secrets.dir(&id)).or_warn("remove a container's secrets", id.as_str());
        std::fs::remove_dir_all(self.container_dir(&id)).or_warn("remove a container's directory", id.as_str());
        Ok(self.options.images.remove_snapshot(id.as_str()).await?)
    }

    /// Forgets a container that was removed from the disk, and notifies callers that wait for that.
    fn forget(&self, handle: &ContainerHandle, record: &ContainerRecord, volumes: bool) {
        mounts::release(self, &handle.id, &record.mounts, volumes);
        self.registry.remove(handle);
        self.selinux.release(&handle.id);
        self.execs.remove_finished(&handle.id);
        self.publish(handle, "destroy", &[]);
        handle.cell().gone = true;
        handle.notify_waiters();
    }

    /// Removes a container with `auto_remove` that has exited. It counts as removed once its record is gone, so callers
    /// that wait for the removal continue while its files are deleted.
    pub(super) async fn auto_remove_exited(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        record: &ContainerRecord,
    ) -> Result<()> {
        let _op = handle.op.lock().await;
        if handle.status().is_up() {
            return Err(EngineError::Conflict(format!("container {} was started in the meantime", handle.id)));
        }
        let is_first = handle.change_in_memory(|cell| {
            cell.state.status = ContainerStatus::Removing;
            cell.attached.clear();
            !std::mem::replace(&mut cell.removed, true)
        });
        if is_first {
            self.release_devices(handle);
            std::fs::remove_file(handle.record_path()).or_warn("remove a container's record", handle.id.as_str());
            self.forget(handle, record, true);
        }
        // Tasks that wait for the removal were woken on this thread. Let them run first, because the remaining cleanup
        // blocks it.
        tokio::task::yield_now().await;
        self.remove_run_state(handle, record).await;
        // The next daemon removes what could not be removed now.
        self.remove_files(handle).await
    }

    async fn kill_for_removal(self: &Arc<Self>, handle: &Arc<ContainerHandle>) -> Result<()> {
        let Some(run) = self.mark_stopping(handle) else { return Ok(()) };
        let frozen = handle.status() == ContainerStatus::Paused;
        self.signal(handle, libc::SIGKILL).await?;
        if frozen {
            self.thaw(handle).await?;
        }
        handle.wait_until(|cell| (cell.exits > run).then_some(())).await;
        Ok(())
    }

    async fn remove_files(&self, handle: &ContainerHandle) -> Result<()> {
        let secrets = self.secrets.dir(&handle.id);
        if secrets.exists() {
            std::fs::remove_dir_all(&secrets).or_warn("remove a container's secrets", &secrets);
        }
        self.add_to_log_history(handle).await;
        handle.remove_record().await;
        let snapshot = self.options.images.remove_snapshot(handle.id.as_str()).await;
        remove_run_dir(&handle.run_dir);
        match fs_err::remove_dir_all(&handle.dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        Ok(snapshot?)
    }

    /// Returns all containers but the shelved ones that are known not to match.
    fn prune_candidates(&self, options: &PruneOptions) -> Vec<ContainerId> {
        let (loaded, mut ids) = self.registry.loaded_and_shelved(|shelf| {
            let chosen = shelf.select(&options.labels, |one| options.until.is_none_or(|until| one.created < until));
            chosen.into_iter().map(|(id, _)| id).collect::<Vec<_>>()
        });

        ids.extend(loaded.iter().map(|handle| handle.id.clone()));
        ids.sort();
        ids
    }

    pub(crate) async fn prune(self: &Arc<Self>, options: &PruneOptions) -> Result<PruneReport> {
        let mut report = PruneReport::default();
        for id in self.prune_candidates(options) {
            // It has been removed meanwhile, or its labels are unknown.
            let Ok(handle) = self.registry.find(id.as_str()) else { continue };
            let record = handle.record();
            let has = |label: &String| record.effective.has_label(label);
            let fits = options.until.is_none_or(|until| record.created < until)
                && options.labels.iter().all(has)
                && !options.without_labels.iter().any(has)
                && options.may_remove(&record.spec.labels);
            if !fits
                || !matches!(
                    handle.status(),
                    ContainerStatus::Created | ContainerStatus::Exited | ContainerStatus::Dead
                )
            {
                continue;
            }
            let size = self.options.images.snapshot_size(handle.id.as_str()).await.map_or(0, |(own, _)| own);
            match self.remove_handle(&handle, ContainerRemoveOptions::default()).await {
                Ok(()) => {
                    report.removed.push(handle.id.clone());
                    report.reclaimed += size;
                }
                // The container was started in the meantime.
                Err(EngineError::Conflict(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let attributes = [("reclaimed".to_owned(), report.reclaimed.to_string())].into();
        self.events.publish("container", "prune", EventActor { id: String::new(), attributes });
        Ok(report)
    }
}
