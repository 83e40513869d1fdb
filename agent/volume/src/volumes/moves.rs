//! This node's steps in the move of volumes. Each can be repeated, and what a later step relies on is on the disk.
//!
//! The source sends, seals its copy so that no container can mount it, sends the rest, and finally retires it. The target
//! receives, keeps the complete copy under a hidden name, and activates it once the cluster has switched.

use std::{
    collections::{HashMap, HashSet},
    io::{Read, Write},
    path::PathBuf,
    sync::{
        Arc, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use hoist_proto::{
    id::NodeId,
    spec::{Claim, DeletionCause, VolumeFacts, VolumeSpec},
};
use hoist_toolbox::{AtomicWrite, CleanUp, json};

use super::{
    ANONYMOUS_LABEL, StagingDirectory, VOLUME_DATA_DIR, VOLUME_RECORD_FILE, VolumeEntry, VolumeStore, deletion::erase,
    import::check_fillable, new_volume, timeline::deletion_entry, valid_name, write,
};
use crate::{COPY_FINGERPRINT_LABEL, CopyProgress, Error, TreeSender, model::VolumeRecord, receive_tree};

/// The file in a volume's directory that makes it unmountable. It has the id of the move.
pub(super) const SEAL_FILE: &str = "sealed";
/// The suffix of the directory with the complete copies of a move.
const ARRIVED_SUFFIX: &str = ".arrived";
/// The file in that directory with the claims on the copies. No volume can have this name.
const CLAIMS_FILE: &str = ".claims.json";

#[derive(Default)]
pub(super) struct MovesInProgress {
    /// By the id of the move and the name of the volume.
    senders: HashMap<(String, String), TreeSender>,
    receivers: HashMap<String, Arc<StagingDirectory>>,
    /// The node that may fetch the next pass, and whether that is the first. The keys are those of the senders.
    offers: HashMap<(String, String), (NodeId, bool)>,
    /// By the id of the move. It lasts as long as the request that fetches.
    fetches: HashMap<String, Weak<FetchProgress>>,
    /// A request of a former leader may arrive after its move was given up.
    abandoned: HashSet<String>,
}

/// How much of a pass has been fetched from its source.
#[derive(Debug, Default)]
pub struct FetchProgress {
    bytes: AtomicU64,
    is_abandoned: AtomicBool,
}

impl FetchProgress {
    /// Returns whether the rest is still wanted.
    pub fn add(&self, bytes: usize) -> bool {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        !self.is_abandoned.load(Ordering::Relaxed)
    }

    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl VolumeStore {
    fn moves(&self, id: &str) -> Result<MutexGuard<'_, MovesInProgress>, Error> {
        let moves = self.inner.moves.lock().unwrap_or_else(PoisonError::into_inner);
        if moves.abandoned.contains(valid_name(id)?) { Err(Error::MoveLost) } else { Ok(moves) }
    }

    fn seal_path(&self, name: &str) -> PathBuf {
        self.inner.root.join(name).join(SEAL_FILE)
    }

    fn is_sealed_by(&self, id: &str, name: &str) -> bool {
        valid_name(name).is_ok() && std::fs::read(self.seal_path(name)).is_ok_and(|sealer| sealer == id.as_bytes())
    }

    fn arrived_path(&self, id: &str) -> Result<PathBuf, Error> {
        Ok(self.inner.root.join(format!(".{}{ARRIVED_SUFFIX}", valid_name(id)?)))
    }

    pub(super) fn check_not_sealed(&self, name: &str) -> Result<(), Error> {
        self.check_not_restoring(name)?;
        let marker = self.seal_path(name);
        if marker.exists() { Err(Error::Sealed { name: name.to_owned(), marker }) } else { Ok(()) }
    }

    /// Checks that a volume of this name can arrive here.
    ///
    /// # Errors
    /// Fails if there is one with files or users.
    pub fn check_can_arrive(&self, name: &str) -> Result<(), Error> {
        self.entries().get(name).map_or(Ok(()), check_fillable).and_then(|()| self.check_not_sealed(name))
    }

    /// Lets one node fetch the next pass.
    ///
    /// # Errors
    /// Fails if the move was given up.
    pub fn offer_pass(&self, id: &str, name: &str, is_first: bool, target: NodeId) -> Result<(), Error> {
        self.moves(id)?.offers.insert((id.to_owned(), name.to_owned()), (target, is_first));
        Ok(())
    }

    /// Ends the offer of a pass to `caller`, and returns whether it is the first. Returns `None` if there is no such offer.
    pub fn accept_offer(&self, id: &str, name: &str, caller: &NodeId) -> Option<bool> {
        let key = (id.to_owned(), name.to_owned());
        let mut moves = self.moves(id).ok()?;

        moves.offers.get(&key).filter(|(target, _)| target == caller)?;
        moves.offers.remove(&key).map(|(_, is_first)| is_first)
    }

    /// Notes that this node fetches a pass, for as long as the result is kept.
    ///
    /// # Errors
    /// Fails if the move was given up.
    pub fn begin_fetch(&self, id: &str) -> Result<Arc<FetchProgress>, Error> {
        let progress = Arc::default();
        let mut moves = self.moves(id)?;

        moves.fetches.retain(|_, other| other.strong_count() > 0);
        moves.fetches.insert(id.to_owned(), Arc::downgrade(&progress));
        Ok(progress)
    }

    /// Returns how much has arrived of the pass that is being fetched.
    pub fn fetched_bytes(&self, id: &str) -> u64 {
        let fetch = self.moves(id).ok().and_then(|moves| moves.fetches.get(id)?.upgrade());
        fetch.map_or(0, |fetch| fetch.bytes())
    }

    /// Sends a pass. It is the last one if the volume is sealed.
    ///
    /// # Errors
    /// Fails if the files cannot be read, or the earlier passes are forgotten.
    pub fn send_pass(&self, id: &str, name: &str, is_first: bool, stream: &mut dyn Write) -> Result<(), Error> {
        let key = (id.to_owned(), name.to_owned());
        let earlier = self.moves(id)?.senders.remove(&key);
        let mut sender = if is_first { TreeSender::default() } else { earlier.ok_or(Error::MoveLost)? };
        sender.send(
            &self.inspect_stored(name)?.mountpoint,
            stream,
            self.is_sealed_by(id, name),
            &CopyProgress::default(),
        )?;
        self.moves(id)?.senders.insert(key, sender);
        Ok(())
    }

    /// Receives a pass, and writes it to the disk.
    ///
    /// # Errors
    /// Fails if the files cannot be written, or the earlier passes are gone.
    pub fn receive_pass(&self, id: &str, name: &str, is_first: bool, stream: &mut dyn Read) -> Result<(), Error> {
        let staging = {
            let mut moves = self.moves(id)?;
            if is_first && !moves.receivers.contains_key(id) {
                moves.receivers.insert(id.to_owned(), Arc::new(self.staging()?));
            }
            moves.receivers.get(id).cloned().ok_or(Error::MoveLost)?
        };
        let data = staging.path().join(valid_name(name)?).join(VOLUME_DATA_DIR);
        if is_first {
            fs_err::create_dir_all(&data)?;
        }
        receive_tree(&data, stream)?;
        Ok(rustix::fs::syncfs(fs_err::File::open(data)?.file()).map_err(std::io::Error::from)?)
    }

    /// Makes volumes unmountable, also after a restart.
    ///
    /// # Errors
    /// [`Error::InUse`] if a container has one of them mounted.
    pub fn seal(&self, id: &str, names: &[String]) -> Result<(), Error> {
        let (_in_order, entries) = (self.moves(id)?, self.entries());
        for name in names {
            entries.get(name).ok_or_else(|| Error::NotFound(name.clone()))?.check_unmounted()?;
            if !self.is_sealed_by(id, name) {
                self.check_not_sealed(name)?;
            }
            AtomicWrite::PRIVATE.durable(true).write(&self.seal_path(name), id.as_bytes())?;
        }
        Ok(())
    }

    /// Keeps what has been received, also after a restart.
    ///
    /// # Errors
    /// Fails if it is gone.
    pub fn keep_arrived(&self, id: &str, facts: VolumeFacts) -> Result<(), Error> {
        let mut moves = self.moves(id)?;
        let staging = moves.receivers.remove(id).ok_or(Error::MoveLost)?;
        for (name, mut labels) in facts.labels {
            let dir = staging.path().join(valid_name(&name)?);
            fs_err::metadata(dir.join(VOLUME_DATA_DIR))?;
            labels.insert(COPY_FINGERPRINT_LABEL.to_owned(), id.to_owned());

            let mut volume = new_volume(name, VolumeSpec { labels, ..VolumeSpec::default() });
            volume.anonymous = volume.labels.contains_key(ANONYMOUS_LABEL);
            volume.generation = facts.generations.get(&volume.name).copied().unwrap_or(0) + 1;
            write(&dir, &volume)?;
        }

        let claims = serde_json::to_vec(&facts.claims).map_err(std::io::Error::from)?;
        AtomicWrite::PRIVATE.write(&staging.path().join(CLAIMS_FILE), &claims)?;
        fs_err::rename(staging.path(), self.arrived_path(id)?)?;
        Ok(fs_err::File::open(&self.inner.root)?.sync_all()?)
    }

    /// Gives the kept copies their names.
    ///
    /// # Errors
    /// Fails, before it changes anything, if one is gone or its name was taken meanwhile.
    pub fn activate(&self, id: &str, names: &[String]) -> Result<(), Error> {
        let (_in_order, arrived) = (self.moves(id)?, self.arrived_path(id)?);
        let is_active = |name: &&String| {
            self.inspect(name)
                .is_ok_and(|volume| volume.labels.get(COPY_FINGERPRINT_LABEL).is_some_and(|mark| mark == id))
        };
        let mut volumes = Vec::new();
        for name in names.iter().filter(|name| !is_active(name)) {
            let dir = arrived.join(valid_name(name)?);
            fs_err::metadata(dir.join(VOLUME_DATA_DIR))?;
            let record: VolumeRecord =
                json::from_slice(&fs_err::read(dir.join(VOLUME_RECORD_FILE))?).map_err(std::io::Error::from)?;
            self.check_can_arrive(name)?;
            volumes.push((
                dir,
                crate::Volume { mountpoint: self.inner.root.join(name).join(VOLUME_DATA_DIR), ..record.volume },
            ));
        }
        for (dir, volume) in volumes {
            self.commit(&dir, volume)?;
        }

        // The file is gone if this step is repeated after it was complete.
        let claims = std::fs::read(arrived.join(CLAIMS_FILE)).unwrap_or_default();
        for claim in json::from_slice::<Vec<Claim>>(&claims).unwrap_or_default() {
            self.add_to_claim(&claim);
        }
        erase(&arrived).or_warn("remove the copy of a move", &arrived);
        Ok(())
    }

    /// Moves the sealed volumes of a move to the trash.
    ///
    /// # Errors
    /// Fails if they cannot be renamed.
    pub fn retire(&self, id: &str, names: &[String]) -> Result<(), Error> {
        self.moves(id)?.senders.retain(|(other, _), _| other != id);
        for name in names.iter().filter(|name| self.is_sealed_by(id, name)) {
            // The claims end first: after a crash, one without its volume would look like a missing disk.
            self.end_claims("its volume has moved to another node", |_, data| data.source == *name);

            let mut entries = self.entries();
            self.move_to_trash(&self.inner.root.join(name), name, DeletionCause::Replaced)?;
            entries.remove(name);
        }
        Ok(fs_err::File::open(&self.inner.root)?.sync_all()?)
    }

    /// Makes a copy that another one has replaced a plain volume with a new name, if it is still there.
    ///
    /// # Errors
    /// Fails while a container has it mounted.
    pub fn set_aside(&self, name: &str, new_name: &str) -> Result<(), Error> {
        self.entries().get(name).map_or(Ok(()), VolumeEntry::check_unmounted)?;
        self.end_checkpoints_of(name)?;
        self.end_claims("another copy has replaced its volume", |_, data| data.source == name);

        let mut entries = self.entries();
        let Some(entry) = entries.get(name) else { return Ok(()) };
        entry.check_unmounted()?;
        let place = self.inner.root.join(valid_name(new_name)?);
        fs_err::rename(self.inner.root.join(name), &place)?;
        deletion_entry(name, Some(&entry.volume), &format!("was renamed to {new_name}"))
            .because("a copy on another node has replaced it, and may lack the latest writes to this one")
            .record();
        entries.remove(name);

        let mut volume = new_volume(new_name.to_owned(), VolumeSpec::default());
        volume.mountpoint = place.join(VOLUME_DATA_DIR);
        let written = write(&place, &volume);
        entries.insert(new_name.to_owned(), VolumeEntry::new(volume));
        written?;
        Ok(fs_err::File::open(&self.inner.root)?.sync_all()?)
    }

    /// Undoes all that a move has done on this node, be it the source or the target, and refuses its later steps.
    ///
    /// # Errors
    /// Fails if a seal cannot be removed.
    pub fn abandon(&self, id: &str, names: &[String]) -> Result<(), Error> {
        let arrived = self.arrived_path(id)?;
        let received = self.moves(id).ok().and_then(|mut moves| {
            moves.abandoned.insert(id.to_owned());
            moves.senders.retain(|(other, _), _| other != id);
            moves.offers.retain(|(other, _), _| other != id);
            if let Some(fetch) = moves.fetches.remove(id).as_ref().and_then(Weak::upgrade) {
                fetch.is_abandoned.store(true, Ordering::Relaxed);
            }
            moves.receivers.remove(id)
        });
        for name in names.iter().filter(|name| self.is_sealed_by(id, name)) {
            fs_err::remove_file(self.seal_path(name))?;
            fs_err::File::open(self.inner.root.join(name))?.sync_all()?;
        }
        drop(received);
        erase(&arrived).or_warn("remove the copy of a move", &arrived);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offer_holds_for_one_node_one_volume_and_one_pass() {
        let root = tempfile::tempdir().unwrap();
        let store = VolumeStore::open(root.path()).unwrap();
        let (target, other) = (NodeId::random(), NodeId::random());

        store.offer_pass("move", "data", true, target.clone()).unwrap();
        assert_eq!(store.accept_offer("move", "data", &other), None);
        assert_eq!(store.accept_offer("move", "logs", &target), None);
        assert_eq!(store.accept_offer("move", "data", &target), Some(true));
        assert_eq!(store.accept_offer("move", "data", &target), None);

        store.offer_pass("move", "data", false, target.clone()).unwrap();
        let fetch = store.begin_fetch("move").unwrap();
        store.abandon("move", &[]).unwrap();
        assert_eq!(store.accept_offer("move", "data", &target), None);
        assert!(!fetch.add(1));
    }
}
