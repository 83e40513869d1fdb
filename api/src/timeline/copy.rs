//! `/hoist/v1/node/timeline`: how a manager gets another node's new entries.

use std::{pin::pin, time::Duration};

use axum::{Json, extract::State, http::StatusCode};
use hoist_journal::{Batch, JournalError};
use hoist_proto::{protocol::Protocol, spec::Node};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{
    ApiState,
    error::ApiError,
    params::QueryParams,
    proxy::fetch::{self, NodeRequestError},
};

/// How long a request waits for a new entry. The connection's pings notice a lost node much sooner.
const WAIT_TIMEOUT: Duration = Duration::from_mins(2);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

/// How far a node's journal has been copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    Behind,
    Current,
}

/// Why a node's entries could not be copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error("its version of Hoist keeps no timeline; upgrade it")]
    TooOld,
    #[error(transparent)]
    Request(#[from] NodeRequestError),
    #[error(transparent)]
    Journal(#[from] JournalError),
}

impl From<JournalError> for ApiError {
    fn from(error: JournalError) -> Self {
        Self::from_error(StatusCode::INTERNAL_SERVER_ERROR, &error)
    }
}

/// `GET /hoist/v1/node/timeline`: the records `after` a stamp. With `wait`, it waits for one.
pub async fn export(State(state): State<ApiState>, params: QueryParams) -> Result<Json<Batch>, ApiError> {
    let after = params.number("after")?;
    let mut membership_changed = pin!(state.member.changed());
    let cluster = state.member.cluster().ok_or_else(|| ApiError::unavailable("this node is not part of a cluster"))?;
    let journal = &state.timeline.journal;
    let deadline = Instant::now() + WAIT_TIMEOUT;

    loop {
        let changed = journal.changed();
        let batch = journal.export(after, cluster.to_string()).await?;
        if !batch.is_empty() || !params.flag("wait") {
            return Ok(Json(batch));
        }

        tokio::select! {
            biased;
            // A node that has left must not tell its former managers any more.
            () = &mut membership_changed => break,
            () = state.stop.cancelled() => break,
            () = sleep_until(deadline) => break,
            () = changed => {}
        }
    }
    Ok(Json(Batch::default()))
}

/// Returns whether a node's version keeps a journal.
pub fn has_journal(node: &Node) -> bool {
    node.description.protocol >= Protocol::TIMELINE
}

/// Copies a node's next entries. If the copy is current, this waits for them.
pub async fn copy_next(state: &ApiState, node: &Node, progress: Progress) -> Result<Progress, CopyError> {
    if !has_journal(node) {
        return Err(CopyError::TooOld);
    }

    let journal = &state.timeline.journal;
    let after = journal.stamp_of(node.id.to_string()).await?;
    let stamp = after.map(|stamp| stamp.to_string()).unwrap_or_default();
    let waits = progress == Progress::Current;
    let request = fetch::get_request(&format!("/hoist/v1/node/timeline?after={stamp}&wait={waits}"))?;

    let limit = if waits { WAIT_TIMEOUT + TRANSFER_TIMEOUT } else { TRANSFER_TIMEOUT };
    let answer = timeout(limit, fetch::answer::<Batch>(state, node, request)).await;
    let batch = answer.unwrap_or(Err(NodeRequestError::Timeout))?;

    let progress = if batch.more { Progress::Behind } else { Progress::Current };
    journal.import(node.id.to_string(), after, batch).await?;
    Ok(progress)
}
