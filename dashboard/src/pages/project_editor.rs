//! `/projects/{name}/files`: edits a project's compose files and env files. Nothing is saved until the user has seen the
//! plan for exactly these texts.

use std::{
    io::ErrorKind,
    path::{Path as FilePath, PathBuf},
    sync::Arc,
};

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State as With},
    http::StatusCode,
};
use hoist_api::error::ApiError;
use hoist_compose::{DiskFiles, FileAccess};
use hoist_toolbox::{blocking, hex};
use sha2::{Digest, Sha256};

use super::project;
use crate::{
    app::DashboardApp,
    data::{edited_files::EditedFiles, project_files},
    frame::{PageContent, PageResult, render},
    list_query::PageQuery,
    session::BrowserSession,
    text::plain_lines,
    work::ProjectSource,
};

struct EditorFile {
    path: String,
    text: String,
    /// The digest of the text on the disk when the editor was opened.
    base: String,
}

#[derive(Default, Template)]
#[template(path = "project_editor.html")]
struct EditorPage {
    name: String,
    files: Vec<EditorFile>,
    problem: String,
    warnings: Vec<String>,
    plan: String,
    /// The digest of the texts that the plan is for; empty without one.
    checked: String,
}

fn digest(text: &str) -> String {
    hex(&Sha256::digest(text))
}

async fn read_files(session: &BrowserSession, origin: &ProjectSource) -> Result<Vec<EditorFile>, ApiError> {
    if !session.may_act() {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "Your role cannot read a project's files."));
    }
    let mut env_files =
        origin.inputs.iter().flatten().next().map(|inputs| inputs.env_files.clone()).unwrap_or_default();
    if env_files.is_empty() {
        env_files.push(FilePath::new(&origin.directory).join(".env").display().to_string());
    }
    let (paths, required) = ([origin.files.clone(), env_files].concat(), origin.files.len());
    let read = move |(place, path): (usize, String)| match DiskFiles.read(FilePath::new(&path)) {
        Ok(text) => Ok(EditorFile { base: digest(&text), path, text }),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(ApiError::conflict(error.to_string())),
        Err(_) if place < required => {
            Err(ApiError::conflict(format!("{path} is not on this machine: edit it where the project's files are")))
        }
        Err(_) => Ok(EditorFile { base: digest(""), path, text: String::new() }),
    };
    blocking(move || paths.into_iter().enumerate().map(read).collect()).await
}

fn respond(app: &DashboardApp, session: &BrowserSession, page: &EditorPage) -> PageResult {
    let (title, body) = (format!("{}: files", page.name), render(page));
    app.page(session, &PageContent { title, menu: "/projects", body, is_still: true, ..PageContent::default() })
}

pub async fn show(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
) -> PageResult {
    let files = read_files(&session, &project::origin(&app, &name)?).await?;
    respond(&app, &session, &EditorPage { name, files, ..EditorPage::default() })
}

/// Shows the errors or the plan for the texts, or saves and deploys them if that was shown.
pub async fn submit(
    With(app): With<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
    form: String,
) -> PageResult {
    let (form, origin) = (PageQuery::from_form(&form), project::origin(&app, &name)?);
    let mut page = EditorPage { files: read_files(&session, &origin).await?, name, ..EditorPage::default() };
    let mut edited = EditedFiles::default();
    for (place, file) in page.files.iter_mut().enumerate() {
        // Browsers send every line break as CRLF.
        let (text, base) =
            (form.exact(&format!("text{place}")).replace("\r\n", "\n"), form.text(&format!("base{place}")));
        if digest(&text) == base {
            continue;
        }
        if base != file.base {
            page.problem = format!(
                "{} has changed on the disk since you opened it. Copy your text, and open the editor again.",
                file.path
            );
        }
        edited.0.insert(PathBuf::from(&file.path), text.clone());
        (file.text, file.base) = (text, base.to_owned());
    }
    if !page.problem.is_empty() {
        return respond(&app, &session, &page);
    }
    let planned = async {
        let request = project_files::request(&page.name, &origin, false, edited.clone()).await?;
        Ok::<_, ApiError>((project::plan(&app, &session, &page.name, &request).await?, request))
    };
    let checked = digest(&page.files.iter().map(|file| digest(&file.text)).collect::<String>());
    match planned.await {
        Ok((_, request)) if form.text("deploy") == checked => match blocking(move || edited.save()).await {
            Ok(()) => {
                return project::operate(&app, &session, &page.name, "up", Some(serde_json::json!(request))).await;
            }
            Err(error) => page.problem = format!("The files cannot be saved: {error}"),
        },
        Ok((plan, _)) => {
            (page.plan, page.warnings, page.checked) = (project::plan_table(&plan).plain(), plan.warnings, checked)
        }
        Err(error) => page.problem = plain_lines(&error.message),
    }
    respond(&app, &session, &page)
}
