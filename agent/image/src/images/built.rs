//! Layers that a build creates as directories, and images made of them. The archive of such a layer is created when it
//! is needed (for a push or a save), its digest when the layer becomes part of an image.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_err as fs;
use hoist_oci::{Algorithm, Descriptor, Digest, DigestHasher, ImageConfig, ImageId, Manifest, media_type};
use hoist_registry::{DigestPin, Error, Reference};
use hoist_toolbox::json;

use super::export::archive_error;
use super::layers::RequiredLayer;
use super::{Image, ImageStore, blocking};
use crate::archive::{archive_layer, tree_size};
use crate::overlay::{OverlayDirs, mount_detached};
use crate::store::{LayerDirs, LayerPaths, LayerRecord, NewLayer, chain_ids, layer_parts, merge};
use crate::unpack::{UnpackOptions, remove_tree, unpack};

/// The directory of a new layer. It is removed when this value is dropped, unless the layer is kept.
pub struct BuildLayer {
    new: NewLayer,
    _work: OverlayWorkDir,
}

/// The scratch directory of overlayfs.
struct OverlayWorkDir(PathBuf);

impl Drop for OverlayWorkDir {
    fn drop(&mut self) {
        // overlayfs leaves a subdirectory without any permissions in its work directory.
        let removed = fs::File::open(self.0.parent().unwrap_or(&self.0)).and_then(|parent| {
            let name = self.0.file_name().unwrap_or_default();
            remove_tree(parent.file().as_fd(), std::os::unix::ffi::OsStrExt::as_bytes(name))
        });
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot remove a build's scratch directory");
        }
    }
}

impl BuildLayer {
    fn prepare(dirs: &LayerDirs, new: NewLayer, below: Option<PathBuf>) -> Result<BuildLayer, Error> {
        let work = dirs.work(new.name());
        fs::create_dir_all(&work).map_err(|e| Error::io("create", &work, e))?;

        let layer = BuildLayer { new, _work: OverlayWorkDir(work) };
        if let Some(below) = below {
            dirs.fix_implicit_dirs(&layer.path(), &[Vec::new()], &[below])?;
        }
        Ok(layer)
    }

    /// Returns the name under which the layer can be found.
    pub fn name(&self) -> &str {
        self.new.name()
    }

    /// Returns the directory of the layer's files, in overlayfs' own format.
    pub fn path(&self) -> PathBuf {
        self.new.path()
    }

    /// Returns the scratch directory of overlayfs for [`BuildLayer::path`].
    pub fn work(&self) -> &Path {
        &self._work.0
    }
}

/// The properties of a layer's archive, as returned by [`ImageStore::describe_layer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayerArchive {
    /// The digest of the uncompressed archive.
    pub diff_id: Digest,
    /// The size of the uncompressed archive in bytes.
    pub size: u64,
    /// The total size of the layer's files in bytes.
    pub files: u64,
}

/// A built layer of a new image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltLayer {
    /// The name of the layer's directory.
    pub name: String,
    /// The properties of the layer's archive.
    pub archive: LayerArchive,
}

/// The parts of an image other than its configuration.
#[derive(Debug, Clone, Default)]
pub struct BuiltImageOptions {
    /// The image whose layers come first.
    pub base: Option<ImageId>,
    /// The layers on top of the base image, oldest first.
    pub layers: Vec<BuiltLayer>,
    /// The names that the image gets.
    pub names: Vec<Reference>,
    /// Whether to use OCI's media types instead of Docker's.
    pub oci: bool,
    /// Annotations of the manifest.
    pub annotations: BTreeMap<String, String>,
}

/// A lock that prevents an image's layers from being removed while it exists.
pub struct ImageLease {
    _pins: Vec<DigestPin>,
}

impl ImageStore {
    /// Creates an empty layer directory; its root has the same attributes as that of the topmost of `below`.
    #[hoist_toolbox::boxed]
    pub async fn new_build_layer(&self, below: Option<PathBuf>) -> Result<BuildLayer, Error> {
        let dirs = Arc::clone(&self.inner.dirs);
        blocking(move || BuildLayer::prepare(&dirs, dirs.create()?, below)).await
    }

    /// Like [`ImageStore::new_build_layer`], for a layer that has the files of `base` except where its own directory
    /// differs. `base` must be kept at this time and not be a patch; it then stays as long as the new layer does.
    #[hoist_toolbox::boxed]
    pub async fn new_build_patch(&self, below: Option<PathBuf>, base: String) -> Result<BuildLayer, Error> {
        let dirs = Arc::clone(&self.inner.dirs);
        blocking(move || BuildLayer::prepare(&dirs, dirs.create_patch(&base)?, below)).await
    }

    /// Merges several layers, oldest first, into a single one.
    #[hoist_toolbox::boxed]
    pub async fn join_build_layers(&self, names: Vec<String>) -> Result<BuildLayer, Error> {
        let paths = self.inner.dirs.stack(names.iter().rev().map(String::as_str));
        let joined = self.new_build_layer(None).await?;
        blocking(move || {
            let into = joined.path();
            paths.iter().rev().try_for_each(|layer| merge(layer, &into))?;
            Ok(joined)
        })
        .await
    }

    /// Makes a layer permanent: it stays until [`ImageStore::release_build_layers`], whether or not an image uses it.
    #[hoist_toolbox::boxed]
    pub async fn keep_build_layer(&self, layer: BuildLayer) -> Result<String, Error> {
        let (dirs, epoch) = (Arc::clone(&self.inner.dirs), self.inner.epoch.clone());
        blocking(move || {
            let name = layer.name().to_owned();
            dirs.hold(&name, &epoch)?;
            layer.new.keep();
            Ok(name)
        })
        .await
    }

    /// Releases layers, and removes those that no image uses. Returns the number of bytes that were freed.
    #[hoist_toolbox::boxed]
    pub async fn release_build_layers(&self, names: &[String]) -> Result<u64, Error> {
        let mut freed = 0;
        let of_images = self.build_layers_of_images();
        for name in names {
            if !of_images.contains(name) {
                let path = self.inner.dirs.layer(name);
                freed += blocking(move || Ok(tree_size(&path).unwrap_or(0))).await?;
            }
            self.inner.dirs.release(name)?;
        }
        self.collect().await?;
        Ok(freed)
    }

    /// Returns the layers that are kept for builds.
    pub fn build_layers(&self) -> Result<Vec<String>, Error> {
        self.inner.dirs.held()
    }

    /// Returns the layers that images use.
    pub fn build_layers_of_images(&self) -> std::collections::HashSet<String> {
        self.inner.state.view().layers.values().flat_map(|layer| layer_parts(&layer.dir)).map(str::to_owned).collect()
    }

    /// Returns the directory of a layer.
    pub fn build_layer_path(&self, name: &str) -> PathBuf {
        self.inner.dirs.layer(name)
    }

    /// Prevents an image's layers from being removed while the returned value exists.
    #[hoist_toolbox::boxed]
    pub async fn hold(&self, image: &ImageId) -> Result<ImageLease, Error> {
        let _no_collection = self.inner.collecting.read().await;
        let state = self.inner.state.view();
        let record = state.images.get(image).ok_or_else(|| Error::NotFound(image.to_string()))?;
        Ok(ImageLease { _pins: record.chain.iter().map(|chain| self.inner.pins.pin(chain)).collect() })
    }

    /// Returns a detached mount of directories on top of each other, the topmost first. With `upper` (and a work
    /// directory for overlayfs, which can be used once) it is writable. Changes may be lost in a crash unless they are
    /// synced.
    #[hoist_toolbox::boxed]
    pub async fn mount_layers(&self, lower: Vec<PathBuf>, upper: Option<(PathBuf, PathBuf)>) -> Result<OwnedFd, Error> {
        let scratch = self.inner.dirs.root().join("trash");
        blocking(move || {
            let upper = upper.as_ref().map(|(upper, work)| (upper.as_path(), work.as_path()));
            mount_detached(&OverlayDirs { lower: &lower, upper, volatile: true }, &scratch)
        })
        .await
    }

    /// Computes the properties of a layer's archive without writing it.
    #[hoist_toolbox::boxed]
    pub async fn describe_layer(&self, name: &str) -> Result<LayerArchive, Error> {
        let paths = self.inner.dirs.paths(name);
        blocking(move || {
            let mut count = CountingHasher { hasher: DigestHasher::new(Algorithm::Sha256), size: 0 };
            let files = write_layer(&paths, &mut count)?;
            Ok(LayerArchive { diff_id: count.hasher.finish(), size: count.size, files })
        })
        .await
    }

    /// Records an image whose layers exist as directories.
    #[hoist_toolbox::boxed]
    pub async fn add_built(&self, config: &[u8], options: BuiltImageOptions) -> Result<Image, Error> {
        let parsed: ImageConfig = json::from_slice(config)
            .map_err(|source| Error::Malformed { what: "the configuration of a new image".into(), source })?;
        let state = self.inner.state.view();
        let (archive_type, config_type, manifest_type) = if options.oci {
            (media_type::OCI_LAYER, media_type::OCI_CONFIG, media_type::OCI_MANIFEST)
        } else {
            (media_type::DOCKER_LAYER, media_type::DOCKER_CONFIG, media_type::DOCKER_MANIFEST)
        };
        let mut wanted: Vec<RequiredLayer> = Vec::new();
        if let Some(base) = &options.base {
            let record = state.images.get(base).ok_or_else(|| Error::NotFound(base.to_string()))?;
            for chain in &record.chain {
                let layer = state.layers.get(chain).ok_or_else(|| Error::invalid(base.to_string(), "lacks a layer"))?;
                let blob = super::portable::of_family(layer.blob.clone(), options.oci);
                wanted.push(RequiredLayer { blob, diff_id: layer.diff_id.clone() });
            }
        }
        let first = wanted.len();
        wanted.extend(options.layers.iter().map(|layer| RequiredLayer {
            blob: Descriptor::new(archive_type, layer.archive.diff_id.clone(), layer.archive.size),
            diff_id: layer.archive.diff_id.clone(),
        }));
        let diff_ids: Vec<Digest> = wanted.iter().map(|layer| layer.diff_id.clone()).collect();
        if parsed.rootfs.diff_ids != diff_ids {
            return Err(Error::invalid("the configuration of a new image", "does not match the image's layers"));
        }
        let chain = chain_ids(&diff_ids);
        let _pins: Vec<DigestPin> = {
            let _no_collection = self.inner.collecting.read().await;
            chain.iter().map(|id| self.inner.pins.pin(id)).collect()
        };
        for (at, layer) in options.layers.iter().enumerate() {
            let at = first + at;
            self.adopt(layer, &chain[at], at.checked_sub(1).map(|below| &chain[below]), &mut wanted[at].blob).await?;
        }
        let manifest = Manifest {
            schema_version: 2,
            media_type: Some(manifest_type.into()),
            config: Descriptor::new(config_type, Digest::of(config), config.len() as u64),
            layers: wanted.iter().map(|layer| layer.blob.clone()).collect(),
            annotations: options.annotations,
        };
        let mut names = options.names.iter();
        let image = self.add_image(&manifest, config, &wanted, names.next(), None).await?;
        self.update_manifest(&image, &manifest).await?;
        for name in names {
            self.tag(&image.id.to_string(), name).await?;
        }
        self.sync().await?;
        self.image(&self.inner.state.view(), &image.id)
    }

    /// Updates the manifest of a known image if its annotations or its family of media types differ.
    async fn update_manifest(&self, image: &Image, manifest: &Manifest) -> Result<(), Error> {
        let known = self.inner.blobs.read(&image.manifest.digest).ok();
        let known = known.and_then(|bytes| json::from_slice::<Manifest>(&bytes).ok());
        if known.is_some_and(|known| {
            (&known.annotations, &known.media_type) == (&manifest.annotations, &manifest.media_type)
        }) {
            return Ok(());
        }
        let oci = manifest.media_type.as_deref() == Some(media_type::OCI_MANIFEST);
        let new = self.with_media_types(manifest, manifest.layers.clone(), oci)?;
        let _pin = self.inner.pins.pin(&new.descriptor.digest);
        self.inner.blobs.put_as(&new.descriptor.digest, &new.bytes, true)?;
        self.inner
            .state
            .update(|state| {
                if let Some(record) = state.images.get_mut(&image.id) {
                    record.manifest = new.descriptor.clone();
                }
                Ok(())
            })
            .await
    }

    /// Records a built directory as the layer `chain`. A directory belongs to a single layer. If it is already used by
    /// another one, as for files that were copied independently of the layers below, a copy is used.
    async fn adopt(
        &self,
        layer: &BuiltLayer,
        chain: &Digest,
        parent: Option<&Digest>,
        blob: &mut Descriptor,
    ) -> Result<(), Error> {
        let inner = &self.inner;
        let state = inner.state.view();
        if let Some(known) = state.layers.get(chain) {
            let oci = blob.media_type.starts_with("application/vnd.oci.");
            *blob = super::portable::of_family(known.blob.clone(), oci);
            return Ok(());
        }
        let taken = state.layers.values().any(|other| other.dir == layer.name);
        let copy = if taken { Some(self.duplicate_layer(&layer.name).await?) } else { None };
        let record = LayerRecord {
            dir: copy.as_ref().map_or(layer.name.as_str(), NewLayer::name).to_owned(),
            diff_id: layer.archive.diff_id.clone(),
            parent: parent.cloned(),
            size: layer.archive.files,
            blob: Descriptor::new(&blob.media_type, blob.digest.clone(), blob.size),
            unsynced: Some(inner.epoch.clone()),
        };
        inner.state.update_later(|state| drop(state.layers.insert(chain.clone(), record))).await;
        if let Some(copy) = copy {
            copy.keep();
        }
        Ok(())
    }

    /// Copies a layer to a new directory.
    async fn duplicate_layer(&self, name: &str) -> Result<NewLayer, Error> {
        let dirs = Arc::clone(&self.inner.dirs);
        let from = dirs.paths(name);
        blocking(move || {
            let new = dirs.create()?;
            let root = fs::File::open(new.path()).map_err(|e| Error::io("open", new.path(), e))?;
            let (reader, mut writer) = io::pipe().map_err(|e| Error::io("copy layer", &from.own, e))?;
            std::thread::scope(|scope| {
                let sender = scope.spawn(move || {
                    let written = write_layer(&from, &mut writer);
                    drop(writer);
                    written
                });
                let options = UnpackOptions { whiteouts: true, ..UnpackOptions::default() };
                let unpacked = unpack(root.file().as_fd(), io::BufReader::new(&reader), &options);
                // The writer must not wait for a reader that has given up.
                drop(reader);
                sender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
                unpacked.map_err(|e| e.into_error(new.name(), &new.path()))
            })?;
            Ok(new)
        })
        .await
    }

    /// Makes sure that all layers of an image exist as blobs; writes those of built layers.
    pub(super) async fn ensure_blobs(&self, id: &ImageId) -> Result<Vec<DigestPin>, Error> {
        let state = self.inner.state.view();
        let record = state.images.get(id).ok_or_else(|| Error::NotFound(id.to_string()))?;
        let mut pins = Vec::new();
        for layer in record.chain.iter().filter_map(|chain| state.layers.get(chain)) {
            pins.push(self.inner.pins.pin(&layer.blob.digest));
            if layer.blob.digest != layer.diff_id || self.inner.blobs.size(&layer.blob.digest).is_some() {
                continue;
            }
            let (mut writer, paths) = (self.inner.blobs.writer()?, self.inner.dirs.paths(&layer.dir));
            let (all, expected, what) = (self.inner.pins.clone(), layer.diff_id.clone(), layer.dir.clone());
            let (actual, _, pin) = blocking(move || {
                write_layer(&paths, &mut writer)?;
                writer.finish_pinned(&all)
            })
            .await?;
            if actual != expected {
                return Err(Error::Corrupt { what: format!("layer directory {what}"), expected, actual });
            }
            pins.push(pin);
        }
        Ok(pins)
    }
}

/// Writes the archive of a layer; the same files always result in the same archive. Returns their total size.
pub(super) fn write_layer(paths: &LayerPaths, out: &mut impl Write) -> Result<u64, Error> {
    let open = |path: &Path| std::fs::File::open(path).map(OwnedFd::from).map_err(|e| Error::io("open", path, e));
    let root = open(&paths.own)?;
    let base = paths.base.as_deref().map(open).transpose()?;

    let what = format!("layer directory {}", paths.own.display());
    let mut out = io::BufWriter::with_capacity(super::export::WRITE_BUFFER_BYTES, out);
    let size = archive_layer(&root, base.as_ref(), &mut out).map_err(|e| archive_error(&what, e))?;
    out.flush().map_err(|e| Error::io("write the archive of", &paths.own, e))?;

    Ok(size)
}

struct CountingHasher {
    hasher: DigestHasher,
    size: u64,
}

impl Write for CountingHasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.hasher.update(bytes);
        self.size += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
