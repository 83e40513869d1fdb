//! The public API for images. Each file contains one operation.

mod artifact;
mod built;
mod builtin;
mod cached;
mod changes;
mod collect;
mod commit;
mod export;
mod fetch;
mod form;
mod gather;
mod index;
mod instructions;
mod kept;
mod layers;
mod load;
mod lookup;
mod mount_sources;
mod names;
mod peers;
mod platforms;
mod portable;
mod pull;
mod push;
mod resolve;
mod save;
mod snapshot_dirs;
mod snapshots;
mod types;

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use fs_err as fs;
use hoist_oci::{ImageConfig, ImageId};
use hoist_proto::spec::RegistryCredentials;
use hoist_registry::{BlobStore, DigestPins, Error, RegistryOptions, RegistryPool, RegistrySearchResult};
use hoist_toolbox::json;
use tokio::sync::Semaphore;

use crate::blocking::blocking;
use crate::store::{LayerDirs, MountEpoch, StateFile, sync_file_system};

pub use artifact::{CacheLocation, CacheManifest};
pub use built::{BuildLayer, BuiltImageOptions, BuiltLayer, ImageLease, LayerArchive};
pub use builtin::{BuiltinImage, BuiltinImageSource};
pub use cached::CachedImage;
pub use index::{IndexFormat, IndexImage};
pub use kept::KeptAs;
pub use peers::{PeerBlob, PeerManifest};
pub use types::*;

/// The images of one data root. Cheap to clone.
#[derive(Clone)]
pub struct ImageStore {
    pub(crate) inner: Arc<ImageStoreInner>,
}

pub(crate) struct ImageStoreInner {
    pub(crate) root: PathBuf,
    pub(crate) blobs: BlobStore,
    pub(crate) state: StateFile,
    pub(crate) dirs: Arc<LayerDirs>,
    pub(crate) pins: DigestPins,
    /// Blobs that are being fetched. Separate from the pins, as an uncompressed layer's blob and its chain can have the
    /// same digest.
    pub(crate) transfers: DigestPins,
    pub(crate) epoch: MountEpoch,
    pub(crate) builtin: Option<BuiltinImageSource>,
    pub(crate) registries: RegistryPool,
    pub(crate) downloads: Semaphore,
    pub(crate) uploads: Semaphore,
    pub(crate) unpacks: Arc<Semaphore>,
    /// Locked for writing during a collection, and for reading while an operation starts to use recorded layers.
    pub(crate) collecting: tokio::sync::RwLock<()>,
    configs: Mutex<HashMap<ImageId, Arc<ImageConfig>>>,
    syncing: tokio::sync::Mutex<()>,
}

impl ImageStore {
    /// Opens the store below `root` (`blobs/`, `images/`, `snapshots/`), and removes the remains of interrupted pulls.
    #[hoist_toolbox::boxed]
    pub async fn open(root: &Path, options: RegistryOptions) -> Result<ImageStore, Error> {
        ImageStore::open_with_builtin(root, options, None).await
    }

    /// Like [`ImageStore::open`], for a store that also offers an image that is compiled into the binary.
    #[hoist_toolbox::boxed]
    pub async fn open_with_builtin(
        root: &Path,
        options: RegistryOptions,
        builtin: Option<BuiltinImageSource>,
    ) -> Result<ImageStore, Error> {
        let root = root.to_owned();
        let images = blocking(move || ImageStore::open_now(root, options, builtin)).await?;
        images.drop_damaged().await?;
        images.collect().await?;
        if images.has_unsynced() {
            images.sync_in_background();
        }
        Ok(images)
    }

    fn open_now(
        root: PathBuf,
        options: RegistryOptions,
        builtin: Option<BuiltinImageSource>,
    ) -> Result<ImageStore, Error> {
        let records = root.join("images");
        fs::create_dir_all(&records).map_err(|e| Error::io("create", &records, e))?;
        let blobs = BlobStore::open(root.join("blobs"))?;
        let dirs = Arc::new(LayerDirs::open(root.join("snapshots"))?);
        let state = StateFile::open(records.join("state.json"))?;
        dirs.reserve_names(state.view().layers.values().map(|layer| layer.dir.as_str()));
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        blobs.clean_partials();
        let epoch = MountEpoch::now(&root)?;
        dirs.release_stale_holds(&epoch)?;
        Ok(ImageStore {
            inner: Arc::new(ImageStoreInner {
                epoch,
                builtin,
                blobs,
                state,
                dirs,
                pins: DigestPins::default(),
                transfers: DigestPins::default(),
                downloads: Semaphore::new(options.max_downloads.max(1)),
                uploads: Semaphore::new(options.max_uploads.max(1)),
                unpacks: Arc::new(Semaphore::new(processors)),
                registries: RegistryPool::new(options),
                collecting: tokio::sync::RwLock::new(()),
                configs: Mutex::new(HashMap::new()),
                syncing: tokio::sync::Mutex::new(()),
                root,
            }),
        })
        .and_then(|images| images.demote_unreferenced_blobs().map(|()| images))
    }

    /// Removes images whose configuration is damaged. Called after a start.
    async fn drop_damaged(&self) -> Result<(), Error> {
        let images = self.clone();
        let damaged = blocking(move || {
            let state = images.inner.state.view();
            let check = |id: &&ImageId| match images.config(id) {
                Ok(_) => false,
                Err(error) => {
                    let remedy = format!("{error}; pull, build or load the image again");
                    hoist_toolbox::damage::report(&images.inner.blobs.path(id), &remedy);
                    true
                }
            };
            Ok(state.images.keys().filter(check).cloned().collect::<Vec<_>>())
        })
        .await?;
        self.inner
            .state
            .update(|state| {
                state.images.retain(|id, _| !damaged.contains(id));
                Ok(())
            })
            .await
    }

    /// Turns blobs that no record refers to back into partial ones, which are verified before use. Called after a
    /// start.
    fn demote_unreferenced_blobs(&self) -> Result<(), Error> {
        let inner = &self.inner;
        let state = inner.state.view();
        let referenced = collect::blobs_of(&state);
        for digest in inner.blobs.list()? {
            if !referenced.contains(&digest) {
                inner.blobs.demote_to_partial(&digest);
            }
        }
        Ok(())
    }

    /// Checks credentials against a registry, as `login` does. Returns a refresh token that can be stored instead of
    /// the password, if the registry issues one.
    #[hoist_toolbox::boxed]
    pub async fn check_login(&self, domain: &str, auth: RegistryCredentials) -> Result<Option<String>, Error> {
        self.inner.registries.check(domain, auth).await
    }

    /// Sets the socket through which this node reaches the cluster's own registry, with that registry's domain as its name.
    pub fn set_own_registry(&self, registry: Option<hoist_registry::ImagePeer>) {
        self.inner.registries.set_own_registry(registry);
    }

    pub fn reads_own_registry(&self) -> bool {
        self.inner.registries.own_registry().is_some()
    }

    /// Replaces the mirrors of Docker Hub, those of any registry, and the list of insecure registries.
    #[hoist_toolbox::boxed]
    pub async fn set_registries(
        &self,
        mirrors: Vec<String>,
        mirrors_by_registry: BTreeMap<String, Vec<String>>,
        insecure: Vec<String>,
    ) {
        self.inner.registries.set(mirrors, mirrors_by_registry, insecure).await;
    }

    /// Returns all tags of a repository at its registry.
    #[hoist_toolbox::boxed]
    pub async fn remote_tags(
        &self,
        reference: &crate::Reference,
        auth: Option<RegistryCredentials>,
    ) -> Result<Vec<String>, Error> {
        self.inner.registries.repository(reference, auth, false).await?.tags().await
    }

    /// Searches a registry; fails with [`Error::NoSearch`] if it has no search.
    #[hoist_toolbox::boxed]
    pub async fn search(
        &self,
        domain: &str,
        words: &str,
        limit: u32,
        auth: Option<RegistryCredentials>,
    ) -> Result<Vec<RegistrySearchResult>, Error> {
        self.inner.registries.search(domain, words, limit, auth).await
    }

    /// Returns an image's configuration, which is read only once.
    pub(crate) fn config(&self, id: &ImageId) -> Result<Arc<ImageConfig>, Error> {
        let mut configs = self.inner.configs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(config) = configs.get(id) {
            return Ok(Arc::clone(config));
        }
        let bytes = self.inner.blobs.read(id)?;
        let config: ImageConfig = json::from_slice(&bytes)
            .map_err(|source| Error::Malformed { what: format!("configuration of image {id}"), source })?;
        let config = Arc::new(config);
        configs.insert(id.clone(), Arc::clone(&config));
        Ok(config)
    }

    pub(crate) fn forget_configs(&self, keep: impl Fn(&ImageId) -> bool) {
        self.inner.configs.lock().unwrap_or_else(PoisonError::into_inner).retain(|id, _| keep(id));
    }

    fn has_unsynced(&self) -> bool {
        let state = self.inner.state.view();
        if self.inner.dirs.any_held_unsynced() {
            return true;
        }
        state.images.values().any(|i| i.unsynced.is_some())
            || state.layers.values().any(|l| l.unsynced.is_some())
            || state.indexes.values().any(|i| i.unsynced.is_some())
    }

    /// Syncs new layers to the disk in the background, and then records that they are synced.
    pub(crate) fn sync_in_background(&self) {
        let images = self.clone();
        tokio::spawn(async move {
            if let Err(error) = images.sync().await {
                tracing::warn!(%error, "cannot write new images to the disk");
            }
        });
    }

    /// Waits until the image with this id would survive a power failure, which is usually so already.
    #[hoist_toolbox::boxed]
    pub async fn sync_image(&self, id: &str) -> Result<(), Error> {
        let is_unsynced =
            |id: ImageId| self.inner.state.view().images.get(&id).is_some_and(|image| image.unsynced.is_some());
        if id.parse().is_ok_and(is_unsynced) { self.sync().await } else { Ok(()) }
    }

    /// Waits until everything that is recorded would survive a power failure.
    #[hoist_toolbox::boxed]
    pub async fn sync(&self) -> Result<(), Error> {
        let inner = &self.inner;
        let _one_at_a_time = inner.syncing.lock().await;
        if !self.has_unsynced() {
            return Ok(());
        }
        let before = inner.state.view();
        let (root, dirs) = (inner.root.clone(), Arc::clone(&inner.dirs));
        blocking(move || {
            let held = dirs.held()?;
            sync_file_system(&root)?;
            dirs.mark_held_synced(&held)
        })
        .await?;
        inner
            .state
            .update(|state| {
                // Only records that existed before the sync began are certain to be on the disk.
                for (id, image) in &mut state.images {
                    if before.images.contains_key(id) {
                        image.unsynced = None;
                    }
                }
                for (name, index) in &mut state.indexes {
                    if before.indexes.get(name).is_some_and(|i| i.descriptor == index.descriptor) {
                        index.unsynced = None;
                    }
                }
                for (id, layer) in &mut state.layers {
                    if before.layers.get(id).is_some_and(|l| l.dir == layer.dir) {
                        layer.unsynced = None;
                    }
                }
                Ok(())
            })
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hoist_registry::Reference;
    use hoist_registry::silent;

    fn sent<T: Send>(_: T) {}

    /// Servers run these futures on any of their threads.
    #[allow(dead_code)]
    fn futures_can_be_sent(images: &'static ImageStore, name: &'static Reference) {
        sent(ImageStore::open(Path::new("/"), RegistryOptions::default()));
        sent(images.pull(name, PullOptions::default(), silent()));
        sent(images.push(name, PushOptions::default(), silent()));
        sent(images.load(tokio::io::empty(), Vec::new(), silent()));
        sent(images.save(&[], &[], tokio::io::sink(), SaveFormat::Docker));
        sent(images.import(tokio::io::empty(), ImportOptions::default()));
        sent(images.commit("", CommitOptions::default()));
        sent(images.export("", tokio::io::sink()));
        sent(images.remove("", ImageRemoveOptions::default()));
        sent(images.prune(PruneOptions::default()));
        sent(images.inspect_remote(name, None));
    }
}
