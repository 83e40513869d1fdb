//! Autolock: the keys on a manager's disk are locked with a key that a user must enter after a restart.
//!
//! There are two files with keys: that of the node's certificate, and that of the log. Both are locked while the
//! cluster's record has an unlock key, and a manager cannot read either at its start until it receives that key.

use std::{
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_link::UnlockKey;
use hoist_manager::control::ControlApi;
use hoist_toolbox::AtomicWrite;
use tokio_util::sync::CancellationToken;

use super::MemberError;

const NODE_KEY_FILE: &str = "node.key";
const LOG_KEY_FILE: &str = "key";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The unlock key, if this daemon knows it.
#[derive(Debug)]
pub struct Autolock {
    dir: PathBuf,
    key: Mutex<Option<UnlockKey>>,
    /// Held from reading the cluster's record until the files agree with it.
    aligning: Mutex<()>,
}

impl Autolock {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir, key: Mutex::default(), aligning: Mutex::default() }
    }

    fn held(&self) -> MutexGuard<'_, Option<UnlockKey>> {
        self.key.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the key that a user has entered.
    pub fn set_unlock_key(&self, key: Option<UnlockKey>) {
        *self.held() = key;
    }

    /// Returns the bytes to write to a key's file, which are locked if there is an unlock key.
    pub fn seal(&self, bytes: Vec<u8>) -> Vec<u8> {
        match &*self.held() {
            Some(key) => key.lock(NODE_KEY_FILE, &bytes),
            None => bytes,
        }
    }

    /// Returns the bytes of a file, and unlocks them if necessary.
    ///
    /// # Errors
    /// Fails if the file is locked and no unlock key is set, and with [`MemberError::WrongKey`] if the key is wrong.
    fn open(&self, name: &str, bytes: Vec<u8>) -> Result<Vec<u8>, MemberError> {
        if !UnlockKey::is_locked(&bytes) {
            return Ok(bytes);
        }
        match &*self.held() {
            Some(key) => key.unlock(name, &bytes).ok_or(MemberError::WrongKey),
            None => Err(MemberError::Locked),
        }
    }

    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, MemberError> {
        match fs_err::read(self.dir.join(name)) {
            Ok(bytes) => self.open(name, bytes).map(Some),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that the unlock key is right. Fails like [`open`](Self::open).
    ///
    /// The log's key decides: after a power failure during a change, the node's may have another, and can be made again.
    pub fn check(&self) -> Result<(), MemberError> {
        let is_log_locked = std::fs::read(self.dir.join(LOG_KEY_FILE)).is_ok_and(|bytes| UnlockKey::is_locked(&bytes));
        self.read(if is_log_locked { LOG_KEY_FILE } else { NODE_KEY_FILE }).map(drop)
    }

    /// Unlocks the file of the node's key.
    pub fn open_node(&self, bytes: Vec<u8>) -> Result<Vec<u8>, MemberError> {
        self.open(NODE_KEY_FILE, bytes)
    }

    /// Returns the log's key if its file exists and is valid. The log cannot read the file itself, which may be locked,
    /// or become locked while the log is in use. If the file is invalid, the log reports the reason.
    pub fn log_key(&self) -> Result<Option<[u8; 32]>, MemberError> {
        let Some(bytes) = self.read(LOG_KEY_FILE)? else { return Ok(None) };
        let mode = fs_err::metadata(self.dir.join(LOG_KEY_FILE))?.permissions().mode();
        Ok(bytes.try_into().ok().filter(|_| mode & 0o077 == 0))
    }

    /// Locks both files with another key, or unlocks them for `None`. A file that is already correct is not rewritten.
    pub fn change(&self, key: Option<UnlockKey>) -> Result<(), MemberError> {
        for name in [NODE_KEY_FILE, LOG_KEY_FILE] {
            let path = self.dir.join(name);
            let there = match fs_err::read(&path) {
                Ok(there) => there,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error.into()),
            };
            let good = match &key {
                Some(key) => key.unlock(name, &there).is_some(),
                None => !UnlockKey::is_locked(&there),
            };
            if good {
                continue;
            }
            let plain = self.open(name, there)?;
            let bytes = key.as_ref().map_or(plain.clone(), |key| key.lock(name, &plain));
            AtomicWrite::PRIVATE.write(&path, &bytes)?;
        }
        self.set_unlock_key(key);
        Ok(())
    }

    /// Locks or unlocks both files as the cluster's record requires, and returns its key.
    pub fn align(&self, control: &ControlApi) -> Result<Option<[u8; 32]>, MemberError> {
        let _alone = self.aligning.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(pki) = control.cluster()?.pki else { return Ok(None) };

        self.change(pki.unlock_key.map(UnlockKey))?;
        Ok(pki.unlock_key)
    }

    /// Aligns the files whenever the record changes; runs until cancelled.
    #[hoist_toolbox::boxed]
    pub async fn follow(&self, control: ControlApi, cancel: CancellationToken) {
        let mut aligned_with = None;
        let following = async {
            loop {
                let changed = control.store().wait_for(|tables| {
                    let wanted = tables.cluster()?.pki.as_ref()?.unlock_key;
                    (aligned_with != Some(wanted)).then_some(())
                });
                changed.await;

                match self.align(&control) {
                    Ok(key) => aligned_with = Some(key),
                    Err(error) => {
                        tracing::error!(%error, "cannot lock the manager's keys");
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                }
            }
        };
        cancel.run_until_cancelled(following).await;
    }
}
