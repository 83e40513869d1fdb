//! `/routes`: the hosts that the proxies serve, with their certificates.

use std::sync::Arc;

use axum::{Extension, extract::State};
use hoist_proto::spec::RouteSummary;

use super::containers::FilteredListPage;
use crate::{
    app::DashboardApp,
    contact,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::count,
};

const ROUTE_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Address", ""),
    column("Service", "wide short"),
    column("Certificate", "wide short"),
];

pub async fn list(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    let closed = Vec::from_iter(app.state.member.control().iter().flat_map(|control| control.hosts_in_maintenance()));
    let about = if closed.is_empty() { String::new() } else { format!("In maintenance: {}", closed.join(", ")) };

    let rows = hoist_api::cluster_routes(&app.state).await.iter().map(row).collect();
    let empty = "There are no routes. Give a service a host name with \"x-hoist-route: shop.example.com\".";
    let table = DataTable { noun: "route", columns: ROUTE_COLUMNS, rows, empty }.show(&query);
    let body = render(&FilteredListPage { title: "Routes", about: &about, choices: Vec::new(), table });
    app.page(&session, &PageContent { title: "Routes".into(), menu: "/routes", body, ..PageContent::default() })
}

fn row(route: &RouteSummary) -> TableRow {
    let tone = if route.error().is_some() { StatusTone::Warn } else { StatusTone::Good };
    let state = match route.ready_tasks {
        _ if route.in_maintenance => TableCell::state(StatusTone::Warn, "in maintenance"),
        _ if route.is_stopped => TableCell::state(StatusTone::Idle, "stopped"),
        0 if route.is_asleep => TableCell::state(StatusTone::Idle, "asleep"),
        0 => TableCell::state(StatusTone::Bad, "no task is ready"),
        _ if !contact::is_current() => TableCell::state(StatusTone::Warn, "unknown"),
        ready => TableCell::state(tone, format!("{} ready", count(ready, "task"))),
    };
    let expires = route.expires.map(|at| format!("until {}", at.strftime("%F"))).unwrap_or_default();
    let cells = vec![
        state,
        TableCell::link(&route.url, &route.url).below(route.error().cloned().unwrap_or_default()),
        format!("{}:{}", route.service, route.port).into(),
        TableCell::from(route.certificate.as_str()).below(expires),
    ];
    TableRow { cells, buttons: Vec::new() }
}
