//! A machine's copies of the database's volume. The content of a copy is the number of writes that it has.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::spec::VolumeStep;

#[derive(Debug, Clone, Default)]
pub(crate) struct SimulatedVolume {
    /// The copy that has the volume's name.
    pub(crate) named: Option<u64>,
    pub(crate) sealed_by: Option<String>,
    activated_by: Option<String>,
    /// The complete copies that moves have brought, by the id of the move.
    pub(crate) kept: BTreeMap<String, u64>,
    /// The writes that containers have made on this machine.
    pub(crate) writes: u64,
    // The daemon has the rest in its memory.
    received: BTreeMap<String, u64>,
    abandoned: BTreeSet<String>,
}

impl SimulatedVolume {
    pub(crate) fn write(&mut self) {
        self.writes += 1;
        self.named.iter_mut().for_each(|content| *content += 1);
    }

    pub(crate) fn restart_daemon(&mut self) {
        self.received.clear();
        self.abandoned.clear();
    }

    pub(crate) fn receive(&mut self, id: &str, content: u64, is_first: bool) -> Result<(), &'static str> {
        if self.abandoned.contains(id) || !is_first && !self.received.contains_key(id) {
            return Err("the move is lost");
        }
        self.received.insert(id.to_owned(), content);
        Ok(())
    }

    /// Does what the real store of volumes does for a step.
    pub(crate) fn take(&mut self, step: VolumeStep, is_mounted: bool) -> Result<(), &'static str> {
        match step {
            VolumeStep::Abandon { id, .. } => {
                self.sealed_by.take_if(|sealer| *sealer == id);
                self.kept.remove(&id);
                self.abandoned.insert(id);
            }
            VolumeStep::Seal { id, .. }
            | VolumeStep::Keep { id, .. }
            | VolumeStep::Activate { id, .. }
            | VolumeStep::Retire { id, .. }
                if self.abandoned.contains(&id) =>
            {
                return Err("the move is lost");
            }
            VolumeStep::Activate { id, .. } if self.named.is_some() && self.activated_by.as_ref() == Some(&id) => {}
            VolumeStep::CheckRoom { .. } | VolumeStep::Activate { .. } if self.named.is_some() => {
                return Err("it has the volume already");
            }
            VolumeStep::CheckRoom { .. } => {}
            VolumeStep::Seal { .. } if is_mounted => return Err("the volume is in use"),
            VolumeStep::Seal { id, .. } => {
                self.named.ok_or("no such volume")?;
                if *self.sealed_by.get_or_insert_with(|| id.clone()) != id {
                    return Err("another move has sealed it");
                }
            }
            VolumeStep::Keep { id, .. } => {
                let content = self.received.remove(&id).ok_or("the move is lost")?;
                self.kept.insert(id, content);
            }
            VolumeStep::Activate { id, .. } => {
                self.named = Some(self.kept.remove(&id).ok_or("the copy is gone")?);
                self.activated_by = Some(id);
            }
            VolumeStep::Retire { id, .. } => {
                if self.sealed_by.take_if(|sealer| *sealer == id).is_some() {
                    self.named = None;
                }
            }
            _ => return Err("it is not a step of a move"),
        }
        Ok(())
    }
}
