//! The request for a build.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use hoist_oci::LayerCompressionOptions;
use hoist_proto::spec::{Confinement, Resources, Ulimit};
use serde::{Deserialize, Serialize};

use crate::dockerfile::NetworkMode;
use crate::{BuildError, RegistryLogins};

/// A complete request for a build: nothing else is read from the environment.
#[derive(Debug, Clone, Default)]
pub struct BuildRequest {
    /// The Dockerfile's text.
    pub dockerfile: String,
    /// The file's name in errors and events.
    pub dockerfile_name: String,
    /// The files for `COPY` and `ADD`; without a context, these can only use other sources.
    pub context: Option<LocalContext>,
    /// Further contexts by name (`--build-context`). They also replace a stage or an image of that name.
    pub contexts: BTreeMap<String, NamedContext>,
    /// The stage to build; the last one when `None`.
    pub target: Option<String>,
    /// `--build-arg`, with its values.
    pub args: BTreeMap<String, String>,
    /// Labels of the image, in addition to the Dockerfile's.
    pub labels: BTreeMap<String, String>,
    /// Annotations of the image's manifest.
    pub annotations: BTreeMap<String, String>,
    /// Annotations of the index of images.
    pub index_annotations: BTreeMap<String, String>,
    /// `os/arch[/variant]`; this machine's when empty.
    pub platforms: Vec<String>,
    /// Whether to run every step again, even if its result is cached.
    pub no_cache: bool,
    /// Stages whose steps are run again, by name or number.
    pub no_cache_filter: BTreeSet<String>,
    /// Whether to ask the registry for base images even if they exist locally.
    pub pull: bool,
    /// The network of `RUN` steps that do not specify one.
    pub network: NetworkChoice,
    /// Further lines of `/etc/hosts` in `RUN` steps: name and address, or `host-gateway`.
    pub extra_hosts: Vec<(String, String)>,
    /// Bytes of `/dev/shm` in `RUN` steps.
    pub shm_size: Option<u64>,
    /// Limits of the processes of `RUN` steps.
    pub ulimits: Vec<Ulimit>,
    /// The parent of the steps' cgroups.
    pub cgroup_parent: Option<String>,
    /// `--secret`: the secrets for `RUN --mount=type=secret`, by id.
    pub secrets: BTreeMap<String, BuildSecret>,
    /// `--ssh`: an agent's socket on this machine, by id.
    pub ssh: BTreeMap<String, PathBuf>,
    /// `--allow`.
    pub entitlements: BTreeSet<Entitlement>,
    /// Where the result is written; when empty, an image without a name is created.
    pub outputs: Vec<BuildOutput>,
    /// The names of the resulting image, as users write them.
    pub tags: Vec<String>,
    pub logins: RegistryLogins,
    /// The latest time that the result may contain, in seconds since 1970 (`SOURCE_DATE_EPOCH`). Later times are
    /// replaced by it.
    pub source_date_epoch: Option<i64>,
    /// The attestations that are stored with the result.
    pub attestations: Attestations,
    /// Limits of `RUN` steps. They do not affect any result, so they are not part of cache keys.
    pub resources: Resources,
    /// Caches to read, as in `--cache-from`.
    pub cache_from: Vec<CacheLocation>,
    /// Caches to write, as in `--cache-to`.
    pub cache_to: Vec<CacheLocation>,
    /// Set if the access rules confine the user. The build then shares neither names nor caches with other projects.
    pub confinement: Option<Arc<Confinement>>,
}

impl BuildRequest {
    /// Returns the image's first name.
    pub fn first_name(&self) -> Option<&String> {
        fn own(output: &BuildOutput) -> Option<&String> {
            match output {
                BuildOutput::Image(how) | BuildOutput::Docker(_, how) | BuildOutput::Oci(_, how) => how.names.first(),
                _ => None,
            }
        }
        self.tags.first().or_else(|| self.outputs.iter().find_map(own))
    }

    /// Returns an argument that configures the builder, unless it is empty.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.args.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns whether an argument that configures the builder is switched on.
    ///
    /// # Errors
    /// If the value is not a boolean.
    pub fn bool_setting(&self, name: &str) -> Result<bool, BuildError> {
        match self.setting(name) {
            None => Ok(false),
            Some(value) => hoist_toolbox::parse_bool(value)
                .ok_or_else(|| BuildError::Request(format!("{name}={value}: expected 1 or 0"))),
        }
    }
}

/// A directory on this machine with the files that a client sent. It is only read, and must not change during the
/// build. Files that `.dockerignore` excludes are either absent or matched by `ignore`.
#[derive(Debug, Clone, Default)]
pub struct LocalContext {
    pub root: PathBuf,
    /// The lines of a `.dockerignore` that has not been applied yet; empty when nothing is excluded.
    pub ignore: Vec<String>,
    /// Whether the context's files are only ever replaced and never modified in place, even after the build, so that
    /// layers may share them.
    pub lasting: bool,
}

/// The source of a named context.
#[derive(Debug, Clone)]
pub enum NamedContext {
    /// A directory.
    Directory(LocalContext),
    /// An image (`docker-image://…`).
    Image(String),
}

/// A network of `RUN` steps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NetworkChoice {
    /// The engine's default network.
    #[default]
    Default,
    /// No network at all.
    None,
    /// The host's network; requires [`Entitlement::NetworkHost`] when a Dockerfile requests it.
    Host,
    /// A network of the engine, by name.
    Named(String),
}

impl From<NetworkMode> for NetworkChoice {
    fn from(mode: NetworkMode) -> Self {
        match mode {
            NetworkMode::Default => Self::Default,
            NetworkMode::None => Self::None,
            NetworkMode::Host => Self::Host,
        }
    }
}

/// The attestations that a build generates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attestations {
    pub provenance: Option<ProvenanceOptions>,
    pub sbom: bool,
}

/// The settings of a provenance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProvenanceOptions {
    /// Also includes the arguments, the Dockerfile and the steps.
    pub max: bool,
    /// Uses SLSA 0.2 instead of 1.
    pub v02: bool,
    /// The URI of the builder that the provenance names as its author.
    pub builder_id: String,
}

impl Attestations {
    pub fn any(&self) -> bool {
        self.provenance.is_some() || self.sbom
    }
}

/// A privilege that a build must be granted (`--allow`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Entitlement {
    /// `RUN --network=host`.
    NetworkHost,
    /// `RUN --security=insecure`.
    SecurityInsecure,
    /// `RUN --device`: a pattern as in the Dockerfile, a device's full name or its kind; `None` allows every device.
    Device(Option<String>),
}

impl FromStr for Entitlement {
    type Err = String;

    /// Parses `network.host`, `security.insecure`, `device` or `device=NAME`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some(("device", name)) if !name.is_empty() => Ok(Self::Device(Some(name.to_owned()))),
            _ => match text {
                "network.host" => Ok(Self::NetworkHost),
                "security.insecure" => Ok(Self::SecurityInsecure),
                "device" => Ok(Self::Device(None)),
                other => Err(format!(
                    "unknown entitlement {other:?}: network.host, security.insecure, device and device=NAME can be \
                     allowed"
                )),
            },
        }
    }
}

/// The bytes of a secret; debug output shows only their number.
#[derive(Clone, PartialEq, Eq)]
pub struct BuildSecret(pub Vec<u8>);

impl fmt::Debug for BuildSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({} bytes)", self.0.len())
    }
}

/// The destination of a result. Paths are on this machine; an API with remote clients sends them the files written
/// there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BuildOutput {
    /// The engine's image store.
    Image(ImageOutput),
    /// The file tree in a directory, which is created if it does not exist.
    Local(PathBuf),
    /// The file tree as one tar archive.
    Tar(PathBuf),
    /// An archive for `docker load`.
    Docker(PathBuf, ImageOutput),
    /// An OCI image layout as a tar archive.
    Oci(PathBuf, ImageOutput),
    /// No output: the steps are run, and the result stays in the cache.
    Cache,
}

/// The options for an image in one output.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageOutput {
    /// Whether to use OCI's media types instead of Docker's.
    pub oci: bool,
    /// Names for this output only, in addition to [`BuildRequest::tags`].
    pub names: Vec<String>,
    /// Annotations of the image's manifests, in addition to [`BuildRequest::annotations`].
    pub annotations: BTreeMap<String, String>,
    /// Annotations of the image's index, in addition to [`BuildRequest::index_annotations`].
    pub index_annotations: BTreeMap<String, String>,
    /// The compression of the image's layers when they are pushed or written.
    pub layers: LayerCompressionOptions,
    /// Whether and how the image is also pushed to the registries in its names.
    pub push: Option<PushMode>,
}

/// How a pushed image can be found at its registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PushMode {
    Tag,
    /// Only by its digest: no tag is set.
    Digest,
}

/// A cache outside this machine's own, as in `--cache-from` and `--cache-to`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheLocation {
    /// `registry`, `local`, `inline`.
    pub kind: String,
    /// `ref`, `src`, `dest`, `mode`, ….
    pub options: BTreeMap<String, String>,
}
