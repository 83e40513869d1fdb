//! `/notifications`: where messages about problems go, and whether they arrive.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Path, State},
    http::Method,
};
use hoist_api::UNCONFIRMED_DELIVERY_HEADER;

use super::machines::page;
use crate::{
    api::url_encode,
    app::DashboardApp,
    frame::{PageResult, redirect_to},
    list_query::PageQuery,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    work::OperationLabels,
};

const CHANNEL_COLUMNS: &[TableColumn] =
    &[column("State", "short"), column("Channel", ""), column("Host", "wide short"), column("Topics", "wide")];

pub async fn list(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    query: PageQuery,
) -> PageResult {
    let rows = app.state.control()?.channels().into_iter().map(|channel| {
        let state = match (&channel.error, channel.undelivered) {
            (Some(_), _) => TableCell::state(StatusTone::Bad, "failing"),
            _ if !crate::contact::is_current() => TableCell::state(StatusTone::Warn, "unknown"),
            (None, 0) if channel.dropped.is_some() => TableCell::state(StatusTone::Warn, "lost messages"),
            (None, 0) => TableCell::state(StatusTone::Good, "ready"),
            (None, waiting) => TableCell::state(StatusTone::Busy, format!("{waiting} waiting")),
        };
        let why = match (channel.dropped, channel.error) {
            (Some(dropped), Some(error)) => Some(format!("{error} ({} dropped)", dropped.count)),
            (Some(dropped), None) => Some(format!("{} dropped: {}", dropped.count, dropped.reason)),
            (None, error) => error,
        };
        // An error may quote the address, which is a secret.
        let why = why.filter(|_| session.may_act()).unwrap_or_default();
        let topics: Vec<String> =
            channel.topics.iter().filter_map(|topic| serde_json::json!(topic).as_str().map(str::to_owned)).collect();
        let path = format!("/notifications/{}", url_encode(&channel.name));
        TableRow {
            cells: vec![
                state,
                TableCell::from(channel.name.as_str()).below(why),
                channel.host.into(),
                topics.join(", ").into(),
            ],
            buttons: vec![ActionButton { text: "Test", to: channel.name, path }],
        }
    });
    let empty = "Nobody is told about problems. \"hoist notify add\" adds a webhook or a mail address.";
    let table = DataTable { noun: "channel", columns: CHANNEL_COLUMNS, rows: rows.collect(), empty }.show(&query);
    page(&app, &session, "Notifications", "/notifications", "", table)
}

/// `POST /notifications/{name}`
pub async fn test(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
) -> PageResult {
    let words = OperationLabels {
        doing: format!("Testing {name}"),
        done: format!("Sent a test message to {name}"),
        to_do: format!("test {name}"),
    };
    let path = format!("/hoist/v1/notifications/{}/test", url_encode(&name));
    let here = app.clone();
    let owner = session.clone();

    let sending = async move {
        let response = here.api.send(owner.peer.clone(), Method::POST, &path, None).await?;
        if response.headers().contains_key(UNCONFIRMED_DELIVERY_HEADER) {
            owner.add_notice(format!("{name} does not confirm deliveries. Check that the message has arrived."), false);
        }
        Ok(())
    };
    app.change(&session, words, sending).await;
    redirect_to("/notifications")
}
