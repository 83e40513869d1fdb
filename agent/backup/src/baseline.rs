//! What this node knows about its last backup of a source to a target, so that the next one only reads what has changed.
//!
//! It is a cache: without it, a backup reads all files. All calls block.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use hoist_toolbox::{AtomicWrite, CleanUp, json};
use hoist_volume::TreeManifest;
use serde::{Deserialize, Serialize};

/// Its number changes with the format of the files.
const DIRECTORY: &str = "hoist-baselines-1";
/// After this time all files are read again, which also finds what was changed behind the kernel's back.
const MAX_AGE: Duration = Duration::from_hours(30 * 24);
/// Less than the margin with which change times are trusted.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// The state of the machine on which the meaning of change times depends.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct ClockReading {
    /// After a power failure, a file may have its old time with new data. While the machine is off, anything may happen.
    boot_id: String,
    /// It moves when the clock is set. If it moves back, a change time can repeat.
    booted_at: SystemTime,
    time: SystemTime,
}

impl ClockReading {
    fn now() -> Option<Self> {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
        let uptime = Duration::try_from_secs_f64(uptime.split_whitespace().next()?.parse().ok()?).ok()?;

        let time = SystemTime::now();
        Some(Self { boot_id, booted_at: time.checked_sub(uptime)?, time })
    }

    fn continues(&self, earlier: &Self) -> bool {
        let set_back = earlier.booted_at.duration_since(self.booted_at).unwrap_or_default();
        self.boot_id == earlier.boot_id && set_back <= CLOCK_TOLERANCE
    }
}

/// The first line of a file. The manifest follows.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    subject: (String, String),
    snapshot: String,
    clock: ClockReading,
    fully_read_at: SystemTime,
}

/// A snapshot, and the files that it has.
#[derive(Debug, Clone)]
pub(crate) struct Baseline {
    pub(crate) snapshot: String,
    pub(crate) manifest: Arc<TreeManifest>,
    fully_read_at: SystemTime,
}

/// The place of the baseline of one source and one target, during one backup.
#[derive(Debug, Clone)]
pub(crate) struct BaselineFile {
    directory: PathBuf,
    /// The target's address, and the source.
    subject: (String, String),
    began: ClockReading,
}

impl BaselineFile {
    /// Must be called before the backup looks at any file. Returns `None` if the machine's clock cannot be watched.
    pub(crate) fn new(cache: &Path, address: &str, source: &str) -> Option<Self> {
        let subject = (address.to_owned(), source.to_owned());
        Some(Self { directory: cache.join(DIRECTORY), subject, began: ClockReading::now()? })
    }

    fn path(&self) -> PathBuf {
        let mut hasher = DefaultHasher::new();
        self.subject.hash(&mut hasher);
        self.directory.join(format!("{:016x}", hasher.finish()))
    }

    /// Returns the baseline if there is one that still holds.
    pub(crate) fn load(&self) -> Option<Baseline> {
        let bytes = std::fs::read(self.path()).ok()?;
        let (line, manifest) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
        let Header { subject, snapshot, clock, fully_read_at } = json::from_slice(line).ok()?;

        let is_recent = self.began.time.duration_since(fully_read_at).is_ok_and(|age| age < MAX_AGE);
        if subject != self.subject || !self.began.continues(&clock) || !is_recent {
            return None;
        }
        Some(Baseline { snapshot, manifest: Arc::new(TreeManifest::from_bytes(manifest)?), fully_read_at })
    }

    /// `parent` is the baseline from which the snapshot has its unchanged files.
    pub(crate) fn save(&self, snapshot: String, manifest: &TreeManifest, parent: Option<&Baseline>) -> io::Result<()> {
        let fully_read_at = parent.map_or(self.began.time, |parent| parent.fully_read_at);
        let header = Header { subject: self.subject.clone(), snapshot, clock: self.began.clone(), fully_read_at };
        let mut bytes = serde_json::to_vec(&header)?;
        bytes.push(b'\n');
        bytes.extend(manifest.to_bytes());

        // It need not be durable, because it does not hold after a restart of the machine.
        fs_err::create_dir_all(&self.directory)?;
        AtomicWrite::PRIVATE.write(&self.path(), &bytes)?;
        self.remove_expired()
    }

    pub(crate) fn remove(&self) {
        let path = self.path();
        std::fs::remove_file(&path).or_warn("remove the baseline of a backup", &path);
    }

    /// Removes those of sources and targets that are no longer used.
    fn remove_expired(&self) -> io::Result<()> {
        for entry in fs_err::read_dir(&self.directory)?.flatten() {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MAX_AGE)) {
                std::fs::remove_file(entry.path()).or_warn("remove the baseline of a backup", entry.path());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn later(file: &BaselineFile, change: impl FnOnce(&mut ClockReading)) -> BaselineFile {
        let mut later = file.clone();
        later.began.time += HOUR;
        change(&mut later.began);
        later
    }

    #[test]
    fn baseline_ends_with_a_restart_a_clock_set_back_or_its_age() {
        let cache = tempfile::tempdir().unwrap();
        let file = BaselineFile::new(cache.path(), "/offsite", "data").unwrap();
        file.save("first".into(), &TreeManifest::default(), None).unwrap();

        assert_eq!(later(&file, |clock| clock.booted_at += HOUR).load().unwrap().snapshot, "first");
        assert!(later(&file, |clock| clock.booted_at -= HOUR / 60).load().is_none());
        assert!(later(&file, |clock| clock.boot_id = "another".into()).load().is_none());
        assert!(BaselineFile::new(cache.path(), "/nearby", "data").unwrap().load().is_none());

        // The age counts from the last backup that has read everything.
        let second = later(&file, |clock| clock.time += MAX_AGE / 2);
        second.save("second".into(), &TreeManifest::default(), second.load().as_ref()).unwrap();
        assert_eq!(later(&second, |_| {}).load().unwrap().snapshot, "second");
        assert!(later(&second, |clock| clock.time += MAX_AGE / 2).load().is_none());
    }
}
