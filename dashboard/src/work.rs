//! Changes that may take longer than a request: stopping a container, bringing up a project.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_api::error::ApiError;
use hoist_proto::spec::{ProjectEvent, ProjectInputs};

use crate::{app::App, session::Session, text::plain};

/// How long a form waits for the outcome. Most changes have ended by then.
const PATIENCE: Duration = Duration::from_millis(1500);
/// Lines of progress that are kept for a project.
const LINES: usize = 200;

/// What is said about a change: `Stopping web`, `Stopped web`, `stop web`.
pub struct Words {
    pub doing: String,
    pub done: String,
    pub to_do: String,
}

/// The last change of each project.
#[derive(Default)]
pub struct Works(Mutex<BTreeMap<String, Work>>);

/// A change of a project, and how far it is.
#[derive(Debug, Clone, Default)]
pub struct Work {
    pub title: String,
    pub lines: Vec<String>,
    pub is_over: bool,
    /// Where the project's files are, so that it can be brought up again after it was taken down.
    pub origin: Origin,
}

/// The files that define a project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    pub directory: String,
    pub files: Vec<String>,
    /// What the files were read with for each service, without duplicates; `None` for an older client's.
    pub inputs: Vec<Option<ProjectInputs>>,
    /// The services whose number of replicas differs from the file's.
    pub scale: BTreeMap<String, u32>,
}

impl Works {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Work>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a change begins.
    ///
    /// # Errors
    /// When another one has not ended yet.
    pub fn begin(&self, project: &str, title: &str, origin: Origin) -> Result<(), ApiError> {
        let mut all = self.all();
        if let Some(work) = all.get(project).filter(|work| !work.is_over) {
            return Err(ApiError::conflict(format!("project {project} is busy: {}", work.title)));
        }
        all.insert(project.to_owned(), Work { title: title.to_owned(), origin, ..Work::default() });
        Ok(())
    }

    pub fn note(&self, project: &str, event: &ProjectEvent) {
        if let (Some(work), Some(line)) = (self.all().get_mut(project), line(event))
            && work.lines.last() != Some(&line)
            && work.lines.len() < LINES
        {
            work.lines.push(line);
        }
    }

    pub fn end(&self, project: &str) {
        if let Some(work) = self.all().get_mut(project) {
            work.is_over = true;
        }
    }

    pub fn of(&self, project: &str) -> Option<Work> {
        self.all().get(project).cloned()
    }

    /// Returns the projects that were changed here.
    pub fn projects(&self) -> Vec<String> {
        self.all().keys().cloned().collect()
    }
}

/// Describes an event in one line; `None` for those that are only details.
fn line(event: &ProjectEvent) -> Option<String> {
    Some(match event {
        ProjectEvent::Warning { message } => format!("Warning: {}", plain(message)),
        ProjectEvent::Pull { image, layer: None, phase, .. } => format!("Image {image}: {phase}"),
        ProjectEvent::Resource { resource, state, error } => match error {
            Some(error) => format!("{resource}: {}", plain(error)),
            None => format!("{resource}: {}", state.to_lowercase()),
        },
        ProjectEvent::Task { name, label, error, .. } => match error {
            Some(error) => format!("Container {name}: {}", plain(error)),
            None => format!("Container {name}: {}", label.to_lowercase()),
        },
        ProjectEvent::Error { message, .. } => format!("Failed: {}", plain(message)),
        ProjectEvent::Plan { .. } | ProjectEvent::Pull { .. } | ProjectEvent::Ready { .. } | ProjectEvent::Done => {
            return None;
        }
    })
}

impl App {
    /// Makes a change. It goes on if it takes longer than the request, and the session is told how it ends.
    pub async fn change(
        &self,
        session: &Arc<Session>,
        words: Words,
        work: impl Future<Output = Result<(), ApiError>> + Send + 'static,
    ) {
        let (app, owner) = (self.clone(), session.clone());
        let Words { doing, done, to_do } = words;
        let mut changing = self.state.tasks.spawn(async move {
            match work.await {
                Ok(()) => owner.tell(done, false),
                Err(error) => owner.tell(format!("cannot {to_do}: {error}"), true),
            }
            app.changes.tell();
        });
        if tokio::time::timeout(PATIENCE, &mut changing).await.is_err() {
            session.tell(format!("{doing}…"), false);
        }
    }
}
