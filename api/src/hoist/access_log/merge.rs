//! Merges the access logs of all nodes by time.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{Stream, future::join_all};
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{AccessLogLine, LoggedRequest, Node},
};
use tokio::{task::JoinSet, time::Instant};

use super::{pages::AccessQuery, source::AccessSource};
use crate::ApiState;

/// How long a new request waits for earlier ones of other nodes: a proxy's delay in writing, and that of a poll.
const HOLD_TIME: Duration = Duration::from_millis(600);
const MAX_HELD_REQUESTS: usize = 8192;

/// Returns the logged requests and, with `follows`, new ones. Nothing is read ahead of a slow client.
pub(super) fn batches(
    state: ApiState,
    nodes: Vec<Node>,
    query: AccessQuery,
    follows: bool,
) -> impl Stream<Item = Vec<AccessLogLine>> + Send {
    let start = state.now();
    let mut sources: Vec<_> = nodes.into_iter().map(|node| AccessSource::new(node, query.clone())).collect();

    async_stream::stream! {
        while sources.iter().any(AccessSource::needs_page) {
            let waiting = sources.iter_mut().filter(|source| source.needs_page());
            let fetches: Vec<_> = waiting.map(|source| source.fetch_page(&state)).collect();
            join_all(fetches).await;
            yield take_in_order(&mut sources, query.tail);
        }

        if follows {
            let mut follower = AccessFollower::new(state, query, start);
            sources.into_iter().for_each(|source| follower.add(source));
            while let Some(lines) = follower.next_batch().await {
                yield lines;
            }
        }
    }
}

/// Takes the oldest requests until some node's next page is needed, and drops those before the tail.
fn take_in_order(sources: &mut [AccessSource], tail: Option<u64>) -> Vec<AccessLogLine> {
    let mut lines: Vec<_> = sources.iter_mut().flat_map(AccessSource::take_warnings).collect();
    let mut remaining = sources.iter().map(AccessSource::remaining).fold(0, u64::saturating_add);

    while !sources.iter().any(AccessSource::needs_page) {
        let unfinished = sources.iter_mut().filter(|source| source.next_time().is_some());
        let oldest = unfinished.min_by_key(|source| source.next_time());
        let Some(request) = oldest.and_then(AccessSource::take_request) else { break };

        if tail.is_none_or(|tail| remaining <= tail) {
            lines.push(AccessLogLine::Request(Box::new(request)));
        }
        remaining -= 1;
    }
    lines
}

/// Polls each node independently, so that none waits for another.
struct AccessFollower {
    state: ApiState,
    query: AccessQuery,
    start: Timestamp,
    nodes: BTreeSet<NodeId>,
    /// These are tasks, because their deadlines would otherwise pass while the client does not read.
    polls: JoinSet<AccessSource>,
    held: Vec<LoggedRequest>,
}

impl AccessFollower {
    fn new(state: ApiState, query: AccessQuery, start: Timestamp) -> Self {
        Self { state, query, start, nodes: BTreeSet::new(), polls: JoinSet::new(), held: Vec::new() }
    }

    fn add(&mut self, mut source: AccessSource) {
        source.replace_tail(self.start);
        self.nodes.insert(source.node.id.clone());
        self.polls.spawn(source.poll(self.state.clone()));
    }

    /// Returns `None` once the daemon stops, or is no longer a manager.
    async fn next_batch(&mut self) -> Option<Vec<AccessLogLine>> {
        let control = self.state.member.control().filter(|_| !self.state.stop.is_cancelled())?;
        for node in control.nodes() {
            if !self.nodes.contains(&node.id) {
                self.add(AccessSource::new(node, self.query.clone()));
            }
        }

        // No clock is compared with this node's, so one that is wrong delays nothing.
        let due = self.held.last().map(|request| request.entry.time);
        let deadline = Instant::now() + HOLD_TIME;
        let mut lines = Vec::new();
        while self.held.len() < MAX_HELD_REQUESTS {
            let Ok(polled) = tokio::time::timeout_at(deadline, self.polls.join_next()).await else { break };
            let mut source = polled?.ok()?;
            lines.extend(source.take_warnings());
            self.held.extend(std::iter::from_fn(|| source.take_request()));

            self.nodes.remove(&source.node.id);
            if let Ok(node) = control.node(source.node.id.as_str()) {
                source.node = node;
                self.add(source);
            }
        }

        self.held.sort_by_key(|request| request.entry.time);
        let count = self.held.partition_point(|request| Some(request.entry.time) <= due);
        lines.extend(self.held.drain(..count).map(|request| AccessLogLine::Request(Box::new(request))));
        Some(lines)
    }
}
