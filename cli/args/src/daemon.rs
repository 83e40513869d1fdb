//! The flags of `hoist daemon`, with dockerd's names where they mean the same.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Map, Value, json};

/// A value that does not have the format its flag expects.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {value:?} for --{setting}: {reason}")]
pub struct InvalidDaemonFlag {
    setting: &'static str,
    value: String,
    reason: String,
}

// Not a doc comment: clap would show it as the command's help. Flags have no defaults here, so that settings that are
// not given can come from the file.
#[derive(Debug, Clone, Default, Args)]
pub struct DaemonFlags {
    /// Configuration file, in the format of Docker's daemon.json [default: /etc/hoist/daemon.json]
    #[arg(long, value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Validate the configuration and exit
    #[arg(long)]
    pub validate: bool,
    /// Directory for persistent data: images, containers, volumes and cluster state [default: /var/lib/hoist]
    #[arg(long, short = 'g', value_name = "DIR")]
    data_root: Option<PathBuf>,
    /// Directory for sockets, namespaces and secrets; it must be empty after a reboot [default: /run/hoist]
    #[arg(long, value_name = "DIR", alias = "exec-root")]
    run_root: Option<PathBuf>,
    /// Socket to listen on: unix://PATH, fd:// for sockets from systemd, or tcp://HOST:PORT with --tlsverify
    /// [default: unix://RUN_ROOT/hoist.sock]
    #[arg(long = "host", short = 'H', value_name = "HOST")]
    hosts: Vec<String>,
    /// Group that may use the unix socket [default: hoist or docker, if such a group exists]
    #[arg(long, short = 'G', value_name = "NAME")]
    group: Option<String>,
    /// File to write the process id to
    #[arg(long, short = 'p', value_name = "FILE")]
    pidfile: Option<PathBuf>,
    /// Log level: trace, debug, info, warn, error or fatal [default: info]
    #[arg(long, short = 'l', value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Log with full timestamps and without colours (always enabled)
    #[arg(long)]
    raw_logs: bool,
    /// Address and port on which to serve GET /metrics, such as 127.0.0.1:9323
    #[arg(long, value_name = "ADDRESS:PORT")]
    metrics_addr: Option<String>,
    /// Log debug messages
    #[arg(long, short = 'D')]
    debug: bool,
    /// Use TLS, and require clients to present a certificate signed by --tlscacert
    #[arg(long)]
    tlsverify: bool,
    /// CA certificates that clients' certificates are checked against
    #[arg(long, value_name = "FILE")]
    tlscacert: Option<PathBuf>,
    /// The daemon's TLS certificate
    #[arg(long, value_name = "FILE")]
    tlscert: Option<PathBuf>,
    /// The daemon's TLS private key
    #[arg(long, value_name = "FILE")]
    tlskey: Option<PathBuf>,
    /// Registry, or subnet of registries, that may use plain HTTP or an untrusted certificate
    #[arg(long = "insecure-registry", value_name = "HOST[:PORT]|CIDR")]
    insecure_registries: Vec<String>,
    /// Mirror to try before Docker Hub
    #[arg(long = "registry-mirror", value_name = "URL")]
    registry_mirrors: Vec<String>,
    /// Address pool for the subnets of new networks
    #[arg(long = "default-address-pool", value_name = "base=CIDR,size=N")]
    default_address_pools: Vec<String>,
    /// IPv4 address and prefix length of the default network's bridge
    #[arg(long, value_name = "CIDR")]
    bip: Option<String>,
    /// IPv6 address and prefix length of the default network's bridge
    #[arg(long, value_name = "CIDR")]
    bip6: Option<String>,
    /// Existing bridge to use for the default network
    #[arg(long, short = 'b', value_name = "NAME")]
    bridge: Option<String>,
    /// Part of the default network's subnet from which containers get their IPv4 addresses
    #[arg(long, value_name = "CIDR")]
    fixed_cidr: Option<String>,
    /// Part of the default network's subnet from which containers get their IPv6 addresses
    #[arg(long, value_name = "CIDR")]
    fixed_cidr_v6: Option<String>,
    /// IPv4 default gateway of containers on the default network [default: the host]
    #[arg(long, value_name = "IP")]
    default_gateway: Option<String>,
    /// IPv6 default gateway of containers on the default network [default: the host]
    #[arg(long, value_name = "IP")]
    default_gateway_v6: Option<String>,
    /// Enable IPv6 on the default network
    #[arg(long)]
    ipv6: bool,
    /// Let containers on the default network communicate with each other [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    icc: Option<bool>,
    /// Enable IP masquerading (NAT) for the default network [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    ip_masq: Option<bool>,
    /// Host address on which containers on the default network publish ports [default: all]
    #[arg(long, value_name = "IP")]
    ip: Option<String>,
    /// Default option for new networks of a driver
    #[arg(long = "default-network-opt", value_name = "DRIVER=KEY=VALUE")]
    default_network_opts: Vec<String>,
    /// Address that host-gateway resolves to in --add-host
    #[arg(long = "host-gateway-ip", value_name = "IP")]
    host_gateway_ips: Vec<String>,
    /// MTU of new networks
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    /// DNS server for containers [default: the host's]
    #[arg(long, value_name = "IP")]
    dns: Vec<String>,
    /// DNS search domain for containers
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// DNS option for containers
    #[arg(long = "dns-opt", value_name = "OPTION")]
    dns_opts: Vec<String>,
    /// Default log driver of containers [default: json-file]
    #[arg(long, value_name = "NAME")]
    log_driver: Option<String>,
    /// Default option for the log driver
    #[arg(long = "log-opt", value_name = "KEY=VALUE")]
    log_opts: Vec<String>,
    /// Default ulimit of containers
    #[arg(long = "default-ulimit", value_name = "NAME=SOFT[:HARD]")]
    default_ulimits: Vec<String>,
    /// Default size of /dev/shm in containers [default: 64m]
    #[arg(long, value_name = "BYTES")]
    default_shm_size: Option<String>,
    /// Default time that a container has to stop before it is killed [default: 10]
    #[arg(long, value_name = "SECONDS")]
    default_stop_timeout: Option<u32>,
    /// By default, run an init process in containers that forwards signals and reaps zombies
    #[arg(long)]
    init: bool,
    /// Set no-new-privileges for all containers
    #[arg(long)]
    no_new_privileges: bool,
    /// Confine containers with SELinux labels
    #[arg(long)]
    selinux_enabled: bool,
    /// Parent cgroup of all containers
    #[arg(long, value_name = "NAME")]
    cgroup_parent: Option<String>,
    /// Default IPC namespace of containers: private or shareable [default: private]
    #[arg(long, value_name = "MODE")]
    default_ipc_mode: Option<String>,
    /// Default cgroup namespace of containers: private or host [default: private]
    #[arg(long, value_name = "MODE")]
    default_cgroupns_mode: Option<String>,
    /// Default seccomp profile of containers: a file, builtin or unconfined [default: builtin]
    #[arg(long, value_name = "FILE")]
    seccomp_profile: Option<String>,
    /// Option for the runtime: native.cgroupdriver=cgroupfs
    #[arg(long = "exec-opt", value_name = "OPTION")]
    exec_opts: Vec<String>,
    /// Default OCI runtime of containers [default: hoist]
    #[arg(long, value_name = "NAME")]
    default_runtime: Option<String>,
    /// Register another OCI runtime; runc and crun are registered if they are installed
    #[arg(long = "add-runtime", value_name = "NAME=PATH")]
    runtimes: Vec<String>,
    /// Maximum number of layers to download at the same time [default: 3]
    #[arg(long, value_name = "N")]
    max_concurrent_downloads: Option<u32>,
    /// Maximum number of layers to upload at the same time [default: 5]
    #[arg(long, value_name = "N")]
    max_concurrent_uploads: Option<u32>,
    /// Maximum attempts to download a layer [default: 5]
    #[arg(long, value_name = "N")]
    max_download_attempts: Option<u32>,
    /// OOM score adjustment of the daemon, from -1000 to 1000; containers are not affected
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    oom_score_adjust: Option<i32>,
    /// Default address or interface to advertise in swarm init and swarm join
    #[arg(long, value_name = "ADDRESS|INTERFACE")]
    swarm_default_advertise_addr: Option<String>,
    /// Forward in user space what the kernel cannot: connections to published ports on ::1, and over IPv6 to containers
    /// that have only IPv4 [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    userland_proxy: Option<bool>,
    /// Add a label to this daemon
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Directory with CDI specifications [default: /etc/cdi and /var/run/cdi]
    #[arg(long = "cdi-spec-dir", value_name = "DIR")]
    cdi_spec_dirs: Vec<String>,
    /// Advertise a generic resource of this node: NAME=NUMBER or NAME=ID
    #[arg(long = "node-generic-resource", value_name = "NAME=VALUE")]
    node_generic_resources: Vec<String>,
    /// Newest cluster protocol version to use; set an earlier one to be able to go back to the previous release
    #[arg(long, value_name = "VERSION")]
    cluster_protocol: Option<u32>,
    /// Keep containers running while the daemon is down (always enabled)
    #[arg(long)]
    _live_restore: bool,
    /// File descriptor on which to report that the daemon is ready
    #[arg(long, hide = true)]
    pub ready_fd: Option<i32>,
}

impl DaemonFlags {
    /// Returns the settings that were given, under their names in the configuration file.
    ///
    /// # Errors
    /// Returns an error for a value that does not have the format its flag expects.
    pub fn explicit_settings(&self) -> Result<Map<String, Value>, InvalidDaemonFlag> {
        let mut given = Map::new();
        let paths = [
            ("data-root", &self.data_root),
            ("exec-root", &self.run_root),
            ("pidfile", &self.pidfile),
            ("tlscacert", &self.tlscacert),
            ("tlscert", &self.tlscert),
            ("tlskey", &self.tlskey),
        ];
        given.extend(paths.into_iter().filter_map(|(key, path)| Some((key.to_owned(), json!(path.as_ref()?)))));
        let texts = [
            ("group", &self.group),
            ("log-level", &self.log_level),
            ("log-format", &self.log_format),
            ("metrics-addr", &self.metrics_addr),
            ("bip", &self.bip),
            ("bip6", &self.bip6),
            ("bridge", &self.bridge),
            ("fixed-cidr", &self.fixed_cidr),
            ("fixed-cidr-v6", &self.fixed_cidr_v6),
            ("default-gateway", &self.default_gateway),
            ("default-gateway-v6", &self.default_gateway_v6),
            ("ip", &self.ip),
            ("default-ipc-mode", &self.default_ipc_mode),
            ("default-cgroupns-mode", &self.default_cgroupns_mode),
            ("seccomp-profile", &self.seccomp_profile),
            ("log-driver", &self.log_driver),
            ("default-shm-size", &self.default_shm_size),
            ("cgroup-parent", &self.cgroup_parent),
            ("default-runtime", &self.default_runtime),
            ("swarm-default-advertise-addr", &self.swarm_default_advertise_addr),
        ];
        given.extend(texts.into_iter().filter_map(|(key, text)| Some((key.to_owned(), json!(text.as_ref()?)))));
        let numbers = [
            ("mtu", self.mtu),
            ("default-stop-timeout", self.default_stop_timeout),
            ("cluster-protocol", self.cluster_protocol),
            ("max-concurrent-uploads", self.max_concurrent_uploads),
            ("max-concurrent-downloads", self.max_concurrent_downloads),
            ("max-download-attempts", self.max_download_attempts),
        ];
        given.extend(numbers.into_iter().filter_map(|(key, number)| Some((key.to_owned(), json!(number?)))));
        let lists = [
            ("hosts", &self.hosts),
            ("insecure-registries", &self.insecure_registries),
            ("registry-mirrors", &self.registry_mirrors),
            ("dns", &self.dns),
            ("dns-search", &self.dns_search),
            ("dns-opts", &self.dns_opts),
            ("labels", &self.labels),
            ("host-gateway-ips", &self.host_gateway_ips),
            ("exec-opts", &self.exec_opts),
            ("cdi-spec-dirs", &self.cdi_spec_dirs),
            ("node-generic-resources", &self.node_generic_resources),
        ];
        given.extend(
            lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(k, list)| (k.to_owned(), json!(list))),
        );
        let switches = [
            ("debug", self.debug),
            ("tlsverify", self.tlsverify),
            ("init", self.init),
            ("ipv6", self.ipv6),
            ("raw-logs", self.raw_logs),
            ("no-new-privileges", self.no_new_privileges),
            ("selinux-enabled", self.selinux_enabled),
        ];
        given.extend(switches.into_iter().filter(|(_, on)| *on).map(|(key, _)| (key.to_owned(), json!(true))));
        given.extend(self.oom_score_adjust.map(|score| ("oom-score-adjust".to_owned(), json!(score))));
        let choices = [("icc", self.icc), ("ip-masq", self.ip_masq), ("userland-proxy", self.userland_proxy)];
        given.extend(choices.into_iter().filter_map(|(key, on)| Some((key.to_owned(), json!(on?)))));
        if !self.default_network_opts.is_empty() {
            given.insert("default-network-opts".to_owned(), network_options(&self.default_network_opts)?);
        }
        if !self.runtimes.is_empty() {
            let runtimes = self.runtimes.iter().map(|text| runtime(text)).collect::<Result<Map<_, _>, _>>()?;
            given.insert("runtimes".to_owned(), runtimes.into());
        }
        if !self.default_address_pools.is_empty() {
            let pools: Vec<Value> =
                self.default_address_pools.iter().map(|text| pool(text)).collect::<Result<_, _>>()?;
            given.insert("default-address-pools".to_owned(), pools.into());
        }
        if !self.log_opts.is_empty() {
            let options: Map<String, Value> =
                self.log_opts.iter().map(|text| option(text)).collect::<Result<_, _>>()?;
            given.insert("log-opts".to_owned(), options.into());
        }
        if !self.default_ulimits.is_empty() {
            let limits: Map<String, Value> =
                self.default_ulimits.iter().map(|text| ulimit(text)).collect::<Result<_, _>>()?;
            given.insert("default-ulimits".to_owned(), limits.into());
        }
        Ok(given)
    }
}

fn wrong(setting: &'static str, value: &str, reason: &str) -> InvalidDaemonFlag {
    InvalidDaemonFlag { setting, value: value.to_owned(), reason: reason.to_owned() }
}

fn pool(text: &str) -> Result<Value, InvalidDaemonFlag> {
    let mut pool = Map::new();
    for part in text.split(',') {
        let fail = || wrong("default-address-pool", text, "expected base=CIDR,size=N");
        let value = match part.split_once('=').ok_or_else(fail)? {
            ("base", base) => ("base".to_owned(), json!(base)),
            ("size", size) => {
                let size: u8 =
                    size.parse().map_err(|_| wrong("default-address-pool", text, "size is not a prefix length"))?;
                ("size".to_owned(), json!(size))
            }
            _ => return Err(fail()),
        };
        pool.insert(value.0, value.1);
    }
    Ok(pool.into())
}

/// Parses options of the form `DRIVER=KEY=VALUE` and groups them by driver.
fn network_options(texts: &[String]) -> Result<Value, InvalidDaemonFlag> {
    let mut drivers: Map<String, Value> = Map::new();
    for text in texts {
        let fail = || wrong("default-network-opt", text, "expected DRIVER=KEY=VALUE");
        let (driver, option) = text.split_once('=').filter(|(driver, _)| !driver.is_empty()).ok_or_else(fail)?;
        let (key, value) = option.split_once('=').ok_or_else(fail)?;
        let options = drivers.entry(driver).or_insert_with(|| json!({}));
        options[key] = json!(value);
    }
    Ok(drivers.into())
}

fn runtime(text: &str) -> Result<(String, Value), InvalidDaemonFlag> {
    match text.split_once('=') {
        Some((name, path)) if !name.is_empty() && !path.is_empty() => Ok((name.to_owned(), json!({ "path": path }))),
        _ => Err(wrong("add-runtime", text, "expected NAME=PATH")),
    }
}

fn option(text: &str) -> Result<(String, Value), InvalidDaemonFlag> {
    let (key, value) = text.split_once('=').ok_or_else(|| wrong("log-opt", text, "expected KEY=VALUE"))?;
    Ok((key.to_owned(), json!(value)))
}

fn ulimit(text: &str) -> Result<(String, Value), InvalidDaemonFlag> {
    let limit: hoist_proto::spec::Ulimit = text
        .parse()
        .map_err(|error: hoist_proto::spec::BadUlimit| wrong("default-ulimit", text, &error.to_string()))?;
    let hoist_proto::spec::Ulimit { name, soft, hard } = limit;
    Ok((name.clone(), json!({ "Name": name, "Soft": soft, "Hard": hard })))
}
