//! Resolves base images. Each is looked up once per build, and appears as a separate step in its events.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use hoist_oci::Platform;
use tokio::sync::OnceCell;

use crate::graph::BaseImageProvider;
use crate::{
    BaseImage, BuildBackend, BuildError, BuildEvent, BuildEventSender, BuildRequest, ImageRequest, NamedDevices,
    StepId, StepInfo,
};

type BaseImageQuery = (String, Option<String>);

pub(crate) struct BaseImageResolver<'a, W> {
    worker: &'a W,
    request: &'a BuildRequest,
    events: BuildEventSender,
    steps: AtomicU32,
    found: Mutex<HashMap<BaseImageQuery, Arc<OnceCell<BaseImage>>>>,
}

impl<'a, W: BuildBackend> BaseImageResolver<'a, W> {
    pub(crate) fn new(worker: &'a W, request: &'a BuildRequest, events: BuildEventSender) -> Self {
        Self { worker, request, events, steps: AtomicU32::new(1), found: Mutex::default() }
    }

    /// Reserves numbers for `count` steps; returns the first.
    pub(crate) fn reserve_steps(&self, count: usize) -> u32 {
        self.steps.fetch_add(u32::try_from(count).unwrap_or(u32::MAX), Ordering::Relaxed)
    }

    /// Looks up images concurrently before they are needed. Errors are ignored here: the step that needs the image
    /// reports them.
    pub(crate) async fn prefetch(&self, wanted: &[BaseImageQuery], platform: &Platform) {
        let foreign = (*platform != Platform::host()).then(|| platform.to_string());
        let asked =
            wanted.iter().map(|(reference, own)| self.get(reference.clone(), own.clone().or_else(|| foreign.clone())));
        join_all(asked).await;
    }

    async fn get(&self, reference: String, platform: Option<String>) -> Result<BaseImage, BuildError> {
        let cell = {
            let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(found.entry((reference.clone(), platform.clone())).or_default())
        };
        cell.get_or_try_init(|| self.find(reference, platform)).await.cloned()
    }

    async fn find(&self, reference: String, platform: Option<String>) -> Result<BaseImage, BuildError> {
        let step = StepId(self.reserve_steps(1));
        let tell = |event| drop(self.events.send(event));
        let name = format!("load image {reference}");
        tell(BuildEvent::Planned(StepInfo { id: step, name, stage: None, span: None, inputs: Vec::new() }));
        tell(BuildEvent::Started { step });
        let events = self.events.clone();
        let report = Arc::new(move |part: String, current, total| {
            let _ = events.send(BuildEvent::Progress { step, part, current, total });
        });
        let BuildRequest { pull, logins, confinement, .. } = self.request;
        let wanted =
            ImageRequest { reference, platform, pull: *pull, logins: logins.clone(), confinement: confinement.clone() };
        let image = self.worker.image(wanted, report).await;
        tell(match &image {
            Ok(_) => BuildEvent::Done { step },
            Err(error) => BuildEvent::Failed { step, message: error.message() },
        });
        image
    }
}

impl<W: BuildBackend> BaseImageProvider for BaseImageResolver<'_, W> {
    fn image(&self, reference: String, platform: Option<String>) -> BoxFuture<'_, Result<BaseImage, BuildError>> {
        self.get(reference, platform).boxed()
    }

    fn devices(&self, pattern: String) -> BoxFuture<'_, Result<NamedDevices, BuildError>> {
        self.worker.devices(pattern).boxed()
    }
}
