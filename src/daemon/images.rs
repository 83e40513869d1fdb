//! This machine's images, for the control plane.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hoist_engine::{ContainerListOptions, Engine};
use hoist_image::{ImageRemoveOptions, LayerPhase, PullEvent, PullNames, PullOptions, PullPolicy, Reference};
use hoist_manager::control::{FoundContainer, ImageSource, NamedImage, RequiredImage, UserDirectory, VolumeSource};
use hoist_proto::{
    id::NodeId,
    label::PROJECT,
    spec::{
        ClusterNetwork, ContainerSpec, KeepImage, Mount, NetworkSpec, Node, NodeState, PlannedMounts, ProjectEvent,
        RegistryAuth, RelayError, RelayImage, ResourceKind, TaskImage, VolumeSpec, VolumeStepError,
    },
};
use hoist_toolbox::{blocking, chain};
use hoist_volume::VolumeStore;
use tokio::sync::mpsc::Sender;

use hoist_api::{ApiState, auth, error::ApiError, stream::progress::ProgressQueue};
use hoist_cluster::Member;

const STARTING: &str = "the leader is still starting";

/// Pulls images for the control plane, and removes them for `down --rmi`.
pub struct LocalImages {
    pub engine: Engine,
    /// Set once the daemon has joined its cluster.
    pub member: Arc<OnceLock<Member>>,
    /// Set before the daemon takes requests.
    pub api: Arc<OnceLock<ApiState>>,
}

/// Returns the other managers that are up, or only the given one.
fn managers_to_ask(member: &Member, only: Option<&NodeId>) -> Vec<Node> {
    let mut managers = member.other_managers();
    managers.retain(|node| only.map_or(node.status.state != NodeState::Down, |only| node.id == *only));
    managers
}

impl LocalImages {
    async fn look_up_on_managers(&self, name: &str, only: Option<&NodeId>) -> Option<NamedImage> {
        let member = self.member.get()?;
        for node in managers_to_ask(member, only) {
            if let Ok(Some(found)) = member.find_image(&node, name).await {
                return Some(NamedImage { id: found.id, age: found.age });
            }
        }
        None
    }

    /// Fetches an image from a manager that has it: images that were built there are not in any registry.
    async fn pull_from_managers(&self, name: &str) -> Option<String> {
        for node in managers_to_ask(self.member.get()?, None) {
            match self.pull_from_manager(name, &node).await {
                Ok(Some(id)) => return Some(id),
                Ok(None) => {}
                Err(why) => tracing::warn!(node = %node.id, "{why}"),
            }
        }
        None
    }

    /// Fetches the image that a manager has under this name, if it has one. The error is for users.
    async fn pull_from_manager(&self, name: &str, node: &Node) -> Result<Option<String>, String> {
        let Some(member) = self.member.get() else { return Ok(None) };
        let Ok(reference) = Reference::parse(name) else { return Ok(None) };
        let found = member.find_image(node, name).await.map_err(|error| {
            format!("the leader cannot ask manager {} for its image {name}: {error}; try again", node.display_name())
        })?;
        let Some(found) = found else { return Ok(None) };

        let failure = |why: String| {
            format!(
                "cannot copy image {name} from manager {} to the leader: {why}; \
                 check that the leader has room for it, and try again",
                node.display_name()
            )
        };
        let id = found.id.parse().map_err(|_| failure(format!("{} is not an image's id", found.id)))?;
        let options =
            PullOptions { policy: PullPolicy::Never, id: Some(id), peers: vec![found.peer], ..PullOptions::default() };

        match self.engine.images().pull(&reference.with_default_tag(), options, Arc::new(())).await {
            Ok(image) if image.id.to_string() == found.id => Ok(Some(found.id)),
            Ok(image) => Err(failure(format!("the copy is {}, and not {}", image.id, found.id))),
            Err(error) => Err(failure(chain(&error))),
        }
    }

    /// Copies the image with this id from other nodes, and gives it the name.
    async fn copy(&self, name: &str, id: &str, sources: &[(NodeId, String)], names: PullNames) -> Option<String> {
        let member = self.member.get()?;
        let peers = sources.iter().filter_map(|(node, address)| member.image_peer(node, address)).collect();
        let options = PullOptions {
            policy: PullPolicy::Never,
            id: Some(id.parse().ok()?),
            peers,
            names,
            ..PullOptions::default()
        };

        let image = self.engine.images().pull(&Reference::parse(name).ok()?, options, Arc::new(())).await.ok()?;
        Some(image.id.to_string())
    }

    /// Lets another manager pull an image from a registry that this one cannot reach.
    async fn pull_through_manager(&self, wanted: RequiredImage<'_>) -> Option<String> {
        let member = self.member.get()?;
        let request = RelayImage {
            image: wanted.image.to_owned(),
            platform: Some(wanted.platform.map_or_else(|| hoist_image::Platform::host().to_string(), str::to_owned)),
            auth: wanted.credentials.map(|header| RegistryAuth(header.to_owned())),
            has_fallback: true,
        };

        let relayed = member.control()?.relay_image(&member.node()?, &request).await.ok()?;
        let (image, address) = hoist_api::with_address(self.api.get()?, relayed);
        self.copy(wanted.image, &image.id, &[(image.node, address)], PullNames::TagAndDigest).await
    }

    /// Gets an image from its registry or from the cluster, and returns its id.
    async fn fetch(&self, wanted: RequiredImage<'_>, events: &Sender<ProjectEvent>) -> Result<String, ApiError> {
        let name = wanted.image;
        let platform = wanted
            .platform
            .map(str::parse)
            .transpose()
            .map_err(|err| ApiError::bad_request(format!("{name}: {err}")))?;
        let is_missing = self.engine.images().get_for(name, platform.as_ref()).await.is_err();
        let control =
            self.member.get().and_then(Member::control).filter(|_| is_missing && wanted.policy != PullPolicy::Always);
        let in_use = control.and_then(|control| control.image_in_use(name));

        if let Some(kept) = in_use.as_ref().filter(|image| image.is_cluster_only) {
            // A user may have loaded a newer image of this name on a manager.
            if let Some(id) = self.pull_from_managers(name).await {
                return Ok(id);
            }
            let copied = self.copy(name, &kept.id, &kept.sources, PullNames::Tag).await;
            return copied
                .ok_or_else(|| ApiError::unavailable(format!("cannot copy image {name} from the nodes that have it")));
        }

        let auth = wanted.credentials.map(auth::decode).transpose()?.flatten();
        let options = PullOptions {
            platform,
            auth,
            policy: wanted.policy,
            has_fallback: in_use.is_some(),
            ..PullOptions::default()
        };
        let error = match self.pull(name, options, events).await {
            Ok(id) => return Ok(id),
            Err(error) => error,
        };

        if let Some(image) = in_use.filter(|_| error.is_registry_unavailable())
            && let Some(id) = self.copy(name, &image.id, &image.sources, PullNames::TagAndDigest).await
        {
            return Ok(id);
        }
        if let Some(id) = self.pull_from_managers(name).await {
            return Ok(id);
        }
        if error.is_connection_failure()
            && let Some(id) = self.pull_through_manager(wanted).await
        {
            return Ok(id);
        }
        Err(error.into())
    }

    async fn pull(
        &self,
        name: &str,
        options: PullOptions,
        events: &Sender<ProjectEvent>,
    ) -> Result<String, hoist_image::Error> {
        let reference = Reference::parse(name)?.with_default_tag();
        let board = Arc::new(ProgressQueue::default());
        let mut pulling = Box::pin(self.engine.images().pull(&reference, options, board.clone()));
        loop {
            tokio::select! {
                biased;
                result = &mut pulling => return Ok(result?.id.to_string()),
                news = board.wait_for_events() => for event in news {
                    // The pull continues even if nobody reads its progress any more.
                    let _ = events.send(told(name, event)).await;
                },
            }
        }
    }
}

fn told(image: &str, event: PullEvent) -> ProjectEvent {
    match event {
        PullEvent::Status { message, .. } => {
            ProjectEvent::Pull { image: image.to_owned(), layer: None, phase: message, current: 0, total: None }
        }
        PullEvent::Layer { id, phase, current, total } => ProjectEvent::Pull {
            image: image.to_owned(),
            layer: Some(id),
            phase: phase.to_string(),
            current: if matches!(phase, LayerPhase::Downloading | LayerPhase::Extracting) { current } else { 0 },
            total: Some(total).filter(|total| *total > 0),
        },
    }
}

impl ImageSource for LocalImages {
    fn ensure<'a>(
        &'a self,
        wanted: RequiredImage<'a>,
        events: &'a Sender<ProjectEvent>,
    ) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send + 'a>> {
        Box::pin(async move { self.fetch(wanted, events).await.map_err(|error| error.message) })
    }

    fn users(&self) -> Option<Arc<dyn UserDirectory>> {
        Some(Arc::new(super::users::NodeUsers { api: self.api.clone() }))
    }

    fn keep_on<'a>(
        &'a self,
        node: &'a Node,
        request: KeepImage,
    ) -> Pin<Box<dyn Future<Output = Result<(), VolumeStepError>> + Send + 'a>> {
        Box::pin(async move {
            let starting =
                || VolumeStepError::NoAnswer { node: node.display_name().to_owned(), why: STARTING.to_owned() };
            hoist_api::keep_on(self.api.get().ok_or_else(starting)?, node, request).await
        })
    }

    fn relay_on<'a>(
        &'a self,
        manager: &'a Node,
        request: RelayImage,
    ) -> Pin<Box<dyn Future<Output = Result<String, RelayError>> + Send + 'a>> {
        Box::pin(async move {
            let api = self.api.get().ok_or_else(|| RelayError::Unavailable(STARTING.to_owned()))?;
            hoist_api::relay_on(api, manager, request).await
        })
    }

    fn find<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>> {
        Box::pin(async move { self.engine.images().get(image).await.ok().map(|image| image.id.to_string()) })
    }

    fn exposed_ports<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Vec<u16>> + Send + 'a>> {
        Box::pin(async move {
            let ports = self
                .engine
                .images()
                .get(image)
                .await
                .map(|image| image.config.config.exposed_ports)
                .unwrap_or_default();
            ports.iter().filter_map(|port| port.trim_end_matches("/tcp").parse().ok()).collect()
        })
    }

    fn find_built<'a>(
        &'a self,
        image: &'a str,
        at: Option<&'a NodeId>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<String>, String>> + Send + 'a>> {
        Box::pin(async move {
            // An image that was just built on that node is preferred to an older one from here.
            let asked = self.member.get().zip(at).and_then(|(member, at)| managers_to_ask(member, Some(at)).pop());
            if let Some(node) = asked
                && let Some(id) = self.pull_from_manager(image, &node).await?
            {
                return Ok(Some(id));
            }

            match self.find(image).await {
                Some(id) => Ok(Some(id)),
                None => Ok(self.pull_from_managers(image).await),
            }
        })
    }

    fn said<'a>(
        &'a self,
        image: &'a str,
        at: Option<&'a NodeId>,
    ) -> Pin<Box<dyn Future<Output = Option<TaskImage>> + Send + 'a>> {
        Box::pin(async move { self.member.get()?.resolve_task_image(image, at).await })
    }

    fn check_settings(&self, container: &ContainerSpec) -> Result<(), String> {
        // The agent fills in templates.
        let is_template = |text: &String| text.contains("{{");
        let mut container = container.clone();
        container.hostname.take_if(|name| is_template(name));
        container.mounts.retain(|mount| !mount.source.iter().chain([&mount.target]).any(is_template));
        self.engine.check_settings(container).map_err(|error| error.message())
    }

    fn ignored_settings<'a>(
        &'a self,
        container: ContainerSpec,
        planned: &'a [NetworkSpec],
    ) -> Pin<Box<dyn Future<Output = Vec<String>> + Send + 'a>> {
        Box::pin(self.engine.ignored_settings(container, planned))
    }

    fn ignored_network_settings(&self, network: &NetworkSpec) -> Vec<String> {
        hoist_network::ignored_network_settings(network)
    }

    fn accept_deleted_paths<'a>(
        &'a self,
        project: &'a str,
        mounts: Vec<Mount>,
    ) -> Pin<Box<dyn Future<Output = Vec<ProjectEvent>> + Send + 'a>> {
        Box::pin(async move {
            let Some(api) = self.api.get() else { return Vec::new() };
            hoist_api::accept_deleted_paths(api, project, mounts).await
        })
    }

    fn find_moved_writer<'a>(
        &'a self,
        project: &'a str,
        mounts: &'a [Mount],
    ) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>> {
        Box::pin(async move { hoist_api::find_moved_writer(self.api.get()?, project, mounts).await })
    }

    fn find_missing_data<'a>(
        &'a self,
        node: &'a NodeId,
        containers: Vec<PlannedMounts>,
    ) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>> {
        Box::pin(async move { hoist_api::find_missing_data(self.api.get()?, node, containers).await })
    }

    fn age<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Option<Duration>> + Send + 'a>> {
        Box::pin(async move { self.engine.images().get(image).await.ok()?.time_since_tagged() })
    }

    fn look_up_name<'a>(
        &'a self,
        image: &'a str,
        at: Option<&'a NodeId>,
    ) -> Pin<Box<dyn Future<Output = Option<NamedImage>> + Send + 'a>> {
        Box::pin(async move {
            if at.is_some()
                && let Some(there) = self.look_up_on_managers(image, at).await
            {
                return Some(there);
            }

            match self.engine.images().get(image).await {
                Ok(here) => Some(NamedImage { id: here.id.to_string(), age: here.time_since_tagged() }),
                Err(_) => self.look_up_on_managers(image, None).await,
            }
        })
    }

    fn containers<'a>(
        &'a self,
        project: &'a str,
    ) -> Pin<Box<dyn Future<Output = Option<Vec<FoundContainer>>> + Send + 'a>> {
        Box::pin(async move {
            let options = ContainerListOptions { all: true, labels: vec![format!("{PROJECT}={project}")] };
            let found = self.engine.list(options).await.ok()?.into_iter().map(|container| FoundContainer {
                status: hoist_cluster::status_of_container(&container),
                id: container.id.to_string(),
                name: container.name,
                spec: container.spec,
            });
            Some(found.collect())
        })
    }

    fn labels_of<'a>(
        &'a self,
        kind: ResourceKind,
        name: &'a str,
        holder: Option<&'a Node>,
    ) -> Pin<Box<dyn Future<Output = Option<BTreeMap<String, String>>> + Send + 'a>> {
        Box::pin(async move {
            match (kind, holder) {
                (ResourceKind::Network, _) => {
                    self.engine.networks().inspect(name).await.ok().map(|network| network.spec.labels)
                }
                (_, Some(node)) => hoist_api::volume_labels_on(self.api.get()?, node, name).await,
                (_, None) => self.volume(name).map(|volume| volume.labels),
            }
        })
    }

    fn image_labels<'a>(
        &'a self,
        image: &'a str,
    ) -> Pin<Box<dyn Future<Output = Option<(BTreeMap<String, String>, bool)>> + Send + 'a>> {
        Box::pin(async move {
            let image = self.engine.images().get(image).await.ok()?;
            Some((image.config.config.labels, !image.repo_digests.is_empty()))
        })
    }

    fn volume(&self, name: &str) -> Option<VolumeSpec> {
        let volume = self.engine.volumes().inspect(name).ok()?;
        Some(VolumeSpec {
            name: volume.name,
            driver: volume.driver,
            driver_options: volume.options,
            labels: volume.labels,
        })
    }

    fn check_volume(&self, volume: VolumeSpec) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> {
        Box::pin(blocking(move || VolumeStore::check_definition(&volume).map_err(|error| chain(&error))))
    }

    fn create_volume<'a>(
        &'a self,
        volume: &'a VolumeSpec,
        sources: &'a [VolumeSource<'a>],
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
        Box::pin(async move {
            let volumes = self.engine.volumes().clone();
            let spec = volume.clone();
            let created = blocking(move || volumes.ensure(spec)).await.map_err(|error| chain(&error))?;

            // One with options is only mounted while a container runs.
            for source in sources.iter().filter(|_| created.options.is_empty()) {
                let filled = self.engine.fill_volume_from_image(&volume.name, source.image, source.path).await;
                filled.map_err(|error| error.message())?;
            }
            Ok(())
        })
    }

    fn create_network<'a>(
        &'a self,
        network: &'a ClusterNetwork,
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
        Box::pin(async move {
            let spec = hoist_cluster::standalone_network_spec(network);
            self.engine.networks().create(spec).await.map(drop).map_err(|error| chain(&error))
        })
    }

    fn check_network<'a>(
        &'a self,
        network: &'a ClusterNetwork,
        replaced: Vec<String>,
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
        Box::pin(async move {
            let spec = hoist_cluster::standalone_network_spec(network);
            self.engine.networks().check_replacement(spec, replaced).await.map_err(|error| chain(&error))
        })
    }

    fn has<'a>(&'a self, kind: ResourceKind, name: &'a str) -> Pin<Box<dyn Future<Output = Option<bool>> + Send + 'a>> {
        Box::pin(async move {
            match kind {
                ResourceKind::Network => Some(self.engine.networks().inspect(name).await.is_ok()),
                ResourceKind::Container => Some(self.engine.inspect(name).await.is_ok_and(|found| found.name == name)),
                ResourceKind::Volume => {
                    let (volumes, name) = (self.engine.volumes().clone(), name.to_owned());
                    tokio::task::spawn_blocking(move || volumes.inspect(&name).is_ok()).await.ok()
                }
                _ => None,
            }
        })
    }

    fn remove<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>> {
        Box::pin(async move {
            let used_by = self.engine.images_in_use();
            let options = ImageRemoveOptions { used_by, ..ImageRemoveOptions::default() };
            match self.engine.images().remove(image, options).await {
                Ok(removed) => Ok(!removed.is_empty()),
                Err(hoist_image::Error::NotFound(_) | hoist_image::Error::InUse(_)) => Ok(false),
                Err(err) => Err(ApiError::from(err).message),
            }
        })
    }
}
