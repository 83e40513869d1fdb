//! Recognises the record of a service of which only another tool's containers are known. It ends with them.

use hoist_proto::spec::ServiceSpec;

/// What such a record has in place of the digest of a definition.
pub const STAND_IN_CONFIG_HASH: &str = "adopted";

/// Returns whether a service was recorded from its containers, and not from a file.
pub fn is_stand_in(spec: &ServiceSpec) -> bool {
    spec.compose.as_ref().is_some_and(|origin| origin.config_hash == STAND_IN_CONFIG_HASH)
}
