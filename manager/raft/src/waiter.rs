//! A caller that waits for a proposal or a read.

use hoist_store::ProposeError;
use tokio::sync::oneshot;

/// The caller that waits for the outcome of a request to raft.
pub(crate) type ProposalWaiter = oneshot::Sender<Result<u64, ProposeError>>;
