//! `GET /containers`: the containers of all nodes.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State};
use hoist_engine::FinishedJobs;

use crate::{
    app::DashboardApp,
    data::containers::{self, CONTAINER_COLUMNS, ContainerRow},
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone},
};

/// A link that filters a list.
pub struct FilterLink {
    pub name: &'static str,
    pub count: usize,
    pub link: String,
    pub is_chosen: bool,
}

/// A list with its heading and its filter links.
#[derive(Template)]
#[template(path = "list.html")]
pub struct FilteredListPage<'a> {
    pub title: &'a str,
    pub about: &'a str,
    pub choices: Vec<FilterLink>,
    pub table: String,
}

type ContainerPredicate = fn(&ContainerRow) -> bool;

const FINISHED_JOBS_KEY: &str = "jobs";

const CONTAINER_FILTERS: [(&str, &str, ContainerPredicate); 6] = [
    ("All", "", ContainerRow::is_current),
    ("Running", "running", |one| one.is_up),
    ("Stopped", "stopped", |one| !one.is_up && one.is_current()),
    ("In trouble", "trouble", |one| one.is_current() && matches!(one.tone, StatusTone::Bad | StatusTone::Warn)),
    ("Replaced", "replaced", |one| one.is_past),
    ("Finished jobs", FINISHED_JOBS_KEY, ContainerRow::is_finished_job),
];

/// Counts the containers that [`FinishedJobs::Omit`] leaves out.
fn count_finished_jobs(app: &DashboardApp) -> usize {
    let elsewhere = app.state.member.control().map_or(0, |control| control.archived_containers_elsewhere());
    app.state.engine.container_counts().finished_jobs + elsewhere
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let chosen = wish.text("show");
    let is_known_filter = CONTAINER_FILTERS.iter().any(|(_, key, _)| *key == chosen);
    let jobs = if chosen == FINISHED_JOBS_KEY || !is_known_filter { FinishedJobs::Include } else { FinishedJobs::Omit };
    let (mut all, note) = containers::with_plain_ones_elsewhere(&app, jobs).await;

    // Members see no jobs.
    let counts_jobs = jobs == FinishedJobs::Omit && !crate::access::is_member();
    let omitted_jobs = if counts_jobs { count_finished_jobs(&app) } else { 0 };
    let choice = |&(name, key, fits): &(&'static str, &str, ContainerPredicate)| FilterLink {
        name,
        count: all.iter().filter(|one| fits(one)).count() + if key == FINISHED_JOBS_KEY { omitted_jobs } else { 0 },
        link: wish.with("show", key),
        is_chosen: key == chosen,
    };
    let mut choices: Vec<FilterLink> = CONTAINER_FILTERS.iter().map(choice).collect();
    choices
        .retain(|choice| !matches!(choice.name, "Replaced" | "Finished jobs") || choice.count > 0 || choice.is_chosen);
    if let Some((_, _, fits)) = CONTAINER_FILTERS.iter().find(|(_, key, _)| *key == chosen) {
        all.retain(fits);
    }
    let table = DataTable {
        noun: "container",
        columns: CONTAINER_COLUMNS,
        rows: all.iter().map(ContainerRow::row).collect(),
        empty: "There are no containers here. \"hoist up\" runs a compose file, \"hoist run\" one container.",
    };
    let body = render(&FilteredListPage { title: "Containers", about: &note, choices, table: table.show(&wish) });
    app.page(&session, &PageContent { title: "Containers".into(), menu: "/containers", body, ..PageContent::default() })
}
