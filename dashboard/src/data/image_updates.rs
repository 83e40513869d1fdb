//! Checks registries for newer versions of the images in use. Checks run in the background, infrequently, and only
//! while a page that shows the result is viewed.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use hoist_api::error::ApiError;
use hoist_engine::FinishedJobs;
use hoist_image::{ImageListFilter, Reference};
use tokio::time::Instant;

use crate::app::DashboardApp;

/// The maximum number of images to check, because registries have rate limits.
const MAX_IMAGES_CHECKED: usize = 100;
const MAX_CONCURRENT_CHECKS: usize = 4;
/// How long a result is cached, and the timeout for a registry's response.
const UPDATE_CHECK_TTL: Duration = Duration::from_hours(6);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of checking a registry for a newer image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageUpdateStatus {
    /// The local image is the registry's latest one with that name.
    No,
    Yes,
    /// The registry could not be queried.
    Unknown(String),
}

/// Cached check results, by the image name that containers use.
#[derive(Default)]
pub struct ImageUpdateCache(Mutex<ImageUpdateCacheState>);

#[derive(Default)]
struct ImageUpdateCacheState {
    /// When the registries were last checked.
    asked: Option<Instant>,
    answers: BTreeMap<String, ImageUpdateStatus>,
}

impl ImageUpdateCache {
    fn known(&self) -> MutexGuard<'_, ImageUpdateCacheState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the last result for an image. The name may omit the tag.
    pub fn of(&self, image: &str) -> Option<ImageUpdateStatus> {
        let answers = &self.known().answers;
        answers.get(image).or_else(|| answers.get(image.strip_suffix(":latest")?)).cloned()
    }

    /// Returns the images in use that have a newer version.
    pub fn newer(&self) -> Vec<String> {
        let is_newer =
            |(image, newer): (&String, &ImageUpdateStatus)| (*newer == ImageUpdateStatus::Yes).then(|| image.clone());
        self.known().answers.iter().filter_map(is_newer).collect()
    }

    /// Returns whether a new check is due, and if so records that one has started.
    fn begin(&self) -> bool {
        let mut known = self.known();
        let is_due = known.asked.is_none_or(|asked| asked.elapsed() >= UPDATE_CHECK_TTL);
        if is_due {
            known.asked = Some(Instant::now());
        }
        is_due
    }
}

impl DashboardApp {
    /// Checks the registries in the background if the cached results are stale. The page does not wait.
    pub fn refresh_image_updates(&self) {
        if self.newer.begin() {
            let app = self.clone();
            self.state.tasks.spawn(self.closed.clone().run_until_cancelled_owned(async move {
                match check_registries(&app).await {
                    Ok(_) => app.changes.notify(),
                    Err(error) => tracing::debug!(%error, "cannot check registries for newer images"),
                }
            }));
        }
    }
}

/// Checks the registries for the images that containers use; returns how many have a newer version.
///
/// # Errors
/// Returns the engine's errors.
pub async fn check_registries(app: &DashboardApp) -> Result<usize, ApiError> {
    app.newer.known().asked = Some(Instant::now());
    let containers = app.containers(FinishedJobs::Omit).await;
    let mut used: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for container in containers.iter() {
        used.entry(container.image.clone()).or_default().insert(container.image_id.clone());
    }
    let images = app.state.engine.images().list(&ImageListFilter::default()).await?;
    let digests: HashMap<String, &Vec<String>> =
        images.iter().map(|image| (image.id.to_string(), &image.repo_digests)).collect();
    let mut questions = Vec::new();
    for (name, ids) in used {
        // An image referenced by digest or ID cannot change, and a locally built image is not in any registry.
        let Some(reference) = Reference::parse(&name).ok().filter(|reference| reference.digest().is_none()) else {
            continue;
        };
        let prefix = format!("{}@", reference.familiar_name());
        // The digests that the name referred to when each of its containers was created.
        let of_image = |id: &String| {
            let all = digests.get(id)?.iter().filter_map(|digest| digest.strip_prefix(&prefix));
            Some(all.map(str::to_owned).collect::<Vec<String>>()).filter(|all| !all.is_empty())
        };
        let known: Vec<Vec<String>> = ids.iter().filter_map(of_image).collect();
        if known.is_empty() || questions.len() == MAX_IMAGES_CHECKED {
            continue;
        }
        let images = app.state.engine.images().clone();
        questions.push(async move {
            let answer = tokio::time::timeout(REGISTRY_TIMEOUT, images.remote_digest(&reference, None)).await;
            (name, known, answer)
        });
    }
    let mut answers = stream::iter(questions).buffer_unordered(MAX_CONCURRENT_CHECKS);
    let mut heard = BTreeMap::new();
    while let Some((name, known, answer)) = answers.next().await {
        let newer = match answer {
            Ok(Ok(digest)) if known.iter().all(|known| known.contains(&digest.to_string())) => ImageUpdateStatus::No,
            Ok(Ok(_)) => ImageUpdateStatus::Yes,
            Ok(Err(error)) => ImageUpdateStatus::Unknown(hoist_toolbox::chain(&error)),
            Err(_) => ImageUpdateStatus::Unknown("the registry did not answer in time".into()),
        };
        heard.insert(name, newer);
    }
    let count = heard.values().filter(|newer| **newer == ImageUpdateStatus::Yes).count();
    // Drop the results for images that are no longer in use.
    app.newer.known().answers = heard;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn registry_checks_are_rate_limited() {
        let answers = ImageUpdateCache::default();
        assert!(answers.begin() && !answers.begin());
        tokio::time::advance(UPDATE_CHECK_TTL).await;
        assert!(answers.begin());
        answers.known().answers.insert("nginx".into(), ImageUpdateStatus::Yes);
        assert_eq!((answers.of("nginx:latest"), answers.of("nginx:1")), (Some(ImageUpdateStatus::Yes), None));
    }
}
