//! Starts a service's container on restored copies of its data, where it can reach and change nothing else.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use hoist_engine::{ContainerListOptions, ContainerRemoveOptions, Engine, ErrorKind, HealthStatus, LogOptions};
use hoist_proto::spec::{
    ContainerSpec, DataKind, Mount, MountKind, NetworkMode, Resources, Security,
    backup_step::{DrillMount, DrillOutcome, RunDrill},
    is_system_path,
};
use hoist_toolbox::{blocking, chain, unit::format_duration};
use hoist_volume::StagingDirectory;

use crate::{
    BackupError,
    dump::{Tail, run_command},
    session::{Progress, Session, lock},
};

/// The label of a drill's container, with the id of its session.
const DRILL_LABEL: &str = "hoist.drill";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the command may fail although the container is healthy.
const MAX_FAILURES_WHEN_HEALTHY: u32 = 3;
const SHOWN_LOG_LINES: usize = 5;

/// Removes the containers of one session's drill, or those of all.
pub(crate) async fn remove_containers(engine: &Engine, session: Option<&str>) {
    let label = session.map_or_else(|| DRILL_LABEL.to_owned(), |id| format!("{DRILL_LABEL}={id}"));
    for container in engine.list(ContainerListOptions { all: true, labels: vec![label] }).await.unwrap_or_default() {
        let removed = engine.remove(container.id.as_str(), ContainerRemoveOptions { force: true, volumes: true }).await;
        if let Some(error) = removed.err().filter(|error| error.kind() != ErrorKind::NotFound) {
            tracing::warn!(container = container.name, error = chain(&error), "cannot remove a drill's container");
        }
    }
}

pub(crate) async fn run(
    engine: &Engine,
    session: &Session,
    id: &str,
    call: RunDrill,
) -> Result<DrillOutcome, BackupError> {
    let mut copies = Vec::new();
    for mount in call.mounts {
        let files = lock(&session.downloads).get(&mount.snapshot).ok_or(BackupError::SessionLost)?.staging.data();
        let path = if mount.kind == DataKind::File { files.join(StagingDirectory::FILE) } else { files };
        copies.push((mount, path));
    }

    let mounts = isolated_mounts(&call.container.mounts, &copies)?;
    let container = engine.create(isolated(*call.container, mounts, id)).await?.id.to_string();
    session.progress.show("Testing", 0, 0);

    let mut trial = Trial { engine, container, command: call.command, last_finding: "it has not answered".into() };
    let outcome = match tokio::time::timeout(call.timeout, trial.run(&session.progress)).await {
        Ok(outcome) => outcome,
        Err(_) => Ok(trial.failure(format!("after {}, {}", format_duration(call.timeout), trial.last_finding)).await),
    };

    remove_containers(engine, Some(id)).await;
    let downloads = std::mem::take(&mut *lock(&session.downloads));
    blocking(move || drop(downloads)).await;
    outcome
}

/// Takes over only what is known to be harmless, so that no later setting gives a drill access to anything.
fn isolated(service: ContainerSpec, mounts: Vec<Mount>, session: &str) -> ContainerSpec {
    let mut healthcheck = service.healthcheck.unwrap_or_default();
    healthcheck.interval = Some(CHECK_INTERVAL);
    healthcheck.start_interval = Some(CHECK_INTERVAL);

    let mut probes = service.probes;
    if let Some(probes) = &mut probes {
        probes.live = None;
        // Without a network, it does not have the address of its route.
        let listening = probes.route.take().map(|route| hoist_proto::spec::Probe::until_listening(route.port));
        probes.startup = probes.startup.take().or(listening);
    }

    // Programs look up their own name, which no network gives this container.
    let hostname = service.hostname.filter(|name| !name.contains("{{")).unwrap_or_else(|| "drill".to_owned());
    let Resources { nano_cpus, memory, memory_swap, pids, .. } = service.resources;
    let Security { cap_add, cap_drop, no_new_privileges, seccomp, apparmor, .. } = service.security;

    ContainerSpec {
        name: format!("hoist-drill-{session}"),
        labels: [(DRILL_LABEL.to_owned(), session.to_owned())].into(),
        network_mode: NetworkMode::None,
        extra_hosts: vec![(hostname.clone(), "127.0.0.1".to_owned())],
        hostname: Some(hostname),
        mounts,
        healthcheck: Some(healthcheck),
        probes,
        resources: Resources { nano_cpus, memory, memory_swap, pids, ..Resources::default() },
        security: Security { cap_add, cap_drop, no_new_privileges, seccomp, apparmor, ..Security::default() },
        image: service.image,
        platform: service.platform,
        entrypoint: service.entrypoint,
        command: service.command,
        env: service.env,
        working_dir: service.working_dir,
        user: service.user,
        group_add: service.group_add,
        tty: service.tty,
        open_stdin: service.open_stdin,
        init: service.init,
        read_only: service.read_only,
        files: service.files,
        ulimits: service.ulimits,
        shm_size: service.shm_size,
        runtime: service.runtime,
        ..ContainerSpec::default()
    }
}

fn isolated_mounts(declared: &[Mount], copies: &[(DrillMount, PathBuf)]) -> Result<Vec<Mount>, BackupError> {
    let bind = |path: &Path, target: &str| Mount {
        kind: MountKind::Bind,
        source: Some(path.display().to_string()),
        target: target.to_owned(),
        selinux: Some("Z".into()),
        ..Mount::default()
    };
    let is_at = |mount: &Mount, target: &str| Path::new(&mount.target) == Path::new(target);

    let mut mounts = Vec::new();
    for mount in declared {
        let restored = copies.iter().find(|(copy, _)| is_at(mount, &copy.target));
        let Some((_, path)) = restored else {
            mounts.extend(without_copy(mount));
            continue;
        };

        let path = match &mount.subpath {
            Some(inner) => hoist_volume::subpath(path, inner)?,
            None => path.clone(),
        };
        mounts.push(bind(&path, &mount.target));
    }

    let of_image = copies.iter().filter(|(copy, _)| !declared.iter().any(|mount| is_at(mount, &copy.target)));
    mounts.extend(of_image.map(|(copy, path)| bind(path, &copy.target)));
    Ok(mounts)
}

/// Returns what takes the place of a mount that is not in the backup.
fn without_copy(mount: &Mount) -> Option<Mount> {
    let path = Path::new(mount.source.as_deref().unwrap_or_default());
    let read_only = Mount {
        kind: mount.kind,
        source: mount.source.clone(),
        target: mount.target.clone(),
        read_only: true,
        ..Mount::default()
    };

    match mount.kind {
        MountKind::Tmpfs | MountKind::Image => Some(mount.clone()),
        MountKind::Volume if mount.read_only => Some(mount.clone()),
        MountKind::Volume => Some(Mount { target: mount.target.clone(), ..Mount::default() }),
        // Sockets and devices can be written to through a read-only mount.
        MountKind::Bind if path.is_file() || path.is_dir() && !is_system_path(path) => Some(read_only),
        MountKind::Bind | MountKind::Npipe | MountKind::Cluster => None,
    }
}

struct Trial<'a> {
    engine: &'a Engine,
    container: String,
    command: Option<String>,
    /// Why it has not passed so far.
    last_finding: String,
}

impl Trial<'_> {
    async fn run(&mut self, progress: &Progress) -> Result<DrillOutcome, BackupError> {
        self.engine.start(&self.container).await?;

        let mut failures_when_healthy = 0;
        while failures_when_healthy < MAX_FAILURES_WHEN_HEALTHY {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let state = self.engine.inspect(&self.container).await?.state;
            if !state.status.is_up() {
                let code = state.exit_code.unwrap_or_default();
                return Ok(self.failure(format!("its container has exited with {code}")).await);
            }

            let is_healthy = state.health.as_ref().is_some_and(|health| health.status == HealthStatus::Healthy);
            self.last_finding = match &self.command {
                None if is_healthy => return Ok(DrillOutcome::Passed { output: String::new() }),
                None if state.health.is_none() => return Err(BackupError::NothingToCheck),
                None => "its container has not become healthy".to_owned(),
                Some(command) => match run_command(self.engine, &self.container, command, tokio::io::sink(), progress)
                    .await
                {
                    Ok(result) if result.code == 0 => return Ok(DrillOutcome::Passed { output: result.output.text() }),
                    Ok(result) => {
                        let printed = [result.output.text(), result.errors.text()].join(" ");
                        format!("the command has exited with {}: {}", result.code, printed.trim())
                    }
                    Err(error) => format!("the command cannot be run: {}", chain(&error)),
                },
            };
            failures_when_healthy += u32::from(is_healthy);
        }
        Ok(self.failure(self.last_finding.clone()).await)
    }

    /// Adds the end of the container's log, which is about to be removed.
    async fn failure(&self, finding: String) -> DrillOutcome {
        let options = LogOptions { stdout: true, stderr: true, tail: Some(SHOWN_LOG_LINES), ..LogOptions::default() };
        let mut log = Tail::default();
        if let Ok(mut entries) = self.engine.logs(&self.container, options).await {
            while let Ok(Some(entry)) = entries.next().await {
                log.add(&entry.line);
            }
        }

        let finding = finding.trim_end_matches([':', ' ']);
        match log.text().as_str() {
            "" => DrillOutcome::Failed { why: finding.to_owned() },
            log => DrillOutcome::Failed { why: format!("{finding}; its log ends with:\n{log}") },
        }
    }
}
