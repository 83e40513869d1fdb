//! Reports this node's volumes to the managers, and queries them about the cluster's volumes and images.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Duration,
};

use futures_util::future::BoxFuture;
use hoist_engine::{ClusterData, Successor, VolumeHolders};
use hoist_proto::{
    label::{SPEC_HASH, TASK_SERVICE},
    spec::{Claim, ContainerSpec, DataKind, FileContent, Mount, ResourcesInUse, TaskState, VolumeSpec},
    wire::{FindBlobRequest, FindSuccessorRequest, FindVolumeRequest, Inventory, ListInUseRequest},
};
use hoist_toolbox::{blocking, json};
use hoist_volume::Volume;

use super::EngineMachine;

/// How long a user's command waits for a manager.
const MANAGER_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A router may have a million routes; the first ones are enough to avoid a site's own ranges.
const MAX_ROUTES: usize = 256;

pub(super) async fn ask<T>(call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, String> {
    match tokio::time::timeout(MANAGER_REQUEST_TIMEOUT, call).await {
        Ok(answer) => answer
            .map(tonic::Response::into_inner)
            .map_err(|status| format!("cannot query the managers: {}", status.code())),
        Err(_) => Err("no manager of the cluster responds".to_owned()),
    }
}

impl EngineMachine {
    pub(super) async fn has_volume_settings(&self) -> bool {
        let store = self.inner.engine.volumes().clone();
        let mut labels = blocking(move || store.list()).await.into_iter().map(|volume| volume.labels);
        labels.any(|labels| labels.keys().any(|label| VolumeSpec::is_setting(label)))
    }

    pub(super) async fn take_inventory(&self) -> Inventory {
        let store = self.inner.engine.volumes().clone();
        let volumes = blocking(move || store.list()).await.into_iter();
        let mut volumes: Vec<_> = volumes.filter(|volume| !volume.anonymous && volume.options.is_empty()).collect();
        volumes.iter_mut().for_each(|volume| volume.labels.retain(|label, _| VolumeSpec::is_setting(label)));
        let settings: BTreeMap<_, _> = volumes
            .iter()
            .filter(|volume| !volume.labels.is_empty())
            .map(|volume| (&volume.name, &volume.labels))
            .collect();
        let routes = self.inner.engine.networks().host_routes().await.unwrap_or_default();
        let routes = routes.iter().filter(|route| !route.is_ipv6()).take(MAX_ROUTES);

        let moved = volumes.iter().filter(|volume| volume.generation > 0);
        let generations: BTreeMap<_, _> = moved.map(|volume| (&volume.name, volume.generation)).collect();

        let mut claimed = BTreeSet::new();
        for claim in self.inner.engine.volumes().claims() {
            let named = claim.all_data().filter(|data| data.kind == DataKind::Volume && !data.is_shared);
            claimed.extend(named.map(|data| data.source.clone()));
        }
        let unclaimed = volumes.iter().filter(|volume| !claimed.contains(&volume.name)).cloned().collect();
        let empty_volumes = blocking(move || names_of_empty(unclaimed)).await;

        // A claimed volume is still this node's while its disk is away.
        let names: BTreeSet<String> = volumes.iter().map(|volume| volume.name.clone()).chain(claimed).collect();

        Inventory {
            volume_settings: serde_json::to_vec(&settings).unwrap_or_default(),
            volume_generations: serde_json::to_vec(&generations).unwrap_or_default(),
            volumes: names.into_iter().collect(),
            empty_volumes,
            routes: routes.map(ToString::to_string).collect(),
        }
    }

    /// Queries the managers for the resources that the cluster's services and jobs use.
    pub(super) async fn ask_in_use(&self) -> Result<ResourcesInUse, String> {
        let (mut client, session_id) = self.inner.attachments.session_after_gap().await?;
        let answer = ask(client.list_in_use(ListInUseRequest { session_id })).await?;
        json::from_slice(&answer.in_use).map_err(|error| format!("invalid response from a manager: {error}"))
    }

    async fn ask_holders(&self, name: &str) -> Result<VolumeHolders, String> {
        let (mut client, session_id) = self.inner.attachments.session_after_gap().await?;
        let found = ask(client.find_volume(FindVolumeRequest { session_id, name: name.to_owned() })).await?;
        Ok(VolumeHolders { nodes: found.nodes, lost_with: Some(found.lost_with).filter(|node| !node.is_empty()) })
    }

    fn has_wanted_task(&self, container_name: &str, claimant: &Claim) -> bool {
        let known = self.inner.records.lock_state();
        let mut tasks = known.assigned.tasks.values();
        tasks.any(|task| {
            task.service == claimant.service && task.name == container_name && task.desired <= TaskState::Running
        })
    }

    /// Returns the resources that this node's last assignments use, all volumes of projects, and the images that it keeps.
    fn assigned_in_use(&self) -> ResourcesInUse {
        let images = self.inner.engine.images().kept().keys().map(ToString::to_string).collect();
        let mut in_use = ResourcesInUse { images, ..ResourcesInUse::default() };

        let known = self.inner.records.lock_state();
        for volume in known.assigned.volumes.values() {
            in_use.volumes.extend(
                volume.project.as_ref().map(|project| (volume.spec.name.clone(), format!("project {project}"))),
            );
        }
        for task in known.assigned.tasks.values() {
            let volumes = task.spec.container.mounts.iter().filter_map(Mount::named_volume);
            in_use.volumes.extend(volumes.map(|name| (name.to_owned(), format!("service {}", task.service_name))));
            in_use.images.insert(task.spec.image_key().to_owned());
            in_use.images.extend(task.spec.mount_images.keys().cloned());
        }
        in_use
    }

    /// Returns the other nodes that had a volume according to this node's last assignments.
    fn assigned_holders(&self, name: &str) -> Vec<String> {
        let known = self.inner.records.lock_state();
        let records = known.assigned.volumes.values().filter(|volume| volume.spec.name == name);
        let nodes = records.flat_map(|volume| &volume.nodes).filter(|node| **node != self.inner.node);
        nodes.map(|node| node.short().to_owned()).collect()
    }
}

impl ClusterData for EngineMachine {
    fn file_source(&self, container: &ContainerSpec, index: usize) -> Option<PathBuf> {
        let service = container.labels.get(TASK_SERVICE)?;
        let hash = container.labels.get(SPEC_HASH)?;
        let known = self.inner.records.lock_state();
        let task = known.assigned.tasks.values().find(|task| {
            let has_definition = task.spec_hash.as_str() == hash || task.adopted.is_some();
            task.name == container.name && task.service.as_str() == service && has_definition
        })?;
        // Only projects may name files: the definition of a job can come from a user without root.
        let sources = task.spec.file_sources.as_ref().filter(|_| task.project.is_some())?;
        let FileContent::Stored(id) = &task.spec.container.files.get(index)?.content else { return None };
        sources.paths.get(id).filter(|_| sources.node == self.inner.node).map(PathBuf::from)
    }

    fn volume_holders(&self, volume: &str) -> BoxFuture<'_, Result<VolumeHolders, String>> {
        let name = volume.to_owned();
        Box::pin(async move {
            if self.inner.records.data_path().is_none() {
                return Ok(VolumeHolders::default());
            }
            self.ask_holders(&name).await.or_else(|why| {
                let nodes = self.assigned_holders(&name);
                if nodes.is_empty() { Err(why) } else { Ok(VolumeHolders { nodes, lost_with: None }) }
            })
        })
    }

    fn successor_of<'a>(&'a self, id: &'a str, name: &'a str, claimant: &'a Claim) -> BoxFuture<'a, Option<Successor>> {
        Box::pin(async move {
            if self.has_wanted_task(name, claimant) {
                return None;
            }

            // Without managers, a start by hand may be the only way to get a service back.
            let (mut client, session_id) = self.inner.attachments.session_after_gap().await.ok()?;
            let request = FindSuccessorRequest {
                session_id,
                service_id: claimant.service.to_string(),
                slot: claimant.owner.slot,
                container_id: id.to_owned(),
                container_name: name.to_owned(),
            };
            let answer = ask(client.find_successor(request)).await.ok()?;

            if answer.is_rolled_back { Some(Successor::EarlierRelease) } else { answer.successor.map(Successor::Task) }
        })
    }

    fn drain<'a>(&'a self, id: &'a str, timeout: Option<Duration>) -> BoxFuture<'a, Option<Box<dyn Send>>> {
        Box::pin(async move { Some(Box::new(self.withdraw(id, timeout).await?) as Box<dyn Send>) })
    }

    fn is_on_other_node(&self, image: &str) -> BoxFuture<'_, bool> {
        // An image's id is the digest of its configuration.
        let request = FindBlobRequest { digest: image.to_owned(), only_asks: true, ..FindBlobRequest::default() };
        Box::pin(async move { self.find_blob(request).await.is_some_and(|found| found.source.is_some()) })
    }

    fn in_use(&self) -> BoxFuture<'_, ResourcesInUse> {
        // Pruning has to work without managers too: their disk may be the one that is full.
        Box::pin(async move { self.ask_in_use().await.unwrap_or_else(|_| self.assigned_in_use()) })
    }
}

fn names_of_empty(volumes: Vec<Volume>) -> Vec<String> {
    let has_files =
        |volume: &Volume| std::fs::read_dir(&volume.mountpoint).is_ok_and(|mut files| files.next().is_some());
    volumes.into_iter().filter(|volume| !has_files(volume)).map(|volume| volume.name).collect()
}
