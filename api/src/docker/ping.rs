//! `/_ping` and `/version`.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, HeaderName, HeaderValue, header},
    response::IntoResponse,
};
use hoist_proto::source::SourceCommit;

use crate::{
    ApiState,
    dto::system::{ComponentVersion, PlatformName, SystemVersionResponse},
    version::ApiVersion,
};

/// `GET` and `HEAD /_ping`.
pub async fn ping(State(state): State<ApiState>) -> impl IntoResponse {
    // Docker's client uses the swarm status to decide which commands its help shows.
    let member = state.member.membership_info();
    let swarm = match (member.state, member.manager) {
        ("active", true) => "active/manager",
        ("active", false) => "active/worker",
        (other, _) => other,
    };
    let headers = HeaderMap::from_iter([
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store, must-revalidate")),
        (header::PRAGMA, HeaderValue::from_static("no-cache")),
        (header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        // Tells clients to prefer BuildKit's protocol; the classic builder is also supported.
        (HeaderName::from_static("builder-version"), HeaderValue::from_static("2")),
        (HeaderName::from_static("swarm"), HeaderValue::from_static(swarm)),
    ]);
    (headers, "OK")
}

/// `GET /version`.
pub async fn version() -> Json<SystemVersionResponse> {
    let kernel = kernel();
    let commit = SourceCommit::current();
    let source = BTreeMap::from([
        ("GitCommit".to_owned(), commit.id.to_owned()),
        ("BuildTime".to_owned(), commit.time.to_owned()),
    ]);

    let mut details = BTreeMap::from([
        ("ApiVersion".to_owned(), ApiVersion::NEWEST.to_string()),
        ("MinAPIVersion".to_owned(), ApiVersion::OLDEST.to_string()),
        ("Os".to_owned(), "linux".to_owned()),
        ("Arch".to_owned(), architecture().to_owned()),
        ("KernelVersion".to_owned(), kernel.clone()),
        ("Experimental".to_owned(), "false".to_owned()),
    ]);
    details.extend(source.clone());

    let number = hoist_docker::DOCKER_VERSION.to_owned();
    let own =
        ComponentVersion { name: "Hoist".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned(), details: source };
    Json(SystemVersionResponse {
        platform: PlatformName { name: "Hoist".to_owned() },
        components: vec![ComponentVersion { name: "Engine".to_owned(), version: number.clone(), details }, own],
        version: number,
        api_version: ApiVersion::NEWEST.to_string(),
        min_api_version: ApiVersion::OLDEST.to_string(),
        git_commit: commit.id.to_owned(),
        go_version: String::new(),
        os: "linux".to_owned(),
        arch: architecture().to_owned(),
        kernel_version: kernel,
        build_time: commit.time.to_owned(),
    })
}

/// Returns the kernel's release, as `uname -r` prints it.
pub fn kernel() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Returns Go's name for this CPU architecture.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    }
}
