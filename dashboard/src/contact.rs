//! Keeps pages from showing as a fact what no leader or node has confirmed.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use hoist_api::problems::{self, Contact, LeaderContact};
use hoist_proto::id::NodeId;

use crate::{app::DashboardApp, session::BrowserSession, table::StatusTone, text::plain};

tokio::task_local! {
    static CONTACT: Contact;
}

/// What the frame says above a page that lacks a part of the cluster.
pub struct ContactBanner {
    pub is_bad: bool,
    pub head: String,
    pub text: String,
}

/// Checks the contact to the cluster before each page. Visitors without a session learn nothing about it.
pub async fn check(State(app): State<DashboardApp>, request: Request, next: Next) -> Response {
    if request.extensions().get::<Arc<BrowserSession>>().is_none() {
        return next.run(request).await;
    }

    CONTACT.scope(problems::contact(&app.state).await, next.run(request)).await
}

/// Returns whether the records that the page is rendered from are the cluster's present ones.
pub fn is_current() -> bool {
    CONTACT.try_with(Contact::is_current).unwrap_or(true)
}

/// Returns whether the records tell the present state of a node and its tasks.
pub fn knows(node: &NodeId) -> bool {
    CONTACT.try_with(|contact| contact.knows(node)).unwrap_or(true)
}

/// Replaces a state from the records by `unknown`, if it is good news that these nodes cannot confirm.
pub fn confirmed<'a>(nodes: impl IntoIterator<Item = &'a NodeId>, state: (StatusTone, String)) -> (StatusTone, String) {
    let is_good_news = matches!(state.0, StatusTone::Good | StatusTone::Busy);
    let is_known = is_current() && nodes.into_iter().all(knows);
    if is_good_news && !is_known { (StatusTone::Warn, "unknown".to_owned()) } else { state }
}

pub fn banner() -> Option<ContactBanner> {
    CONTACT.try_with(banner_of).ok().flatten()
}

fn banner_of(contact: &Contact) -> Option<ContactBanner> {
    let (head, effect) = match contact.leader {
        LeaderContact::Confirmed if contact.silent.is_empty() => return None,
        LeaderContact::Confirmed => (
            format!("No answer from {}", contact.silent_names()),
            "What runs there is unknown, or missing from this page.",
        ),
        LeaderContact::NoLeader => ("The cluster has no leader".to_owned(), "This page shows the last known state."),
        LeaderContact::Worker => ("This node is a worker".to_owned(), "Only a manager's dashboard shows the cluster."),
        LeaderContact::Locked => ("This manager is locked".to_owned(), "This page shows only this machine."),
        LeaderContact::CutOff(_) | LeaderContact::Failed(_) => {
            ("This node is cut off from its cluster".to_owned(), "This page shows only what this machine knows.")
        }
    };

    let text = match contact.problem() {
        Some(problem) => format!(": {}. {effect}", plain(&problem.detail)),
        None => format!(". {effect}"),
    };
    Some(ContactBanner { is_bad: contact.leader != LeaderContact::Worker, head: plain(&head), text })
}
