//! The check before every start: the container finds the data that is claimed, and nothing unknown writes to it.

use std::{cmp::Reverse, path::PathBuf, sync::Arc};

use hoist_proto::{
    id::ServiceId,
    spec::{Claim, ContainerSpec, DataKind, Mount, MountKind, OtherWriter},
};
use hoist_toolbox::blocking;
use hoist_volume::PendingClaim;

use super::mounts::lacks_source;
use crate::{EngineError, Result, Successor, inner::EngineInner, model::ContainerStatus, record::ContainerRecord};

/// Where other engines keep their volumes, beside the data root.
const OTHER_ENGINES: [(&str, &str); 2] = [("Docker", "docker/volumes"), ("Podman", "containers/storage/volumes")];

/// Returns the container's volumes and paths of the host, with the names that anonymous volumes have got.
fn sources(record: &ContainerRecord) -> Vec<Mount> {
    let mounts = record.mounts.iter().map(|planned| &planned.mount);
    mounts.filter(|mount| matches!(mount.kind, MountKind::Volume | MountKind::Bind)).cloned().collect()
}

impl ContainerRecord {
    /// Returns the container's owner as a claim without data; `None` unless it belongs to a service.
    pub(crate) fn claimant(&self) -> Option<Claim> {
        Claim::of_container(&self.spec.labels)
    }
}

impl EngineInner {
    /// Refuses to start a container without data that was written before, or beside its successor or a writer that is not
    /// listed.
    pub(super) async fn check_data(&self, record: &ContainerRecord) -> Result<()> {
        let mounts = sources(record);
        let claimant = record.claimant();
        if mounts.is_empty() {
            return Ok(());
        }

        if let Some(claimant) = &claimant {
            self.check_not_replaced(record, claimant).await?;
            self.check_unlisted_writers(&self.written_paths(&mounts))?;
        }
        self.check_claimed_data(claimant, mounts).await
    }

    /// Refuses to create a container whose missing paths had data. The usual refusal would invite the user to create them
    /// empty.
    pub(super) async fn check_missing_paths(&self, spec: &ContainerSpec) -> Result<()> {
        let missing: Vec<Mount> = spec.mounts.iter().filter(|mount| lacks_source(mount)).cloned().collect();
        if missing.is_empty() {
            return Ok(());
        }

        self.check_claimed_data(Claim::of_container(&spec.labels), missing).await
    }

    async fn check_not_replaced(&self, record: &ContainerRecord, claimant: &Claim) -> Result<()> {
        let Some(cluster) = self.cluster_data() else { return Ok(()) };
        let Some(successor) = cluster.successor_of(record.id.as_str(), &record.name, claimant).await else {
            return Ok(());
        };

        let written = self.intended_claim(record).await.map(|claim| claim.data).unwrap_or_default();
        if written.is_empty() {
            return Ok(());
        }

        let (name, service) = (&record.name, &claimant.owner.service_name);
        let is_anonymous = written.iter().all(|data| data.kind == DataKind::AnonymousVolume);
        let why = match successor {
            // Anonymous volumes that no other container has are this one's alone, and a user may want to dump them.
            Successor::Task(_) if is_anonymous && self.other_writers(record, &|_| false).is_empty() => return Ok(()),
            Successor::Task(task) => format!(
                "container {name} was replaced by {task}, and both would write the data of service {service}; \"hoist cp\" \
                 reads its files without starting it"
            ),
            Successor::EarlierRelease => format!(
                "container {name} has a release of service {service} that was rolled back, and would write its data; \
                 \"hoist compose start\" starts the earlier release"
            ),
        };
        Err(EngineError::Conflict(why))
    }

    pub(crate) async fn check_claimed_data(&self, claimant: Option<Claim>, mounts: Vec<Mount>) -> Result<()> {
        let volumes = self.options.volumes.clone();
        let containers = self.registry.loaded();
        let has_container = move |service: &ServiceId| {
            containers.iter().any(|handle| handle.record().claimant().is_some_and(|claim| claim.service == *service))
        };
        Ok(blocking(move || volumes.check_claimed_data(claimant.as_ref(), &mounts, has_container)).await?)
    }

    /// Returns a warning if a volume that is about to be created has files under another engine.
    pub(super) fn data_of_other_engine(&self, volume: &str) -> Option<String> {
        if self.options.volumes.inspect(volume).is_ok() {
            return None;
        }

        let has_files = |directory: &str| {
            let data = self.options.data_root.with_file_name(directory).join(volume).join("_data");
            std::fs::read_dir(data).is_ok_and(|mut files| files.next().is_some())
        };
        let (engine, _) = OTHER_ENGINES.into_iter().find(|(_, directory)| has_files(directory))?;
        Some(format!(
            "volume {volume} will be empty, but {engine} has one of that name with data; to bring that over, remove this one \
             and run: hoist migrate {volume}"
        ))
    }

    fn written_paths(&self, mounts: &[Mount]) -> Vec<PathBuf> {
        let path = |mount: &Mount| match (mount.kind, mount.written_source()?) {
            (MountKind::Volume, name) => Some(self.options.volumes.inspect(name).ok()?.mountpoint),
            (_, path) => Some(path.into()),
        };
        mounts.iter().filter_map(path).collect()
    }

    /// Records what a container is about to write to. Its sources exist by now.
    pub(super) async fn record_claim(&self, record: &ContainerRecord) -> Option<PendingClaim> {
        let (claimant, mounts) = self.claim_to_examine(record)?;
        let volumes = self.options.volumes.clone();
        Some(blocking(move || volumes.record_claim(claimant, &mounts)).await)
    }

    /// Returns the claim that a container's start would record, if it would record one.
    pub(crate) async fn intended_claim(&self, record: &ContainerRecord) -> Option<Claim> {
        let (claimant, mounts) = self.claim_to_examine(record)?;
        let volumes = self.options.volumes.clone();
        Some(blocking(move || volumes.intended_claim(claimant, &mounts)).await).filter(|claim| !claim.is_empty())
    }

    /// Returns a container's owner and sources, unless it plainly has nothing to do with data.
    fn claim_to_examine(&self, record: &ContainerRecord) -> Option<(Claim, Vec<Mount>)> {
        let claimant = record.claimant()?;
        let mounts = sources(record);

        let may_write = mounts.iter().any(|mount| mount.written_source().is_some());
        (may_write || self.options.volumes.claim_of(&claimant.owner).is_some()).then_some((claimant, mounts))
    }

    /// Returns the containers of services that can write to one of this container's sources.
    pub(crate) fn other_writers(
        &self,
        record: &ContainerRecord,
        is_starting: &dyn Fn(&str) -> bool,
    ) -> Vec<OtherWriter> {
        let own = sources(record);
        if own.iter().all(|mount| mount.written_source().is_none()) {
            return Vec::new();
        }

        let mut writers = Vec::new();
        for handle in self.registry.loaded().into_iter().filter(|handle| handle.id != record.id) {
            let other = handle.record();
            let is_alive = |status: ContainerStatus| status.is_up() || status == ContainerStatus::Restarting;
            let shares = |theirs: &Mount| own.iter().any(|mount| mount.writes_same_data(theirs));

            // In this order, a start that ends meanwhile is not missed.
            if other.mounts.iter().any(|planned| shares(&planned.mount))
                && (is_starting(other.id.as_str()) || is_alive(handle.status()))
                && let Some(claimant) = other.claimant()
            {
                writers.push(OtherWriter { id: other.id.clone(), name: other.name.clone(), claimant });
            }
        }
        writers
    }

    /// Gives claims to the containers that an earlier release has started. Later, it does so only for those that run, whose
    /// claims a full disk may have lost.
    pub(super) fn adopt_claims(self: &Arc<Self>) {
        let volumes = self.options.volumes.clone();
        let is_first_time = !volumes.has_adopted_containers();

        let mut containers = Vec::new();
        for handle in self.registry.loaded() {
            let is_up = handle.status().is_up();
            let started = handle.cell().state.started_at.filter(|_| is_up || is_first_time);
            containers.extend(started.map(|at| (Reverse((is_up, at)), handle.record())));
        }
        containers.sort_by_key(|(order, _)| *order);

        // A network file system that hangs must not keep the daemon from starting.
        std::thread::spawn(move || {
            for (_, record) in containers {
                if let Some(claimant) = record.claimant().filter(|claim| volumes.claim_of(&claim.owner).is_none()) {
                    volumes.record_claim(claimant, &sources(&record)).keep();
                }
            }
            if is_first_time && let Err(error) = volumes.note_adopted_containers() {
                tracing::warn!(%error, "cannot note that the containers have their claims");
            }
        });
    }
}
