//! `GET /jobs/{name}`: one job with its settings, its use of resources and its output, or all jobs of an array.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
};
use hoist_proto::{
    spec::{Job, JobState, QueueCaller},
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
    text::{age, bytes, capitalize, exact, plain, plain_lines},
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
    charts: String,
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
        ("Schedule", jobs::schedule_of(job).map(plain)),
        ("Submitted", Some(exact(job.meta.created))),
        ("Started", job.status.started.map(exact)),
        ("Ended", job.status.ended.map(exact)),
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

pub async fn show(
    State(app): State<DashboardApp>,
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
    let charts = match tasks.first().and_then(|task| task.status.container_id.as_deref()) {
        Some(container) => usage_charts::of_container(&app, container, &wish).await,
        None => String::new(),
    };

    let body = render(&JobPage {
        title: title.clone(),
        label: job.label(),
        tone: shown.cells[0].tone.unwrap_or_default(),
        state: shown.cells[0].text.clone(),
        about: format!("Submitted by {} {} ago", plain(&job.user), age(job.meta.created, now)),
        why: capitalize(&plain(&jobs::why(job, now))),
        before: plain(&job.status.before),
        is_running: job.status.state == JobState::Running,
        charts,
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
