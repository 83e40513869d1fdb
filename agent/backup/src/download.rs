//! Reads snapshots from a target, and puts them in their places.

use std::sync::Arc;

use hoist_engine::{Engine, EventActor};
use hoist_proto::spec::{
    RestoreDestination,
    backup_step::{DownloadSnapshot, InstalledData},
};
use hoist_toolbox::blocking;
use hoist_volume::StagingDirectory;

use crate::{
    BackupError,
    repository::Repository,
    session::{Session, lock},
    writers::{running_readers, running_users},
};

pub(crate) struct Download {
    pub(crate) staging: StagingDirectory,
    destination: Option<RestoreDestination>,
}

async fn check_unused(
    engine: &Engine,
    destination: &RestoreDestination,
    stopped_later: Option<&[String]>,
) -> Result<(), BackupError> {
    let mut users = running_users(engine, &destination.source).await?;
    // A reader would keep the replaced files, which are deleted later.
    users.extend(running_readers(engine, &destination.source).await);
    users.retain(|user| !stopped_later.into_iter().flatten().any(|id| id == user.id.as_str()));

    let Some(user) = users.first() else { return Ok(()) };
    let data = format!("{} {}", destination.kind, destination.source);
    match stopped_later {
        None => Err(BackupError::InUse(data)),
        Some(_) => Err(BackupError::OtherUser { data, container: user.name.to_string() }),
    }
}

/// Returns what could not be read, if the rest is to be kept.
pub(crate) async fn download(
    engine: &Engine,
    session: &Arc<Session>,
    repository: Repository<'_>,
    call: DownloadSnapshot,
) -> Result<Option<String>, BackupError> {
    let DownloadSnapshot { snapshot, destination, salvages, stopped_later, .. } = call;
    let store = engine.volumes().clone();
    let staging = match destination.clone() {
        Some(destination) => {
            check_unused(engine, &destination, stopped_later.as_deref()).await?;
            blocking(move || store.staging_for(&destination)).await?
        }
        None => store.staging()?,
    };

    session.progress.show("Restoring", 0, 0);
    let damage = repository.restore(&snapshot, staging.path()).await?;

    let session = session.clone();
    blocking(move || {
        // A live backup has the name that its directory had.
        let restored = fs_err::read_dir(staging.path())?.next().transpose()?;
        let Some(restored) = restored.filter(|_| salvages || damage.is_none()) else {
            return Err(BackupError::Unreadable { id: snapshot, why: damage.unwrap_or_else(|| "it is empty".into()) });
        };
        if !restored.file_type()?.is_dir() {
            return Err(BackupError::Unreadable { id: snapshot, why: "it has only a link to the files".into() });
        }
        fs_err::rename(restored.path(), staging.data())?;

        hoist_volume::dig_holes(&staging.data(), &session.progress.files)?;
        staging.sync()?;
        lock(&session.downloads).insert(snapshot, Download { staging, destination });
        Ok(damage)
    })
    .await
}

pub(crate) async fn install(
    engine: &Engine,
    session: &Arc<Session>,
    id: String,
    count: usize,
) -> Result<InstalledData, BackupError> {
    let session = session.clone();
    let listing = session.clone();
    let destinations = move || lock(&listing.downloads).values().filter_map(|one| one.destination.clone()).collect();
    let mut new_volumes = Vec::new();
    for destination in blocking::<Vec<_>>(destinations).await {
        check_unused(engine, &destination, None).await?;
        if destination.kind.is_volume() && engine.volumes().inspect(&destination.source).is_err() {
            new_volumes.push(destination.source);
        }
    }

    let engine = engine.clone();
    let store = engine.volumes().clone();
    blocking(move || {
        let mut downloads = lock(&session.downloads);
        if let Some(installed) = store.installed_restore(&id) {
            return Ok(installed);
        }
        if downloads.len() != count {
            return Err(BackupError::SessionLost);
        }

        let restored =
            std::mem::take(&mut *downloads).into_values().filter_map(|one| Some((one.staging, one.destination?)));
        let installed = store.install_restored(&id, restored.collect())?;

        for id in new_volumes {
            let attributes = [("driver".to_owned(), "local".to_owned())].into();
            engine.events().publish("volume", "create", EventActor { id, attributes });
        }
        Ok(installed)
    })
    .await
}
