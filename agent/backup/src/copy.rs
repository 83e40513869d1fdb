//! Copies a volume or a path of the host, so that its writers only pause for what has changed last. All calls block.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use hoist_proto::spec::{BackupMode, DataKind, backup_step::CopySource};
use hoist_volume::{CopyProgress, StagingDirectory, TreeSender, VolumeStore};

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
}

pub(crate) enum RemainingWork {
    /// The file system shares blocks between files, so a whole copy takes little time.
    Clone,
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
    pub(crate) fn begin(
        store: &VolumeStore,
        source: &CopySource,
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
            staging.sync()?;
            RemainingWork::Clone
        } else {
            let bytes = hoist_volume::measure(&original)?.bytes;
            let _space = store.reserve_space(&source.source, bytes)?;
            progress.set_total(progress.bytes().1 + bytes);

            let mut sender = TreeSender::default();
            staging.update(&mut sender, &original, false, progress)?;
            RemainingWork::Changes(sender)
        };
        Ok(Self::Begun { original, staging, rest })
    }

    /// The copy is exact if nothing writes to the original meanwhile.
    pub(crate) fn finish(self, progress: &CopyProgress) -> Result<Self, BackupError> {
        let Self::Begun { original, staging, rest } = self else { return Ok(self) };
        match rest {
            RemainingWork::Clone => hoist_volume::copy_tree(&original, &staging.data(), progress)?,
            RemainingWork::Changes(mut sender) => staging.update(&mut sender, &original, true, progress)?,
            RemainingWork::SingleFile => {
                hoist_volume::copy_file(&original, &staging.data().join(StagingDirectory::FILE), progress)?;
            }
        }
        Ok(Self::Complete(staging))
    }

    /// Returns the directory to upload, once there is one.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        match self {
            Self::Live(original) => Some(original.clone()),
            Self::Begun { .. } => None,
            Self::Complete(staging) => Some(staging.data()),
        }
    }
}
