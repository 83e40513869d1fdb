//! Directories in which a copy is prepared, and the copies that were replaced.

use std::{
    fs::File,
    io::{BufReader, BufWriter},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use hoist_proto::{id::ContainerId, spec::VolumeSpec};
use rustix::fs::{CWD, RenameFlags};

use super::{INCOMING_SUFFIX, VOLUME_DATA_DIR, VolumeStore, new_volume, valid_name, write};
use crate::{CopyError, CopyProgress, Error, TreeSender, receive_tree};

/// The directory with copies that a move or a restore has replaced, each named after that time and its volume.
const REPLACED_DIR: &str = ".replaced";
const REPLACED_KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
const PIPE_BUFFER_BYTES: usize = 1 << 20;

/// A directory that no container can reach. Dropping it removes what is still there.
#[derive(Debug)]
pub struct StagingDirectory(PathBuf);

impl StagingDirectory {
    /// The name of the directory with a volume's files, in it and in a volume's own directory.
    pub const DATA: &str = VOLUME_DATA_DIR;

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn data(&self) -> PathBuf {
        self.0.join(Self::DATA)
    }

    /// Returns whether files can be copied here by sharing their blocks, as on XFS and btrfs.
    pub fn can_clone(&self) -> bool {
        let [source, clone] = ["source", "clone"].map(|name| self.0.join(name));
        let cloned = std::fs::write(&source, [1; 4096])
            .and_then(|()| Ok(rustix::fs::ioctl_ficlone(File::create(&clone)?, File::open(&source)?)?));
        [source, clone].iter().for_each(|path| _ = std::fs::remove_file(path));
        cloned.is_ok()
    }

    /// Brings the files here up to date with `source`, by one pass of `sender`.
    ///
    /// # Errors
    /// Fails if a file cannot be copied.
    pub fn update(
        &self,
        sender: &mut TreeSender,
        source: &Path,
        is_last: bool,
        progress: &CopyProgress,
    ) -> Result<(), Error> {
        fs_err::create_dir_all(self.data())?;
        let (reader, writer) = std::io::pipe()?;
        let mut sent = Ok(());
        let received = std::thread::scope(|scope| {
            scope.spawn(|| {
                sent = sender.send(source, &mut BufWriter::with_capacity(PIPE_BUFFER_BYTES, writer), is_last, progress)
            });
            receive_tree(&self.data(), &mut BufReader::with_capacity(PIPE_BUFFER_BYTES, reader))
        });
        // When one side fails, the other only sees a broken stream.
        Ok(if matches!(sent, Err(CopyError::Stream(_))) { received.and(sent) } else { sent.and(received) }?)
    }
}

impl Drop for StagingDirectory {
    fn drop(&mut self) {
        // If this fails, the next start of the daemon removes it.
        let _ = fs_err::remove_dir_all(&self.0);
    }
}

impl VolumeStore {
    /// Creates a directory on the volumes' file system.
    ///
    /// # Errors
    /// Fails if the disk is full.
    pub fn staging(&self) -> Result<StagingDirectory, Error> {
        let path = self.inner.root.join(format!(".{}{INCOMING_SUFFIX}", ContainerId::random().short()));
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(StagingDirectory(path))
    }

    /// Makes the staged files those of a volume, in one step. A volume that has files is refused unless `may_replace`;
    /// the result is then where these are kept for a day.
    ///
    /// # Errors
    /// [`Error::NotEmpty`] and [`Error::InUse`]; the volume is then unchanged.
    pub fn install(&self, staged: &StagingDirectory, name: &str, may_replace: bool) -> Result<Option<PathBuf>, Error> {
        rustix::fs::syncfs(fs_err::File::open(staged.data())?.file()).map_err(std::io::Error::from)?;
        let entries = self.entries();
        let Some(entry) = entries.get(valid_name(name)?).filter(|entry| may_replace && entry.volume.options.is_empty())
        else {
            drop(entries);
            let mut volume = new_volume(name.to_owned(), VolumeSpec::default());
            volume.mountpoint = self.inner.root.join(name).join(VOLUME_DATA_DIR);
            write(staged.path(), &volume)?;
            return self.commit(staged.path(), volume).map(|_| None);
        };
        entry.check_unmounted()?;
        self.check_not_sealed(name)?;
        // The exchange happens outside the staging directory, which a restart would remove with the old files in it.
        let aside = self.place_for_replaced(name)?;
        fs_err::rename(staged.path(), &aside)?;
        let (kept, mountpoint) = (aside.join(VOLUME_DATA_DIR), &entry.volume.mountpoint);
        rustix::fs::renameat_with(CWD, &kept, CWD, mountpoint, RenameFlags::EXCHANGE).map_err(std::io::Error::from)?;
        fs_err::File::open(self.inner.root.join(name))?.sync_all()?;
        Ok(Some(kept))
    }

    /// Returns a path that does not exist yet, and that is removed after a day.
    pub(super) fn place_for_replaced(&self, name: &str) -> Result<PathBuf, Error> {
        let dir = self.inner.root.join(REPLACED_DIR);
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let millis = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        Ok(dir.join(format!("{millis}-{name:.200}")))
    }

    /// Returns the size of each replaced copy, in bytes.
    pub fn replaced_sizes(&self) -> Vec<u64> {
        let copies = std::fs::read_dir(self.inner.root.join(REPLACED_DIR)).into_iter().flatten().flatten();
        copies.filter_map(|copy| Some(crate::measure(&copy.path()).ok()?.bytes)).collect()
    }

    /// Removes the replaced copies that are older than a day. Returns whether any are left.
    pub fn remove_old_replaced(&self) -> bool {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut is_any_left = false;
        for entry in std::fs::read_dir(self.inner.root.join(REPLACED_DIR)).into_iter().flatten().flatten() {
            let Some(millis) = entry.file_name().to_str().and_then(|name| name.split_once('-')?.0.parse().ok()) else {
                continue;
            };
            let is_old = now.saturating_sub(Duration::from_millis(millis)) >= REPLACED_KEPT_FOR;
            is_any_left |= !is_old || std::fs::remove_dir_all(entry.path()).is_err();
        }
        is_any_left
    }
}
