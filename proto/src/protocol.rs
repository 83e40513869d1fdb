//! The version of the protocol between nodes, and of the managers' log format.
//!
//! A binary supports every version from [`Protocol::OLDEST`] to [`Protocol::NEWEST`], so that a cluster can be upgraded
//! node by node. The managers use the highest version that all of them support, which is stored in the cluster's
//! record; features of a later version are neither written nor offered until then.

use serde::{Deserialize, Serialize};

/// A version of the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Protocol(u32);

impl Protocol {
    /// The version assumed for binaries that do not report one.
    pub const FIRST: Self = Self(1);
    /// The oldest version that this binary supports.
    pub const OLDEST: Self = Self(1);
    /// The newest version that this binary supports.
    pub const NEWEST: Self = Self(23);

    /// The first version in which the log can record a change of only a task's status.
    pub const STATUS_ONLY_UPDATES: Self = Self(2);
    /// The first version in which users can create the routing mesh's network themselves: encrypted, or with addresses
    /// of both families.
    pub const CUSTOM_INGRESS_NETWORK: Self = Self(2);
    /// The first version in which jobs can continue from checkpoints.
    pub const CHECKPOINTS: Self = Self(2);
    /// The first version in which the queue's rules can admit workers and limit priorities.
    pub const QUEUE_ACCESS_RULES: Self = Self(3);
    /// The first version in which the queue's rules can limit the size of jobs and arrays, and in which the log can
    /// leave out a job's spec if it has not changed.
    pub const QUEUE_SIZE_LIMITS: Self = Self(4);
    /// The first version in which jobs can run Slurm scripts, and depend on each other in all of Slurm's ways.
    pub const BATCH_SCRIPTS: Self = Self(5);
    /// The first version in which unprivileged users can submit jobs. Nodes with an older version do not run them.
    pub const RUN_AS: Self = Self(6);
    /// The first version in which the queue's rules can set the grace period for nodes that are down.
    pub const NODE_GRACE: Self = Self(7);
    /// The first version in which the queue's rules have defaults and members, and in which jobs can submit jobs, run
    /// on their nodes' own files, and have a node for each task. Nodes with an older version do not run the last two.
    pub const LAB_RULES: Self = Self(8);
    /// The first version with revisions of projects, notifications, and services that have files of their project,
    /// probes, automatic updates or autoscaling.
    pub const RELEASES: Self = Self(9);
    /// The first version with routes and their certificates. Nodes with an older version run no proxy.
    pub const ROUTES: Self = Self(10);
    /// The first version in which volumes can be moved and backed up. Their nodes need it too.
    pub const MOVES_AND_BACKUPS: Self = Self(11);
    /// The first version with interactive sessions and with services in the queue. Nodes with an older version run no
    /// sessions.
    pub const SESSIONS: Self = Self(12);
    /// The first version in which the managers store claims. Nodes with an older version report none.
    pub const CLAIMS: Self = Self(13);
    /// The first version whose nodes take the steps of backup jobs. Of nodes with an older version, only named volumes
    /// are backed up, one by one.
    pub const BACKUP_JOBS: Self = Self(14);
    /// The first version in which certificates have the cluster's generation. Nodes with an older version ignore it.
    pub const GENERATIONS: Self = Self(14);
    /// The first version in which times in the queue's rules can have fractions.
    pub const FRACTIONAL_TIMES: Self = Self(15);
    /// The first version in which services with routes are updated safely by default, and revisions have outcomes.
    pub const SAFE_RELEASES: Self = Self(16);
    /// The first version whose nodes keep copies of images, and whose managers fetch images for other nodes.
    pub const IMAGE_COPIES: Self = Self(16);
    /// The first version with maintenance, access logs and stored orders, and whose routes have rules for headers and
    /// bodies, `forward_auth` and tasks that speak TLS. The proxies of older nodes would ignore these rules.
    pub const ROUTE_RULES: Self = Self(17);
    /// The first version with preemptible jobs, quotas of CPUs and memory, groups in the queue's rules, and partitions'
    /// scripts. Nodes with an older version run no such scripts, and give jobs neither scratch space nor a CPU set.
    pub const SHARED_LAB: Self = Self(18);
    /// The first version with the timeline, authors and compose files in revisions, and channels for Discord, Teams and
    /// SMTP. Nodes with an older version keep neither a journal nor the logs of replaced containers.
    pub const TIMELINE: Self = Self(19);
    /// The first version in which a snapshot of a directory can be sent with a job, and files can be copied out of jobs.
    /// Nodes with an older version do not run such jobs.
    pub const SENT_CODE: Self = Self(20);
    /// The first version with access rules, tokens and the cluster's own registry. Nodes with an older version neither run
    /// the tasks of confined users nor keep pushed images.
    pub const ACCESS: Self = Self(21);
    /// The first version in which the services and tasks of finished jobs are archived. Those on nodes with an older version
    /// are not.
    pub const ARCHIVED_JOBS: Self = Self(22);
    /// The first version in which the access rules have `run_images` and `queued_gpus`.
    pub const ACCESS_WITH_QUEUE: Self = Self(23);

    /// Returns the version with this number, without checking that this binary supports it.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the version with this number, if this binary supports it.
    ///
    /// # Errors
    /// Fails for other versions, and names those that are supported.
    pub fn try_supported(number: u32) -> Result<Self, UnknownProtocol> {
        let version = Self(number);
        if (Self::OLDEST..=Self::NEWEST).contains(&version) { Ok(version) } else { Err(UnknownProtocol { number }) }
    }

    /// Returns the version's number.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Returns whether this is the version assumed when none is reported, so that it can be omitted.
    pub fn is_first(&self) -> bool {
        *self == Self::FIRST
    }
}

impl Default for Protocol {
    fn default() -> Self {
        Self::FIRST
    }
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// A protocol version that this binary does not support.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "version {number} of the cluster's protocol is not supported by this binary: expected {} to {}",
    Protocol::OLDEST,
    Protocol::NEWEST
)]
pub struct UnknownProtocol {
    number: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_version_is_rejected_with_supported_range() {
        assert_eq!(Protocol::try_supported(1), Ok(Protocol::FIRST));
        assert_eq!(
            Protocol::try_supported(99).unwrap_err().to_string(),
            "version 99 of the cluster's protocol is not supported by this binary: expected 1 to 23"
        );
        assert!(Protocol::try_supported(0).is_err());
    }
}
