//! The daemon: reads its settings, builds its components, serves requests, and shuts down. The components are wired
//! together only here.
//!
//! Stopping the daemon (SIGTERM, SIGINT) leaves containers running, exactly as killing it does: the next daemon finds
//! them. They are stopped first only if the machine itself shuts down.

mod build;
mod docker_socket;
mod error;
mod facts;
mod file;
mod handover;
mod images;
mod job;
mod keys;
mod listener;
mod log;
mod log_history;
mod machine;
mod metrics;
pub mod names;
mod network;
mod ready;
mod reload;
mod rootless_daemon;
mod roots;
mod runs;
mod service;
mod settings;
mod signals;
mod timeline;
mod tls;
mod users;

pub use error::DaemonError;
pub use settings::DaemonSettings;

use std::sync::Arc;

use hoist_cli::DaemonFlags;
use hoist_toolbox::supervise;
use ready::ReadyPipe;

/// Runs the daemon until it is stopped.
///
/// # Errors
/// [`DaemonError`] if it cannot start; the process that waits on `--ready-fd` receives the same error.
pub fn run(flags: DaemonFlags) -> Result<(), DaemonError> {
    let entered = rootless_daemon::enter(&flags);
    hoist_runtime::memory::limit_arenas();
    let mut ready = ReadyPipe::take(flags.ready_fd)?;
    let result = entered.and_then(|()| start(flags, &mut ready));
    if let Err(err) = &result {
        ready.failed(err);
    }
    result
}

/// Checks the settings as [`run`] would, without starting anything. Returns a warning for each setting that has no
/// effect.
///
/// # Errors
/// Fails for invalid settings, as [`run`] does.
pub fn validate(flags: &DaemonFlags) -> Result<Vec<String>, DaemonError> {
    let settings = file::settings(flags)?;
    roots::refuse_foreign(&settings.data_root)?;
    Ok(settings.without_effect)
}

fn start(flags: DaemonFlags, ready: &mut ReadyPipe) -> Result<(), DaemonError> {
    let settings = file::settings(&flags)?;
    log::install(&settings)?;
    settings.without_effect.iter().for_each(|said| tracing::warn!("{said}"));
    if let Some(score) = settings.oom_score_adjust {
        fs_err::write("/proc/self/oom_score_adj", score.to_string()).map_err(DaemonError::Files)?;
    }
    machine::check_kernel()?;
    rootless_daemon::prepare()?;
    let roots = match roots::DaemonRoots::claim(&settings) {
        Err(DaemonError::Running { .. }) if ready.is_awaited() => {
            ready.already_running();
            return Ok(());
        }
        Err(DaemonError::Running { pid: Some(pid), .. })
            if service::is_started_as_unit() && handover::request_exit(pid)? =>
        {
            roots::DaemonRoots::claim(&settings)?
        }
        other => other?,
    };
    names::wait_for_starting_helper(&roots.run).map_err(DaemonError::Files)?;
    let runtime = threads("hoist")?;
    // Requests have their own threads, so that no heartbeat waits for a list of a thousand containers.
    let requests = threads("requests")?;
    let job = job::HostBatchJob::find().map_err(DaemonError::Runtime)?;
    let daemon = async |journal| serve(flags, &settings, &roots, journal, ready, job.as_ref(), requests.handle()).await;
    let result = runtime.block_on(timeline::with_journal(&roots.data, settings.timeline, daemon));
    // Do not let unfinished blocking work, such as a hash or a copy, delay the exit.
    for runtime in [requests, runtime] {
        runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    }
    if result.is_ok() && job.is_some_and(|job| job.is_over()) {
        job::remove_temporary_roots();
    }
    result
}

/// Starts threads for asynchronous work.
fn threads(name: &str) -> Result<tokio::runtime::Runtime, DaemonError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(std::thread::available_parallelism().map_or(2, usize::from).clamp(2, 4))
        .thread_stack_size(1 << 20)
        // Idle threads cache freed memory. They must have exited by the time memory is released to the system.
        .thread_keep_alive(MEMORY_RELEASE_INTERVAL / 2)
        .enable_all()
        .thread_name(name)
        .build()
        .map_err(DaemonError::Runtime)
}

/// Measures the devices periodically; less often if none of them can be measured.
async fn measure(devices: hoist_device::DeviceManager) {
    loop {
        let here = devices.clone();
        let any = tokio::task::spawn_blocking(move || here.poll_devices()).await.unwrap_or(false);
        let pause = if any { hoist_device::MEASURE_INTERVAL } else { IDLE_MEASURE_INTERVAL };
        tokio::time::sleep(pause).await;
    }
}

/// Returns memory to the system after a short peak, such as a large deployment or a build.
async fn give_memory_back() {
    let mut freed = hoist_runtime::memory::HeapTrimmer::now();
    loop {
        tokio::time::sleep(MEMORY_RELEASE_INTERVAL).await;
        freed.trim_if_needed();
    }
}

const MEMORY_RELEASE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);

/// Interval of measurements on a machine without devices that can be measured.
const IDLE_MEASURE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(30);

async fn serve(
    flags: DaemonFlags,
    settings: &DaemonSettings,
    roots: &roots::DaemonRoots,
    journal: hoist_journal::Journal,
    ready: &mut ReadyPipe,
    job: Option<&job::HostBatchJob>,
    requests: &tokio::runtime::Handle,
) -> Result<(), DaemonError> {
    let hangups = Arc::new(tokio::sync::Notify::new());
    // A batch system sends SIGTERM to all processes of a job, whose containers then have time to save their work.
    let stop = signals::stop_token(hangups.clone(), job.is_some() && ready.is_awaited())?;
    if let Some(job) = job {
        job.watch(stop.clone()).map_err(DaemonError::Runtime)?;
    }
    // Bind first: a client that connects early then waits instead of being refused.
    let (listeners, sockets) = listener::open_all(settings, roots).await?;
    if let Some(socket) = &sockets.api {
        docker_socket::provide(socket);
    }
    let metrics = metrics::MetricsListener::bind(settings).await?;
    let components = tokio::select! {
        components = build::build(settings, roots, journal, sockets.api.clone(), stop.clone()) => components?,
        () = stop.cancelled() => return Ok(()),
    };
    hoist_api::timeline::follow_nodes(&components.state);
    let router = hoist_api::router(components.state.clone());
    components.state.member.set_node_api(hoist_api::node_api(router.clone()));
    let dashboard = Arc::new(hoist_dashboard::DashboardServer::new(components.state.clone(), router.clone()));
    // Containers matter more than the dashboard, so the daemon starts without it.
    if let Some(wanted) = &settings.dashboard
        && let Err(error) = dashboard.open_configured(wanted).await
    {
        tracing::error!(%error, "cannot open the dashboard");
    }
    // The value was not set before, so setting it cannot fail.
    let _ = components.state.dashboard.set(dashboard);
    components.state.tasks.spawn(hoist_automation::run(components.state.clone()));
    hoist_api::usage::start_recording(&components.state);
    hoist_api::sweep_deleted_volumes(&components.state);
    let mut servers = tokio::task::JoinSet::new();
    servers.spawn_on(
        hoist_api::access::keep_endpoint(components.state.clone(), router.clone(), roots.run.clone()),
        requests,
    );
    if let Some(listener) = metrics {
        servers.spawn_on(listener.serve(components.state.clone(), stop.clone()), requests);
    }
    for listener in listeners {
        let member = components.state.member.clone();
        let router = router.clone();
        let stop = stop.clone();

        let serving = async move {
            stop.run_until_cancelled(member.wait_until_described()).await;
            hoist_api::serve(listener, router, stop).await;
        };
        servers.spawn_on(serving, requests);
    }
    let devices = components.state.engine.devices().clone();
    let measuring = tokio::spawn(supervise("devices", move || measure(devices.clone())));
    let reloading = tokio::spawn(reload::on_hangup(flags, settings.clone(), components.state.clone(), hangups));
    let giving_back = tokio::spawn(supervise("memory", give_memory_back));
    names::take_over(&roots.run);
    ready.ready();
    service::notify_state("READY=1");
    tracing::info!(
        run_root = %roots.run.display(),
        data_root = %roots.data.display(),
        version = env!("CARGO_PKG_VERSION"),
        commit = hoist_proto::source::SourceCommit::current().id,
        "the daemon is ready"
    );
    let result = components.run_until(stop.clone(), &roots.run, job).await;
    reloading.abort();
    measuring.abort();
    giving_back.abort();
    stop.cancel();
    while servers.join_next().await.is_some() {}
    result
}
