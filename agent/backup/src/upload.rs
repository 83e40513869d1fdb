//! Uploads a copy, and lets restic skip the files that are certain to be as in the last backup.
//!
//! restic takes a file from the parent snapshot if its size and its modification time are the same. So it only gets a
//! parent if the manifests show that all such files are unchanged. The copy may have holes in their place, which restic
//! must not read: the parent is checked before the copy is finished, and restic's count of skipped files afterwards.

use std::{path::PathBuf, sync::Arc};

use hoist_toolbox::{blocking, chain};
use hoist_volume::{CopiedFiles, Lookalikes};

use crate::{
    BackupError,
    baseline::{Baseline, BaselineFile},
    repository::{ParentSnapshot, Repository},
};

/// The last backup of a source, and where this one is to be noted.
#[derive(Clone)]
pub(crate) struct BackupHistory {
    pub(crate) file: BaselineFile,
    pub(crate) baseline: Option<Baseline>,
}

/// A finished copy of a tree.
pub(crate) struct TreeUpload {
    pub(crate) original: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) files: Arc<CopiedFiles>,
    pub(crate) history: BackupHistory,
}

impl TreeUpload {
    /// Returns the id of the snapshot.
    pub(crate) async fn store(self, repository: Repository<'_>, tags: &[String]) -> Result<String, BackupError> {
        let Self { original, directory, files, history: BackupHistory { file, baseline } } = self;
        let has_omissions = files.has_omissions();
        let earlier = baseline.as_ref().map_or_else(Arc::default, |baseline| baseline.manifest.clone());

        let copy = directory.clone();
        let progress = repository.progress.files.clone();
        let compared = blocking(move || {
            let manifest = files.manifest(&original, &copy, &earlier, &progress)?;
            Ok::<_, BackupError>((manifest.compare(&earlier), manifest))
        });
        let (lookalikes, manifest) = compared.await?;

        let parent = match (&baseline, lookalikes) {
            (Some(baseline), Lookalikes::Unchanged(unchanged_files)) => {
                Some(ParentSnapshot { id: &baseline.snapshot, unchanged_files })
            }
            _ => None,
        };
        let (stored, used) = match parent {
            Some(parent) => match repository.store(&directory, tags, Some(parent)).await {
                Err(BackupError::ParentNotUsed { .. }) if !has_omissions => {
                    (repository.store(&directory, tags, None).await, None)
                }
                stored => (stored, baseline),
            },
            None if has_omissions => (Err(BackupError::ChangedUnnoticed), None),
            None => (repository.store(&directory, tags, None).await, None),
        };

        blocking(move || {
            match &stored {
                Ok(id) => {
                    if let Err(error) = file.save(id.clone(), &manifest, used.as_ref()) {
                        tracing::warn!(error = chain(&error), "cannot note which files a backup has");
                    }
                }
                Err(BackupError::ChangedUnnoticed | BackupError::ParentNotUsed { .. }) => file.remove(),
                Err(_) => {}
            }
            stored
        })
        .await
    }
}
