//! Directories in which a copy is prepared.

use std::{
    fs::File,
    io::{BufReader, BufWriter},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use hoist_proto::{
    id::ContainerId,
    spec::{DeletionCause, VolumeSpec},
};
use rustix::fs::{CWD, RenameFlags};

use super::{INCOMING_SUFFIX, VOLUME_DATA_DIR, VolumeStore, deletion::erase, new_volume, valid_name, write};
use crate::{CopyError, CopyProgress, Error, TreeSender, Volume, receive_tree};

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
        let _ = erase(&self.0);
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
    /// the result is then where these are in the trash. The volume gets at least this generation.
    ///
    /// # Errors
    /// [`Error::NotEmpty`] and [`Error::InUse`]; the volume is then unchanged.
    pub fn install(
        &self,
        staged: &StagingDirectory,
        name: &str,
        may_replace: bool,
        generation: u64,
    ) -> Result<Option<PathBuf>, Error> {
        rustix::fs::syncfs(fs_err::File::open(staged.data())?.file()).map_err(std::io::Error::from)?;
        let mut entries = self.entries();
        let Some(entry) =
            entries.get_mut(valid_name(name)?).filter(|entry| may_replace && entry.volume.options.is_empty())
        else {
            drop(entries);
            let mut volume = Volume { generation, ..new_volume(name.to_owned(), VolumeSpec::default()) };
            volume.mountpoint = self.inner.root.join(name).join(VOLUME_DATA_DIR);
            write(staged.path(), &volume)?;
            return self.commit(staged.path(), volume).map(|_| None);
        };
        entry.check_unmounted()?;
        self.check_not_sealed(name)?;
        // The exchange happens outside the staging directory, which a restart would remove with the old files in it.
        let aside = self.move_to_trash(staged.path(), name, DeletionCause::Replaced)?;
        let (kept, mountpoint) = (aside.join(VOLUME_DATA_DIR), &entry.volume.mountpoint);
        rustix::fs::renameat_with(CWD, &kept, CWD, mountpoint, RenameFlags::EXCHANGE).map_err(std::io::Error::from)?;
        fs_err::File::open(self.inner.root.join(name))?.sync_all()?;

        if generation > entry.volume.generation {
            entry.volume.generation = generation;
            write(&self.inner.root.join(name), &entry.volume)?;
        }
        drop(entries);
        self.accept_volume(name);
        Ok(Some(kept))
    }
}
