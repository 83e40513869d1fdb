//! The settings of the connections to registries.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// How registries are reached, and how much is asked of them at once.
#[derive(Debug, Clone)]
pub struct RegistryOptions {
    /// Registries (`host[:port]`, or networks in CIDR form) that may use plain HTTP, or TLS without checks. Loopback
    /// addresses are always included.
    pub insecure_registries: Vec<String>,
    /// Directories with `<host[:port]>/{*.crt,*.cert,*.key}`, like Docker's `/etc/docker/certs.d`.
    pub certs_dirs: Vec<PathBuf>,
    /// Base addresses (`https://mirror.example`) that are tried before docker.io.
    pub mirrors: Vec<String>,
    /// Base addresses that are tried before any registry, by its `host[:port]`.
    pub mirrors_by_registry: BTreeMap<String, Vec<String>>,
    /// Docker's `config.json` with the logins of mirrors; `auth_file` if `None`.
    pub mirror_auth_file: Option<PathBuf>,
    /// Docker's `config.json` with stored credentials; with `None`, none are read.
    pub auth_file: Option<PathBuf>,
    /// Maximum number of layers downloaded at once, in all pulls together.
    pub max_downloads: usize,
    /// The size of the ranges in which a large layer is requested, several at once. A layer is large from sixteen of them.
    pub range_bytes: u64,
    /// Maximum number of layers sent at once, in all pushes together.
    pub max_uploads: usize,
    /// Maximum number of attempts for a request or transfer. Received parts of a layer are kept, and the count restarts
    /// whenever more of it arrives.
    pub max_attempts: u32,
    /// Time limits, and the pauses between attempts.
    pub retry: RetryPolicy,
    /// The value of the `User-Agent` header.
    pub user_agent: String,
    /// The proxies through which registries are reached.
    pub proxies: RegistryProxies,
}

/// The proxies through which registries are reached; `None` means that the environment variable applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegistryProxies {
    /// The proxy for `http://` URLs.
    pub http: Option<String>,
    /// The proxy for `https://` URLs.
    pub https: Option<String>,
    /// Hosts that are reached directly, separated by commas.
    pub none_for: Option<String>,
}

impl Default for RegistryOptions {
    fn default() -> RegistryOptions {
        RegistryOptions {
            insecure_registries: Vec::new(),
            certs_dirs: vec!["/etc/hoist/certs.d".into(), "/etc/docker/certs.d".into()],
            mirrors: Vec::new(),
            mirrors_by_registry: BTreeMap::new(),
            mirror_auth_file: None,
            auth_file: None,
            max_downloads: 3,
            range_bytes: 16 << 20,
            max_uploads: 5,
            max_attempts: 5,
            retry: RetryPolicy::default(),
            user_agent: concat!("hoist/", env!("CARGO_PKG_VERSION")).into(),
            proxies: RegistryProxies::default(),
        }
    }
}

/// Time limits for registries, and the pauses between attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The pause before the second attempt.
    pub first_pause: Duration,
    /// The longest pause. If a registry asks for a longer one, there is no further attempt.
    pub longest_pause: Duration,
    /// Time limit for a connection, including TLS.
    pub connect: Duration,
    /// Time limit for the response to a small request.
    pub answer: Duration,
    /// Time limit for the first byte of a layer, and for the response after the last byte of one: caches fetch a layer
    /// before they send it, and registries store it before they respond.
    pub layer_answer: Duration,
    /// Time limit for a transfer in which no data moves.
    pub stalled: Duration,
    /// How long a mirror is skipped after a failure.
    pub mirror_rest: Duration,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy {
            first_pause: Duration::from_secs(2),
            longest_pause: Duration::from_mins(2),
            connect: Duration::from_secs(15),
            answer: Duration::from_secs(60),
            layer_answer: Duration::from_mins(10),
            stalled: Duration::from_mins(2),
            mirror_rest: Duration::from_mins(5),
        }
    }
}

/// Another machine's store, reached through a local socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImagePeer {
    /// The machine's display name.
    pub name: String,
    pub socket: PathBuf,
}
