//! Ensures that images, external networks, external volumes and claimed data exist before containers are created or
//! replaced.

use std::{collections::BTreeMap, future::Future, pin::Pin, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{
        ClusterNetwork, ContainerSpec, KeepImage, Mount, NetworkSpec, Node, PlannedMounts, ProjectEvent, PullPolicy,
        RelayError, RelayImage, ResourceKind, TaskImage, TaskStatus, VolumeSpec, VolumeStepError,
    },
};
use tokio::sync::mpsc::Sender;

/// A search that may find nothing.
type Lookup<'a, T> = Pin<Box<dyn Future<Output = Option<T>> + Send + 'a>>;

/// A search that fails if it finds an image that it cannot get. The error is for users.
type ImageSearch<'a> = Pin<Box<dyn Future<Output = Result<Option<String>, String>> + Send + 'a>>;

type Labels = BTreeMap<String, String>;

/// An image that a service needs.
#[derive(Debug, Clone, Copy)]
pub struct RequiredImage<'a> {
    /// The image reference, as the service specifies it.
    pub image: &'a str,
    /// The platform as `os/arch[/variant]`; `None` means the machine's own platform.
    pub platform: Option<&'a str>,
    pub policy: PullPolicy,
    /// The registry credentials, in the format of Docker's `X-Registry-Auth` header.
    pub credentials: Option<&'a str>,
}

/// The image that a name refers to on one manager.
#[derive(Debug, Clone)]
pub struct NamedImage {
    pub id: String,
    /// How long ago it was last given a name, if that is known.
    pub age: Option<Duration>,
}

/// A directory of an image, from which a volume gets its first files.
#[derive(Debug, Clone, Copy)]
pub struct VolumeSource<'a> {
    pub image: &'a str,
    pub path: &'a str,
}

/// A container on this machine, no matter which tool has created it.
#[derive(Debug, Clone)]
pub struct FoundContainer {
    pub id: String,
    pub name: String,
    /// Without the contents of secrets.
    pub spec: ContainerSpec,
    /// What a task with this container would report.
    pub status: TaskStatus,
}

impl FoundContainer {
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.spec.labels.get(key).map(String::as_str)
    }
}

/// Finds and fetches images on the machine that the project is brought up from.
pub trait ImageSource: Send + Sync + 'static {
    /// Ensures that the image is on this machine, according to the pull policy, and returns its id.
    ///
    /// Progress goes to `events` as [`ProjectEvent::Pull`]. The error is for users.
    fn ensure<'a>(
        &'a self,
        wanted: RequiredImage<'a>,
        events: &'a Sender<ProjectEvent>,
    ) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send + 'a>>;

    /// Returns the id of an image that is on this machine; `None` when it is not.
    fn find<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>>;

    /// Returns the TCP ports that an image on this machine exposes.
    fn exposed_ports<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Vec<u16>> + Send + 'a>> {
        let _ = image;
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Returns the id of an image that was built: by the manager `at`, if one is given, and otherwise by this or any
    /// other manager. If `at` has one that cannot be copied, no other image takes its place.
    fn find_built<'a>(&'a self, image: &'a str, at: Option<&'a NodeId>) -> ImageSearch<'a> {
        let _ = at;
        Box::pin(async move { Ok(self.find(image).await) })
    }

    /// Returns the image that a name refers to in the cluster, and a node that has it: `at` if it knows the image,
    /// otherwise another node.
    fn said<'a>(
        &'a self,
        image: &'a str,
        at: Option<&'a NodeId>,
    ) -> Pin<Box<dyn Future<Output = Option<TaskImage>> + Send + 'a>> {
        let _ = (image, at);
        Box::pin(std::future::ready(None))
    }

    /// Makes a node keep an image for the cluster, and returns when it is on that node's disk.
    fn keep_on<'a>(
        &'a self,
        node: &'a Node,
        request: KeepImage,
    ) -> Pin<Box<dyn Future<Output = Result<(), VolumeStepError>> + Send + 'a>> {
        let why = format!("it has no store for image {}", request.id);
        Box::pin(std::future::ready(Err(VolumeStepError::Refused { node: node.display_name().to_owned(), why })))
    }

    /// Makes a manager pull an image for another node, and returns its id.
    fn relay_on<'a>(
        &'a self,
        manager: &'a Node,
        request: RelayImage,
    ) -> Pin<Box<dyn Future<Output = Result<String, RelayError>> + Send + 'a>> {
        let _ = manager;
        Box::pin(std::future::ready(Err(RelayError::Unavailable(format!(
            "it has no store for image {}",
            request.image
        )))))
    }

    /// Checks that this machine accepts a container's settings. The error is for users.
    fn check_settings(&self, container: &ContainerSpec) -> Result<(), String> {
        let _ = container;
        Ok(())
    }

    /// Returns warnings about the settings that a container would ignore here, once the `planned` networks exist.
    fn ignored_settings<'a>(
        &'a self,
        container: ContainerSpec,
        planned: &'a [NetworkSpec],
    ) -> Pin<Box<dyn Future<Output = Vec<String>> + Send + 'a>> {
        let _ = (container, planned);
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Returns warnings about the settings that a network would ignore.
    fn ignored_network_settings(&self, network: &NetworkSpec) -> Vec<String> {
        let _ = network;
        Vec::new()
    }

    /// Describes another project's container on this node that writes to one of these mounts under the path that it had
    /// before a rename.
    fn find_moved_writer<'a>(
        &'a self,
        project: &'a str,
        mounts: &'a [Mount],
    ) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>> {
        let _ = (project, mounts);
        Box::pin(std::future::ready(None))
    }

    /// On a single machine, gives up those paths among the mounts of an `up` that a user has deleted. Returns the notices.
    fn accept_deleted_paths<'a>(
        &'a self,
        project: &'a str,
        mounts: Vec<Mount>,
    ) -> Pin<Box<dyn Future<Output = Vec<ProjectEvent>> + Send + 'a>> {
        let _ = (project, mounts);
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Asks a node whether these containers would find their data. Returns what is missing, for users.
    fn find_missing_data<'a>(
        &'a self,
        node: &'a NodeId,
        containers: Vec<PlannedMounts>,
    ) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>> {
        let _ = (node, containers);
        Box::pin(std::future::ready(None))
    }

    /// Returns how long ago an image on this machine was last given a name.
    fn age<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Option<Duration>> + Send + 'a>> {
        let _ = image;
        Box::pin(std::future::ready(None))
    }

    /// Returns the image that [`Self::find_built`] would find, without copying it.
    fn look_up_name<'a>(&'a self, image: &'a str, at: Option<&'a NodeId>) -> Lookup<'a, NamedImage> {
        let _ = (image, at);
        Box::pin(std::future::ready(None))
    }

    /// Returns the containers on this machine that have a project's label; `None` when they are not known.
    fn containers<'a>(
        &'a self,
        project: &'a str,
    ) -> Pin<Box<dyn Future<Output = Option<Vec<FoundContainer>>> + Send + 'a>> {
        let _ = project;
        Box::pin(std::future::ready(None))
    }

    /// Whether this machine has a network, a volume or a container of that name; `None` when that is not known.
    fn has<'a>(&'a self, kind: ResourceKind, name: &'a str) -> Pin<Box<dyn Future<Output = Option<bool>> + Send + 'a>> {
        let _ = (kind, name);
        Box::pin(std::future::ready(None))
    }

    /// Returns the labels of a volume or a network that this machine has, or else of a volume on that node.
    fn labels_of<'a>(&'a self, kind: ResourceKind, name: &'a str, holder: Option<&'a Node>) -> Lookup<'a, Labels> {
        let _ = (kind, name, holder);
        Box::pin(std::future::ready(None))
    }

    /// Returns the labels of an image on this machine, and whether it has come from a registry.
    fn image_labels<'a>(&'a self, image: &'a str) -> Lookup<'a, (Labels, bool)> {
        let _ = image;
        Box::pin(std::future::ready(None))
    }

    /// Returns the definition of a volume that this machine has.
    fn volume(&self, name: &str) -> Option<VolumeSpec> {
        let _ = name;
        None
    }

    /// Checks that this machine could use a new volume of this definition. The error is for users.
    fn check_volume(&self, volume: VolumeSpec) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> {
        let _ = volume;
        Box::pin(std::future::ready(Ok(())))
    }

    /// Creates a volume unless it exists, and fills it from the first of the `sources` that has files. The error is for users.
    fn create_volume<'a>(
        &'a self,
        volume: &'a VolumeSpec,
        sources: &'a [VolumeSource<'a>],
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
        let _ = (volume, sources);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Creates a network on a machine that is in no cluster. The error is for users.
    fn create_network<'a>(
        &'a self,
        network: &'a ClusterNetwork,
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
        let _ = network;
        Box::pin(std::future::ready(Ok(())))
    }

    /// Checks that this machine could create a network once those with the `replaced` names are gone. The error is for users.
    fn check_network<'a>(
        &'a self,
        network: &'a ClusterNetwork,
        replaced: Vec<String>,
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>> {
        let _ = (network, replaced);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the user databases of the nodes, if there are real ones.
    fn users(&self) -> Option<std::sync::Arc<dyn crate::users::UserDirectory>> {
        None
    }

    /// Removes an image by name, if nothing uses it (`down --rmi`); returns whether it was removed.
    fn remove<'a>(&'a self, image: &'a str) -> Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>>;
}

/// Leaves all fetching to the agents.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoImages;

impl ImageSource for NoImages {
    fn ensure<'a>(
        &'a self,
        wanted: RequiredImage<'a>,
        _: &'a Sender<ProjectEvent>,
    ) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send + 'a>> {
        Box::pin(std::future::ready(Ok(wanted.image.to_owned())))
    }

    fn find<'a>(&'a self, _: &'a str) -> Pin<Box<dyn Future<Output = Option<String>> + Send + 'a>> {
        Box::pin(std::future::ready(None))
    }

    fn remove<'a>(&'a self, _: &'a str) -> Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>> {
        Box::pin(std::future::ready(Ok(false)))
    }
}
