//! `/hoist/v1/volumes/{name}/archive`: the files of a volume on this node as a tar archive.

use std::{io::BufReader, os::fd::AsFd};

use axum::{
    body::Body,
    extract::{Path, State},
    http::header,
    response::IntoResponse,
};
use hoist_engine::NewVolume;
use hoist_image::{
    archive::{ArchiveOptions, archive},
    unpack::{UnpackOptions, unpack},
};
use hoist_toolbox::{blocking, chain};
use hoist_volume::CopyProgress;
use tokio_util::io::SyncIoBridge;

use super::{
    node_call::is_own,
    volume_steps::{body_of, failure},
};
use crate::{ApiState, docker::images::reader, error::ApiError};

/// `GET`: a volume that is in use is exported as it was at one moment.
pub async fn export(State(state): State<ApiState>, Path(name): Path<String>) -> Result<impl IntoResponse, ApiError> {
    let found = state.engine.volumes().inspect_stored(&name);
    let holder = state.member.control().filter(|_| found.is_err()).and_then(|control| control.node_of_volume(&name));
    if let Some(node) = holder.filter(|node| !is_own(&state, node)) {
        return Err(ApiError::not_found(format!("volume {name} is on node {}; export it there", node.display_name())));
    }

    let volume = found?;
    let is_in_use = !state.engine.volumes().running_users(&name).is_empty();
    let staging = if is_in_use { Some(state.backups.copy_volume(&name).await.map_err(failure)?) } else { None };
    let body = body_of(move |stream| {
        let root = fs_err::File::open(staging.as_ref().map_or(volume.mountpoint, |staging| staging.data()))
            .map_err(failure)?;
        let options = ArchiveOptions { name: b".".into(), ..ArchiveOptions::default() };
        archive(root.file().as_fd(), std::path::Path::new("."), &options, stream).map(drop).map_err(failure)
    });
    Ok(([(header::CONTENT_TYPE, "application/x-tar")], body))
}

/// `PUT`: creates the volume, or fills one that is empty, once the whole archive has been unpacked.
pub async fn import(State(state): State<ApiState>, Path(name): Path<String>, body: Body) -> Result<(), ApiError> {
    let (store, mut stream) = (state.engine.volumes().clone(), SyncIoBridge::new(reader(body)));
    // Refuses a second volume of this name in the cluster.
    let allowed = state.engine.check_new_volume(&name, NewVolume::Filled).await;
    blocking(move || {
        if let Err(error) = allowed.map_err(ApiError::from).and_then(|_| Ok(store.check_can_arrive(&name)?)) {
            // A client reads the response only after it has sent its data.
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
            return Err(error);
        }
        let staging = store.staging()?;
        let root =
            fs_err::create_dir(staging.data()).and_then(|()| fs_err::File::open(staging.data())).map_err(failure)?;
        let plain = hoist_image::decompress(BufReader::new(stream)).map_err(failure)?;
        let invalid = |why: String| ApiError::bad_request(format!("cannot import volume {name}: {why}"));
        let unpacked = unpack(root.file().as_fd(), BufReader::new(plain), &UnpackOptions::default());
        let unpacked = unpacked.map_err(|error| invalid(chain(&error)))?;
        if unpacked.entries == 0 {
            return Err(invalid("the archive is empty".into()));
        }
        if !unpacked.has_end_marker {
            return Err(invalid("the archive is cut off: it lacks the zeros with which tar ends one".into()));
        }

        hoist_volume::dig_holes(&staging.data(), &CopyProgress::default()).map_err(failure)?;
        Ok(store.install(&staging, &name)?)
    })
    .await
}
