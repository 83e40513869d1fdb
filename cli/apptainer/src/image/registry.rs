//! Downloads images from registries, with the same credentials and settings as other commands.

use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt, stream};
use hoist_image::{
    AnyManifest, Descriptor, ImageConfig, Manifest, Platform, Reference, RegistryCredentials, RegistryOptions,
    RemoteManifest, RemoteRegistryClient,
};
use hoist_toolbox::json;
use hoist_toolbox::unit::format_bytes;
use serde::Deserialize;

use super::cache::ImageCache;
use crate::args::RegistryFlags;
use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};

/// The daemon's configuration file, whose settings for registries apply here too.
const DAEMON_CONFIG_PATH: &str = "/etc/hoist/daemon.json";
/// The maximum number of layers to download at the same time.
const MAX_CONCURRENT_DOWNLOADS: usize = 3;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct DaemonRegistryConfig {
    registry_mirrors: Vec<String>,
    mirrors: std::collections::BTreeMap<String, Vec<String>>,
    insecure_registries: Vec<String>,
}

/// An image whose layers are on the disk.
#[derive(Debug)]
pub(crate) struct FetchedImage {
    /// The paths of the layers, oldest first.
    pub layers: Vec<PathBuf>,
    pub config: ImageConfig,
}

/// A registry's image, of which only the manifest has been read.
pub(crate) struct ResolvedRemoteImage {
    client: RegistryConnection,
    name: Reference,
    manifest: Box<Manifest>,
    /// The manifest's digest in hexadecimal digits.
    pub digest: String,
}

struct RegistryConnection {
    remote: RemoteRegistryClient,
    auth: Option<RegistryCredentials>,
}

impl RegistryConnection {
    fn new(name: &Reference, registry: &RegistryFlags) -> RegistryConnection {
        let text = std::fs::read(DAEMON_CONFIG_PATH).unwrap_or_default();
        let mut file: DaemonRegistryConfig = json::from_slice(&text).unwrap_or_default();
        if registry.no_https {
            file.insecure_registries.push(name.domain().to_owned());
        }
        let home = std::env::var_os("HOME").map(PathBuf::from);
        let usual = [".apptainer/docker-config.json", ".singularity/docker-config.json"];
        let own = home.iter().flat_map(|home| usual.map(|name| home.join(name))).find(|path| path.exists());
        let docker =
            std::env::var_os("DOCKER_CONFIG").map(PathBuf::from).or_else(|| home.map(|home| home.join(".docker")));
        let auth_file = registry.authfile.clone().or(own).or_else(|| docker.map(|path| path.join("config.json")));
        let options = RegistryOptions {
            mirrors: file.registry_mirrors,
            mirrors_by_registry: file.mirrors,
            insecure_registries: file.insecure_registries,
            auth_file,
            ..RegistryOptions::default()
        };
        let auth = registry.docker_username.as_ref().map(|username| RegistryCredentials {
            username: username.clone(),
            password: registry.docker_password.clone().unwrap_or_default(),
            ..RegistryCredentials::default()
        });
        RegistryConnection { remote: RemoteRegistryClient::new(options), auth }
    }

    async fn manifest(&self, name: &Reference) -> Result<RemoteManifest> {
        Ok(self.remote.manifest(name, self.auth.clone()).await?)
    }
}

/// Runs a future to completion. No threads remain afterwards, because the process may enter a user namespace.
pub(crate) fn wait<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Returns the platform for Apptainer's `--arch`.
pub(crate) fn platform(architecture: Option<&str>) -> Result<Platform> {
    architecture.map_or_else(|| Ok(Platform::host()), |name| Ok(format!("linux/{name}").parse::<Platform>()?))
}

/// Finds an image in a registry and reads its manifest.
pub(crate) async fn find(
    name: &Reference,
    platform: &Platform,
    registry: &RegistryFlags,
) -> Result<ResolvedRemoteImage> {
    let client = RegistryConnection::new(name, registry);
    let mut found = client.manifest(name).await?;
    // An index may contain another one.
    for _ in 0..4 {
        let index = match found.content {
            AnyManifest::Image(manifest) => {
                let digest = found.descriptor.digest.hex().to_owned();
                return Ok(ResolvedRemoteImage { client, name: name.clone(), manifest, digest });
            }
            AnyManifest::Index(index) => index,
        };
        let chosen = index.choose(platform).ok_or_else(|| {
            let offered = index.platforms().join(", ");
            ApptainerError::new(format!(
                "{} has no image for {platform}; available platforms: {offered}",
                name.familiar()
            ))
        })?;
        found = client.manifest(&name.with_digest(chosen.digest.clone())).await?;
    }
    Err(ApptainerError::new(format!("{} has too many nested indexes", name.familiar())))
}

impl ResolvedRemoteImage {
    /// Downloads the layers that are not in the cache.
    pub async fn fetch(&self, cache: &ImageCache) -> Result<FetchedImage> {
        let config = self.client.remote.blob(&self.name, self.client.auth.clone(), &self.manifest.config).await?;
        let config = json::from_slice(&config).doing(|| format!("the configuration of {}", self.name.familiar()))?;
        let layers = self.blobs(&self.manifest.layers, cache).await?;
        Ok(FetchedImage { layers, config })
    }

    /// Downloads the .sif file that the manifest describes.
    pub async fn fetch_sif(&self, cache: &ImageCache) -> Result<PathBuf> {
        let [layer] = &self.manifest.layers[..] else {
            return Err(ApptainerError::new(format!("{} is not a .sif file; try docker://", self.name.familiar())));
        };
        if !layer.media_type.contains("sif") {
            return Err(ApptainerError::new(format!("{} is not a .sif file; try docker://", self.name.familiar())));
        }
        let mut paths = self.blobs(std::slice::from_ref(layer), cache).await?;
        paths.pop().ok_or_else(|| ApptainerError::new("nothing was downloaded"))
    }

    async fn blobs(&self, blobs: &[Descriptor], cache: &ImageCache) -> Result<Vec<PathBuf>> {
        let _lock = cache.lock_blobs()?;
        let to = cache.blobs();
        let total = format_bytes(blobs.iter().map(|blob| blob.size).sum());
        console::info(format!("Downloading {} ({} layers, {total})", self.name.familiar(), blobs.len()));
        let one = |blob| self.blob(blob, &to);
        stream::iter(blobs.iter().map(one)).buffered(MAX_CONCURRENT_DOWNLOADS).try_collect().await
    }

    async fn blob(&self, blob: &Descriptor, to: &Path) -> Result<PathBuf> {
        let path = self.client.remote.download(&self.name, self.client.auth.clone(), blob, to).await?;
        console::verbose(format!("{} is complete", blob.digest.short()));
        Ok(path)
    }
}
