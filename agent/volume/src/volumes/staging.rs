//! Directories in which a copy is prepared.

use std::{
    fs::File,
    io::{BufReader, BufWriter},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use hoist_proto::{id::ContainerId, spec::VolumeSpec};

use super::{
    INCOMING_SUFFIX, REMOVED_SUFFIX, VOLUME_DATA_DIR, VolumeStore, deletion::erase, new_volume, valid_name, write,
};
use crate::{CopyError, CopyProgress, Error, TreeSender, Volume, receive_tree};

const PIPE_BUFFER_BYTES: usize = 1 << 20;

/// A directory that no container can reach. Dropping it removes what is still there.
#[derive(Debug)]
pub struct StagingDirectory {
    path: PathBuf,
    /// The link to it among the volumes, if it is elsewhere.
    link: Option<PathBuf>,
    /// Set while a restore's journal refers to it.
    pub(super) is_kept: bool,
}

impl StagingDirectory {
    /// The name of the directory with a volume's files, in it and in a volume's own directory.
    pub const DATA: &str = VOLUME_DATA_DIR;

    /// The name that a single file of the host has in that directory.
    pub const FILE: &str = "file";

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes its files to the disk.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub fn sync(&self) -> Result<(), Error> {
        Ok(rustix::fs::syncfs(fs_err::File::open(&self.path)?.file()).map_err(std::io::Error::from)?)
    }

    pub fn data(&self) -> PathBuf {
        self.path.join(Self::DATA)
    }

    /// Returns whether files can be copied here by sharing their blocks, as on XFS and btrfs.
    pub fn can_clone(&self) -> bool {
        let [source, clone] = ["source", "clone"].map(|name| self.path.join(name));
        let cloned = std::fs::write(&source, [1; 4096])
            .and_then(|()| Ok(rustix::fs::ioctl_ficlone(File::create(&clone)?, File::open(&source)?)?));
        [source, clone].iter().for_each(|path| _ = std::fs::remove_file(path));
        cloned.is_ok()
    }

    /// Returns whether files here keep their modification times to the nanosecond.
    pub fn keeps_exact_times(&self) -> bool {
        let time = SystemTime::UNIX_EPOCH + Duration::new(1 << 30, 1);
        let keeps = || {
            let dir = File::open(&self.path)?;
            dir.set_modified(time)?;
            std::io::Result::Ok(dir.metadata()?.modified()? == time)
        };
        keeps().unwrap_or(false)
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
        if self.is_kept {
            return;
        }

        match erase(&self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(%error, "cannot remove a copy; the next start of the daemon tries again");
            }
            _ => self.link.iter().for_each(|link| _ = std::fs::remove_file(link)),
        }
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
        Ok(StagingDirectory { path, link: None, is_kept: false })
    }

    /// Creates a directory in one of the host, with a link by which the next start finds it after a crash.
    pub(super) fn staging_in(&self, parent: &Path) -> Result<StagingDirectory, Error> {
        let name = format!(".hoist-{}{INCOMING_SUFFIX}", ContainerId::random().short());
        let path = parent.join(&name);
        let link = self.inner.root.join(&name);

        fs_err::os::unix::fs::symlink(&path, &link)?;
        let staging = StagingDirectory { path, link: Some(link), is_kept: false };
        fs_err::create_dir_all(parent)?;
        std::fs::DirBuilder::new().mode(0o700).create(&staging.path)?;
        Ok(staging)
    }

    /// Makes the staged files those of a volume that is missing or empty, in one step.
    ///
    /// # Errors
    /// [`Error::NotEmpty`] and [`Error::InUse`]; the volume is then unchanged.
    pub fn install(&self, staged: &StagingDirectory, name: &str) -> Result<(), Error> {
        staged.sync()?;
        self.commit_new(staged.path(), new_volume(valid_name(name)?.to_owned(), VolumeSpec::default()))
    }

    pub(super) fn commit_new(&self, staged: &Path, mut volume: Volume) -> Result<(), Error> {
        volume.mountpoint = self.inner.root.join(&volume.name).join(VOLUME_DATA_DIR);
        write(staged, &volume)?;
        self.commit(staged, volume).map(drop)
    }

    /// Removes what a crash has left of deletions and copies, unless a restore still needs it. Other hidden directories are
    /// not ours, such as a file server's `.snapshot`.
    pub(super) fn remove_leftovers(&self) -> Result<(), Error> {
        for entry in fs_err::read_dir(&self.inner.root)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with('.') || !name.ends_with(REMOVED_SUFFIX) && !name.ends_with(INCOMING_SUFFIX) {
                continue;
            }

            let linked = std::fs::read_link(entry.path()).ok().filter(|target| target.ends_with(&name));
            let link = linked.is_some().then(|| entry.path());
            let path = linked.unwrap_or_else(|| entry.path());
            drop(StagingDirectory { is_kept: self.is_needed_by_restore(&path), path, link });
        }
        Ok(())
    }
}
