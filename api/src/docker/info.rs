//! `GET /info`.

use std::collections::BTreeMap;

use axum::{Json, extract::State};
use hoist_engine::{ContainerListOptions, OciRuntime};
use hoist_toolbox::blocking;

use super::ping;
use crate::{
    ApiState,
    dto::system::{
        AddressPool, ComponentCommit, DiscoveredDevice, FirewallInfo, IndexInfo, PluginsInfo, RegistryConfig,
        RuntimeInfo, SystemInfoResponse,
    },
    error::ApiError,
    translate::time,
    version::{ApiVersion, IsVersioned},
};

/// Docker's name for its own registry.
pub const DOCKER_INDEX_SERVER: &str = "https://index.docker.io/v1/";

pub async fn info(
    State(state): State<ApiState>,
    version: ApiVersion,
    versioned: IsVersioned,
) -> Result<Json<SystemInfoResponse>, ApiError> {
    let counts = state.engine.container_counts();
    let running = state.engine.list(ContainerListOptions::default()).await?;
    let images = state.engine.images().list(&hoist_image::ImageListFilter::default()).await?;
    let facts = state.facts();
    let runtimes = state.engine.runtimes();
    let default_runtime = versioned.runtime(runtimes.default_name(), &runtimes).to_owned();
    let mut known_runtimes: BTreeMap<String, RuntimeInfo> =
        runtimes.list().into_iter().map(|(name, runtime)| (name, runtime_info(runtime))).collect();
    if let Some(own) = known_runtimes.get(runtimes.default_name()).cloned() {
        known_runtimes.entry(default_runtime.clone()).or_insert(own);
    }
    // These fields are always false since version 1.48, and were removed in 1.50.
    let filters_bridges = |family: &str| {
        let path = format!("/proc/sys/net/bridge/bridge-nf-call-{family}");
        let is_on = || fs_err::read_to_string(path).is_ok_and(|text| text.trim() == "1");
        (version < ApiVersion(1, 50)).then(|| version < ApiVersion(1, 48) && is_on())
    };
    let host = HostSummary::read();
    let devices = devices(&state).await?;
    Ok(Json(SystemInfoResponse {
        id: facts.id.clone(),
        containers: counts.running + counts.paused + counts.stopped,
        containers_running: counts.running,
        containers_paused: counts.paused,
        containers_stopped: counts.stopped,
        images: images.len(),
        driver: "overlay2".to_owned(),
        driver_status: std::iter::once(("Supports d_type".to_owned(), "true".to_owned()))
            .chain(facts.rootless.iter().map(|mapping| ("User IDs".to_owned(), mapping.clone())))
            .collect(),
        plugins: PluginsInfo {
            volume: vec!["local".to_owned()],
            network: ["bridge", "host", "ipvlan", "macvlan", "null"].map(str::to_owned).to_vec(),
            authorization: None,
            log: ["fluentd", "gelf", "journald", "json-file", "local", "none", "syslog"].map(str::to_owned).to_vec(),
        },
        memory_limit: host.controllers.contains("memory"),
        swap_limit: host.controllers.contains("memory") && host.swap_limit,
        cpu_cfs_period: host.controllers.contains("cpu"),
        cpu_cfs_quota: host.controllers.contains("cpu"),
        cpu_shares: host.controllers.contains("cpu"),
        cpu_set: host.controllers.contains("cpuset"),
        pids_limit: host.controllers.contains("pids"),
        ipv4_forwarding: host.forwarding,
        bridge_nf_iptables: filters_bridges("iptables"),
        bridge_nf_ip6tables: filters_bridges("ip6tables"),
        oom_kill_disable: host.cgroup_version == "1",
        debug: facts.debug,
        n_fd: fs_err::read_dir("/proc/self/fd").map_or(0, Iterator::count),
        n_goroutines: fs_err::read_dir("/proc/self/task").map_or(0, Iterator::count),
        system_time: time::nanoseconds(state.now()),
        logging_driver: facts.log_driver.clone(),
        cgroup_driver: "cgroupfs".to_owned(),
        cgroup_version: host.cgroup_version,
        n_events_listener: 0,
        kernel_version: ping::kernel(),
        operating_system: host.operating_system,
        os_version: host.os_version,
        os_type: "linux".to_owned(),
        architecture: std::env::consts::ARCH.to_owned(),
        index_server_address: DOCKER_INDEX_SERVER.to_owned(),
        registry_config: registries(&facts.insecure_registries, &facts.registry_mirrors),
        n_cpu: std::thread::available_parallelism().map_or(1, usize::from),
        mem_total: host.memory,
        generic_resources: devices.generic,
        docker_root_dir: facts.data_root.to_string_lossy().into_owned(),
        http_proxy: proxy("HTTP_PROXY"),
        https_proxy: proxy("HTTPS_PROXY"),
        no_proxy: proxy("NO_PROXY"),
        name: facts.host_name.clone(),
        labels: facts.labels.clone(),
        experimental_build: false,
        server_version: hoist_docker::DOCKER_VERSION.to_owned(),
        runtimes: known_runtimes,
        default_runtime,
        swarm: super::swarm::swarm_info(&state),
        live_restore_enabled: true,
        isolation: String::new(),
        init_binary: "hoist".to_owned(),
        containerd_commit: ComponentCommit::default(),
        runc_commit: ComponentCommit::default(),
        init_commit: ComponentCommit::default(),
        security_options: security_options(
            state.engine.apparmor_profile().await.is_some(),
            state.engine.has_selinux(),
            facts.rootless.is_some(),
        ),
        default_address_pools: facts
            .address_pools
            .iter()
            .map(|(base, size)| AddressPool { base: base.clone(), size: *size })
            .collect(),
        firewall_backend: (version >= ApiVersion(1, 49)).then(|| FirewallInfo { driver: "nftables".to_owned() }),
        cdi_spec_dirs: devices.spec_dirs,
        discovered_devices: (version >= ApiVersion(1, 50)).then_some(devices.discovered),
        warnings: state
            .engine
            .networks()
            .warnings()
            .await
            .into_iter()
            .chain(devices.warnings)
            .chain(loop_warnings())
            .chain(hoist_toolbox::damage::reports())
            .chain(state.engine.lost_socket_warning(&running))
            .chain(state.engine.selinux_warning().map(str::to_owned))
            .collect(),
    }))
}

fn loop_warnings() -> impl Iterator<Item = String> {
    hoist_toolbox::loop_failures().into_iter().map(|(name, failure)| {
        format!(
            "the background loop {name:?} has failed and was restarted ({} in all): {}; please report this bug",
            failure.count, failure.message
        )
    })
}

fn runtime_info(runtime: OciRuntime) -> RuntimeInfo {
    RuntimeInfo { path: runtime.path.to_string_lossy().into_owned(), args: runtime.args }
}

/// The devices in the response.
struct InfoDevices {
    spec_dirs: Vec<String>,
    discovered: Vec<DiscoveredDevice>,
    generic: Option<Vec<serde_json::Value>>,
    warnings: Vec<String>,
}

/// Lists CDI devices by every name that requests may use, and counts declared devices by kind.
async fn devices(state: &ApiState) -> Result<InfoDevices, ApiError> {
    let devices = state.engine.devices().clone();
    let spec_dirs = devices.spec_dirs().iter().map(|dir| dir.to_string_lossy().into_owned()).collect();
    let inventory = blocking(move || devices.inventory()).await;
    let (mut discovered, mut generic) = (Vec::new(), Vec::new());
    for kind in &inventory.kinds {
        if kind.source == hoist_device::Source::Declared {
            let count = kind.devices.len();
            generic.push(serde_json::json!({ "DiscreteResourceSpec": { "Kind": kind.name, "Value": count } }));
        }
        let names = kind.devices.iter().flat_map(|device| std::iter::once(&device.name).chain(&device.aliases));
        let names = names.chain(kind.groups.keys());
        discovered.extend(
            names
                .filter(|_| kind.name.contains('/'))
                .map(|name| DiscoveredDevice { source: "cdi".to_owned(), id: format!("{}={name}", kind.name) }),
        );
    }
    let generic = (!generic.is_empty()).then_some(generic);
    Ok(InfoDevices { spec_dirs, discovered, generic, warnings: inventory.warnings })
}

fn proxy(name: &str) -> String {
    std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).unwrap_or_default()
}

fn registries(insecure: &[String], mirrors: &[String]) -> RegistryConfig {
    let (networks, hosts): (Vec<&String>, Vec<&String>) = insecure.iter().partition(|entry| entry.contains('/'));
    let own = IndexInfo { name: "docker.io".to_owned(), mirrors: mirrors.to_vec(), secure: true, official: true };
    let mut index_configs = BTreeMap::from([("docker.io".to_owned(), own)]);
    for host in hosts {
        index_configs.insert(host.clone(), IndexInfo { name: host.clone(), ..IndexInfo::default() });
    }
    let loopback = ["::1/128".to_owned(), "127.0.0.0/8".to_owned()];
    RegistryConfig {
        insecure_registry_cidrs: networks.into_iter().cloned().chain(loopback).collect(),
        index_configs,
        mirrors: mirrors.to_vec(),
    }
}

/// Lists what confines containers: AppArmor only if they have a profile, and SELinux only if they get labels.
fn security_options(apparmor: bool, selinux: bool, rootless: bool) -> Vec<String> {
    let mut options = Vec::new();
    if apparmor {
        options.push("name=apparmor".to_owned());
    }
    options.push("name=seccomp,profile=builtin".to_owned());
    if selinux {
        options.push("name=selinux".to_owned());
    }
    if fs_err::metadata("/proc/self/ns/cgroup").is_ok() {
        options.push("name=cgroupns".to_owned());
    }
    if rootless {
        options.push("name=rootless".to_owned());
    }
    options
}

/// Information about the machine.
#[derive(Debug, Default)]
pub struct HostSummary {
    controllers: String,
    cgroup_version: String,
    swap_limit: bool,
    forwarding: bool,
    /// The total memory in bytes.
    pub memory: u64,
    pub operating_system: String,
    pub os_version: String,
}

impl HostSummary {
    pub fn read() -> Self {
        let read = |path: &str| fs_err::read_to_string(path).unwrap_or_default();
        let unified = read("/sys/fs/cgroup/cgroup.controllers");
        let (controllers, version) = if unified.is_empty() {
            // Lines of `name hierarchy cgroups enabled`.
            let table = read("/proc/cgroups");
            let names = table.lines().filter(|line| line.ends_with('1')).filter_map(|line| line.split('\t').next());
            (names.collect::<Vec<_>>().join(" "), "1")
        } else {
            (unified, "2")
        };
        let release = read("/etc/os-release");
        let field = |name: &str| {
            release
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
                .map(|value| value.trim_matches('"').to_owned())
                .unwrap_or_default()
        };
        let memory = read("/proc/meminfo")
            .lines()
            .find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?.trim().parse::<u64>().ok())
            .unwrap_or(0);
        Self {
            controllers: hoist_runtime::cgroup::delegated_controllers().unwrap_or(controllers),
            swap_limit: version == "2" || fs_err::metadata("/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes").is_ok(),
            cgroup_version: version.to_owned(),
            forwarding: read("/proc/sys/net/ipv4/ip_forward").trim() == "1",
            memory: memory * 1024,
            operating_system: field("PRETTY_NAME"),
            os_version: field("VERSION_ID"),
        }
    }
}
