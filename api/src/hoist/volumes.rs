//! Copies directories of this machine into volumes. The daemon does it, because it can read and create the files of all
//! users.

use std::{path::Path, sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use hoist_engine::{EventActor, NewVolume};
use hoist_proto::spec::VolumeSpec;
use hoist_volume::{COPY_FINGERPRINT_LABEL, CopyProgress};

use crate::{
    ApiState,
    body::JsonBody,
    docker::volumes::with_volumes,
    dto::volume::{DirectorySize, VolumeCopyEvent, VolumeCopyRequest, VolumeMeasureResponse},
    error::ApiError,
};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// `POST /hoist/v1/volumes/measure`: the sizes of directories, and the space for their copies.
pub async fn measure(
    State(state): State<ApiState>,
    JsonBody(paths): JsonBody<Vec<String>>,
) -> Result<Json<VolumeMeasureResponse>, ApiError> {
    let measured = with_volumes(&state, move |volumes| {
        let existing = volumes.list();
        let size = |path: &str| match hoist_volume::measure(Path::new(path)) {
            Ok(tree) => {
                let fingerprint = Some(tree.fingerprint());
                let copies =
                    existing.iter().filter(|volume| volume.labels.get(COPY_FINGERPRINT_LABEL) == fingerprint.as_ref());
                let copies = copies.map(|volume| volume.name.clone()).collect();
                DirectorySize { files: tree.files, bytes: tree.bytes, copies, error: None }
            }
            Err(error) => DirectorySize { error: Some(hoist_toolbox::chain(&error)), ..DirectorySize::default() },
        };
        let directories = paths.iter().map(|path| (path.clone(), size(path))).collect();
        Ok(VolumeMeasureResponse { directories, available: volumes.available_space()? })
    });
    Ok(Json(measured.await?))
}

/// Cancels a copy when its response is dropped, which happens when the client disconnects.
struct CancelOnDrop(Arc<CopyProgress>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// `POST /hoist/v1/volumes/copy`: copies a directory into a new or empty volume, and streams the progress.
pub async fn copy(
    State(state): State<ApiState>,
    JsonBody(body): JsonBody<VolumeCopyRequest>,
) -> Result<Response, ApiError> {
    if !body.source.starts_with('/') {
        return Err(ApiError::bad_request(format!("invalid Source {:?}: expected an absolute path", body.source)));
    }
    // Refuses a second volume of this name in the cluster.
    state.engine.check_new_volume(&body.name, NewVolume::Filled).await?;
    let progress = CancelOnDrop(Arc::default());
    let mut work = Box::pin(import(state, body, progress.0.clone()));
    let lines = async_stream::stream! {
        let progress = progress;
        let result = loop {
            if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                break result;
            }
            let (done, total) = progress.0.bytes();
            yield line(&if progress.0.is_verifying() {
                VolumeCopyEvent::Verifying { done, total }
            } else {
                VolumeCopyEvent::Copying { done, total }
            });
        };
        yield line(&result.map_or_else(|error| VolumeCopyEvent::Error { message: error.message }, |()| VolumeCopyEvent::Done));
    };
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(lines)).into_response())
}

async fn import(state: ApiState, body: VolumeCopyRequest, progress: Arc<CopyProgress>) -> Result<(), ApiError> {
    let is_new = state.engine.volumes().inspect(&body.name).is_err();
    let spec = VolumeSpec { name: body.name, labels: body.labels, ..VolumeSpec::default() };
    let source = body.source;
    let volume = with_volumes(&state, move |volumes| volumes.import(spec, Path::new(&source), &progress)).await?;
    if is_new {
        let attributes = [("driver".to_owned(), volume.driver)].into();
        state.engine.events().publish("volume", "create", EventActor { id: volume.name, attributes });
    }
    Ok(())
}

fn line(event: &VolumeCopyEvent) -> Result<String, serde_json::Error> {
    Ok(serde_json::to_string(event)? + "\n")
}
