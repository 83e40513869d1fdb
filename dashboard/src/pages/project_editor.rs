//! `/projects/{name}/files` and `/new-project`: edits a project's compose files and env files. Nothing is saved until the
//! user has seen the plan for exactly these texts.

use std::{
    io::ErrorKind,
    path::{Path as FilePath, PathBuf},
    sync::Arc,
};

use askama::Template;
use axum::{
    Extension,
    extract::{Path, State},
    http::{Method, StatusCode},
};
use hoist_api::{access::record_refusal, error::ApiError};
use hoist_compose::{DiskFiles, FileAccess};
use hoist_engine::FinishedJobs;
use hoist_proto::spec::{ProjectFiles, ProjectRole, SecretText};
use hoist_toolbox::{blocking, hex};
use sha2::{Digest, Sha256};

use super::project;
use crate::{
    api::url_encode,
    app::DashboardApp,
    confirm::{self, plan::Confirmation},
    data::{edited_files::EditedFiles, project_files, project_source::ProjectSource, stored_files::SHELL_VARIABLES},
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    text::plain_lines,
};

struct EditorFile {
    path: String,
    /// The path within the project's directory.
    label: String,
    text: String,
    /// The digest of the file when the editor was opened.
    base: String,
}

impl EditorFile {
    fn new(directory: &str, path: &str, text: &str) -> Self {
        let label = FilePath::new(path).strip_prefix(directory).unwrap_or(FilePath::new(path)).display().to_string();
        let text = text.replace("\r\n", "\n");
        Self { path: path.to_owned(), base: digest(&label, &text), label, text }
    }
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum EditorMode {
    #[default]
    Edit,
    Create,
    /// Shows the files of a revision.
    View,
}

#[derive(Default, Template)]
#[template(path = "project_editor.html")]
struct EditorPage {
    mode: EditorMode,
    name: String,
    about: String,
    notes: Vec<String>,
    files: Vec<EditorFile>,
    removes_orphans: bool,
    problem: String,
    plan: String,
    /// The digest of the plan; empty without one.
    checked: String,
}

fn digest(label: &str, text: &str) -> String {
    hex(&Sha256::digest(format!("{label}\0{text}")))
}

fn check_role(session: &BrowserSession) -> Result<(), ApiError> {
    match session.may_act() {
        true => Ok(()),
        false => Err(ApiError::new(StatusCode::FORBIDDEN, "Your role cannot read or write a project's files.")),
    }
}

/// Returns the files of `--env-file`, or else `.env`.
fn variable_files(directory: &str, named: &[String]) -> Vec<String> {
    if named.is_empty() { vec![FilePath::new(directory).join(".env").display().to_string()] } else { named.to_vec() }
}

fn stored_files(stored: &ProjectFiles) -> Vec<EditorFile> {
    let first = [stored.compose_files.clone(), variable_files(&stored.directory, &stored.inputs.env_files)].concat();
    let others = stored.texts.keys().filter(|path| !first.contains(path));
    let file =
        |path: &String| EditorFile::new(&stored.directory, path, stored.texts.get(path).map_or("", |text| &text.0));

    let mut files: Vec<EditorFile> = first.iter().chain(others).map(file).collect();
    if !stored.shell.0.is_empty() {
        files.push(EditorFile::new(&stored.directory, SHELL_VARIABLES, &stored.shell.0));
    }
    files
}

fn disk_files(origin: &ProjectSource) -> Result<Vec<EditorFile>, ApiError> {
    let inputs = origin.origins().find_map(|compose| compose.inputs.as_ref());
    let env_files = variable_files(&origin.directory, inputs.map_or(&[], |inputs| &inputs.env_files));

    let read = |path: &String| match DiskFiles.read(FilePath::new(path)) {
        Ok(text) => Ok(EditorFile::new(&origin.directory, path, &text)),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(ApiError::conflict(error.to_string())),
        Err(_) if origin.files.contains(path) => Err(project_files::unavailable(path)),
        Err(_) => Ok(EditorFile::new(&origin.directory, path, "")),
    };
    origin.files.iter().chain(&env_files).map(read).collect()
}

impl EditorPage {
    async fn open(mode: EditorMode, name: String, origin: &ProjectSource) -> Result<Self, ApiError> {
        let mut page = Self { mode, name, about: origin.describe(), ..Self::default() };
        if let Some(stored) = origin.stored_in_use() {
            page.files = stored_files(stored);
            page.about.push_str(". Changes are stored with the project's revision, and not written to any file.");
            return Ok(page);
        }

        let on_disk = origin.clone();
        page.files = blocking(move || disk_files(&on_disk)).await?;

        let deployed = origin.stored.as_deref().map(stored_files).unwrap_or_default();
        for file in page.files.iter().filter(|file| origin.files.contains(&file.path)) {
            if deployed.iter().any(|other| other.path == file.path && other.text != file.text) {
                page.notes.push(format!(
                    "{} differs from the file of the newest revision, which is in the history.",
                    file.label
                ));
            }
        }
        Ok(page)
    }

    /// Takes the form's texts, and returns those that the user has changed.
    fn take_edits(&mut self, form: &PageQuery) -> EditedFiles {
        self.removes_orphans = !form.text("orphans").is_empty();

        let mut edited = EditedFiles::default();
        for (place, file) in self.files.iter_mut().enumerate() {
            // Browsers send every line break as CRLF.
            let text = form.exact(&format!("text{place}")).replace("\r\n", "\n");
            let base = form.text(&format!("base{place}"));
            if base.is_empty() || digest(&file.label, &text) == base {
                continue;
            }

            if base != file.base {
                self.problem = format!(
                    "{} has changed since you opened it. Copy your text, and open the editor again.",
                    file.label
                );
            }
            edited.0.insert(PathBuf::from(&file.path), text.clone());
            file.text = text;
            file.base = base.to_owned();
        }
        edited
    }

    /// Deploys the texts if `digest` is that of their plan, and otherwise adds the plan to the page.
    async fn plan_or_deploy(
        &mut self,
        app: &DashboardApp,
        session: &Arc<BrowserSession>,
        mut origin: ProjectSource,
        edited: EditedFiles,
        digest: &str,
    ) -> Result<Confirmation, ApiError> {
        let mut request = project_files::request(app, &self.name, &origin, false, edited.clone()).await?;
        request.options.remove_orphans = self.removes_orphans;
        let body = serde_json::json!(request);

        let mut plan = confirm::projects::up(app, session, &self.name, request).await?;
        self.files.iter().for_each(|file| plan.depends_on(&file.text));
        plan.empty = "No container changes.";

        let confirmation = plan.confirmation(digest);
        if confirmation != Confirmation::Given {
            self.plan = plan.render(confirmation);
            self.checked = plan.digest();
            return Ok(confirmation);
        }

        if origin.stored_in_use().is_some() {
            let draft = |file: &EditorFile| (file.path.clone(), (file.base.clone(), SecretText(file.text.clone())));
            origin.draft = self.files.iter().map(draft).collect();
        } else {
            let saved = blocking(move || edited.save()).await;
            saved.map_err(|error| ApiError::conflict(format!("The files cannot be saved: {error}")))?;
        }
        project::operate(app, session, &self.name, origin, "up", Some(body)).await?;
        Ok(confirmation)
    }

    /// Answers the form. After any error, the user still has the texts.
    async fn submit(
        mut self,
        app: &DashboardApp,
        session: &Arc<BrowserSession>,
        origin: ProjectSource,
        form: &PageQuery,
    ) -> PageResult {
        let edited = self.take_edits(form);
        if self.problem.is_empty() {
            match self.plan_or_deploy(app, session, origin, edited, form.text("deploy")).await {
                Ok(Confirmation::Given) => return redirect_to(&format!("/projects/{}", url_encode(&self.name))),
                Ok(Confirmation::Missing | Confirmation::Outdated) => {}
                Err(error) => self.problem = plain_lines(&error.message),
            }
        }
        self.respond(app, session)
    }

    fn respond(&self, app: &DashboardApp, session: &BrowserSession) -> PageResult {
        let title =
            if self.mode == EditorMode::Create { "New project".to_owned() } else { format!("{}: files", self.name) };
        let body = render(self);
        app.page(session, &PageContent { title, menu: "/projects", body, is_still: true, ..PageContent::default() })
    }
}

/// `GET /projects/{name}/files`: with `revision`, the files that are stored with it.
pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
    query: PageQuery,
) -> PageResult {
    check_role(&session)?;
    if let Ok(number) = query.text("revision").parse::<u64>() {
        let stored =
            app.state.control()?.store().view(|tables| {
                tables.revisions_of(&name).iter().find(|revision| revision.number == number)?.files.clone()
            });
        let stored =
            stored.ok_or_else(|| ApiError::not_found(format!("no files are stored with revision {number}")))?;

        let about = format!("As stored with revision {number}.");
        let page =
            EditorPage { mode: EditorMode::View, name, about, files: stored_files(&stored), ..EditorPage::default() };
        return page.respond(&app, &session);
    }

    let origin = app.known_origin(&name)?;
    let mut page = EditorPage::open(EditorMode::Edit, name, &origin).await?;
    for file in &mut page.files {
        if let Some((base, SecretText(text))) = origin.draft.get(&file.path)
            && *base == file.base
            && *text != file.text
        {
            file.text.clone_from(text);
            page.notes.push(format!("{} shows the last edit, which has not been deployed.", file.label));
        }
    }
    page.respond(&app, &session)
}

/// `POST /projects/{name}/files`
pub async fn submit(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    Path(name): Path<String>,
    form: String,
) -> PageResult {
    let origin = app.known_origin(&name)?;
    let page = EditorPage::open(EditorMode::Edit, name, &origin).await?;
    page.submit(&app, &session, origin, &PageQuery::from_form(&form)).await
}

/// `GET /new-project`
pub async fn show_new(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
) -> PageResult {
    check_role(&session)?;
    EditorPage::open(EditorMode::Create, String::new(), &ProjectSource::empty("new")).await?.respond(&app, &session)
}

/// `POST /new-project`
pub async fn create(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    form: String,
) -> PageResult {
    let form = PageQuery::from_form(&form);
    let name = form.text("name");
    let origin = ProjectSource::empty(&url_encode(name));
    let mut page = EditorPage::open(EditorMode::Create, name.to_owned(), &origin).await?;

    let rights = session.membership.as_ref().map(|membership| &membership.rights);
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if !name.starts_with(is_plain) || !name.chars().all(|c| is_plain(c) || c == '-' || c == '_') {
        page.problem =
            format!("invalid name {name:?}: expected lower-case letters and digits, with - or _ between them");
    } else if let Some(rights) = rights.filter(|rights| !rights.may(ProjectRole::Deploy, name)) {
        page.problem = rights.refusal(ProjectRole::Deploy, name);
        record_refusal(&app.state, &session.peer, &Method::POST, "/new-project", &page.problem);
    } else if !app.services_of(name).is_empty()
        || app.containers(FinishedJobs::Omit).await.iter().any(|one| one.project == name)
    {
        page.problem = format!("project {name} exists already: choose another name, or edit that project's files");
    } else if form.text("text0").is_empty() {
        page.problem = "compose.yaml is empty: enter the project's services".to_owned();
    }
    page.submit(&app, &session, origin, &form).await
}
