//! Digests that decide whether a task has to be replaced.

use hoist_proto::spec::ServiceSpec;
use hoist_toolbox::json::digest;

/// Returns the digest of those parts of a service's definition whose change replaces its tasks.
///
/// For a service from a compose file this relies on the file's own digest ([`config_hash`]), so that a newer version,
/// which may convert the file differently, leaves containers alone.
///
/// [`config_hash`]: hoist_proto::spec::ComposeOrigin::config_hash
pub(crate) fn spec_hash(spec: &ServiceSpec) -> String {
    let task = &spec.task;
    let hash = match &spec.compose {
        Some(origin) => digest(&(
            &origin.config_hash,
            // Different names require different containers, too.
            origin.container_name.as_deref().or(origin.underscores.then_some("_")),
            task.force_update,
            &task.networks,
            &task.volumes,
            &task.bound_to,
        )),
        None => digest(&(
            &task.container,
            &task.placement,
            task.force_update,
            &task.networks,
            &task.volumes,
            &task.bound_to,
        )),
    };
    // A routed task has a probe for this port, and an address on the routing mesh.
    match task.route_port {
        Some(port) => digest(&(hash, port)),
        None => hash,
    }
}

/// Compares two secrets in constant time, so that timing does not reveal how much of them is equal.
pub(crate) fn is_same_secret(one: impl AsRef<[u8]>, other: impl AsRef<[u8]>) -> bool {
    let (one, other) = (one.as_ref(), other.as_ref());
    one.len() == other.len() && one.iter().zip(other).fold(0, |odd, (a, b)| odd | (a ^ b)) == 0
}
