//! Downloads images from registries, with the same credentials and settings as other commands.

use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt, stream};
use hoist_image::{
    AnyManifest, Credentials, Descriptor, ImageConfig, Manifest, Options, Platform, Reference, Remote, RemoteManifest,
};
use hoist_toolbox::json;
use hoist_toolbox::unit::format_bytes;
use serde::Deserialize;

use super::cache::Cache;
use crate::args::Registry;
use crate::failure::{Doing, Failure, Result};
use crate::say;

/// The daemon's configuration file, whose settings for registries apply here too.
const DAEMON_FILE: &str = "/etc/hoist/daemon.json";
/// The maximum number of layers to download at the same time.
const AT_ONCE: usize = 3;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct DaemonFile {
    registry_mirrors: Vec<String>,
    insecure_registries: Vec<String>,
}

/// An image whose layers are on the disk.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// Oldest first.
    pub layers: Vec<PathBuf>,
    pub config: ImageConfig,
}

/// A registry's image, of which only the manifest has been read.
pub(crate) struct Found {
    client: Client,
    name: Reference,
    manifest: Box<Manifest>,
    /// The manifest's digest in hexadecimal digits.
    pub digest: String,
}

struct Client {
    remote: Remote,
    auth: Option<Credentials>,
}

impl Client {
    fn new(name: &Reference, registry: &Registry) -> Client {
        let text = std::fs::read(DAEMON_FILE).unwrap_or_default();
        let mut file: DaemonFile = json::from_slice(&text).unwrap_or_default();
        if registry.no_https {
            file.insecure_registries.push(name.domain().to_owned());
        }
        let home = std::env::var_os("HOME").map(PathBuf::from);
        let usual = [".apptainer/docker-config.json", ".singularity/docker-config.json"];
        let own = home.iter().flat_map(|home| usual.map(|name| home.join(name))).find(|path| path.exists());
        let docker =
            std::env::var_os("DOCKER_CONFIG").map(PathBuf::from).or_else(|| home.map(|home| home.join(".docker")));
        let auth_file = registry.authfile.clone().or(own).or_else(|| docker.map(|path| path.join("config.json")));
        let options = Options {
            mirrors: file.registry_mirrors,
            insecure_registries: file.insecure_registries,
            auth_file,
            ..Options::default()
        };
        let auth = registry.docker_username.as_ref().map(|username| Credentials {
            username: username.clone(),
            password: registry.docker_password.clone().unwrap_or_default(),
            ..Credentials::default()
        });
        Client { remote: Remote::new(options), auth }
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
pub(crate) async fn find(name: &Reference, platform: &Platform, registry: &Registry) -> Result<Found> {
    let client = Client::new(name, registry);
    let mut found = client.manifest(name).await?;
    // An index may contain another one.
    for _ in 0..4 {
        let index = match found.content {
            AnyManifest::Image(manifest) => {
                let digest = found.descriptor.digest.hex().to_owned();
                return Ok(Found { client, name: name.clone(), manifest, digest });
            }
            AnyManifest::Index(index) => index,
        };
        let chosen = index.choose(platform).ok_or_else(|| {
            let offered = index.platforms().join(", ");
            Failure::new(format!("{} has no image for {platform}; available platforms: {offered}", name.familiar()))
        })?;
        found = client.manifest(&name.with_digest(chosen.digest.clone())).await?;
    }
    Err(Failure::new(format!("{} has too many nested indexes", name.familiar())))
}

impl Found {
    /// Downloads the layers that are not in the cache.
    pub async fn fetch(&self, cache: &Cache) -> Result<Fetched> {
        let config = self.client.remote.blob(&self.name, self.client.auth.clone(), &self.manifest.config).await?;
        let config = json::from_slice(&config).doing(|| format!("the configuration of {}", self.name.familiar()))?;
        let layers = self.blobs(&self.manifest.layers, cache).await?;
        Ok(Fetched { layers, config })
    }

    /// Downloads the .sif file that the manifest describes.
    pub async fn fetch_sif(&self, cache: &Cache) -> Result<PathBuf> {
        let [layer] = &self.manifest.layers[..] else {
            return Err(Failure::new(format!("{} is not a .sif file; try docker://", self.name.familiar())));
        };
        if !layer.media_type.contains("sif") {
            return Err(Failure::new(format!("{} is not a .sif file; try docker://", self.name.familiar())));
        }
        let mut paths = self.blobs(std::slice::from_ref(layer), cache).await?;
        paths.pop().ok_or_else(|| Failure::new("nothing was downloaded"))
    }

    async fn blobs(&self, blobs: &[Descriptor], cache: &Cache) -> Result<Vec<PathBuf>> {
        let _lock = cache.lock_blobs()?;
        let to = cache.blobs();
        let total = format_bytes(blobs.iter().map(|blob| blob.size).sum());
        say::info(format!("Downloading {} ({} layers, {total})", self.name.familiar(), blobs.len()));
        let one = |blob| self.blob(blob, &to);
        stream::iter(blobs.iter().map(one)).buffered(AT_ONCE).try_collect().await
    }

    async fn blob(&self, blob: &Descriptor, to: &Path) -> Result<PathBuf> {
        let path = self.client.remote.download(&self.name, self.client.auth.clone(), blob, to).await?;
        say::verbose(format!("{} is complete", blob.digest.short()));
        Ok(path)
    }
}
