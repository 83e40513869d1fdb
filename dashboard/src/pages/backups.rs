//! `/backups`: the volumes that have a target, and how their last backup has ended.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Path, State as With},
    http::Method,
};
use hoist_api::error::ApiError;
use hoist_proto::spec::VolumeEvent;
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
    column("Volume", ""),
    column("Last backup", "short"),
    column("Next", "wide short"),
    column("Target", "wide short"),
];

pub async fn list(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    let (control, now) = (app.state.control()?, app.state.now());
    let rows = control.backup_statuses().into_iter().map(|status| {
        let (state, why) = match (status.problem, status.succeeded) {
            (Some((state, why)), _) => (TableCell::state(StatusTone::Bad, state), why),
            (None, Some(_)) => (TableCell::state(StatusTone::Good, "backed up"), String::new()),
            (None, None) => (TableCell::state(StatusTone::Idle, "none yet"), String::new()),
        };
        let cells = vec![
            state,
            TableCell::from(status.volume.as_str()).below(why),
            status.succeeded.map_or_else(TableCell::default, |at| TableCell::ago(at, now)),
            status.due.map(|at| short_time(at, now)).unwrap_or_default().into(),
            control.backup_policy(&status.volume).to.unwrap_or_default().into(),
        ];
        let path = format!("/backups/{}", url_encode(&status.volume));
        TableRow { cells, buttons: vec![ActionButton { text: "Back up", to: status.volume, path }] }
    });
    let empty = "No volume is backed up. Add a target with \"hoist backup target add\", and name it in a volume's \"x-hoist-backup\".";
    let table = DataTable { noun: "volume", columns: BACKUP_COLUMNS, rows: rows.collect(), empty }.show(&query);
    page(&app, &session, "Backups", "/backups", "", table)
}

/// `POST /backups/{volume}`
pub async fn run(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(volume): Path<String>,
) -> PageResult {
    let words = OperationLabels {
        doing: format!("Backing up {volume}"),
        done: format!("Backed up {volume}"),
        to_do: format!("back up {volume}"),
    };
    let (here, peer, path) = (app.clone(), session.peer.clone(), format!("/hoist/v1/backups/{}", url_encode(&volume)));
    let work = async move {
        let events = here.api.call(peer, Method::POST, &path, None).await?;
        match events.rsplit(|byte| *byte == b'\n').find_map(|line| json::from_slice(line).ok()) {
            Some(VolumeEvent::Done { .. }) => Ok(()),
            Some(VolumeEvent::Error { message }) => Err(ApiError::conflict(message)),
            _ => Err(ApiError::unavailable("the response was interrupted")),
        }
    };
    app.change(&session, words, work).await;
    redirect_to("/backups")
}
