//! Why a node cannot be upgraded. The messages follow its name.

use hoist_cli_base::{Context, failure::Failure};

use crate::{
    machine::{MachineError, StepError},
    release::ReleaseError,
    replacement::ReplacementError,
};

#[derive(Debug, thiserror::Error)]
pub(super) enum UpgradeError {
    #[error(transparent)]
    Machine(#[from] MachineError),
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Replacement(#[from] ReplacementError),
    #[error("{0}")]
    Cluster(Failure),
    #[error("its SSH address is not known: give it with --ssh {0}=ssh://USER@HOST")]
    NoAddress(String),
    #[error("{0} leads to another machine, or its daemon does not use /run/hoist: give the right address with --ssh")]
    OtherMachine(String),
    #[error("there is no hoist in the usual directories there")]
    NotInstalled,
    #[error("the release does not support version {0} of the cluster's protocol")]
    UnsupportedProtocol(u32),
    #[error(
        "manager {0} is not reachable, and the cluster must not lose a second one: repeat the command when it is back"
    )]
    ManagerUnreachable(String),
    #[error("it has the release, but the managers do not see it as ready: see hoist node ls, and repeat the command")]
    NotSeen,
}

impl From<Failure> for UpgradeError {
    fn from(failure: Failure) -> Self {
        Self::Cluster(failure)
    }
}

impl UpgradeError {
    pub(super) fn print(&self, cx: &Context, node: &str) {
        cx.printer.failure(&Failure::new(format!("cannot upgrade {node}: {self}")));
    }
}

/// Returns the values if all nodes have one, and otherwise prints why they do not.
pub(super) fn require_all<T>(
    cx: &Context,
    results: impl IntoIterator<Item = (String, Result<T, UpgradeError>)>,
) -> Result<Vec<T>, Failure> {
    let mut values = Vec::new();
    let mut has_failed = false;
    for (node, result) in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => {
                error.print(cx, &node);
                has_failed = true;
            }
        }
    }

    if has_failed { Err(Failure::new("no node has been upgraded or restarted")) } else { Ok(values) }
}
