//! `GET /gpus`: the GPUs of all nodes, who holds them, and their utilisation.

use std::{collections::BTreeSet, sync::Arc};

use askama::Template;
use axum::{Extension, extract::State};
use hoist_api::dto::device::{DeviceHolderEntry, DeviceListEntry, DeviceListResponse};
use hoist_api::error::ApiError;

use super::jobs;
use crate::{
    app::DashboardApp,
    contact::confirmed,
    data::{
        gpu_day::{self, GpuHolders, GpuTimeline},
        usage_history,
    },
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::bytes,
};

const GPU_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("GPU", ""),
    column("Held by", ""),
    column("Busy", "number"),
    column("Memory", "wide number"),
    column("Temperature", "wider number"),
    column("Node", "wide short"),
];

/// The maximum number of GPUs whose timeline is drawn.
const MAX_GPU_TIMELINES: usize = 64;
const NO_GPUS_MESSAGE: &str = "No GPUs were detected on any node. \"hoist system check\" says why.";

#[derive(Template)]
#[template(path = "gpus.html")]
struct GpusPage {
    warnings: Vec<String>,
    days: Vec<String>,
    /// The colour and the hours of each holder.
    holders: Vec<(usize, String)>,
    /// The times at a quarter, a half and three quarters of the day.
    times: [String; 3],
    /// The table of the jobs that will get GPUs next; empty if none waits.
    next: String,
    table: String,
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    let listed = devices(&app, &session).await?;
    let gpus: Vec<&DeviceListEntry> = listed.devices.iter().filter(|device| device.is_gpu()).collect();
    let nodes = gpus.iter().map(|gpu| &gpu.node).collect::<BTreeSet<_>>().len();
    let holds = gpu_day::holds(&app);
    let holders = GpuHolders::of(&holds);
    let measured = usage_history::gpu_days(&app, &gpus[..gpus.len().min(MAX_GPU_TIMELINES)]).await;
    let day = |gpu: &&DeviceListEntry| {
        let [node, kind, id] = [&gpu.node, &gpu.kind, &gpu.name].map(String::clone);
        let shown = if nodes > 1 { format!("{}, {node}", name(gpu)) } else { name(gpu) };
        let (key, held) = (format!("{kind}={id}"), holds.get(&(node, kind, id)).map_or(&[][..], Vec::as_slice));
        render(&GpuTimeline::new(shown, held, &holders, measured.get(&(gpu.node.clone(), key))))
    };
    let days = gpus.iter().take(MAX_GPU_TIMELINES).map(day).collect();
    let now = app.state.now();
    let times = [18, 12, 6].map(|hours| {
        let time = (now - jiff::SignedDuration::from_hours(hours)).to_zoned_datetime(jiff::tz::TimeZone::system());
        time.strftime("%H:%M").to_string()
    });
    let (table, next) = (table(gpus.iter().copied()).show(&wish), jobs::expected_next(&app));
    let body = render(&GpusPage { warnings: listed.warnings, days, holders: holders.legend(), times, next, table });
    app.page(&session, &PageContent { title: "GPUs".into(), menu: "/gpus", body, ..PageContent::default() })
}

pub async fn devices(app: &DashboardApp, session: &BrowserSession) -> Result<DeviceListResponse, ApiError> {
    match app.api.get(session.peer.clone(), "/hoist/v1/devices?nodes=all").await {
        Ok(listed) => Ok(listed),
        // A worker can list only its own devices.
        Err(_) => app.api.get(session.peer.clone(), "/hoist/v1/devices").await,
    }
}

pub fn table<'a>(gpus: impl Iterator<Item = &'a DeviceListEntry>) -> DataTable {
    DataTable { noun: "GPU", columns: GPU_COLUMNS, rows: gpus.map(row).collect(), empty: NO_GPUS_MESSAGE }
}

/// Returns the short display name of a GPU, or of a partition of one: `GPU 0`, `GPU 2:1`.
fn name(gpu: &DeviceListEntry) -> String {
    match gpu.aliases.first() {
        Some(short) if short.bytes().all(|byte| byte.is_ascii_digit() || byte == b':') => format!("GPU {short}"),
        _ => format!("GPU {}", gpu.index),
    }
}

fn row(gpu: &DeviceListEntry) -> TableRow {
    let holder = |holder: &DeviceHolderEntry| match &holder.user {
        Some(user) => format!("{user}, job {}", holder.job.as_deref().unwrap_or_default()),
        None => holder.name.clone(),
    };
    let holders: Vec<String> = gpu.holders.iter().map(holder).collect();
    let figures = gpu.figures.clone().unwrap_or_default();
    let busy = figures.utilisation;
    let set_aside = gpu.set_aside.as_deref().unwrap_or_default();
    let (tone, state) = match (set_aside, holders.is_empty()) {
        ("", true) => (StatusTone::Good, "free"),
        ("", false) if busy == Some(0) => (StatusTone::Warn, "held, idle"),
        ("", false) => (StatusTone::Busy, "held"),
        _ if gpu.faulty => (StatusTone::Bad, "faulty"),
        _ => (StatusTone::Idle, "set aside"),
    };
    let (tone, state) = confirmed(None, (tone, state.to_owned()));
    let memory = match (figures.memory_used, figures.memory_total.or(gpu.memory)) {
        (Some(used), Some(total)) => TableCell::number(format!("{} of {}", bytes(used), bytes(total)), used as f64),
        (None, Some(total)) => TableCell::number(bytes(total), total as f64),
        _ => TableCell::default(),
    };
    let number = |value: Option<f64>, unit: &str| {
        value.map_or_else(TableCell::default, |value| TableCell::number(format!("{value} {unit}"), value))
    };
    TableRow {
        cells: vec![
            TableCell::state(tone, state),
            TableCell::from(name(gpu)).below(format!("{} {set_aside}", gpu.model).trim().to_owned()),
            holders.join("; ").into(),
            number(busy.map(f64::from), "%"),
            memory,
            number(figures.temperature.map(f64::from), "°C"),
            gpu.node.clone().into(),
        ],
        buttons: Vec::new(),
    }
}
