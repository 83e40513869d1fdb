//! `GET /jobs/{name}`: one job with its settings, its use of resources and its output, or all jobs of an array.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State as With},
};
use hoist_proto::{
    spec::{Job, JobState, QueueCaller, Task},
    unit::format_duration,
};

use super::{jobs, services};
use crate::{
    app::DashboardApp,
    data::usage_charts,
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    merged_log,
    session::BrowserSession,
    table::{ActionButton, DataTable, StatusTone},
    text::{age, bytes, capitalize, plain, plain_lines},
};

#[derive(Template)]
#[template(path = "job.html")]
struct JobPage {
    title: String,
    label: String,
    tone: StatusTone,
    state: String,
    about: String,
    why: String,
    before: String,
    is_running: bool,
    buttons: Vec<ActionButton>,
    charts: Vec<String>,
    settings: Vec<(&'static str, String)>,
    output: String,
    tasks: String,
}

fn settings(job: &Job, requests: &str, with_command: bool) -> Vec<(&'static str, String)> {
    let (spec, report) = (&job.spec, job.status.report.as_ref());
    let command: Vec<&str> = [&spec.container.entrypoint, &spec.container.command]
        .into_iter()
        .flatten()
        .flatten()
        .map(String::as_str)
        .collect();
    let cpu_time = |millis| format_duration(std::time::Duration::from_millis(millis));
    let earlier: Vec<String> = job.status.earlier.iter().map(ToString::to_string).collect();
    let lines = [
        ("Image", Some(plain(&spec.container.image))),
        ("Command", Some(if with_command { plain_lines(&command.join(" ")) } else { "hidden".to_owned() })),
        ("Requests", Some(plain(requests))),
        ("Time limit", Some(spec.time_limit.map_or_else(|| "none".to_owned(), format_duration))),
        ("Partition", spec.partition.as_deref().map(plain)),
        ("Project", spec.project.as_deref().map(plain)),
        (
            "Charged for",
            job.status
                .charge
                .as_ref()
                .map(|charge| format!("{:.1} GPUs, {} cores", charge.all_devices(), charge.nano_cpus as f64 / 1e9)),
        ),
        ("Remarks", Some(job.remarks().join(", "))),
        ("Earlier attempts", Some(plain(&earlier.join("; ")))),
        ("CPU time", report.map(|report| cpu_time(report.user_millis + report.system_millis))),
        ("Peak memory", report.and_then(|report| report.peak_memory).map(bytes)),
    ];
    lines.into_iter().filter_map(|(name, value)| Some((name, value.filter(|value| !value.is_empty())?))).collect()
}

/// Draws the first task's container and GPUs. The others have charts on their own pages.
fn charts(app: &DashboardApp, task: &Task) -> Vec<String> {
    let mut charts = usage_charts::of_container(app, task.status.container_id.as_deref().unwrap_or_default());
    let node = task.node.as_ref().and_then(|id| app.state.member.control()?.node(id.as_str()).ok());
    // After the job, its GPUs show the work of others.
    if let Some(node) = node.filter(|_| !task.status.state.is_final()) {
        let keys = task.devices.iter().map(|device| format!("{}={}", device.kind, device.name));
        let gpus = app.samples.machine(node.display_name(), |machine| {
            usage_charts::of_gpus(keys.filter_map(|key| machine.gpus.get(&key)).collect())
        });
        charts.extend(gpus.map(|chart| chart.show()));
    }
    charts
}

pub async fn show(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
    wish: PageQuery,
) -> PageResult {
    let control = app.state.control()?;
    let (found, now) = (control.jobs_named(&QueueCaller::default(), &name)?, app.state.now());
    let [job] = found.as_slice() else {
        let (title, body) = (format!("Jobs {}", plain(&name)), jobs::array_page(&plain(&name), &found, now, &wish));
        return app.page(&session, &PageContent { title, menu: "/jobs", body, ..PageContent::default() });
    };
    let tasks: Vec<_> = control.job_tasks(&QueueCaller::default(), &name)?.into_iter().map(Arc::new).collect();
    let (shown, log) = (jobs::row(job, now), format!("job:{}", job.id));
    let title = plain(format!("Job {} {}", job.label(), job.spec.name).trim_end());
    let body = render(&JobPage {
        title: title.clone(),
        label: job.label(),
        tone: shown.cells[0].tone.unwrap_or_default(),
        state: jobs::state_word(job),
        about: format!("Submitted by {} {} ago", plain(&job.user), age(job.meta.created, now)),
        why: capitalize(&plain(&jobs::why(job, now))),
        before: plain(&job.status.before),
        is_running: job.status.state == JobState::Running,
        charts: tasks.first().map(|task| charts(&app, task)).unwrap_or_default(),
        settings: settings(job, &shown.cells[jobs::RESOURCES_COLUMN].text, session.may_act()),
        buttons: shown.buttons,
        output: merged_log::show(&app, &session, &log).await,
        tasks: DataTable {
            noun: "task",
            columns: services::TASK_COLUMNS,
            rows: services::rows(&app, &tasks),
            empty: "This job has not started yet.",
        }
        .plain(),
    });
    app.page(&session, &PageContent { title, menu: "/jobs", body, log, is_still: false })
}
