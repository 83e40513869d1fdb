//! `/containers/{id}/archive`: copies files into and out of containers.

use axum::{
    body::Body,
    extract::{Path, State},
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hoist_engine::{CopyOptions, CopyOwner, PathStat};
use tokio_util::io::ReaderStream;

use crate::{
    ApiState, docker::images::reader, dto::container as dto, error::ApiError, params::QueryParams, translate::time,
};

const PATH_STAT_HEADER: &str = "x-docker-container-path-stat";

fn path(params: &QueryParams) -> Result<&str, ApiError> {
    params.text("path").ok_or_else(|| ApiError::bad_request("missing parameter: path"))
}

/// `HEAD`: returns information about a file.
pub async fn stat(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let stat = state.engine.stat_path(&id, path(&params)?).await?;
    Ok(([(PATH_STAT_HEADER, header_of(&stat))], ()).into_response())
}

/// `GET`: returns a file or directory as a tar archive.
pub async fn get(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
) -> Result<Response, ApiError> {
    let (stat, archive) = state.engine.copy_from(&id, path(&params)?).await?;
    let kind = HeaderValue::from_static("application/x-tar");
    let headers = [(header::CONTENT_TYPE.as_str(), kind), (PATH_STAT_HEADER, header_of(&stat))];
    Ok((headers, Body::from_stream(ReaderStream::with_capacity(archive, 64 << 10))).into_response())
}

/// The maximum number of bytes to read and discard from a rejected archive.
const MAX_DISCARDED_BODY_BYTES: usize = 256 << 10;

/// `PUT`: unpacks a tar archive into a directory.
pub async fn put(
    State(state): State<ApiState>,
    Path(id): Path<String>,
    params: QueryParams,
    body: Body,
) -> Result<StatusCode, ApiError> {
    if let Err(err) = state.engine.resolve(&id) {
        // A client reads the response only after it has sent its data, so read some of that; a larger archive need not
        // be sent completely.
        let _ = axum::body::to_bytes(body, MAX_DISCARDED_BODY_BYTES).await;
        return Err(err.into());
    }
    let owner = match params.text("owner") {
        None if params.flag("copyUIDGID") => CopyOwner::ContainerUser,
        None | Some("archive") => CopyOwner::Archive,
        Some("root") => CopyOwner::Root,
        Some(other) => return Err(ApiError::bad_request(format!("invalid owner {other:?}: expected archive or root"))),
    };
    let options = CopyOptions { no_overwrite_dir_non_dir: params.flag("noOverwriteDirNonDir"), owner };
    state.engine.copy_to(&id, path(&params)?, Box::new(reader(body)), options).await?;
    Ok(StatusCode::OK)
}

fn header_of(stat: &PathStat) -> HeaderValue {
    let shown = dto::PathStat {
        name: stat.name.clone(),
        size: i64::try_from(stat.size).unwrap_or(i64::MAX),
        mode: go_mode(stat.mode),
        mtime: time::format_rfc3339(Some(stat.modified)),
        link_target: stat.link_target.clone(),
    };
    let json = serde_json::to_vec(&shown).expect("numbers and strings can be serialised");
    HeaderValue::from_str(&STANDARD.encode(json)).expect("base64 is valid in a header")
}

/// Converts a mode of stat(2) to Go's `fs.FileMode`, which has different bits for the types of files.
fn go_mode(mode: u32) -> u32 {
    let kind = match mode & 0o170_000 {
        0o040_000 => 1 << 31,
        0o120_000 => 1 << 27,
        0o010_000 => 1 << 25,
        0o140_000 => 1 << 24,
        0o060_000 => 1 << 26,
        0o020_000 => (1 << 26) | (1 << 21),
        _ => 0,
    };
    let special = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
    let special: u32 = special.iter().filter(|(bit, _)| mode & bit != 0).map(|(_, go)| go).sum();
    kind | special | (mode & 0o777)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stat_modes_convert_to_go_file_modes() {
        assert_eq!(go_mode(0o100_644), 0o644);
        assert_eq!(go_mode(0o041_777), (1 << 31) | (1 << 20) | 0o777);
        assert_eq!(go_mode(0o104_755), (1 << 23) | 0o755);
        assert_eq!(go_mode(0o020_666), (1 << 26) | (1 << 21) | 0o666);
    }
}
