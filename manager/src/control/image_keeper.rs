//! The leader's loop that keeps the wanted number of copies of each needed image that no registry has.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{KeepImage, KeptImage, Node, VolumeStepError},
};
use hoist_store::Tables;
use tokio::{sync::watch, time::Instant};

use super::ControlApi;
use crate::{
    image_copies::{ImageCatalog, kept_image, needs, plan},
    tasks::node_name,
};

const PASS_INTERVAL: Duration = Duration::from_secs(2);
/// Leaves most of the network to the tasks that start after a node is lost.
const MAX_TRANSFERS: usize = 4;
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(10);

/// An image that has too few copies, and gets no more for now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("image {name} has {copies} of {wanted} copies: {cause}")]
pub struct CopyShortage {
    pub name: String,
    copies: usize,
    wanted: usize,
    cause: ShortageCause,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum ShortageCause {
    #[error("no node that is ready has it; start such a node, or build or load the image again")]
    NoSource,
    #[error(
        "no other node can keep one; add, start, activate or upgrade a node, or lower \"hoist swarm update --image-copies\""
    )]
    NoNode,
    #[error("it was removed from node {0}, and will be copied again")]
    Removed(String),
    #[error("{0}; the copy will be tried again")]
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CopyState {
    Complete,
    Copying,
    Short(CopyShortage),
}

/// The result of the last pass.
#[derive(Debug, Default)]
pub(super) struct CopyReport {
    /// The last request that came before the pass; 0 while this node does not lead.
    pub request: u64,
    /// By id.
    pub images: BTreeMap<String, CopyState>,
}

/// Counts the requests for a pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CopyRequests {
    pub all: u64,
    /// Those after which failed copies are tried again at once.
    pub retries: u64,
}

/// Connects the loop with the commands that wait for it.
#[derive(Debug, Default)]
pub(super) struct CopyBoard {
    pub requests: watch::Sender<CopyRequests>,
    pub report: watch::Sender<CopyReport>,
}

/// Returns whether the cluster has anywhere to put copies, and can record them.
pub(super) fn makes_copies(tables: &Tables) -> bool {
    tables.nodes().len() > 1 && tables.protocol() >= Protocol::IMAGE_COPIES
}

/// Why a node is not asked for a copy at the moment.
struct Setback {
    cause: ShortageCause,
    delay: Duration,
    until: Instant,
}

/// What the loop has tried for one image.
#[derive(Default)]
struct Attempts {
    running: BTreeSet<NodeId>,
    setbacks: BTreeMap<NodeId, Setback>,
}

impl Attempts {
    fn set_back(&mut self, node: &NodeId, cause: ShortageCause) {
        let delay = self.setbacks.get(node).map_or(FIRST_RETRY_DELAY, |last| (last.delay * 2).min(MAX_RETRY_DELAY));
        self.setbacks.insert(node.clone(), Setback { cause, delay, until: Instant::now() + delay });
    }
}

struct FinishedCopy {
    id: String,
    node: NodeId,
    result: Result<(), VolumeStepError>,
}

struct ImageKeeper<'a> {
    control: &'a ControlApi,
    /// By id.
    attempts: BTreeMap<String, Attempts>,
    transfers: FuturesUnordered<BoxFuture<'a, FinishedCopy>>,
    /// The last requests that a pass has served.
    served: CopyRequests,
}

impl ControlApi {
    /// Makes and restores the copies of images; runs until it is dropped at the end of the leader's term.
    #[hoist_toolbox::boxed]
    pub async fn keep_image_copies(&self) {
        let has_work = |tables: &Tables| {
            makes_copies(tables) || tables.automation().is_some_and(|automation| !automation.kept_images.is_empty())
        };
        self.inner.store.wait_for(|tables| has_work(tables).then_some(())).await;

        let mut requests = self.inner.image_copies.requests.subscribe();
        let mut keeper = ImageKeeper {
            control: self,
            attempts: BTreeMap::new(),
            transfers: FuturesUnordered::new(),
            served: CopyRequests::default(),
        };
        let mut settled_at = None;
        loop {
            let requested = *requests.borrow_and_update();
            let catalog_version = self.inner.catalog.lock().version();
            let inputs = (self.inner.store.index(), catalog_version, requested);
            if settled_at != Some(inputs) {
                settled_at = keeper.pass(requested).await.then_some(inputs);
            }

            tokio::select! {
                biased;
                Some(finished) = keeper.transfers.next() => keeper.finish(finished),
                _ = requests.changed() => {}
                () = tokio::time::sleep(PASS_INTERVAL) => {}
            }
        }
    }

    /// Returns the images that have too few copies, by id. The value is `None` while a copy is being made.
    pub fn missing_image_copies(&self) -> BTreeMap<String, Option<CopyShortage>> {
        let mut missing = BTreeMap::new();
        self.inner.store.view(|tables| {
            let report = self.inner.image_copies.report.borrow();
            let automation = tables.automation().filter(|_| makes_copies(tables));
            for id in automation.iter().flat_map(|automation| automation.kept_images.keys()) {
                match report.images.get(id) {
                    Some(CopyState::Complete) => None,
                    Some(CopyState::Short(shortage)) => missing.insert(id.clone(), Some(shortage.clone())),
                    Some(CopyState::Copying) | None => missing.insert(id.clone(), None),
                };
            }
        });
        missing
    }
}

impl ImageKeeper<'_> {
    /// Starts the missing copies, and records the others. Returns whether nothing is left to do.
    async fn pass(&mut self, requested: CopyRequests) -> bool {
        let control = self.control;
        let mut records = BTreeMap::new();
        let mut images = BTreeMap::new();
        let is_recorded = control.inner.store.view(|tables| {
            let catalog = control.inner.catalog.lock();
            for (id, names) in needs::cluster_only(tables, &catalog) {
                let mut record = KeptImage { names, nodes: catalog.keepers(tables, &id) };
                let mut attempts = self.attempts.remove(&id).unwrap_or_default();
                note_removals(tables, &catalog, &id, &mut attempts);
                if requested.retries != self.served.retries {
                    attempts.setbacks.clear();
                }
                images.insert(id.clone(), self.replenish(tables, &catalog, &id, &record, &mut attempts));

                // The next leader must know where the image is, even if that node is drained or fails now.
                if record.nodes.is_empty() {
                    record.nodes = catalog.holders(tables, &id);
                }
                self.attempts.insert(id.clone(), attempts);
                records.insert(id, record);
            }
            tables.automation().map_or(records.is_empty(), |automation| automation.kept_images == records)
        });
        self.attempts.retain(|id, attempts| records.contains_key(id) || !attempts.running.is_empty());
        self.served = requested;

        if !is_recorded
            && let Err(error) =
                control.change_automation(|automation| automation.kept_images.clone_from(&records)).await
        {
            tracing::debug!(%error, "cannot record the copies of images now");
            return false;
        }

        let is_settled = images.values().all(|state| *state == CopyState::Complete);
        self.publish(CopyReport { request: requested.all, images });
        is_settled
    }

    fn publish(&self, report: CopyReport) {
        let board = &self.control.inner.image_copies;
        for (id, state) in &report.images {
            if let CopyState::Short(shortage) = state
                && board.report.borrow().images.get(id) != Some(state)
            {
                tracing::info!("{shortage}");
            }
        }
        board.report.send_replace(report);
    }

    fn replenish(
        &mut self,
        tables: &Tables,
        catalog: &ImageCatalog,
        id: &str,
        record: &KeptImage,
        attempts: &mut Attempts,
    ) -> CopyState {
        let wanted = plan::wanted_copies(tables);
        let copies = plan::count_reliable(tables, &record.nodes);
        if copies >= wanted {
            return CopyState::Complete;
        }

        let name = record.names.first().map_or(id, String::as_str);
        let short = |cause| CopyState::Short(CopyShortage { name: name.to_owned(), copies, wanted, cause });
        let sources = catalog.sources(tables, id);
        if sources.is_empty() {
            return short(ShortageCause::NoSource);
        }

        let mut cause = ShortageCause::NoNode;
        for node in plan::candidates(tables, catalog, id, name).iter().filter_map(|node| tables.nodes().get(node)) {
            let is_enough = copies + attempts.running.difference(&record.nodes).count() >= wanted;
            if is_enough || self.transfers.len() >= MAX_TRANSFERS && !catalog.has(&node.id, id) {
                return CopyState::Copying;
            }

            if let Some(setback) = attempts.setbacks.get(&node.id).filter(|setback| setback.until > Instant::now()) {
                cause = setback.cause.clone();
            } else if attempts.running.insert(node.id.clone()) {
                tracing::info!(
                    image = name,
                    id,
                    node = node.display_name(),
                    copies,
                    wanted,
                    "keeping an image on a node"
                );
                self.start(node.clone(), KeepImage { id: id.to_owned(), sources: sources.clone() });
            }
        }
        if attempts.running.is_empty() { short(cause) } else { CopyState::Copying }
    }

    fn start(&mut self, node: Arc<Node>, request: KeepImage) {
        let images = &self.control.inner.images;
        let transfer = async move {
            let id = request.id.clone();
            let result = images.keep_on(&node, request).await;
            FinishedCopy { id, node: node.id.clone(), result }
        };
        self.transfers.push(transfer.boxed());
    }

    fn finish(&mut self, FinishedCopy { id, node, result }: FinishedCopy) {
        let attempts = self.attempts.entry(id.clone()).or_default();
        attempts.running.remove(&node);

        match result {
            Ok(()) => {
                attempts.setbacks.remove(&node);
                self.control.inner.catalog.lock().note_kept(&node, &id);
            }
            Err(error) => {
                tracing::warn!(image = id, %error, "cannot copy an image");
                attempts.set_back(&node, ShortageCause::Failed(error.to_string()));
            }
        }
    }
}

impl Drop for ImageKeeper<'_> {
    fn drop(&mut self) {
        self.control.inner.image_copies.report.send_replace(CopyReport::default());
    }
}

/// A user who removes a copy probably needs the room, so other nodes are asked first.
fn note_removals(tables: &Tables, catalog: &ImageCatalog, id: &str, attempts: &mut Attempts) {
    let recorded = kept_image(tables, id).into_iter().flat_map(|kept| &kept.nodes);
    for node in recorded.filter(|node| catalog.has_reported(node) && !catalog.has(node, id)) {
        attempts.set_back(node, ShortageCause::Removed(node_name(tables, node)));
    }
}
