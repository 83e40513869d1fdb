//! Errors of commands that change this machine's membership in a cluster.

use hoist_link::LinkError;
use hoist_manager::{ManagerError, control::ControlError};

/// Why this machine's membership in a cluster did not change, or its part of the cluster cannot run.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one."
    )]
    Already,
    #[error("This node is not part of a swarm")]
    NotPart,
    #[error("{0}")]
    Invalid(String),
    /// A manager only leaves when `force` is set.
    #[error("{0}")]
    NeedsForce(String),
    /// Another node refused the request, for this reason.
    #[error("{0}")]
    Refused(String),
    #[error(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it."
    )]
    Locked,
    #[error(
        "swarm could not be unlocked: invalid key provided; a manager that was locked or off when the key was rotated needs the earlier one"
    )]
    WrongKey,
    #[error("swarm is not locked")]
    NotLocked,
    #[error("the daemon is stopping")]
    Stopping,
    #[error("cannot run the control plane")]
    Manager(#[from] ManagerError),
    #[error(
        "the cluster's state is lost, as no other manager has a copy: move the data root's directory \"cluster\" away, start the daemon, and run \"hoist swarm snapshot restore\" or \"hoist up\"; volumes and images are not affected"
    )]
    OnlyLog(#[source] ManagerError),
    #[error("cannot set up this node's part of the cluster")]
    Link(#[from] LinkError),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error("this node's id is invalid")]
    Identity(#[from] hoist_agent::IdentityError),
    #[error("{}: {reason}", path.display())]
    File { path: std::path::PathBuf, reason: String },
    /// A file of the node's identity.
    #[error(
        "{} is damaged ({reason}): restore it, or run \"hoist swarm leave --force\" and join again; volumes and images are not affected",
        path.display()
    )]
    Damaged { path: std::path::PathBuf, reason: String },
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
