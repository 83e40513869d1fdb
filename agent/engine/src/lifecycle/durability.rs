//! Decides how a container's own files reach the disk.
//!
//! When a container exits, overlayfs syncs the whole file system below it, including everything that other programs
//! have written. A `volatile` mount does not, but it also ignores the container's own calls of `fsync`, and the kernel
//! offers nothing in between. So only containers that never continue with their files after a power failure get one.

use hoist_proto::label;
use hoist_proto::spec::ContainerSpec;

use super::job::is_job;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LayerDurability {
    /// `fsync` works, and the exit syncs the whole file system.
    Full,
    /// The container's own files are synced once it has exited. A job that a power failure interrupts starts again in a
    /// new container.
    AtExit,
    /// The files are removed at the exit, or the container cannot write any.
    None,
}

impl LayerDurability {
    pub(super) fn of(spec: &ContainerSpec) -> Self {
        // A privileged container can make its root writable.
        if spec.auto_remove || spec.read_only && !spec.security.privileged {
            Self::None
        } else if is_job(spec) && !spec.labels.contains_key(label::SESSION) {
            Self::AtExit
        } else {
            Self::Full
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_keeps_fsync_although_it_is_a_job() {
        let mut spec = ContainerSpec::default();
        assert_eq!(LayerDurability::of(&spec), LayerDurability::Full);
        spec.labels.insert(label::JOB.into(), "1".into());
        assert_eq!(LayerDurability::of(&spec), LayerDurability::AtExit);
        spec.labels.insert(label::SESSION.into(), "dev".into());
        assert_eq!(LayerDurability::of(&spec), LayerDurability::Full);
    }
}
