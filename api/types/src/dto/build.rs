//! Builds in Hoist's own API: the request of the command line, and the lines of the response.

use std::collections::BTreeMap;

use hoist_build_base::{
    Attestations, BuildEvent, BuildResult, CacheLocation, ImageOutput,
    dockerfile::{
        Span,
        check::CheckWarning,
        describe::{DescribeRequest, DockerfileDescription},
    },
};
use hoist_proto::spec::{Resources, Ulimit};
use serde::{Deserialize, Serialize};

/// The body of `POST /hoist/v1/build`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildRequestBody {
    pub dockerfile: String,
    pub dockerfile_name: String,
    /// The ID of a context that was sent earlier.
    pub context: Option<String>,
    pub contexts: BTreeMap<String, ContextRef>,
    pub target: Option<String>,
    pub args: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub index_annotations: BTreeMap<String, String>,
    pub platforms: Vec<String>,
    pub no_cache: bool,
    pub no_cache_filter: Vec<String>,
    pub pull: bool,
    /// The network for `RUN` steps: `default`, `none`, `host` or a network's name.
    pub network: String,
    pub extra_hosts: Vec<(String, String)>,
    pub shm_size: Option<u64>,
    pub ulimits: Vec<Ulimit>,
    pub cgroup_parent: Option<String>,
    /// The contents of secrets in base64, by ID.
    pub secrets: BTreeMap<String, String>,
    /// The sockets of SSH agents on the daemon's machine, by ID.
    pub ssh: BTreeMap<String, String>,
    /// The granted entitlements: `network.host`, `security.insecure`, `device` or `device=NAME`.
    pub allow: Vec<String>,
    pub outputs: Vec<RequestedOutput>,
    pub tags: Vec<String>,
    /// Credentials by registry, in the format of `X-Registry-Auth`.
    pub auth: BTreeMap<String, String>,
    /// Whether the client responds to [`BuildLine::Login`]. If so, `auth` is ignored.
    pub answers_logins: bool,
    pub source_date_epoch: Option<i64>,
    pub attestations: Attestations,
    /// Limits of `RUN` steps.
    pub resources: Resources,
    pub cache_from: Vec<CacheLocation>,
    pub cache_to: Vec<CacheLocation>,
    /// The `.dockerignore` that the client has applied, for the check that finds excluded files.
    pub ignore: String,
    /// Whether to run only the checks, without building.
    pub check: bool,
    /// A subrequest about the Dockerfile, which is answered without building.
    pub call: Option<DescribeRequest>,
}

impl BuildRequestBody {
    /// Returns all names for the image.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.tags.iter().chain(self.outputs.iter().filter_map(RequestedOutput::image).flat_map(|how| &how.names))
    }
}

/// An additional context.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContextRef {
    /// The ID of a context that was sent earlier.
    Sent(String),
    Image(String),
}

/// The destination of a result. Files are downloaded from `/hoist/v1/build/{id}/outputs/{index}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum RequestedOutput {
    Image(ImageOutput),
    /// Sent as a tar archive with a single directory at its top.
    Local,
    Tar,
    Docker(ImageOutput),
    Oci(ImageOutput),
    Cacheonly,
}

/// The response to `POST /hoist/v1/build/contexts`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ContextUploadResponse {
    pub id: String,
    /// The files to send, as indices of the manifest. If there are none, the context is complete.
    pub missing: Vec<u32>,
}

/// A line in the response to a build.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BuildLine {
    /// The first line, with the build's ID for later requests.
    Id(String),
    /// The build needs credentials for a registry. The client sends a [`BuildLoginReply`] to `/hoist/v1/build/{id}/login`.
    Login {
        id: String,
        registry: String,
    },
    Event(BuildEvent),
    /// The result of a subrequest about the Dockerfile. It is the last line.
    Called(DockerfileDescription),
    /// The results of the checks.
    Checks {
        warnings: Vec<CheckWarning>,
        fail: bool,
    },
    /// The last line of a successful build.
    Result(Box<BuildResult>),
    /// The last line of a failed build.
    Error(BuildFailure),
}

/// The body of `POST /hoist/v1/build/{id}/login`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildLoginReply {
    /// The credentials in the format of `X-Registry-Auth`; `None` means anonymous access.
    pub auth: Option<String>,
}

/// The reason why a build failed, in parts that a client can format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildFailure {
    pub message: String,
    /// The instruction that failed.
    pub span: Option<Span>,
    pub exit_code: Option<i32>,
    pub last_lines: Vec<String>,
}

/// The body of `POST /hoist/v1/build/prune`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildPruneRequest {
    pub all: bool,
    pub keep: Option<u64>,
    pub max_used: Option<u64>,
    pub min_free: Option<u64>,
    pub unused_for: Option<u64>,
    pub ids: Vec<String>,
    pub kinds: Vec<String>,
}

/// The result of a prune.
#[derive(Debug, Serialize, Deserialize)]
pub struct BuildPruneResponse {
    pub removed: Vec<String>,
    pub reclaimed: u64,
}
