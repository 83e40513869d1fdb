//! Marker values in the tables that the control plane's API and the orchestrator share.

/// Label on a secret or config that a rotation replaced: the name that it had, which the new record now has.
pub(crate) const REPLACED_LABEL: &str = "hoist.replaced";
/// The digest of a task that is to be replaced by one on another node: it matches no service's definition.
pub(crate) const MOVED_SPEC_HASH: &str = "moved";
/// The status message of a rollback that a user requested.
pub(crate) const MANUAL_ROLLBACK_MESSAGE: &str = "manually requested rollback";
/// The message of a node that is down because of `swarm leave`.
pub(crate) const NODE_LEFT_MESSAGE: &str = "the node has left";

/// The `spec_hash` of a task whose adopted container does not match its service, so that it is replaced.
pub(crate) const OUTDATED_SPEC_HASH: &str = "outdated";
