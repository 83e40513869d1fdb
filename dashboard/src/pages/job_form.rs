//! `/submit`: a form for a new job.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension,
    extract::State,
    http::{Method, StatusCode},
};
use hoist_api::error::ApiError;
use hoist_proto::{
    spec::{ContainerSpec, JobRequest, JobResources, JobSpec, SubmittedJob},
    unit,
};
use hoist_toolbox::json;

use crate::{
    app::DashboardApp,
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    text::plain_lines,
};

/// The optional fields, each with its label and an example.
const FIELDS: [(&str, &str, &str); 7] = [
    ("name", "Name", "train"),
    ("gpus", "GPUs", "1"),
    ("cpus", "CPUs", "4"),
    ("memory", "Memory", "16g"),
    ("time", "Time limit", "2h"),
    ("partition", "Partition", ""),
    ("project", "Project", ""),
];

#[derive(Template)]
#[template(path = "job_form.html")]
struct JobFormPage<'a> {
    form: &'a PageQuery,
    fields: &'a [(&'a str, &'a str, &'a str)],
    problem: String,
}

fn respond(app: &DashboardApp, session: &BrowserSession, form: &PageQuery, problem: &str) -> PageResult {
    if !session.may_act() {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "Your role cannot submit jobs.").into());
    }
    let body = render(&JobFormPage { form, fields: &FIELDS, problem: plain_lines(problem) });
    app.page(
        session,
        &PageContent { title: "Submit a job".into(), menu: "/jobs", body, is_still: true, ..PageContent::default() },
    )
}

pub async fn show(State(app): State<DashboardApp>, Extension(session): Extension<Arc<BrowserSession>>) -> PageResult {
    respond(&app, &session, &PageQuery::default(), "")
}

/// Parses a field that may be empty.
fn optional<T>(form: &PageQuery, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, ApiError> {
    let (text, field) = (form.text(name), FIELDS.iter().find(|field| field.0 == name));
    let (_, label, example) = field.copied().unwrap_or_default();
    let invalid = || ApiError::bad_request(format!("{label}: {text:?} is invalid; expected a value such as {example}"));
    (!text.is_empty()).then(|| parse(text).ok_or_else(invalid)).transpose()
}

fn request(form: &PageQuery) -> Result<JobRequest, ApiError> {
    let text = |name: &str| Some(form.text(name).replace("\r\n", "\n")).filter(|text| !text.is_empty());
    let cpus = optional(form, "cpus", |text| text.parse::<f64>().ok().filter(|cpus| cpus.is_finite() && *cpus > 0.0))?;
    let gpus = optional(form, "gpus", |text| text.parse::<u32>().ok())?.filter(|gpus| *gpus > 0);
    let spec = JobSpec {
        name: text("name").unwrap_or_default(),
        partition: text("partition"),
        project: text("project"),
        time_limit: optional(form, "time", |text| unit::parse_duration(text).ok())?,
        tasks: 1,
        each: JobResources {
            nano_cpus: (cpus.unwrap_or(1.0) * 1e9) as u64,
            memory: optional(form, "memory", |text| unit::parse_bytes(text).ok())?.unwrap_or(0),
            devices: gpus.map(|gpus| ("gpu".to_owned(), gpus)).into_iter().collect(),
            requests: Vec::new(),
        },
        container: ContainerSpec {
            image: text("image").ok_or_else(|| ApiError::bad_request("the image is missing"))?,
            command: text("command").map(|command| vec!["sh".into(), "-c".into(), command]),
            ..ContainerSpec::default()
        },
        ..JobSpec::default()
    };
    Ok(JobRequest { spec, ..JobRequest::default() })
}

pub async fn submit(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    form: String,
) -> PageResult {
    let form = PageQuery::from_form(&form);
    let submitted = async {
        let body = serde_json::json!(request(&form)?);
        let answer = app.api.call(session.peer.clone(), Method::POST, "/hoist/v1/jobs", Some(&body)).await?;
        json::from_slice::<SubmittedJob>(&answer).map_err(|error| ApiError::internal(error.to_string()))
    };
    match submitted.await {
        Ok(job) => redirect_to(&format!("/jobs/{}", job.number)),
        Err(error) => respond(&app, &session, &form, &error.message),
    }
}
