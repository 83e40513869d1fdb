//! Which backups a user who is no admin may see, make and restore: those whose data only their projects have written.

use hoist_proto::{
    label,
    spec::{BackupJob, BackupPart, BackupWork, DataKind, MountKind, ProjectRole, RestoredPart, Task},
};
use hoist_store::Tables;

use super::restore::users_to_stop;
use crate::control::{
    ControlApi, ControlError,
    confine::{FoundObjects, Review},
};

fn first_project(part: &BackupPart) -> Option<&str> {
    part.owners.first()?.project.as_deref()
}

impl ControlApi {
    pub(super) fn may_have_part(&self, role: ProjectRole, part: &BackupPart) -> bool {
        self.may(role, first_project(part)) && part.owners.iter().all(|owner| self.may(role, owner.project.as_deref()))
    }

    pub(super) fn may_have_job(&self, tables: &Tables, role: ProjectRole, job: &BackupJob) -> bool {
        match &job.work {
            BackupWork::Backup { parts, .. } => parts.iter().all(|covered| self.may_have_part(role, &covered.part)),
            BackupWork::Restore { parts, .. } => {
                parts.iter().all(|restored| self.may_have_part(role, &restored.snapshot.note.part))
            }
            BackupWork::Drill(_) => {
                let origin = tables.services().named(&job.subject).and_then(|service| service.spec.compose.as_ref());
                self.may(role, origin.map(|origin| origin.project.as_str()))
            }
            BackupWork::Check { .. } => self.may(role, None),
        }
    }

    /// Checks a job that a user asks for. `found` has the volumes to which it restores under a new name.
    pub(super) fn confine_job(
        &self,
        tables: &Tables,
        found: &FoundObjects,
        job: &mut BackupJob,
    ) -> Result<(), ControlError> {
        let Some(rights) = &self.rights else { return Ok(()) };
        if !self.may_have_job(tables, ProjectRole::Deploy, job) {
            return Err(ControlError::Forbidden(format!(
                "{} may not have this {}: it needs the role deploy in each project that has written the data",
                rights.user,
                job.work.noun()
            )));
        }

        let is_foreign = |task: &&Task| !self.may(ProjectRole::Deploy, task.project.as_deref());
        if users_to_stop(tables, job).iter().any(is_foreign) {
            return Err(ControlError::Forbidden(format!(
                "{} may not use --restart: it needs the role deploy in each project that uses the data",
                rights.user
            )));
        }

        match &mut job.work {
            BackupWork::Backup { parts, .. } => {
                parts.iter().try_for_each(|covered| self.check_kind(tables, &covered.part))
            }
            BackupWork::Restore { parts, .. } => {
                parts.iter_mut().try_for_each(|restored| self.confine_restore(tables, found, restored))
            }
            BackupWork::Drill(_) => self.check_drill(tables, &job.subject),
            BackupWork::Check { .. } => Ok(()),
        }
    }

    /// The daemon reads and writes a node's directories by their paths, in which a container may have put a link.
    fn check_kind(&self, tables: &Tables, part: &BackupPart) -> Result<(), ControlError> {
        let is_volume = matches!(part.kind, DataKind::Volume | DataKind::AnonymousVolume);
        match self.confinement_in(tables, first_project(part).unwrap_or_default())?.filter(|_| !is_volume) {
            Some(confinement) => Err(confinement
                .needs_trust(&format!("a backup or a restore of the node's path {}", part.source))
                .into()),
            None => Ok(()),
        }
    }

    fn confine_restore(
        &self,
        tables: &Tables,
        found: &FoundObjects,
        restored: &mut RestoredPart,
    ) -> Result<(), ControlError> {
        let part = &restored.snapshot.note.part;
        self.check_kind(tables, part)?;
        let Some(confinement) = self.confinement_in(tables, first_project(part).unwrap_or_default())? else {
            return Ok(());
        };

        let destination = &mut restored.destination;
        if destination.kind != DataKind::Volume {
            return Ok(());
        }

        // The name may have become another project's since the backup.
        let mut review = Review::new(tables, &confinement, found);
        review.own_volume(&destination.source);
        destination.labels.insert(label::PROJECT.to_owned(), confinement.project.clone());
        review.finish()
    }

    /// A drill runs a command in a copy of the service's container, on what the backups have of its mounts.
    fn check_drill(&self, tables: &Tables, name: &str) -> Result<(), ControlError> {
        let spec = &tables.services().named(name).ok_or_else(|| ControlError::NoSuchService(name.to_owned()))?.spec;
        let project = spec.compose.as_ref().map_or("", |origin| &origin.project);
        let Some(confinement) = self.confinement_in(tables, project)? else { return Ok(()) };

        if spec.task.container.mounts.iter().any(|mount| mount.kind == MountKind::Bind) {
            return Err(confinement.needs_trust("a drill of a service that mounts a node's path").into());
        }
        let (found, specs) = (FoundObjects::new(), [spec]);
        let mut review = Review::new(tables, &confinement, &found).with_plan(&specs, &[], &[]);
        review.planned_services(0);
        review.finish()
    }
}
