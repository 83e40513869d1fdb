//! Copies a volume or a path of the host, so that its writers only pause for what has changed last. All calls block.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use hoist_proto::spec::{BackupMode, DataKind, backup_step::CopySource};
use hoist_volume::{
    CopiedFiles, CopyProgress, Lookalikes, StagingDirectory, SyncPoint, TreeManifest, TreeSender, VolumeStore,
};

use crate::BackupError;

pub(crate) enum DataCopy {
    /// There is none: restic reads the files while they change.
    Live(PathBuf),
    Begun {
        original: PathBuf,
        staging: StagingDirectory,
        rest: RemainingWork,
    },
    Complete(StagingDirectory),
    /// A finished copy of a tree, which can be compared with an earlier one, and may omit files of that.
    Comparable {
        original: PathBuf,
        staging: StagingDirectory,
        files: Arc<CopiedFiles>,
    },
}

pub(crate) enum RemainingWork {
    /// The file system shares blocks between files, so a whole copy takes little time.
    Clone(Option<SyncPoint>),
    Changes(TreeSender),
    SingleFile,
}

/// Returns where the files of a source are, without symbolic links.
pub(crate) fn locate(store: &VolumeStore, source: &CopySource) -> Result<PathBuf, BackupError> {
    // An empty stand-in is not worth a backup.
    store.check_claimed_volume(&source.source)?;
    store.check_not_restoring(&source.source)?;

    let path = match source.kind.is_volume() {
        true => store.inspect_stored(&source.source)?.mountpoint,
        false => PathBuf::from(&source.source),
    };
    store.check_outside(&path)?;
    Ok(fs_err::canonicalize(path)?)
}

fn device_of(path: &Path) -> Result<u64, BackupError> {
    Ok(fs_err::metadata(path)?.dev())
}

impl DataCopy {
    /// The copy may omit the content of the files that are as in `earlier`.
    pub(crate) fn begin(
        store: &VolumeStore,
        source: &CopySource,
        earlier: Option<Arc<TreeManifest>>,
        progress: &CopyProgress,
    ) -> Result<Self, BackupError> {
        let original = locate(store, source)?;
        if source.mode == BackupMode::Live && source.kind != DataKind::File {
            return Ok(Self::Live(original));
        }

        let staging = store.staging()?;
        fs_err::create_dir(staging.data())?;
        let rest = if source.kind == DataKind::File {
            store.check_space(&source.source, fs_err::metadata(&original)?.blocks() * 512)?;
            RemainingWork::SingleFile
        } else if device_of(&original)? == device_of(staging.path())? && staging.can_clone() {
            // A clone waits until its source is on the disk, which should not happen while the containers are frozen.
            let synced = SyncPoint::create(&original);
            if synced.is_none() {
                staging.sync()?;
            }
            RemainingWork::Clone(synced)
        } else {
            let bytes = hoist_volume::measure(&original)?.bytes;
            let _space = store.reserve_space(&source.source, bytes)?;
            progress.set_total(progress.bytes().1 + bytes);

            let earlier = earlier.filter(|_| staging.keeps_exact_times());
            let mut sender = earlier.map_or_else(TreeSender::default, TreeSender::omitting);
            staging.update(&mut sender, &original, false, progress)?;
            RemainingWork::Changes(sender)
        };
        Ok(Self::Begun { original, staging, rest })
    }

    /// Adds the content that a begun copy has omitted, unless restic can take it from a snapshot with the `earlier` files.
    pub(crate) fn fill_omissions(
        &mut self,
        store: &VolumeStore,
        name: &str,
        earlier: Option<&TreeManifest>,
        progress: &CopyProgress,
    ) -> Result<(), BackupError> {
        let Self::Begun { original, staging, rest: RemainingWork::Changes(sender) } = self else { return Ok(()) };
        if let Some(earlier) = earlier {
            // restic has to read all files to find a change that neither size nor time shows.
            let manifest = sender.files().manifest(original, &staging.data(), earlier, progress)?;
            if manifest.compare(earlier) != Lookalikes::Changed {
                return Ok(());
            }
        }

        sender.stop_omitting();
        if sender.files().has_omissions() {
            let bytes = sender.files().omitted_bytes();
            let _space = store.reserve_space(name, bytes)?;
            progress.set_total(progress.bytes().1 + bytes);
            staging.update(sender, original, false, progress)?;
        }
        Ok(())
    }

    /// The copy is exact if nothing writes to the original meanwhile.
    pub(crate) fn finish(self, progress: &CopyProgress) -> Result<Self, BackupError> {
        let Self::Begun { original, staging, rest } = self else { return Ok(self) };
        let files = match rest {
            RemainingWork::Clone(synced) => hoist_volume::clone_tree(&original, &staging.data(), synced, progress)?,
            RemainingWork::Changes(mut sender) => {
                staging.update(&mut sender, &original, true, progress)?;
                sender.into_files()
            }
            RemainingWork::SingleFile => {
                hoist_volume::copy_file(&original, &staging.data().join(StagingDirectory::FILE), progress)?;
                return Ok(Self::Complete(staging));
            }
        };
        Ok(Self::Comparable { original, staging, files: Arc::new(files) })
    }

    /// Returns the directory to upload, once there is one.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        match self {
            Self::Live(original) => Some(original.clone()),
            Self::Begun { .. } => None,
            Self::Complete(staging) | Self::Comparable { staging, .. } => Some(staging.data()),
        }
    }
}
