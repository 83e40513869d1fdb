//! The steps of a cluster that is not wholly upgraded: each takes one volume, and no old backup is removed.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::{
    id::BackupJobId,
    spec::{
        BackupMode, BackupTarget, DataKind, RestoreDestination,
        backup_step::{CopySource, DownloadSnapshot, PrepareCopies},
    },
};
use hoist_toolbox::blocking;

use crate::{
    BackupError, NodeBackups,
    copy::DataCopy,
    download,
    session::{Session, lock},
    steps::directory_of,
    tags,
};

impl NodeBackups {
    /// Makes the copy that the next backup with `mode: stop` uploads.
    #[hoist_toolbox::boxed]
    pub async fn stage_volume(&self, volume: String) -> Result<(), BackupError> {
        let copy = self.copy_volume(&volume).await?;
        let earlier = lock(&self.staged).insert(volume, copy);
        blocking(move || drop(earlier)).await;
        Ok(())
    }

    /// Returns the id of the snapshot.
    #[hoist_toolbox::boxed]
    pub async fn back_up_volume(
        &self,
        volume: String,
        target: BackupTarget,
        mode: BackupMode,
    ) -> Result<String, BackupError> {
        let session = Arc::<Session>::default();
        let tags = tags::without_origin(&volume, mode.is_dump());
        if mode == BackupMode::Freeze {
            self.stage_volume(volume.clone()).await?;
        }

        if mode.has_moment() {
            let staged = lock(&self.staged).remove(&volume).ok_or(BackupError::SessionLost)?;
            lock(&session.copies).insert(volume.clone(), DataCopy::Complete(staged));
        } else {
            let source = CopySource { kind: DataKind::Volume, source: volume.clone(), mode };
            self.prepare(&session, PrepareCopies { sources: vec![source], target: None }).await?;
        }

        let stored = self.repository(&session, &target).store(&directory_of(&session, &volume)?, &tags, None).await;
        session.end().await;
        stored
    }

    /// Returns where the replaced files are.
    #[hoist_toolbox::boxed]
    pub async fn restore_volume(
        &self,
        source: String,
        target: BackupTarget,
        snapshot: String,
        may_replace: bool,
        generation: u64,
    ) -> Result<Option<String>, BackupError> {
        let session = Arc::<Session>::default();
        let destination = RestoreDestination {
            kind: DataKind::Volume,
            source,
            may_replace,
            generation,
            labels: BTreeMap::new(),
            claims: Vec::new(),
        };
        let call = DownloadSnapshot {
            target: target.clone(),
            snapshot,
            destination: Some(destination),
            salvages: false,
            stopped_later: None,
        };
        download::download(&self.engine, &session, self.repository(&session, &target), call).await?;

        let id = BackupJobId::random().to_string();
        let mut installed = download::install(&self.engine, &session, id.clone(), 1).await?;
        self.engine.volumes().forget_installed_restore(&id)?;
        Ok(installed.in_trash.pop())
    }
}
