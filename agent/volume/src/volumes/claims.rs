//! Records what services write on this node, and checks that it is still there before they start again.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use hoist_proto::{
    id::ServiceId,
    spec::{
        Claim, ClaimOwner, DataFinding, DataKind, Mount, MountKind, WrittenData, bound_directory, is_system_path,
        mounted_disk,
    },
};
use hoist_toolbox::shared_fs::is_on_shared_file_system;

use super::VolumeStore;
use crate::{
    Error, host_path,
    ledger::{DataMark, LedgerEntry},
};

/// How long the files of all requested sources are counted.
const MEASURE_TIME: Duration = Duration::from_secs(3);

/// Why claimed data counts as missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Absence {
    NoVolume,
    /// A volume of that name was created since.
    OtherVolume,
    /// A path is gone or was created again, on the file system that had it.
    Deleted,
    /// A path was on the file system at this mount point, and is on another one now.
    OtherFileSystem(String),
    /// A path has other files, because nothing is mounted at this mount point any longer.
    Uncovered(String),
}

impl Absence {
    /// Says what a service does once its missing data is given up.
    pub(crate) fn way_on(&self) -> &'static str {
        match self {
            Self::Uncovered(_) => "accept these files",
            _ => "start empty",
        }
    }
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoVolume | Self::Deleted => f.write_str("is missing"),
            Self::OtherVolume => f.write_str("has been replaced by another one of that name"),
            Self::OtherFileSystem(mount_point) => write!(f, "is missing (it was on the file system at {mount_point})"),
            Self::Uncovered(mount_point) => write!(f, "has other files, because nothing is mounted at {mount_point}"),
        }
    }
}

/// The claim of a container that is being started. Unless it is kept, the owner gets its former claim back: a container
/// that has never run must not tie its service to this node.
#[must_use]
pub struct PendingClaim {
    store: VolumeStore,
    /// The owner and its former claim; `None` once this one is kept.
    former: Option<(ClaimOwner, Option<Arc<LedgerEntry>>)>,
}

impl PendingClaim {
    pub fn keep(mut self) {
        self.former = None;
    }
}

impl Drop for PendingClaim {
    fn drop(&mut self) {
        if let Some((owner, entry)) = self.former.take() {
            self.store.inner.ledger.change(&owner, |_| entry.as_deref().cloned());
        }
    }
}

impl VolumeStore {
    pub fn claims(&self) -> Vec<Claim> {
        self.inner.ledger.all().iter().map(|entry| entry.claim.clone()).collect()
    }

    pub fn claim_of(&self, owner: &ClaimOwner) -> Option<Claim> {
        self.inner.ledger.get(owner).map(|entry| entry.claim.clone())
    }

    /// Completes when a claim has changed since the last call. There can be only one caller.
    pub async fn claims_changed(&self) {
        self.inner.ledger.changed.notified().await;
    }

    /// Returns the claim that the owner will have once a container with these mounts has started.
    pub fn intended_claim(&self, claimant: Claim, mounts: &[Mount]) -> Claim {
        let claim = Claim { data: mounts.iter().filter_map(|mount| self.written_data(mount)).collect(), ..claimant };
        match self.inner.ledger.get(&claim.owner) {
            Some(last) => claim.after(&last.claim),
            None => claim,
        }
    }

    /// Decides whether a mount is data, and of which kind.
    pub fn written_data(&self, mount: &Mount) -> Option<WrittenData> {
        let source = mount.written_source()?;
        let at_target = |kind, source: &str, is_shared| WrittenData {
            kind,
            source: source.to_owned(),
            target: mount.target.clone(),
            is_shared,
        };
        let of_host = |path: &str| {
            let kind = host_path::kind(Path::new(path)).filter(|_| !is_system_path(Path::new(path)))?;
            Some(at_target(kind, path, is_on_shared_file_system(Path::new(path))))
        };
        if mount.kind == MountKind::Bind {
            return of_host(source);
        }

        let volume = self.inspect(source).ok()?;
        if let Some(directory) = bound_directory(&volume.options) {
            return of_host(directory);
        }
        if let Some(device) = mounted_disk(&volume.options) {
            return Some(at_target(DataKind::Disk, device, false));
        }

        let kind = if volume.anonymous { DataKind::AnonymousVolume } else { DataKind::Volume };
        match volume.options.get("type").map(String::as_str) {
            Some("tmpfs" | "ramfs") => None,
            file_system => Some(at_target(kind, source, file_system.is_some())),
        }
    }

    /// Records the claim of a container whose sources exist, and which is about to run.
    pub fn record_claim(&self, claimant: Claim, mounts: &[Mount]) -> PendingClaim {
        let claim = self.intended_claim(claimant, mounts);
        let marks: Vec<_> = claim.data.iter().map(|data| (data.source.clone(), self.mark_of(data))).collect();

        let owner = claim.owner.clone();
        let former = self.inner.ledger.change(&owner, |last| {
            let mut entry = LedgerEntry { claim, marks: last.map(|last| last.marks.clone()).unwrap_or_default() };
            entry.marks.extend(marks);
            Some(entry)
        });
        PendingClaim { store: self.clone(), former: Some((owner, former)) }
    }

    /// Gives an owner data that has arrived on this node, by a move, by a restore or from the trash.
    pub(super) fn add_to_claim(&self, arrived: &Claim) {
        let marks: Vec<_> = arrived.all_data().map(|data| (data.source.clone(), self.mark_of(data))).collect();

        self.inner.ledger.change(&arrived.owner, |last| {
            let mut entry =
                last.cloned().unwrap_or_else(|| LedgerEntry { claim: arrived.clone(), marks: BTreeMap::new() });
            entry.claim.retain(|old| !arrived.all_data().any(|new| new.replaces(old)));
            entry.claim.data.extend(arrived.data.iter().cloned());
            entry.claim.earlier.extend(arrived.earlier.iter().cloned());
            entry.claim.generation = entry.claim.generation.max(arrived.generation);
            entry.marks.extend(marks);
            Some(entry)
        });
    }

    /// Returns the parts of the claims that concern these volumes.
    pub fn claims_on(&self, volumes: &[String]) -> Vec<Claim> {
        let mut claims = self.claims();
        for claim in &mut claims {
            claim.retain(|data| volumes.contains(&data.source));
        }
        claims.retain(|claim| !claim.is_empty());
        claims
    }

    /// Makes the claims on a volume refer to the one that has its name now, because a user has put data there.
    pub(super) fn accept_volume(&self, name: &str) {
        let mark = DataMark { identity: self.inspect(name).ok().and_then(|volume| volume.identity), mount_point: None };
        for entry in self.inner.ledger.with_source(name) {
            self.inner.ledger.change(&entry.claim.owner, |entry| {
                let mut entry = entry?.clone();
                entry.marks.insert(name.to_owned(), mark.clone());
                Some(entry)
            });
        }
    }

    fn mark_of(&self, data: &WrittenData) -> DataMark {
        if data.kind.is_volume() {
            let identity = self.inspect(&data.source).ok().and_then(|volume| volume.identity);
            return DataMark { identity, mount_point: None };
        }

        let path = Path::new(&data.source);
        DataMark {
            // Network file systems need not number their files in the same way each time.
            identity: host_path::identity(path).filter(|_| !data.is_shared),
            mount_point: host_path::mount_point(path).map(|point| point.display().to_string()),
        }
    }

    /// Returns why an owner's data is missing, if it is.
    pub fn absence(&self, owner: &ClaimOwner, data: &WrittenData) -> Option<Absence> {
        let mark = self.inner.ledger.get(owner)?.marks.get(&data.source).cloned().unwrap_or_default();
        match data.kind {
            DataKind::Volume | DataKind::AnonymousVolume => self.absence_of_volume(&data.source, &mark),
            DataKind::Directory | DataKind::File => absence_of_path(data, &mark),
            // Nothing creates a disk again: mounting one that is gone fails.
            DataKind::Disk => None,
        }
    }

    fn absence_of_volume(&self, name: &str, mark: &DataMark) -> Option<Absence> {
        let find_absence = || match self.inspect(name) {
            // Without an identity, its record is older than claims, or was damaged.
            Ok(volume) if volume.mountpoint.is_dir() => {
                (volume.identity.is_some() && volume.identity != mark.identity).then_some(Absence::OtherVolume)
            }
            _ => Some(Absence::NoVolume),
        };

        find_absence()?;
        // Its disk may have been mounted since the daemon started.
        self.reload(name);
        find_absence()
    }

    /// Fails if a service has written to a volume or a path of this name that is not there now.
    ///
    /// # Errors
    /// [`Error::Missing`].
    pub fn check_claimed_volume(&self, name: &str) -> Result<(), Error> {
        // Its owners all have the same volume, so that one of them is enough.
        let Some(entry) = self.inner.ledger.with_source(name).pop() else { return Ok(()) };
        let data = entry.claim.all_data().find(|data| data.source == name);
        match data.and_then(|data| Some((data, self.absence(&entry.claim.owner, data)?))) {
            Some((data, absence)) => Err(missing(&entry.claim, data, absence)),
            None => Ok(()),
        }
    }

    /// Checks that a container with these mounts would find what has been written there. `claimant` is its owner, and
    /// `has_container` says whether another service has a container on this node.
    ///
    /// # Errors
    /// [`Error::Missing`].
    pub fn check_claimed_data(
        &self,
        claimant: Option<&Claim>,
        mounts: &[Mount],
        has_container: impl Fn(&ServiceId) -> bool,
    ) -> Result<(), Error> {
        for name in mounts.iter().filter_map(Mount::named_volume) {
            self.check_claimed_volume(name)?;
        }

        for mounted in mounts.iter().filter_map(|mount| self.written_data(mount)) {
            self.check_not_restoring(&mounted.source)?;
            for entry in self.claims_to_check(claimant, &mounted.source) {
                let claim = &entry.claim;
                let Some(data) = claim.all_data().find(|data| data.source == mounted.source) else { continue };
                let is_own = claimant.is_some_and(|claimant| claimant.service == claim.service);
                // Only its own service comes back to what it no longer mounts, by a rollback.
                if !is_own && !claim.data.contains(data) {
                    continue;
                }

                match self.absence(&claim.owner, data) {
                    // Between `down` and `up`, deleting a directory is the usual way to start afresh.
                    Some(Absence::Deleted) if !is_own && !has_container(&claim.service) => {}
                    // A container that a user starts by hand may be what fills it again.
                    Some(Absence::Deleted) if claimant.is_none() => {}
                    Some(absence) => return Err(missing(claim, data, absence)),
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the owner's own claim on a source, and one of each other service. Its replicas all have found the same.
    fn claims_to_check(&self, claimant: Option<&Claim>, source: &str) -> Vec<Arc<LedgerEntry>> {
        let mut entries = self.inner.ledger.with_source(source);
        entries.sort_by_key(|entry| claimant.is_none_or(|claimant| entry.claim.owner != claimant.owner));

        let mut services = HashSet::new();
        entries.retain(|entry| services.insert(entry.claim.service.clone()));
        entries
    }

    /// Ends the claims on the data that `is_given_up` selects, and returns that. It deletes nothing.
    pub fn end_claims(
        &self,
        why: &str,
        is_given_up: impl Fn(&Claim, &WrittenData) -> bool,
    ) -> Vec<(ClaimOwner, WrittenData)> {
        let mut ended = Vec::new();
        for entry in self.inner.ledger.all() {
            let claim = &entry.claim;
            let given_up: Vec<&WrittenData> = claim.all_data().filter(|data| is_given_up(claim, data)).collect();
            if given_up.is_empty() {
                continue;
            }

            self.inner.ledger.change(&claim.owner, |entry| {
                let mut entry = entry?.clone();
                entry.claim.retain(|data| !given_up.contains(&data));
                Some(entry)
            });
            for data in given_up {
                tracing::info!(owner = %claim.owner, source = data.source, why, "a claim has ended");
                ended.push((claim.owner.clone(), data.clone()));
            }
        }
        ended
    }

    /// Looks at those of the sources that are claimed.
    pub fn measure_claimed(&self, sources: &[String]) -> BTreeMap<String, DataFinding> {
        let deadline = Instant::now() + MEASURE_TIME;
        let mut findings = BTreeMap::new();

        for (index, source) in sources.iter().enumerate() {
            let Some(entry) = self.inner.ledger.with_source(source).pop() else { continue };
            let Some(data) = entry.claim.all_data().find(|data| data.source == *source) else { continue };
            if self.absence(&entry.claim.owner, data).is_some() {
                findings.insert(source.clone(), DataFinding::Missing);
                continue;
            }

            // One large directory must not use up the time of the others.
            let sources_left = u32::try_from(sources.len() - index).unwrap_or(u32::MAX);
            let share = deadline.saturating_duration_since(Instant::now()) / sources_left;
            let path = match data.kind {
                DataKind::Volume | DataKind::AnonymousVolume => {
                    self.inspect_stored(source).ok().map(|volume| volume.mountpoint)
                }
                DataKind::Directory | DataKind::File => Some(source.into()),
                DataKind::Disk => None,
            };
            let size = path.map(|path| host_path::size(&path, Instant::now() + share));
            findings.insert(source.clone(), DataFinding::Present(size));
        }
        findings
    }

    /// Returns whether the containers that an earlier release has left have got their claims.
    pub fn has_adopted_containers(&self) -> bool {
        self.inner.ledger.has_adopted()
    }

    /// # Errors
    /// Fails if the disk is full.
    pub fn note_adopted_containers(&self) -> Result<(), Error> {
        Ok(self.inner.ledger.note_adopted()?)
    }
}

fn absence_of_path(data: &WrittenData, mark: &DataMark) -> Option<Absence> {
    let path = Path::new(&data.source);
    let identity = host_path::identity(path);
    if identity.is_some() && identity == mark.identity {
        return None;
    }

    // Files are a copy that a user has put there, unless they are what the disk covers when it is mounted.
    if host_path::has_content(path) {
        let unmounted = mark.mount_point.clone().filter(|former| host_path::is_uncovered(path, Path::new(former)));
        return unmounted.map(Absence::Uncovered);
    }

    let mount_point = host_path::mount_point(path);
    if let Some(former) = mark.mount_point.as_ref().filter(|former| mount_point.as_deref() != Some(Path::new(former))) {
        return Some(Absence::OtherFileSystem(former.clone()));
    }

    let may_be_the_same = identity.is_some() && mark.identity.is_none();
    (!may_be_the_same && !host_path::was_temporary(path)).then_some(Absence::Deleted)
}

fn missing(claim: &Claim, data: &WrittenData, absence: Absence) -> Error {
    Error::Missing { data: Box::new(data.clone()), service: claim.owner.service_name.clone(), absence }
}

#[cfg(test)]
mod tests;
