//! Chooses where each image of a task comes from.
//!
//! An image that no registry has only comes from other nodes, and so does one in the cluster's own registry. Any other
//! comes from the first of these that works:
//!
//! 1. a node that has exactly the image of the task's definition;
//! 2. the registry;
//! 3. a node that has the image which the other tasks of the release have run;
//! 4. a manager that can reach the registry;
//! 5. a node that has pulled the same name.

use std::sync::Arc;

use hoist_image::{Error, Image, ImageId, Platform, PullNames, PullOptions, PullPolicy, Reference, TransferProgress};
use hoist_proto::{
    spec::{Mount, RegistryAuth, RelayError, SentFiles, Task, private_image_owner},
    wire::{FindImageRequest, FindImageResponse, ManagerAddress, RelayImageRequest},
};
use hoist_toolbox::chain;

use super::EngineMachine;

/// Why a task cannot get an image.
#[derive(Debug, thiserror::Error)]
pub(super) enum TaskImageError {
    #[error("waiting for node {node}, which has the only copy of image {image}")]
    OnlyCopyAway { node: String, image: String },
    #[error("waiting for one of the nodes {}, which have the only copies of image {image}", nodes.join(", "))]
    AllCopiesAway { nodes: Vec<String>, image: String },
    #[error("no node has image {0}, which is in no registry; build or load it, and deploy or submit it again")]
    Lost(String),
    #[error("no node that can be reached has the project's mounted files; run hoist up again")]
    FilesLost,
    #[error("{}; a manager cannot fetch it either: {relayed}", chain(own))]
    NotRelayed { own: Box<Error>, relayed: RelayError },
    #[error("no manager can provide image {image} of the cluster's registry: {relayed}")]
    NotPushed { image: String, relayed: RelayError },
    #[error(transparent)]
    Pull(#[from] Error),
}

/// One of a task's images.
pub(super) struct WantedImage<'a> {
    pub task: &'a Task,
    /// Its name if the task mounts it; `None` for the container's.
    pub mounted: Option<&'a str>,
    pub platform: Option<Platform>,
    pub progress: Arc<dyn TransferProgress>,
}

impl WantedImage<'_> {
    fn name(&self) -> &str {
        self.mounted.unwrap_or(&self.task.spec.container.image)
    }

    /// Returns the id that the task's definition has for it.
    fn exact_id(&self) -> Option<ImageId> {
        let spec = &self.task.spec;
        self.mounted.map_or(spec.image.as_ref(), |name| spec.mount_images.get(name))?.id.parse().ok()
    }

    fn is_sent_files(&self) -> bool {
        self.name().starts_with(SentFiles::REPOSITORY)
    }
}

impl EngineMachine {
    pub(super) async fn fetch_mounted_images(&self, task: &Task) -> Result<(), String> {
        for name in task.spec.container.mounts.iter().filter_map(Mount::image) {
            let may_fetch = task.project.is_some() || task.spec.mount_images.contains_key(name);
            if !may_fetch || self.inner.engine.images().get(name).await.is_ok() {
                continue;
            }

            let wanted = WantedImage { task, mounted: Some(name), platform: None, progress: Arc::new(()) };
            self.fetch_image(wanted).await.map_err(|error| match error {
                TaskImageError::Pull(_) | TaskImageError::NotRelayed { .. } => {
                    format!("cannot fetch the mounted image {name}: {}", chain(&error))
                }
                _ => error.to_string(),
            })?;
        }
        Ok(())
    }

    #[hoist_toolbox::boxed]
    pub(super) async fn fetch_image(&self, wanted: WantedImage<'_>) -> Result<Image, TaskImageError> {
        let reference: Reference = wanted.name().parse().map_err(Error::from)?;
        let exact = wanted.exact_id();
        let is_missing = match &exact {
            Some(id) => self.inner.engine.images().get(&id.to_string()).await.is_err(),
            None => false,
        };

        let request = FindImageRequest {
            task_id: wanted.task.id.to_string(),
            mounted: wanted.mounted.unwrap_or_default().to_owned(),
            ..FindImageRequest::default()
        };
        // Only the leader knows whether a registry may be asked for an image that a node has provided.
        let found = self.find_image(request, is_missing).await;

        let is_sent = wanted.is_sent_files() || private_image_owner(wanted.name()).is_some();
        let fetch = ImageFetch { machine: self, wanted, reference, found };
        if is_sent || fetch.found.is_cluster_only {
            return fetch.copy_from_keepers().await;
        }

        let is_for_manager = fetch.found.is_pushed && !self.inner.engine.images().reads_own_registry();
        if is_for_manager { fetch.copy_pushed().await } else { fetch.pull().await }
    }
}

struct ImageFetch<'a> {
    machine: &'a EngineMachine,
    wanted: WantedImage<'a>,
    reference: Reference,
    found: FindImageResponse,
}

impl ImageFetch<'_> {
    async fn copy_from_keepers(&self) -> Result<Image, TaskImageError> {
        let id = self.wanted.exact_id().map_or_else(|| self.found.release_id.clone(), |id| id.to_string());
        if let Some(image) = self.copy(&id, &self.found.nodes, PullNames::Tag).await? {
            return Ok(image);
        }

        let image = self.wanted.name().to_owned();
        Err(match self.found.holder_names.as_slice() {
            [] if self.wanted.is_sent_files() => TaskImageError::FilesLost,
            [] => TaskImageError::Lost(image),
            [node] => TaskImageError::OnlyCopyAway { node: node.clone(), image },
            nodes => TaskImageError::AllCopiesAway { nodes: nodes.to_vec(), image },
        })
    }

    /// Gets an image of the cluster's own registry on a worker.
    async fn copy_pushed(&self) -> Result<Image, TaskImageError> {
        if let Some(image) = self.copy(&self.found.release_id, &self.found.nodes, PullNames::TagAndDigest).await? {
            return Ok(image);
        }

        let relayed = self.pull_through_manager(false).await?;
        relayed.map_err(|relayed| TaskImageError::NotPushed { image: self.wanted.name().to_owned(), relayed })
    }

    async fn pull(&self) -> Result<Image, TaskImageError> {
        let images = self.machine.inner.engine.images();
        let local = images.get_for(self.wanted.name(), self.wanted.platform.as_ref()).await.ok();
        // Another image of the same name must not pass for the one that the definition names.
        let local = local.filter(|_| self.required_id().is_none());
        let is_cluster = self.machine.inner.records.data_path().is_some();
        let has_fallback = is_cluster || local.is_some();

        let failure = match self.pull_from_registry(has_fallback).await {
            Err(error) if has_fallback && error.is_registry_unavailable() => error,
            pulled => return Ok(pulled?),
        };
        tracing::info!(image = self.wanted.name(), error = %failure, "looking for the image in the cluster");

        if let Some(image) = self.copy(&self.found.release_id, &self.found.nodes, PullNames::TagAndDigest).await? {
            return Ok(image);
        }

        let mut relay_failure = None;
        if is_cluster && failure.is_connection_failure() {
            match self.pull_through_manager(local.is_some() || !self.found.pulled.is_empty()).await? {
                Ok(image) => return Ok(image),
                Err(relayed @ RelayError::Refused(_)) => {
                    return Err(TaskImageError::NotRelayed { own: Box::new(failure), relayed });
                }
                Err(relayed) => relay_failure = Some(relayed),
            }
        }

        if let Some(image) = local {
            return Ok(image);
        }
        if let Some(image) = self.copy_same_name().await? {
            return Ok(image);
        }

        // Only the registry is left, which may be slow, or back soon.
        let pulled = match failure {
            Error::Unreachable { .. } => Err(failure),
            _ => self.pull_from_registry(false).await,
        };
        pulled.map_err(|own| match relay_failure {
            Some(relayed) => TaskImageError::NotRelayed { own: Box::new(own), relayed },
            None => own.into(),
        })
    }

    /// With a platform, the id in the definition may be that of another one.
    fn required_id(&self) -> Option<ImageId> {
        self.wanted.exact_id().filter(|_| self.wanted.platform.is_none())
    }

    fn platform(&self) -> Platform {
        self.wanted.platform.clone().unwrap_or_else(Platform::host)
    }

    async fn pull_from_registry(&self, has_fallback: bool) -> Result<Image, Error> {
        let spec = &self.wanted.task.spec;
        // The credentials are those of the registry of the container's image.
        let auth = spec.registry_auth.as_ref().filter(|_| self.wanted.mounted.is_none());
        self.pull_with(PullOptions {
            platform: self.wanted.platform.clone(),
            auth: auth.and_then(RegistryAuth::login),
            policy: spec.container.pull,
            id: self.required_id(),
            peers: self.machine.image_peers(&self.found.nodes),
            names: PullNames::TagAndDigest,
            has_fallback,
        })
        .await
    }

    /// The outer error is this node's, and the inner one the manager's.
    async fn pull_through_manager(&self, has_fallback: bool) -> Result<Result<Image, RelayError>, Error> {
        let request = RelayImageRequest {
            task_id: self.wanted.task.id.to_string(),
            mounted: self.wanted.mounted.unwrap_or_default().to_owned(),
            platform: self.platform().to_string(),
            has_fallback,
            ..RelayImageRequest::default()
        };
        let relayed = match self.machine.relay_image(request).await {
            Ok(relayed) => relayed,
            Err(error) => return Ok(Err(error)),
        };

        let copied = self.copy(&relayed.id, relayed.node.as_slice(), PullNames::TagAndDigest).await?;
        Ok(copied.ok_or_else(|| RelayError::Unavailable("the manager that has fetched it does not send it".into())))
    }

    async fn copy_same_name(&self) -> Result<Option<Image>, Error> {
        if self.required_id().is_some() {
            return Ok(None);
        }

        for pulled in &self.found.pulled {
            // An image that does not state its platform is assumed to match.
            let suits =
                pulled.platform.parse().ok().is_none_or(|offered| self.platform().match_score(&offered).is_some());
            if suits && let Some(image) = self.copy(&pulled.id, &pulled.nodes, PullNames::TagAndDigest).await? {
                return Ok(Some(image));
            }
        }
        Ok(None)
    }

    /// Returns the image with this id, if it is here or one of the nodes sends it.
    async fn copy(&self, id: &str, nodes: &[ManagerAddress], names: PullNames) -> Result<Option<Image>, Error> {
        let Ok(id) = id.parse() else { return Ok(None) };
        let peers = self.machine.image_peers(nodes);
        let options = PullOptions { policy: PullPolicy::Never, id: Some(id), peers, names, ..PullOptions::default() };

        match self.pull_with(options).await {
            Err(Error::NotFound(_)) => Ok(None),
            copied => copied.map(Some),
        }
    }

    async fn pull_with(&self, options: PullOptions) -> Result<Image, Error> {
        self.machine.inner.engine.pull_for_task(&self.reference, options, self.wanted.progress.clone()).await
    }
}
