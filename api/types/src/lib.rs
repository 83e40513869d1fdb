//! hoist-docker: the types of the Docker Engine API, shared by the daemon and the command line.
//!
//! - [`dto`]: the JSON types, with one file per resource. [`json`] parses requests like Go, and [`parse_response`] responses.
//! - [`translate`]: converts a request for a container to Hoist's own definition, with pure functions.
//! - [`frames`]: the format of output on an upgraded connection. [`log_position`]: where a broken log continues.
//!
//! It contains neither routes, which are in `api/`, nor the client, which is in `cli/`.

#![forbid(unsafe_code)]

mod compose;
pub mod dto;
pub mod frames;
pub mod json;
pub mod log_position;
mod refusal;
mod response;
pub mod time;
pub mod translate;
mod version;

pub use refusal::InvalidRequest;
pub use response::parse_response;
pub use version::{ApiVersion, BUILDX_VERSION, COMPOSE_VERSION, DOCKER_VERSION};

/// Marks a response of a manager that cannot reach a leader, so that the data may be outdated.
pub const STALE_HEADER: &str = "hoist-stale";

/// Names nodes that do not answer, percent-encoded and separated by commas: with [`STALE_HEADER`] the managers, and
/// otherwise the nodes that are down. A list that is too long ends with `*`.
pub const SILENT_NODES_HEADER: &str = "hoist-silent-nodes";

/// Names, in the same way, the services and projects whose counts include tasks of nodes that are down.
pub const UNCONFIRMED_HEADER: &str = "hoist-unconfirmed";

/// Marks a request to a container that belongs to a job, which may run anywhere.
pub const JOB_CONTAINER_HEADER: &str = "hoist-of-job";

/// The secret with which a command inside a job acts as the job's owner.
pub const JOB_TOKEN_HEADER: &str = "hoist-job-token";

/// Marks a response with a container's log whose oldest lines were deleted by rotation.
pub const LOG_TRUNCATED_HEADER: &str = "hoist-log-cut";

/// Names the project for which a request is made, where its path does not. Only users who are no admins need it.
pub const PROJECT_HEADER: &str = "hoist-project";
