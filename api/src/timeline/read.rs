//! `GET /hoist/v1/timeline`

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, extract::State};
use futures_util::future::join_all;
use hoist_journal::{FoldedEntry, Page, Selection};
use hoist_proto::{
    clock::Timestamp,
    spec::{Node, ProjectRole, UserRights},
};
use hoist_timeline::{EntryKind, Severity};
use hoist_toolbox::chain;

use super::copy::{CopyError, Progress, copy_next, has_journal};
use crate::{
    ApiState, access,
    dto::timeline::{TimelineResponse, TimelineRow},
    error::ApiError,
    params::QueryParams,
};

const DEFAULT_LIMIT: usize = 200;
const MAX_LIMIT: usize = 5000;
/// How far one request looks for a member's entries among those of others.
const MAX_SEARCHED_PAGES: usize = 20;
/// How long a query waits for other nodes' newest entries.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(800);
/// In a larger cluster, a query relies on the copying in the background.
const MAX_ASKED_NODES: usize = 32;
/// The number of nodes that one warning names.
const MAX_NAMED_NODES: usize = 10;

/// Which part of the timeline to read. The default is its newest page.
#[derive(Debug, Clone, Default)]
pub struct TimelineQuery {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub project: Option<String>,
    /// A name or an id.
    pub node: Option<String>,
    /// Empty for all.
    pub kinds: Vec<EntryKind>,
    pub user: Option<String>,
    /// Only refusals, and what some user has asked for.
    pub audit: bool,
    /// The lowest severity.
    pub severity: Option<Severity>,
    /// The number of rows.
    pub limit: Option<usize>,
    /// `next` of the previous response.
    pub before: Option<String>,
    pub unfolded: bool,
}

/// A node whose newest entries may be missing.
struct Gap {
    node: String,
    reason: String,
}

/// `GET /hoist/v1/timeline`
pub async fn list(State(state): State<ApiState>, params: QueryParams) -> Result<Json<TimelineResponse>, ApiError> {
    Ok(Json(query(&state, parse(&state, &params)?).await?))
}

/// `GET /hoist/v1/audit`: the same entries, one for each request.
pub async fn audit(State(state): State<ApiState>, params: QueryParams) -> Result<Json<TimelineResponse>, ApiError> {
    Ok(Json(query(&state, TimelineQuery { audit: true, unfolded: true, ..parse(&state, &params)? }).await?))
}

fn parse(state: &ApiState, params: &QueryParams) -> Result<TimelineQuery, ApiError> {
    let kinds = params.all("kind").flat_map(|list| list.split(',')).filter(|name| !name.is_empty());
    Ok(TimelineQuery {
        user: params.text("user").map(str::to_owned),
        audit: false,
        since: params.timestamp("since", state.now())?,
        until: params.timestamp("until", state.now())?,
        project: params.text("project").map(str::to_owned),
        node: params.text("node").map(str::to_owned),
        kinds: kinds.map(parse_kind).collect::<Result<_, _>>()?,
        severity: params.text("severity").map(parse_severity).transpose()?,
        limit: params.number("limit")?,
        before: params.text("before").map(str::to_owned),
        unfolded: !params.flag_or("fold", true),
    })
}

fn parse_kind(name: &str) -> Result<EntryKind, ApiError> {
    EntryKind::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
        let known = EntryKind::ALL.map(EntryKind::name).join(", ");
        ApiError::bad_request(format!("invalid kind {name:?}: expected one of {known}"))
    })
}

fn parse_severity(name: &str) -> Result<Severity, ApiError> {
    serde_json::from_value(name.into())
        .map_err(|_| ApiError::bad_request(format!("invalid severity {name:?}: expected info, warning or error")))
}

/// Returns a page of the timeline, with what the other nodes have recorded up to now.
///
/// # Errors
/// Fails if the query is invalid, or this node's journal cannot be read.
#[hoist_toolbox::boxed]
pub async fn query(state: &ApiState, asked: TimelineQuery) -> Result<TimelineResponse, ApiError> {
    let nodes = other_nodes(state);
    if nodes.len() > MAX_ASKED_NODES || asked.before.is_some() {
        return query_local(state, asked).await;
    }

    let selection = selection(state, asked)?;
    let gaps = join_all(nodes.iter().map(|node| catch_up(state, node))).await;
    answer(state, selection, gaps.into_iter().flatten().collect()).await
}

/// Like [`query`], but asks no other node. Their entries of the last two seconds may be missing.
///
/// # Errors
/// The same errors as [`query`].
#[hoist_toolbox::boxed]
pub async fn query_local(state: &ApiState, asked: TimelineQuery) -> Result<TimelineResponse, ApiError> {
    let mut nodes = other_nodes(state);
    nodes.retain(|node| !state.timeline.followed().contains(&node.id));

    let gap = |node: &Node| Gap {
        node: node.display_name().to_owned(),
        reason: if has_journal(node) { "they have not been copied yet".into() } else { CopyError::TooOld.to_string() },
    };
    answer(state, selection(state, asked)?, nodes.iter().map(gap).collect()).await
}

fn other_nodes(state: &ApiState) -> Vec<Node> {
    let Some(control) = state.member.control().filter(|_| state.member.is_active()) else { return Vec::new() };
    let own = state.member.node();

    control.nodes().into_iter().filter(|node| Some(&node.id) != own.as_ref()).collect()
}

async fn catch_up(state: &ApiState, node: &Node) -> Option<Gap> {
    let copy_all = async {
        while copy_next(state, node, Progress::Behind).await? == Progress::Behind {}
        Ok::<(), CopyError>(())
    };

    let reason = match tokio::time::timeout(CATCH_UP_TIMEOUT, copy_all).await {
        Ok(Ok(())) => return None,
        Ok(Err(error)) => chain(&error),
        Err(_) => "they have not arrived in time".to_owned(),
    };
    Some(Gap { node: node.display_name().to_owned(), reason })
}

fn selection(state: &ApiState, asked: TimelineQuery) -> Result<Selection, ApiError> {
    let TimelineQuery { since, until, project, node, kinds, user, audit, severity, limit, before, unfolded } = asked;

    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(ApiError::bad_request(format!("invalid limit {limit}: expected 1 to {MAX_LIMIT}")));
    }
    if since.zip(until).is_some_and(|(since, until)| until < since) {
        return Err(ApiError::bad_request("invalid period: until is earlier than since"));
    }

    let parse_position =
        |text: String| text.parse().map_err(|error| ApiError::bad_request(format!("invalid before {text:?}: {error}")));
    let before = before.map(parse_position).transpose()?;
    let nodes = node.map(|node| names_of_node(state, node)).unwrap_or_default();

    Ok(Selection { since, until, project, nodes, kinds, user, audit, severity, limit, before, unfolded })
}

/// Returns all names that entries may have for a node: a worker only knows its machine's.
fn names_of_node(state: &ApiState, name: String) -> Vec<String> {
    match state.member.control().and_then(|control| control.node(&name).ok()) {
        Some(node) => vec![name, node.display_name().to_owned(), node.description.hostname],
        None => vec![name],
    }
}

async fn answer(state: &ApiState, selection: Selection, gaps: Vec<Gap>) -> Result<TimelineResponse, ApiError> {
    let page = match access::rights() {
        Some(rights) => page_for_member(state, selection, &rights).await?,
        None => state.timeline.journal.page(selection).await?,
    };

    let mut warnings: Vec<String> = membership_warning(state).into_iter().map(str::to_owned).collect();
    warnings.extend(gap_warnings(&gaps));
    warnings.extend(state.timeline.failure());
    warnings.extend(size_warning(&page.thinned));

    let mut missing_nodes: Vec<String> = gaps.into_iter().map(|gap| gap.node).collect();
    missing_nodes.sort();

    let row = |FoldedEntry { entry, count, last_time }| TimelineRow { entry, count, last_time };
    Ok(TimelineResponse {
        entries: page.entries.into_iter().map(row).collect(),
        next: page.next.map(|position| position.to_string()),
        missing_nodes,
        warnings,
    })
}

/// Returns a page with only the projects that a user may view, and without what is for the audit.
async fn page_for_member(state: &ApiState, mut selection: Selection, rights: &UserRights) -> Result<Page, ApiError> {
    let is_shown = |row: &FoldedEntry| {
        row.entry.kind != EntryKind::Refusal && rights.may_in(ProjectRole::View, row.entry.project.as_deref())
    };
    let limit = selection.limit;
    let mut shown = Page { entries: Vec::new(), next: None, thinned: BTreeMap::new() };

    for _ in 0..MAX_SEARCHED_PAGES {
        // The index cannot match patterns. Reading no more than is missing leaves the position right for the next page.
        selection.limit = limit - shown.entries.len();
        let page = state.timeline.journal.page(selection.clone()).await?;
        shown.entries.extend(page.entries.into_iter().filter(is_shown));
        (shown.next, selection.before) = (page.next, page.next);
        if page.next.is_none() || shown.entries.len() == limit {
            break;
        }
    }

    for row in &mut shown.entries {
        (row.entry.token, row.entry.address) = (None, None);
    }
    Ok(shown)
}

fn membership_warning(state: &ApiState) -> Option<&'static str> {
    let member = &state.member;

    match (member.control().is_some(), member.is_active()) {
        (true, true) if member.leader() == Some(0) => {
            Some("this manager has no leader, so what happens to the cluster now may be missing")
        }
        (true, _) => None,
        (false, true) => Some("this node is a worker, and only has its own entries; a manager has the whole timeline"),
        (false, false) if member.membership_info().state == "locked" => {
            Some("this manager is locked, so other nodes' newest entries are missing; run \"hoist swarm unlock\"")
        }
        (false, false) => {
            Some("this node has no contact with a cluster, so entries may be missing; see \"hoist info\"")
        }
    }
}

fn gap_warnings(gaps: &[Gap]) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for gap in gaps {
        by_reason.entry(&gap.reason).or_default().push(&gap.node);
    }

    let warning = |(reason, mut nodes): (&str, Vec<&str>)| {
        nodes.sort_unstable();
        let unnamed = nodes.split_off(nodes.len().min(MAX_NAMED_NODES)).len();
        let more = if unnamed > 0 { format!(" and {unnamed} more") } else { String::new() };

        format!("the newest entries of {}{more} may be missing: {reason}", nodes.join(", "))
    };
    by_reason.into_iter().map(warning).collect()
}

fn size_warning(thinned: &BTreeMap<EntryKind, Timestamp>) -> Option<String> {
    let until = thinned.values().max()?;
    let kinds: Vec<&str> = thinned.keys().map(|kind| kind.name()).collect();

    Some(format!(
        "some frequent entries ({}) up to {until:.0} were removed to stay within timeline.max-size of daemon.json",
        kinds.join(", ")
    ))
}
