//! The access log of one node, as a manager reads it.

use std::{collections::VecDeque, time::Duration};

use axum::extract::Request;
use hoist_proto::{
    clock::Timestamp,
    protocol::Protocol,
    spec::{AccessEntry, AccessLogLine, LoggedRequest, Node, VolumeStepError},
};
use hoist_toolbox::blocking;

use super::pages::{AccessCursor, AccessPage, AccessQuery, DISORDER_LINES, PageRequest, ReadPhase, read_page};
use crate::{
    ApiState,
    error::ApiError,
    hoist::node_call::{NodeCall, call_node, is_own},
    proxy::fetch::{self, NODE_REQUEST_TIMEOUT, NodeRequestError},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl NodeCall for PageRequest {
    type Answer = AccessPage;
    const TIMEOUT: Option<Duration> = Some(NODE_REQUEST_TIMEOUT);

    fn into_request(self) -> Result<Request, NodeRequestError> {
        fetch::post_request("/hoist/v1/node/access-log", &self)
    }

    async fn answer(self, state: &ApiState) -> Result<AccessPage, ApiError> {
        let paths = state.proxy.log_files().clone();
        let page = blocking(move || read_page(&paths, self)).await;
        let page = page.map_err(|error| ApiError::internal(error.to_string()))?;
        Ok(AccessPage { is_off: !state.proxy.settings().has_access_log(), ..page })
    }
}

/// The outcome of the last request to a node. Each change for the worse is one warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SourceHealth {
    Logging,
    TurnedOff,
    Failing,
}

pub(super) struct AccessSource {
    pub node: Node,
    request: PageRequest,
    health: SourceHealth,
    /// Received and not passed on yet, by time.
    entries: VecDeque<AccessEntry>,
    warnings: Vec<String>,
}

impl AccessSource {
    pub(super) fn new(node: Node, query: AccessQuery) -> Self {
        let request = PageRequest { query, cursor: AccessCursor::default() };
        Self { node, request, health: SourceHealth::Logging, entries: VecDeque::new(), warnings: Vec::new() }
    }

    fn has_more_pages(&self) -> bool {
        self.health != SourceHealth::Failing && self.request.cursor.phase != ReadPhase::AtEnd
    }

    /// Returns whether the next page may have an entry that precedes those received.
    pub(super) fn needs_page(&self) -> bool {
        self.has_more_pages() && self.entries.len() < DISORDER_LINES
    }

    /// Returns how many entries are still to come, if the query has a tail.
    pub(super) fn remaining(&self) -> u64 {
        let unread = if self.has_more_pages() { self.request.cursor.counted } else { 0 };
        unread.saturating_add(self.entries.len() as u64)
    }

    pub(super) fn next_time(&self) -> Option<Timestamp> {
        self.entries.front().map(|entry| entry.time)
    }

    pub(super) fn take_request(&mut self) -> Option<LoggedRequest> {
        Some(LoggedRequest { entry: self.entries.pop_front()?, node: self.node.display_name().to_owned() })
    }

    pub(super) fn take_warnings(&mut self) -> impl Iterator<Item = AccessLogLine> {
        self.warnings.drain(..).map(AccessLogLine::Warning)
    }

    /// Makes a node that has not sent its part of a tail begin at a time instead, as the tail has been shown.
    pub(super) fn replace_tail(&mut self, start: Timestamp) {
        let PageRequest { query, cursor } = &mut self.request;
        if query.tail.take().is_some() && matches!(cursor.phase, ReadPhase::New | ReadPhase::Seeking { .. }) {
            query.since = query.since.max(Some(start));
            *cursor = AccessCursor::default();
        }
    }

    /// Reads the next page, after a pause unless one is known to exist.
    pub(super) async fn poll(mut self, state: ApiState) -> Self {
        if self.health == SourceHealth::Failing {
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else if !self.has_more_pages() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.fetch_page(&state).await;
        self
    }

    pub(super) async fn fetch_page(&mut self, state: &ApiState) {
        if self.node.description.protocol < Protocol::ROUTE_RULES && !is_own(state, &self.node) {
            return self.degrade(SourceHealth::Failing, "its version of Hoist has no access log; upgrade it");
        }

        match call_node(state, &self.node, self.request.clone()).await {
            Ok(page) => self.receive(page),
            Err(VolumeStepError::Refused { why, .. } | VolumeStepError::NoAnswer { why, .. }) => {
                self.degrade(SourceHealth::Failing, &why);
            }
        }
    }

    fn receive(&mut self, page: AccessPage) {
        if page.is_off {
            self.degrade(SourceHealth::TurnedOff, "its access log is off; set routes.access-log-size in daemon.json");
        } else {
            self.health = SourceHealth::Logging;
        }
        if page.has_gap {
            self.warn("they were overwritten before they were read; raise routes.access-log-size in daemon.json");
        }

        self.request.cursor = page.cursor;
        self.entries.extend(page.entries);
        self.entries.make_contiguous().sort_by_key(|entry| entry.time);
    }

    fn degrade(&mut self, health: SourceHealth, why: &str) {
        if self.health != health {
            self.health = health;
            self.warn(why);
        }
    }

    fn warn(&mut self, why: &str) {
        self.warnings.push(format!("requests of node {} are missing: {why}", self.node.display_name()));
    }
}
