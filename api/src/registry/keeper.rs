//! The leader's loop that restores the copies of pushed images, and collects the blobs that nothing refers to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use hoist_image::Digest;
use hoist_manager::control::ControlApi;
use hoist_proto::{
    id::NodeId,
    spec::{Cluster, Node, PushedManifest},
};
use hoist_store::{CommitWatch, RecordEvent, Tables, WatchWakeup};
use hoist_timeline::{Entry, EntryKind, Severity};
use hoist_toolbox::chain;

use super::{
    copies::{self, Copying, is_reachable, is_reliable},
    node::ShelfRequest,
    shelf::{BlobPlace, Survey},
};
use crate::{ApiState, error::ApiError, hoist::node_call::call_node};

/// How often expired uploads and pins are looked for.
const ROUND_INTERVAL: Duration = Duration::from_mins(5);
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Lets a series of removals become one round.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Runs while this node leads.
#[hoist_toolbox::boxed]
pub async fn keep_blobs(state: &ApiState, control: &ControlApi) {
    let is_used =
        |tables: &Tables| tables.access_rules().is_some_and(|rules| rules.registry) || !tables.manifests().is_empty();
    control.store().wait_for(|tables| is_used(tables).then_some(())).await;

    let mut was_failing = false;
    loop {
        let ((), mut watch) = control.store().watch(|_| ());
        let failure = Round::begin(state, control).await.run().await.err();
        if let Some(error) = failure.as_ref().filter(|_| !was_failing) {
            let entry =
                Entry::new(state.now(), EntryKind::Problem, "the registry", "cannot restore the copies of an image");
            entry.with_severity(Severity::Warning).because(&error.message).record();
        }
        was_failing = failure.is_some();

        let _ =
            tokio::time::timeout(if was_failing { RETRY_DELAY } else { ROUND_INTERVAL }, next_reason(&mut watch)).await;
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

async fn next_reason(watch: &mut CommitWatch) {
    let standing = |node: &Arc<Node>| (is_reachable(node), is_reliable(node));
    let copies = |cluster: &Arc<Cluster>| cluster.spec.image_copies;
    let is_reason = |event: &RecordEvent| {
        event.of::<PushedManifest>().is_some_and(|(_, after)| after.is_none())
            || event.of::<Node>().is_some_and(|(before, after)| before.map(standing) != after.map(standing))
            || event.of::<Cluster>().is_some_and(|(before, after)| before.map(copies) != after.map(copies))
    };

    loop {
        match watch.next().await {
            WatchWakeup::Commits(commits) if !commits.iter().flat_map(|commit| &commit.events).any(is_reason) => {}
            WatchWakeup::Commits(_) | WatchWakeup::Resync => return,
            // The term ends with the store.
            WatchWakeup::Closed => std::future::pending().await,
        }
    }
}

fn digests(manifest: &PushedManifest) -> impl Iterator<Item = (Digest, u64)> {
    manifest.blobs.iter().filter_map(|(digest, size)| Some((digest.parse().ok()?, *size)))
}

struct Round<'a> {
    state: &'a ApiState,
    control: &'a ControlApi,
    /// From before the surveys, so that their nodes must have had the blobs by then.
    manifests: Vec<Arc<PushedManifest>>,
    surveys: Vec<(Node, Survey)>,
}

impl<'a> Round<'a> {
    async fn begin(state: &'a ApiState, control: &'a ControlApi) -> Self {
        let manifests = control.store().view(|tables| tables.manifests().iter().cloned().collect());
        let survey = async |node: Node| {
            let answer = call_node(state, &node, ShelfRequest::Survey).await;
            Some((
                node,
                answer
                    .inspect_err(|error| tracing::info!(error = chain(error), "cannot list a node's blobs"))
                    .ok()?
                    .survey,
            ))
        };

        let surveys = join_all(control.nodes().into_iter().filter(is_reachable).map(survey)).await;
        Self { state, control, manifests, surveys: surveys.into_iter().flatten().collect() }
    }

    async fn run(self) -> Result<(), ApiError> {
        self.note_losses().await?;

        let mut outcome = Ok(());
        for id in self.manifests.iter().map(|manifest| &manifest.id) {
            let lacking = self
                .control
                .store()
                .view(|tables| tables.manifests().get(id).filter(|now| self.lacks_copies(tables, now)).cloned());
            if let Some(manifest) = lacking {
                outcome = self.restore(&manifest).await.and(outcome);
            }
        }

        self.collect().await;
        outcome
    }

    fn lacks_copies(&self, tables: &Tables, manifest: &PushedManifest) -> bool {
        let reliable = || tables.nodes().iter().filter(|node| is_reliable(node));
        let wanted = tables
            .cluster()
            .and_then(|cluster| cluster.spec.image_copies)
            .unwrap_or(hoist_proto::spec::DEFAULT_IMAGE_COPIES);
        reliable().filter(|node| manifest.nodes.contains(&node.id)).count()
            < reliable().count().min(wanted as usize).max(1)
    }

    /// Strikes the nodes that lack a blob from its manifest, as after the loss of a disk.
    async fn note_losses(&self) -> Result<(), ApiError> {
        let mut losses = Vec::new();
        for manifest in &self.manifests {
            let recorded = self.surveys.iter().filter(|(node, _)| manifest.nodes.contains(&node.id));
            for (node, _) in
                recorded.filter(|(_, survey)| digests(manifest).any(|(digest, _)| !survey.blobs.contains(&digest)))
            {
                tracing::warn!(
                    node = node.display_name(),
                    manifest.repository,
                    manifest.digest,
                    "a node has lost a pushed image"
                );
                losses.push((manifest.id.clone(), node.id.clone(), false));
            }
        }
        Ok(self.control.note_manifest_copies(&losses).await?)
    }

    async fn restore(&self, manifest: &PushedManifest) -> Result<(), ApiError> {
        let place = |(digest, size): (Digest, u64)| {
            let holders = self.surveys.iter().filter(|(_, survey)| survey.blobs.contains(&digest));
            let nodes = holders.map(|(node, _)| node.id.clone()).collect();
            (digest, BlobPlace { size, nodes })
        };
        let mut copying = Copying::new(self.state, self.control, digests(manifest).map(place).collect());

        let restored = async {
            let gains: Vec<_> =
                copying.run().await?.into_iter().map(|node| (manifest.id.clone(), node, true)).collect();
            tracing::info!(
                manifest.repository,
                manifest.digest,
                copies = gains.len(),
                "restored the copies of a pushed image"
            );
            Ok::<_, ApiError>(self.control.note_manifest_copies(&gains).await?)
        };
        let restored = restored.await;

        copying.release();
        restored.map_err(|error| ApiError::unavailable(format!("{}@{}: {error}", manifest.repository, manifest.digest)))
    }

    /// Returns the blobs that each node has to keep, and those that any node has to.
    fn needed(&self, tables: &Tables) -> (BTreeMap<NodeId, BTreeSet<Digest>>, BTreeSet<Digest>) {
        let mut by_node: BTreeMap<NodeId, BTreeSet<Digest>> = BTreeMap::new();
        let mut anywhere = BTreeSet::new();

        for manifest in tables.manifests().iter() {
            let blobs = || digests(manifest).map(|(digest, _)| digest);
            manifest.nodes.iter().for_each(|node| by_node.entry(node.clone()).or_default().extend(blobs()));
            if self.lacks_copies(tables, manifest) {
                anywhere.extend(blobs());
            }
        }
        (by_node, anywhere)
    }

    async fn collect(&self) {
        // A leader that has been replaced does not know the latest manifests.
        if !self.state.member.caught_up().await {
            return;
        }
        let (by_node, mut anywhere) = self.control.store().view(|tables| self.needed(tables));

        // A manager pins what its clients have found, wherever that is.
        anywhere.extend(self.state.registry.pinned());
        let managers = copies::other_managers(self.state, self.control);
        for answer in join_all(managers.iter().map(|node| call_node(self.state, node, ShelfRequest::Pinned))).await {
            anywhere.extend(answer.map(|answer| answer.digests).unwrap_or_default());
        }

        for (node, survey) in &self.surveys {
            let is_needed = |digest: &&Digest| {
                anywhere.contains(digest) || by_node.get(&node.id).is_some_and(|own| own.contains(digest))
            };
            let digests: Vec<Digest> = survey.blobs.iter().filter(|digest| !is_needed(digest)).cloned().collect();
            if digests.is_empty() {
                continue;
            }

            match call_node(self.state, node, ShelfRequest::Remove { survey: survey.number, digests }).await {
                Ok(answer) => tracing::info!(
                    node = node.display_name(),
                    bytes = answer.freed_bytes,
                    "collected blobs of the registry"
                ),
                Err(error) => tracing::warn!(error = chain(&error), "cannot collect blobs of the registry"),
            }
        }
    }
}
