//! Stores which devices were set aside by command, so that they stay so after a restart.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::PoisonError;

use hoist_choice::DeviceKey;
use hoist_toolbox::{AtomicWrite, damage};

use super::{DeviceManager, state::InventoryState};
use crate::{DeviceError, Result};

impl DeviceManager {
    /// Sets aside the devices that a file lists, and writes later changes to it.
    pub fn keep_drained_in(&self, file: PathBuf) {
        let mut state = self.inner.state.lock().unwrap_or_else(PoisonError::into_inner);

        match std::fs::read(&file).and_then(|bytes| Ok(serde_json::from_slice::<Vec<(DeviceKey, String)>>(&bytes)?)) {
            Ok(drained) => state.aside.extend(drained),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(_) => damage::report(&file, "drained devices are in use again; repeat hoist gpu drain for them"),
        }
        state.aside_file = Some(file);
    }
}

impl InventoryState {
    /// Changes the devices that are set aside by command, if the change can be stored.
    pub fn change_drained(&mut self, change: impl FnOnce(&mut BTreeMap<DeviceKey, String>)) -> Result<()> {
        let mut drained = self.aside.clone();
        change(&mut drained);

        if let Some(file) = self.aside_file.as_ref().filter(|_| drained != self.aside) {
            let bytes = serde_json::to_vec(&Vec::from_iter(&drained)).expect("these are only strings");
            let failed =
                |error: std::io::Error| DeviceError::NotSaved { path: file.clone(), reason: error.to_string() };
            AtomicWrite::PRIVATE.write(file, &bytes).map_err(failed)?;
        }

        self.aside = drained;
        Ok(())
    }
}
