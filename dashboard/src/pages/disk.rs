//! `GET /disk`: this machine's disk usage, largest first.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State, http::Method};
use hoist_toolbox::json;
use serde_json::Value;

use crate::{
    api::url_encode,
    app::DashboardApp,
    chart::{BarChart, ChartBar},
    data::{attention::free, disk::DiskUsageKind},
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{age, bytes},
    work::OperationLabels,
};

const DISK_COLUMNS: &[TableColumn] =
    &[column("Size", "number"), column("Name", ""), column("Kind", "short"), column("State", "wide short")];

#[derive(Template)]
#[template(path = "disk.html")]
struct DiskPage {
    /// The amount of free space, and when it was measured.
    about: String,
    bars: String,
    table: String,
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    app.measure_disk(&session.peer);
    let root = app.state.facts().data_root.clone();
    let mut about = free(&root).map_or_else(String::new, |(left, all)| {
        format!("{} of {} are free on the disk with {}.", bytes(left), bytes(all), root.display())
    });
    let last = app.disk.last();
    let items = last.as_ref().map_or(&[][..], |last| &last.items);
    if let Some(last) = &last {
        about.push_str(&format!(" Measured {} ago.", age(last.at, app.state.now())));
    }
    let sums = DiskUsageKind::ALL.map(|kind| {
        let size = items.iter().filter(|item| item.kind == kind).map(|item| item.size).sum::<u64>();
        (kind, size)
    });
    let most = sums.iter().map(|(_, size)| *size).max().unwrap_or(0).max(1);
    let bar = |(kind, size): &(DiskUsageKind, u64)| ChartBar {
        name: kind.name().to_owned(),
        value: bytes(*size),
        percent: u8::try_from(size * 100 / most).unwrap_or(100),
    };
    let bars = BarChart { title: "By kind", bars: sums.iter().map(bar).collect() };
    let row = |item: &crate::data::disk::DiskUsageItem| TableRow {
        cells: vec![
            TableCell::number(bytes(item.size), item.size as f64),
            match item.path.as_str() {
                "" => item.name.as_str().into(),
                path => TableCell::link(&item.name, path),
            },
            match item.kind {
                DiskUsageKind::Images => "image",
                DiskUsageKind::Containers => "written files",
                DiskUsageKind::Logs => "log",
                DiskUsageKind::Volumes => "volume",
                DiskUsageKind::Cache => "build cache",
            }
            .into(),
            if item.is_used {
                TableCell::state(StatusTone::Good, "in use")
            } else {
                TableCell::state(StatusTone::Idle, "unused")
            },
        ],
        buttons: Vec::new(),
    };
    let rows = items.iter().map(row).collect();
    let empty =
        if last.is_some() { "No disk space is in use." } else { "Measuring… This page will show the result." };
    let body = render(&DiskPage {
        about,
        bars: if last.is_some() { render(&bars) } else { String::new() },
        table: DataTable { noun: "item", columns: DISK_COLUMNS, rows, empty }.show(&wish),
    });
    app.page(&session, &PageContent { title: "Disk".into(), menu: "/disk", body, ..PageContent::default() })
}

/// `POST /disk/measure`
pub async fn measure(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
) -> PageResult {
    app.disk.invalidate();
    app.measure_disk(&session.peer);
    redirect_to("/disk")
}

/// `POST /disk/clean`: removes unused images and the build cache, which can be pulled or built again.
pub async fn clean(State(app): State<DashboardApp>, Extension(session): Extension<Arc<BrowserSession>>) -> PageResult {
    let words = OperationLabels {
        doing: "Removing unused images and the build cache".into(),
        done: "Removed unused images and the build cache".into(),
        to_do: "remove unused images and the build cache".into(),
    };
    let (here, owner) = (app.clone(), session.clone());
    let work = async move {
        let unused = url_encode(r#"{"dangling":["false"]}"#);
        let mut freed = 0;
        for path in [format!("/images/prune?filters={unused}"), "/build/prune?all=1".to_owned()] {
            let said = here.api.call(owner.peer.clone(), Method::POST, &path, None).await?;
            let said = json::from_slice::<Value>(&said).unwrap_or_default();
            freed += said["SpaceReclaimed"].as_u64().unwrap_or(0);
        }
        owner.add_notice(format!("Reclaimed {}", bytes(freed)), false);
        here.disk.invalidate();
        Ok(())
    };
    app.change(&session, words, work).await;
    redirect_to("/disk")
}
