//! A container as a user defines it: everything that `docker run` and a compose service can express.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Mount, NetworkAttachment, Resources, RunAs, Ulimit};

/// The full definition of a container. Values that are `None` or empty come from the image or from the daemon's
/// defaults.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "snake_case")]
pub struct ContainerSpec {
    /// The name, without a slash; empty lets the engine choose one.
    pub name: String,
    /// The image as the user wrote it.
    pub image: String,
    /// `os/arch[/variant]`, if it is not the machine's own.
    pub platform: Option<String>,
    /// When to fetch the image.
    pub pull: PullPolicy,
    /// The entrypoint. `None` keeps the image's; an empty list clears it.
    pub entrypoint: Option<Vec<String>>,
    /// The command. `None` keeps the image's, unless `entrypoint` is given.
    pub command: Option<Vec<String>>,
    /// `KEY=VALUE`; a bare `KEY` removes the image's variable.
    pub env: Vec<String>,
    pub working_dir: Option<String>,
    /// `user[:group]`, names or numbers.
    pub user: Option<String>,
    pub group_add: Vec<String>,
    pub hostname: Option<String>,
    pub domainname: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    /// The stop signal's name or number; `None` means the image's signal, or else SIGTERM.
    pub stop_signal: Option<String>,
    /// How long to wait for a container to stop before it is killed; `None` means ten seconds.
    pub stop_grace_period: Option<Duration>,
    /// The health check; `None` keeps the image's.
    pub healthcheck: Option<Healthcheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probes: Option<Box<super::Probes>>,
    /// Whether an init process runs as PID 1, which reaps zombies and forwards signals.
    pub init: Option<bool>,
    pub restart: RestartPolicy,
    /// Whether the container is removed, with its anonymous volumes, once it has stopped.
    pub auto_remove: bool,
    pub read_only: bool,
    pub mounts: Vec<Mount>,
    /// Containers (`name[:ro|rw]`) whose mounts this one also gets.
    pub volumes_from: Vec<String>,
    /// Secrets and configs that are provided as files.
    pub files: Vec<FileMount>,
    pub network_mode: NetworkMode,
    /// The networks to connect to, in order; used when `network_mode` is [`NetworkMode::Networks`].
    pub networks: Vec<NetworkAttachment>,
    pub ports: Vec<PortSpec>,
    /// `port[-port][/protocol]`, exposed but not published.
    pub expose: Vec<String>,
    /// Whether every exposed port is published on a free port of the host.
    pub publish_all: bool,
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// `(name, address)`; the address may be `host-gateway`.
    pub extra_hosts: Vec<(String, String)>,
    /// `container[:alias]`.
    pub links: Vec<String>,
    pub resources: Resources,
    pub security: Security,
    pub namespaces: Namespaces,
    pub sysctls: BTreeMap<String, String>,
    pub ulimits: Vec<Ulimit>,
    /// Size of `/dev/shm` in bytes; `None` is 64 MiB.
    pub shm_size: Option<u64>,
    pub storage_options: BTreeMap<String, String>,
    pub oom_kill_disable: bool,
    pub oom_score_adj: Option<i32>,
    pub logging: Logging,
    /// The OCI runtime by name; `None` is the daemon's default.
    pub runtime: Option<String>,
    /// Commands run in the container right after it started.
    pub post_start: Vec<LifecycleHook>,
    /// Commands run in the container before it is stopped.
    pub pre_stop: Vec<LifecycleHook>,
    /// Set for jobs of unprivileged users: takes precedence over every other setting of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_as: Option<RunAs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Box<super::JobIsolation>>,
    /// Set if the access rules confine the user who has asked for the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence: Option<Box<super::Fence>>,
    /// Settings that are stored only so that clients can read them again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub noted: Option<StoredClientSettings>,
}

/// Settings that Docker's clients store with a container and read again when they inspect it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredClientSettings {
    /// Standard input, output and error: which of them the client attached to.
    pub attached: [bool; 3],
    /// Rows and columns of the client's terminal.
    pub console_size: (u16, u16),
    /// The client's file with the container's id.
    pub id_file: String,
    /// The driver for volumes that do not name one.
    pub volume_driver: String,
    /// Whether the client asked for no network, which overrides all other network settings.
    pub network_disabled: bool,
    /// The settings that can be written in several ways, as the request had them. Only the API knows their form.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verbatim: Option<serde_json::Value>,
}

/// When an image is fetched.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PullPolicy {
    /// Pull only if the node does not have the image.
    #[default]
    Missing,
    Always,
    Never,
}

/// A command that checks whether a container is healthy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    /// `["NONE"]`, `["CMD", …]` or `["CMD-SHELL", text]`; empty keeps the image's test.
    pub test: Vec<String>,
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub start_period: Option<Duration>,
    pub start_interval: Option<Duration>,
    pub retries: Option<u32>,
}

/// What happens when a container exits without being stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    #[default]
    No,
    Always,
    UnlessStopped,
    /// Restart only after a failure, and at most this many times; `None` means without limit.
    OnFailure {
        max_retries: Option<u32>,
    },
}

/// The network namespace of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkMode {
    /// A separate namespace, connected to `networks`, or to the default network if there are none.
    #[default]
    Networks,
    /// A separate namespace that only has loopback.
    None,
    Host,
    /// Another container's namespace, by the container's name or id.
    Container(String),
}

/// A published port or range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortSpec {
    /// The address on the host; `None` means all of them.
    pub host_ip: Option<std::net::IpAddr>,
    /// First and last port on the host; `None` lets the engine choose.
    pub host_port: Option<(u16, u16)>,
    /// First and last port in the container.
    pub container_port: (u16, u16),
    pub protocol: Protocol,
    /// In a cluster: on every node (`ingress`), or only where the task runs (`host`).
    pub mode: PublishMode,
    pub name: Option<String>,
    pub app_protocol: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Returns the number in the IP header.
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

impl std::str::FromStr for Protocol {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "tcp" => Ok(Self::Tcp),
            "udp" => Ok(Self::Udp),
            "sctp" => Ok(Self::Sctp),
            _ => Err(format!("unknown protocol {text:?}: expected tcp, udp or sctp")),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PublishMode {
    #[default]
    Ingress,
    Host,
}

impl PortSpec {
    /// Whether a cluster publishes the port on every node. A port on one particular address belongs to a single host.
    pub fn is_meshed(&self) -> bool {
        self.mode == PublishMode::Ingress && self.host_ip.is_none()
    }
}

/// The namespaces that are shared with the host or with another container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Namespaces {
    pub pid: NamespaceMode,
    pub ipc: NamespaceMode,
    pub uts: NamespaceMode,
    pub cgroup: NamespaceMode,
    pub user: NamespaceMode,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NamespaceMode {
    /// The daemon's default for this kind of namespace.
    #[default]
    Default,
    Private,
    /// A private namespace that other containers may join (IPC only).
    Shareable,
    /// A private namespace without `/dev/shm` (IPC only).
    None,
    Host,
    /// Another container's namespace, by the container's name or id.
    Container(String),
}

/// The privileges of a container's processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Security {
    pub privileged: bool,
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub no_new_privileges: bool,
    pub seccomp: SeccompChoice,
    pub apparmor: Option<String>,
    /// `user:…`, `role:…`, `type:…`, `level:…`, `disable`.
    pub selinux: Vec<String>,
    /// Leaves `/proc` and `/sys` unmasked (`systempaths=unconfined`).
    pub unmasked_paths: bool,
    /// Whether `/sys/fs/cgroup` is writable (`writable-cgroups`); by default only in privileged containers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writable_cgroups: Option<bool>,
    /// Explicit lists of paths, which replace the defaults.
    pub masked_paths: Option<Vec<String>>,
    pub readonly_paths: Option<Vec<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeccompChoice {
    #[default]
    Default,
    Unconfined,
    /// A profile in Docker's JSON form, as text.
    Profile(String),
}

/// The destination of a container's output.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Logging {
    /// The log driver; `None` means the daemon's default, `json-file` with rotation.
    pub driver: Option<String>,
    pub options: BTreeMap<String, String>,
}

/// A command that runs in the container after its start or before its stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleHook {
    pub command: Vec<String>,
    pub user: Option<String>,
    pub privileged: bool,
    pub working_dir: Option<String>,
    pub env: Vec<String>,
}

/// A secret or a config that is mounted into the container as a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileMount {
    /// The name of the source in the compose file, for messages.
    pub source: String,
    pub target: String,
    pub uid: u32,
    pub gid: u32,
    /// Permission bits, `0o444` by default.
    pub mode: Option<u32>,
    /// Whether the file is a secret, which is only ever stored on a tmpfs.
    pub secret: bool,
    pub content: FileContent,
    /// What the container shares with the host's file. Without it, the container has a copy from its start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sharing: Option<FileSharing>,
}

/// What a secret or config has in common with the file on the host that it comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileSharing {
    Content,
    /// The mount's own mode and owner only count if the file is gone.
    ContentAndPermissions,
}

impl FileMount {
    /// Returns the absolute path in the container.
    pub fn path(&self) -> String {
        let directory = if self.secret { "/run/secrets" } else { "" };
        match self.target.as_str() {
            "" => format!("{directory}/{}", self.source),
            target if target.starts_with('/') => target.to_owned(),
            target => format!("{directory}/{target}"),
        }
    }
}

/// The source of a [`FileMount`]'s contents.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileContent {
    Inline(#[serde(with = "base64_bytes")] Vec<u8>),
    /// A file of the host.
    HostPath(String),
    /// A [`super::Secret`] or [`super::Config`] of the cluster, by id. The agent inserts the bytes before the engine
    /// sees the definition, so that no stored one contains a secret.
    Stored(String),
}

impl Default for FileContent {
    fn default() -> Self {
        Self::Inline(Vec::new())
    }
}

// The bytes may be a secret, and specs end up in logs.
impl std::fmt::Debug for FileContent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Inline(bytes) => write!(f, "Inline({} bytes)", bytes.len()),
            Self::HostPath(path) => write!(f, "HostPath({path:?})"),
            Self::Stored(id) => write!(f, "Stored({id})"),
        }
    }
}

pub(super) mod base64_bytes {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
