//! `/backups`: the jobs in progress, and how the last backups, drills and checks have ended.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::error::ApiError;
use hoist_proto::{
    spec::{BackupJobSummary, VolumeEvent, VolumeProgress},
    unit::format_bytes,
};
use hoist_toolbox::json;

use super::machines::page;
use crate::{
    api::url_encode,
    app::DashboardApp,
    frame::{PageResult, redirect_to},
    list_query::PageQuery,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::short_time,
    work::OperationLabels,
};

const BACKUP_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("What", ""),
    column("Last good", "short"),
    column("Next", "wide short"),
    column("Target", "wide short"),
];

fn button(text: &'static str, name: &str, action: &str) -> ActionButton {
    ActionButton { text, to: name.to_owned(), path: format!("/backups/{}{action}", url_encode(name)) }
}

fn job_row(job: BackupJobSummary) -> TableRow {
    let VolumeProgress { state, done, total } = job.progress;
    let detail = if total > 0 { format!("{state}: {} of {}", format_bytes(done), format_bytes(total)) } else { state };
    let title = format!("{} of {}", job.kind, job.subject);

    let mut cells = vec![TableCell::state(StatusTone::Idle, "running"), TableCell::from(title.as_str()).below(detail)];
    cells.resize_with(BACKUP_COLUMNS.len(), TableCell::default);
    TableRow { cells, buttons: vec![ActionButton { to: title, ..button("Cancel", job.id.as_str(), "/cancel") }] }
}

pub async fn list(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let now = app.state.now();
    let mut rows: Vec<TableRow> =
        control.backup_jobs().into_iter().filter(|job| !job.phase.is_final()).map(job_row).collect();

    let statuses = control.backup_statuses();
    let kinds = [
        (statuses.data, "backed up", Some(("Back up", ""))),
        (statuses.drills, "passed", Some(("Drill", "/drill"))),
        (statuses.targets, "checked", None),
    ];
    for (statuses, success, action) in kinds {
        for status in statuses {
            let (state, why) = match (status.problem, status.succeeded) {
                (Some((state, why)), _) => (TableCell::state(StatusTone::Bad, state), why),
                (None, Some(_)) => (TableCell::state(StatusTone::Good, success), String::new()),
                (None, None) => (TableCell::state(StatusTone::Idle, "none yet"), String::new()),
            };
            let cells = vec![
                state,
                TableCell::from(status.title).below(why),
                status.succeeded.map_or_else(TableCell::default, |at| TableCell::ago(at, now)),
                status.due.map(|at| short_time(at, now)).unwrap_or_default().into(),
                status.target.into(),
            ];
            rows.push(TableRow {
                cells,
                buttons: action.map(|(text, path)| button(text, &status.name, path)).into_iter().collect(),
            });
        }
    }

    let empty =
        "Nothing is backed up. Add a target with \"hoist backup target add\", and name it in \"x-hoist-backup\".";
    let table = DataTable { noun: "item", columns: BACKUP_COLUMNS, rows, empty }.show(&query);
    page(&app, &session, "Backups", "/backups", "", table)
}

/// `POST /backups/{volume}`
pub async fn run(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(volume): Path<String>,
) -> PageResult {
    let words = OperationLabels {
        doing: format!("Backing up {volume}"),
        done: format!("Backed up {volume}"),
        to_do: format!("back up {volume}"),
    };
    call(app, &session, words, format!("/hoist/v1/backups/{}", url_encode(&volume))).await
}

/// `POST /backups/{service}/drill`
pub async fn drill(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(service): Path<String>,
) -> PageResult {
    let words = OperationLabels {
        doing: format!("Trying the backup of {service}"),
        done: format!("The backup of {service} has passed its drill"),
        to_do: format!("confirm the backup of {service}"),
    };
    call(app, &session, words, format!("/hoist/v1/backups/{}/drill", url_encode(&service))).await
}

/// `POST /backups/{job}/cancel`
pub async fn cancel(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(job): Path<String>,
) -> PageResult {
    let words = OperationLabels { doing: "Cancelling".into(), done: "Cancelled".into(), to_do: "cancel it".into() };
    call(app, &session, words, format!("/hoist/v1/backup-jobs/{}/cancel", url_encode(&job))).await
}

async fn call(app: DashboardApp, session: &Arc<BrowserSession>, words: OperationLabels, path: String) -> PageResult {
    let here = app.clone();
    let peer = session.peer.clone();
    let work = async move {
        let events = here.api.call(peer, Method::POST, &path, None).await?;
        match events.rsplit(|byte| *byte == b'\n').find_map(|line| json::from_slice(line).ok()) {
            Some(VolumeEvent::Done { .. }) | None => Ok(()),
            Some(VolumeEvent::Error { message }) => Err(ApiError::conflict(message)),
            Some(VolumeEvent::Progress(_)) => Err(ApiError::unavailable("the response was interrupted")),
        }
    };
    app.change(session, words, work).await;
    redirect_to("/backups")
}
