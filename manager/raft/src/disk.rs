//! A disk in memory, to test how a log survives a power cut.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use redb::{BackendError, StorageBackend};

const SECTOR_BYTES: usize = 512;

/// A simulated disk. After a power cut it keeps what was synced, and a random part of the rest. Clones refer to the
/// same disk.
#[derive(Debug, Clone, Default)]
pub struct SimulatedDisk {
    state: Arc<Mutex<SimulatedDiskState>>,
}

#[derive(Debug, Default)]
struct SimulatedDiskState {
    now: Vec<u8>,
    synced: Vec<u8>,
    /// Sectors that were written since the last sync.
    dirty: BTreeSet<usize>,
    full: bool,
    forgets: bool,
    /// How many more writes and syncs succeed, if there is a limit.
    left: Option<u32>,
    open: u64,
    transferred_bytes: usize,
}

impl SimulatedDisk {
    /// Returns the disk as it is after a power cut: each sector that was not synced is old or new, as `chance` decides.
    pub fn after_power_cut(&self, chance: &mut dyn Iterator<Item = bool>) -> Self {
        let state = self.state();
        let mut is_new = || chance.next().unwrap_or_default();
        let mut bytes = state.synced.clone();
        if is_new() {
            bytes.resize(bytes.len().max(state.now.len()), 0);
        }
        for sector in &state.dirty {
            if is_new() {
                let (start, end) =
                    (sector * SECTOR_BYTES, ((sector + 1) * SECTOR_BYTES).min(state.now.len()).min(bytes.len()));
                if start < end {
                    bytes[start..end].copy_from_slice(&state.now[start..end]);
                }
            }
        }
        let state = SimulatedDiskState {
            now: bytes.clone(),
            synced: bytes,
            forgets: state.forgets,
            ..SimulatedDiskState::default()
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state().now.is_empty()
    }

    /// Returns how many bytes were read and written so far.
    #[cfg(test)]
    pub(crate) fn transferred_bytes(&self) -> usize {
        self.state().transferred_bytes
    }

    /// Returns another, empty file on the same disk.
    pub(crate) fn new_sibling_file(&self) -> Self {
        let state = self.state();
        let SimulatedDiskState { full, forgets, left, .. } = *state;
        Self {
            state: Arc::new(Mutex::new(SimulatedDiskState { full, forgets, left, ..SimulatedDiskState::default() })),
        }
    }

    /// Takes over the other file's contents in one step.
    pub(crate) fn rename_from(&self, other: &Self) {
        let (mut state, mut other) = (self.state(), other.state());
        (state.now, state.synced) = (std::mem::take(&mut other.now), std::mem::take(&mut other.synced));
        state.dirty = std::mem::take(&mut other.dirty);
    }

    /// Sets the number of writes left to that of the other file.
    pub(crate) fn copy_write_limit(&self, other: &Self) {
        self.state().left = other.state().left;
    }

    /// Makes the disk full, so that nothing can be written, or frees it again.
    pub fn set_full(&self, full: bool) {
        self.state().full = full;
    }

    /// Lets this many more writes and syncs succeed; after that nothing is written, as if the power had gone.
    pub fn fail_after_writes(&self, writes: u32) {
        self.state().left = Some(writes);
    }

    /// Whether nothing can be written now.
    pub fn is_failing(&self) -> bool {
        let state = self.state();
        state.full || state.left == Some(0)
    }

    /// Makes syncs succeed without syncing anything. A check that does not fail on such a disk proves nothing.
    pub fn ignore_syncs(&self) {
        self.state().forgets = true;
    }

    /// Opens the disk. Only the most recently opened handle may write, because a machine that has lost power writes
    /// nothing more.
    pub(crate) fn opened(&self) -> SimulatedDiskHandle {
        let mut state = self.state();
        state.open += 1;
        SimulatedDiskHandle { disk: self.clone(), number: state.open }
    }

    fn state(&self) -> MutexGuard<'_, SimulatedDiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An open handle to a simulated disk.
#[derive(Debug)]
pub(crate) struct SimulatedDiskHandle {
    disk: SimulatedDisk,
    number: u64,
}

impl SimulatedDiskHandle {
    fn to_write(&self) -> io::Result<MutexGuard<'_, SimulatedDiskState>> {
        let mut state = self.disk.state();
        if state.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match &mut state.left {
            Some(0) => return Err(io::ErrorKind::BrokenPipe.into()),
            Some(left) => *left -= 1,
            None => {}
        }
        if state.open != self.number {
            return Err(io::ErrorKind::StaleNetworkFileHandle.into());
        }
        Ok(state)
    }
}

impl StorageBackend for SimulatedDiskHandle {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.disk.state().now.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut state = self.disk.state();
        state.transferred_bytes += out.len();
        let start = place(offset)?;
        let from = state.now.get(start..start + out.len()).ok_or_else(past_the_end)?;
        out.copy_from_slice(from);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.to_write()?.now.resize(place(len)?, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut guard = self.to_write()?;
        let state = &mut *guard;
        if state.forgets {
            return Ok(());
        }
        state.synced.resize(state.now.len(), 0);
        for sector in std::mem::take(&mut state.dirty) {
            let (start, end) = (sector * SECTOR_BYTES, ((sector + 1) * SECTOR_BYTES).min(state.now.len()));
            if start < end {
                state.synced[start..end].copy_from_slice(&state.now[start..end]);
            }
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut state = self.to_write()?;
        let (start, end) = (place(offset)?, place(offset)? + data.len());
        state.now.get_mut(start..end).ok_or_else(past_the_end)?.copy_from_slice(data);
        state.transferred_bytes += data.len();
        state.dirty.extend(start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES));
        Ok(())
    }
}

fn past_the_end() -> io::Error {
    io::ErrorKind::UnexpectedEof.into()
}

fn place(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| io::ErrorKind::FileTooLarge.into())
}
