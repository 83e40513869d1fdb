//! Whether registries have newer images than those in use. They are asked in the background, seldom, and only while
//! somebody looks at a page that shows it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use hoist_api::error::ApiError;
use hoist_image::{ListFilter, Reference};
use tokio::time::Instant;

use crate::app::App;

/// Registries limit how often they can be asked.
const MOST: usize = 100;
const AT_ONCE: usize = 4;
/// How long an answer is good, and how long a registry has for it.
const FRESH: Duration = Duration::from_secs(6 * 3600);
const PATIENCE: Duration = Duration::from_secs(10);

/// What a registry says about an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Newer {
    /// The image here is the registry's newest of that name.
    No,
    Yes,
    /// It could not be asked.
    Unknown(String),
}

/// What registries have said, by the name of the image as containers have it.
#[derive(Default)]
pub struct Answers(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// When they were asked last.
    asked: Option<Instant>,
    answers: BTreeMap<String, Newer>,
}

impl Answers {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what was last heard about an image, whose tag containers may have left out.
    pub fn of(&self, image: &str) -> Option<Newer> {
        let answers = &self.known().answers;
        answers.get(image).or_else(|| answers.get(image.strip_suffix(":latest")?)).cloned()
    }

    /// Returns the images in use that have a newer version.
    pub fn newer(&self) -> Vec<String> {
        let is_newer = |(image, newer): (&String, &Newer)| (*newer == Newer::Yes).then(|| image.clone());
        self.known().answers.iter().filter_map(is_newer).collect()
    }

    /// Returns whether it is time to ask again, and notes that somebody does.
    fn begin(&self) -> bool {
        let mut known = self.known();
        let is_due = known.asked.is_none_or(|asked| asked.elapsed() >= FRESH);
        if is_due {
            known.asked = Some(Instant::now());
        }
        is_due
    }
}

impl App {
    /// Asks the registries in the background if their answers are old. The page does not wait.
    pub fn look_for_newer(&self) {
        if self.newer.begin() {
            let app = self.clone();
            self.state.tasks.spawn(self.closed.clone().run_until_cancelled_owned(async move {
                match ask(&app).await {
                    Ok(_) => app.changes.tell(),
                    Err(error) => tracing::debug!(%error, "cannot ask registries about newer images"),
                }
            }));
        }
    }
}

/// Asks the registries about the images that containers use; returns how many are newer there.
///
/// # Errors
/// Those of the engine.
pub async fn ask(app: &App) -> Result<usize, ApiError> {
    app.newer.known().asked = Some(Instant::now());
    let containers = app.containers().await;
    let mut used: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for container in containers.iter() {
        used.entry(container.image.clone()).or_default().insert(container.image_id.clone());
    }
    let images = app.state.engine.images().list(&ListFilter::default()).await?;
    let digests: HashMap<String, &Vec<String>> =
        images.iter().map(|image| (image.id.to_string(), &image.repo_digests)).collect();
    let mut questions = Vec::new();
    for (name, ids) in used {
        // An image that is named by its digest or its id cannot change, and one that was built is in no registry.
        let Some(reference) = Reference::parse(&name).ok().filter(|reference| reference.digest().is_none()) else {
            continue;
        };
        let prefix = format!("{}@", reference.familiar_name());
        // The digests that the name had when each of its containers was made.
        let of_image = |id: &String| {
            let all = digests.get(id)?.iter().filter_map(|digest| digest.strip_prefix(&prefix));
            Some(all.map(str::to_owned).collect::<Vec<String>>()).filter(|all| !all.is_empty())
        };
        let known: Vec<Vec<String>> = ids.iter().filter_map(of_image).collect();
        if known.is_empty() || questions.len() == MOST {
            continue;
        }
        let images = app.state.engine.images().clone();
        questions.push(async move {
            let answer = tokio::time::timeout(PATIENCE, images.remote_digest(&reference)).await;
            (name, known, answer)
        });
    }
    let mut answers = stream::iter(questions).buffer_unordered(AT_ONCE);
    let mut heard = BTreeMap::new();
    while let Some((name, known, answer)) = answers.next().await {
        let newer = match answer {
            Ok(Ok(digest)) if known.iter().all(|known| known.contains(&digest.to_string())) => Newer::No,
            Ok(Ok(_)) => Newer::Yes,
            Ok(Err(error)) => Newer::Unknown(hoist_toolbox::chain(&error)),
            Err(_) => Newer::Unknown("the registry did not answer in time".into()),
        };
        heard.insert(name, newer);
    }
    let count = heard.values().filter(|newer| **newer == Newer::Yes).count();
    // What is not in use any more is forgotten.
    app.newer.known().answers = heard;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn registries_are_asked_seldom() {
        let answers = Answers::default();
        assert!(answers.begin() && !answers.begin());
        tokio::time::advance(FRESH).await;
        assert!(answers.begin());
        answers.known().answers.insert("nginx".into(), Newer::Yes);
        assert_eq!((answers.of("nginx:latest"), answers.of("nginx:1")), (Some(Newer::Yes), None));
    }
}
