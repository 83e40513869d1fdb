//! Builds the daemon's components from its settings: images, networks, volumes, the engine.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use hoist_api::{ApiState, ApiStateParts, RemoteExecs, build::BuildApiState};
use hoist_cluster::Supervisor;
use hoist_engine::{ContainerListOptions, Engine, EngineOptions};
use hoist_image::ImageStore;
use hoist_network::Networks;
use hoist_proto::clock;
use hoist_volume::VolumeStore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    DaemonError, DaemonSettings, facts, images::LocalImages, job::HostBatchJob, names, rootless_daemon,
    roots::DaemonRoots, service,
};

/// All running components of the daemon.
pub struct DaemonComponents {
    pub state: ApiState,
    supervisor: Supervisor,
}

/// Returns the file in which `hoist login` stores the logins of the daemon's user.
fn login_file() -> Option<PathBuf> {
    let chosen = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let directory = chosen.or_else(|| Some(std::env::home_dir()?.join(".docker")))?;
    Some(directory.join("config.json"))
}

/// Opens the components in dependency order.
pub async fn build(
    settings: &DaemonSettings,
    roots: &DaemonRoots,
    journal: hoist_journal::Journal,
    api_socket: Option<PathBuf>,
    stop: CancellationToken,
) -> Result<DaemonComponents, DaemonError> {
    let usual = hoist_image::RegistryOptions::default();
    let images_options = hoist_image::RegistryOptions {
        insecure_registries: settings.insecure_registries.clone(),
        mirrors: settings.registry_mirrors.clone(),
        mirrors_by_registry: settings.mirrors.clone(),
        mirror_auth_file: login_file(),
        proxies: hoist_image::RegistryProxies {
            http: settings.proxies.http_proxy.clone(),
            https: settings.proxies.https_proxy.clone(),
            none_for: settings.proxies.no_proxy.clone(),
        },
        max_downloads: settings.max_concurrent_downloads.unwrap_or(usual.max_downloads),
        max_uploads: settings.max_concurrent_uploads.unwrap_or(usual.max_uploads),
        max_attempts: settings.max_download_attempts.unwrap_or(usual.max_attempts),
        ..usual
    };
    let mut networks_options = hoist_network::NetworksConfig::new(&roots.data, &roots.run);
    networks_options.instance.clone_from(&roots.instance);
    networks_options.own_namespace = rootless_daemon::mapping().is_some();
    let routes = &settings.routes;
    networks_options.proxy = Some(hoist_proto::spec::ProxyPorts {
        address: routes.address,
        http: routes.http_port,
        https: routes.https_port,
    });
    super::network::apply(settings, &mut networks_options)?;
    let dashboard = settings.dashboard.clone().unwrap_or_default();
    let dashboard_routes = dashboard.routes().map_err(|error| DaemonError::Setting {
        setting: "dashboard",
        value: serde_json::json!(dashboard).to_string(),
        reason: error.to_string(),
    })?;
    let proxy_settings = hoist_proxy::ProxySettings { dashboard_routes, ..settings.routes.clone() };
    let proxy = hoist_proxy::Proxy::new(proxy_settings, &roots.data, &roots.run, networks_options.namespace_pin());
    let heir = names::zygote_fallback_args(&roots.run, &networks_options.dns);
    let pools = networks_options.pools.iter().map(|pool| (pool.base.to_string(), pool.size)).collect();
    // The image store and the networks are independent, so open them concurrently.
    let (images, networks) = tokio::join!(
        ImageStore::open_with_builtin(&roots.data, images_options, Some(crate::builtin::HELLO_IMAGE)),
        Networks::open(networks_options)
    );
    let images = images.map_err(DaemonError::part("cannot open the image store"))?;
    let networks = networks.map_err(DaemonError::part("cannot initialize networking"))?;
    tracing::debug!("opened the image store and networks");
    let volumes = VolumeStore::open(&roots.data).map_err(DaemonError::part("cannot open the volume store"))?;
    volumes.set_keeps_deleted(settings.keep_deleted_volumes.unwrap_or(true));
    let clock = clock::system();
    let mut options = EngineOptions::new(&roots.data, &roots.run, images, networks, volumes);
    options.clock = clock.clone();
    options.heir = heir;
    options.api_socket = api_socket;
    if !roots.instance.is_empty() {
        options.cgroup_parent = format!("hoist-{}", roots.instance);
    }
    if let Some(parent) = &settings.cgroup_parent {
        options.cgroup_parent.clone_from(parent);
    }
    options.defaults = settings.defaults()?;
    if rootless_daemon::mapping().is_some() && options.defaults.host_gateway.is_empty() {
        options.defaults.host_gateway.extend(rootless_daemon::host_address());
    }
    options.runtimes = settings.runtimes();
    options.devices = settings.devices()?;
    options.devices.keep_drained_in(options.data_root.join("drained-devices.json"));
    options.image_keep_free = settings.image_keep_free()?;
    options.log_history = settings.log_history()?;
    super::runs::record_start(roots, clock.now());
    let engine = Engine::open(options).await.map_err(DaemonError::part("cannot start the engine"))?;
    tracing::debug!("opened the engine");
    let running = engine.list(ContainerListOptions::default()).await.unwrap_or_default();
    if let Some(warning) = engine.lost_socket_warning(&running) {
        tracing::warn!("{warning}");
    }
    // A full disk must not keep the daemon from starting: the image is also installed when it is first used.
    if let Err(error) = engine.images().install_builtin().await {
        tracing::warn!(%error, "cannot install the built-in image yet");
    }
    // A full disk must not keep the daemon from starting: only jobs that run scripts need this.
    if let Err(error) = crate::builtin::install_steps(&roots.data) {
        tracing::warn!(%error, "cannot install the job step helper: jobs with scripts will fail");
    }
    let member = Arc::new(OnceLock::new());
    let api = Arc::new(OnceLock::new());
    let supervisor = Supervisor::start(hoist_cluster::NodeDependencies {
        engine: engine.clone(),
        proxy: proxy.clone(),
        images: Arc::new(LocalImages { engine: engine.clone(), member: member.clone(), api: api.clone() }),
        clock: clock.clone(),
        data_root: roots.data.clone(),
        run_root: roots.run.clone(),
        hostname: hoist_toolbox::host_name(),
        protocol: settings.protocol()?,
    })
    .await
    .map_err(DaemonError::part("cannot start the control plane"))?;
    // The member was not set before, so setting it cannot fail.
    let _ = member.set(supervisor.member().clone());
    tracing::debug!("the control plane is running");
    let builds = BuildApiState::open(&roots.data.join("build-contexts"), Arc::new(engine.clone()))
        .map_err(DaemonError::part("cannot open the build directory"))?;
    let state = ApiState::new(ApiStateParts {
        backups: hoist_api::NodeBackups::open(engine.clone(), &roots.data).await,
        engine,
        proxy,
        builds,
        member: supervisor.member().clone(),
        remote_execs: RemoteExecs::default(),
        timeline: hoist_api::timeline::Timeline::new(journal),
        volume_work: hoist_api::VolumeWork::default(),
        problems: hoist_api::problems::ProblemCache::default(),
        input_meters: hoist_api::InputMeters::default(),
        access: hoist_api::access::AccessState::default(),
        registry: hoist_api::registry::BlobShelf::new(roots.data.join("registry")),
        clock,
        facts: hoist_api::SharedDaemonFacts::new(facts::gather(settings, roots, pools)?),
        tasks: TaskTracker::new(),
        stop,
        dashboard: OnceLock::new(),
    });
    api.get_or_init(|| state.clone());
    Ok(DaemonComponents { state, supervisor })
}

impl DaemonComponents {
    /// Runs until the token is cancelled or a part fails permanently.
    pub async fn run_until(
        self,
        stop: CancellationToken,
        run_root: &Path,
        job: Option<&HostBatchJob>,
    ) -> Result<(), DaemonError> {
        let proxy = self.state.proxy.clone();
        let proxying = tokio::spawn(async move { proxy.run().await });
        let ended = self.supervisor.run(stop).await;
        proxying.abort();
        self.state.tasks.close();
        service::notify_state("STOPPING=1");
        if job.is_some_and(HostBatchJob::is_over) {
            tracing::info!("the batch job has ended: stopping all containers");
            self.state.proxy.stop();
            self.state.engine.shut_down().await;
        } else if service::is_being_removed(run_root) {
            tracing::info!("Hoist is being removed: stopping all containers");
            self.state.proxy.stop();
            service::with_extended_timeout(self.state.engine.shut_down()).await;
        } else if service::is_machine_stopping().await {
            tracing::info!("the machine is shutting down: stopping all containers");
            service::with_extended_timeout(self.state.engine.shut_down()).await;
        } else {
            tracing::info!("containers keep running");
            names::start_dns_helper(run_root).await;
        }
        self.state.engine.close().await;

        let failure = ended.as_ref().err().map(|error| hoist_toolbox::chain(error));
        super::runs::record_stop(&self.state.facts().data_root, self.state.now(), failure);
        ended.map_err(DaemonError::part("the control plane failed"))
    }
}
