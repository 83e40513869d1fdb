//! Starts containers: prepares network, files and mounts concurrently, then starts a supervisor. A failure undoes all
//! previous steps.

use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hoist_proto::clock::Timestamp;
use hoist_proto::spec::{ContainerSpec, NamespaceMode, NetworkMode};
use hoist_runtime::supervisor::{
    CheckpointSource, ExternalOciRuntime, RootfsSpec, SPEC_FILE, SupervisorReply, SupervisorStartRequest,
    remove_leftovers,
};
use hoist_toolbox::ids::AvailableIds;
use tokio_util::sync::CancellationToken;

use super::{account, durability::LayerDurability, files, isolation, labels, mounts, network, run_as};
use crate::container::ContainerHandle;
use crate::events::PendingEvent;
use crate::inner::EngineInner;
use crate::io::SupervisorChannel;
use crate::model::{ContainerRemoveOptions, ContainerStatus, HookRunner};
use crate::record::{ContainerRecord, initial_health};
use crate::rootfs::{LayerUnion, ResolvedUser, reexec_user, resolve_container_user, resolve_job_user, resolve_user};
use crate::spec::{NamespaceChoice, NamespacePaths, OciSpecInput, all_host_devices, build, find_blocks, find_devices};
use crate::{EngineError, Result, logging};

/// The mount point of the root file system in a container's run directory.
const ROOTFS_DIR: &str = "rootfs";

/// A container that was started successfully.
struct StartedContainer {
    channel: SupervisorChannel,
    pid: i32,
    at: Timestamp,
}

impl EngineInner {
    pub(crate) async fn start(self: &Arc<Self>, name: &str, hooks: HookRunner) -> Result<()> {
        let handle = self.registry.find(name)?;
        self.start_handle(&handle, None, hooks).await
    }

    /// Starts the container's command, or restores it from a checkpoint.
    pub(super) async fn start_handle(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        restore: Option<CheckpointSource>,
        hooks: HookRunner,
    ) -> Result<()> {
        // If restoring fails, the container stays even with `auto_remove`, because it can still be started.
        let goes = restore.is_none();
        let started = {
            let _op = handle.op.lock().await;
            {
                let mut cell = handle.cell();
                if cell.state.status == ContainerStatus::Restarting {
                    // A user's start does not wait for the pause of the restart policy.
                    cell.care.cancel();
                }
                cell.quick_restarts = 0;
                if !cell.state.status.is_up() {
                    cell.state.restart_count = 0;
                }
            }
            match startable(handle) {
                // Another call has started the container or is removing it; leave it alone.
                Err(refused) => return Err(refused),
                Ok(()) => self.start_with(handle, restore, hooks).await,
            }
        };
        if started.is_err() && goes && handle.record().spec.auto_remove && !handle.status().is_up() {
            self.remove_handle(handle, ContainerRemoveOptions { force: false, volumes: true }).await?;
        }
        if let Err(error) = handle.wait_record_synced().await {
            // The container has not been reported to any client yet, and a power failure would lose it.
            self.remove_handle(handle, ContainerRemoveOptions { force: true, volumes: true }).await?;
            return Err(error);
        }
        if started.is_ok() && !handle.record().spec.auto_remove {
            self.make_start_last(handle).await;
        }
        started
    }

    /// A container whose image has just been pulled would be useless after a power failure without that.
    async fn make_start_last(&self, handle: &ContainerHandle) {
        let image = handle.record().image_id.to_string();
        let (synced, ()) = tokio::join!(self.options.images.sync_image(&image), handle.sync_state());
        if let Err(error) = synced {
            tracing::warn!(container = %handle.id, %error, "cannot write a container's image to the disk");
        }
    }

    /// Starts the container; the caller holds `op`.
    pub(crate) async fn start_locked(self: &Arc<Self>, handle: &Arc<ContainerHandle>, hooks: HookRunner) -> Result<()> {
        self.start_with(handle, None, hooks).await
    }

    async fn start_with(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        restore: Option<CheckpointSource>,
        hooks: HookRunner,
    ) -> Result<()> {
        startable(handle)?;
        let record = handle.record();
        let restored = restore.is_some();
        match self.launch(handle, &record, restore).await {
            Ok(started) => {
                let care = CancellationToken::new();
                handle.change(|cell| {
                    let state = &mut cell.state;
                    state.status = ContainerStatus::Running;
                    state.pid = Some(started.pid);
                    state.started_at = Some(started.at);
                    state.exit_code = None;
                    state.error.clear();
                    state.oom_killed = false;
                    state.report = None;
                    state.stopped_by_hand = false;
                    state.interrupted = false;
                    state.health = initial_health(&record.spec, &record.effective);
                    cell.stopping = false;
                    cell.care = care.clone();
                });
                self.publish(handle, "start", &[]);
                self.spawn_exit_monitor(handle, started.channel);
                if !restored && hooks == HookRunner::Engine {
                    let outcome = self.run_hooks(handle, &record.spec.post_start, "post_start").await;
                    outcome.map_err(|error| EngineError::Hook(error.message()))?;
                }
                Ok(())
            }
            Err(error) => {
                for (kind, action, actor) in self.clean_up(handle, &record).await {
                    self.events.publish(kind, action, actor);
                }
                self.release_devices(handle);
                let message = error.message();
                let code = error.exit_code();
                handle.change(|cell| {
                    cell.state.error.clone_from(&message);
                    cell.state.exit_code = Some(code);
                    cell.state.pid = None;
                    if cell.state.status == ContainerStatus::Restarting {
                        cell.state.status = ContainerStatus::Exited;
                    }
                    cell.exits += 1;
                    cell.attached.clear();
                });
                Err(error)
            }
        }
    }

    async fn launch(
        self: &Arc<Self>,
        handle: &Arc<ContainerHandle>,
        record: &Arc<ContainerRecord>,
        restore: Option<CheckpointSource>,
    ) -> Result<StartedContainer> {
        self.check_data(record).await?;

        let run_dir = &handle.run_dir;
        let bundle = run_dir.join(ROOTFS_DIR);
        fs_err::create_dir_all(&bundle)?;
        let snapshot = self.options.images.snapshot(handle.id.as_str()).await?;
        snapshot.allow_mount()?;
        let layers = std::iter::once(snapshot.upper.clone()).chain(snapshot.lower.iter().cloned()).collect();
        let root = LayerUnion::new(layers);
        let image = LayerUnion::new(snapshot.lower.clone());
        let attach = async {
            self.publish_connected(handle, &self.pseudo_networks(&record.spec.network_mode).await);
            let Some(mut request) = network::attach_request(record)? else { return Ok((None, Vec::new())) };
            if handle.cell().state.withholds_ports {
                request.ports.clear();
            }
            let (attached, networks) = self.attach_networks(handle, record, request).await?;
            self.publish_connected(handle, &networks);
            Ok::<_, EngineError>((Some(attached.sandbox.path), attached.endpoints))
        };
        let has_run = handle.cell().state.started_at.is_some();
        let sources = mounts::SourceContext { engine: self, record, root: &root, image: &image, has_run };
        let prepare = async {
            let (mut mounts, opened) = sources.prepare_all().await?;
            mounts.extend(self.ready_files(record, &root)?);
            let Some(run_as) = &record.spec.run_as else {
                return Ok((mounts, opened, first_user(self, &root, record)?, Vec::new()));
            };
            let dir = self.container_dir(&record.id);
            let files = account::ContainerFiles { dir: &dir, root: &root, upper: &snapshot.upper, opened: &opened };
            let accounts = account::prepare(record, run_as, &files).await?;
            Ok::<_, EngineError>((mounts, opened, resolve_job_user(&dir, &root, run_as)?, accounts))
        };
        let prepare_and_claim = async {
            let prepared = prepare.await?;
            Ok::<_, EngineError>((prepared, self.record_claim(record).await))
        };
        // Wait for both even if one fails, so that it is known what the other has created.
        let (attached, prepared) = tokio::join!(attach, prepare_and_claim);
        let (sandbox, endpoints) = attached?;
        // The opened mount sources must stay open until the container runs.
        let ((mut mounts, opened, user, accounts), claim) = prepared?;
        let mut names = files::write_network_files(self, handle, record, &endpoints).await?;
        names.extend(accounts);
        // Only a container that has run can have been linked by one that is running.
        if has_run {
            files::update_links_to(self, record, &endpoints);
        }
        isolation::prepare_scratch(&record.spec, &snapshot.upper, &mut mounts)?;
        labels::apply(self, record, (&snapshot.upper, &snapshot.lower), &mut mounts, &names).await?;
        let selinux = self.selinux.effective_labels(record.selinux.as_ref(), &record.spec.security.selinux);
        let record = &self.with_link_variables(record).await?;
        let edits = self.claim_devices(handle, record, &root).await?;
        let spec = &record.spec;
        let (mut devices, assigned) = (devices(spec)?, handle.cell().state.devices.clone());
        self.keep_to_allocation(spec, assigned, &mut devices).await?;
        let cgroup = self.cgroup_path(record);
        let namespaces = self.namespaces(spec, sandbox)?;
        let shm = self.shared_memory(handle, spec, &selinux.mount)?;
        let mut oci = build(&OciSpecInput {
            record,
            user: &user,
            mounts,
            files: names,
            namespaces,
            devices,
            edits: &edits,
            blocks: find_blocks(&spec.resources),
            cgroup: &cgroup,
            shm,
            apparmor: crate::apparmor::default_profile().await,
            selinux: &selinux,
        })?;
        run_as::guard_working_dir(record, &root, &opened, &mut oci);
        self.claim_share(handle, &mut oci).await;
        fs_err::write(run_dir.join(SPEC_FILE), serde_json::to_vec(&oci).map_err(std::io::Error::from)?)?;
        let logging = logging::settings(record, &handle.paths().log)?;
        // Read the size outside the struct literal, which would hold the lock until the end of the statement.
        let size = handle.cell().size;
        let request = SupervisorStartRequest {
            id: handle.id.to_string(),
            run_dir: run_dir.clone(),
            bundle,
            rootfs: RootfsSpec::Overlay {
                lower: snapshot.lower,
                upper: snapshot.upper,
                work: snapshot.work,
                volatile: LayerDurability::of(spec) != LayerDurability::Full,
            },
            cgroup,
            init: record.has_init(),
            tty: spec.tty,
            size,
            open_stdin: spec.open_stdin,
            stdin_once: spec.stdin_once,
            log: logging.log,
            send: logging.send,
            attach: Vec::new(),
            runtime: self.other_runtime(record)?,
            restore,
        };
        let started = self.supervise(handle, request).await?;
        self.confirm_share(handle).await;
        if let Some(claim) = claim {
            claim.keep();
        }
        Ok(started)
    }

    async fn supervise(
        &self,
        handle: &ContainerHandle,
        mut request: SupervisorStartRequest,
    ) -> Result<StartedContainer> {
        let (channel, theirs) = SupervisorChannel::pair()?;
        let waiting = std::mem::take(&mut handle.cell().attached);
        request.attach = waiting.iter().map(|(_, wants)| *wants).collect();
        let fds: Vec<BorrowedFd<'_>> =
            std::iter::once(theirs.as_fd()).chain(waiting.iter().map(|(fd, _)| fd.as_fd())).collect();
        self.starter.start(&request, &fds).await?;
        drop((theirs, waiting));
        match channel.receive_reply().await?.map(|received| received.message) {
            Some(SupervisorReply::Started { pid, at }) => Ok(StartedContainer { channel, pid, at }),
            Some(SupervisorReply::Failed { message, exit_code }) => Err(EngineError::Start { message, exit_code }),
            _ => Err(EngineError::Start {
                message: "the container's supervisor exited unexpectedly".into(),
                exit_code: 125,
            }),
        }
    }

    /// Releases the resources of a run; succeeds if there are none. Returns the events to publish after the end of the
    /// run.
    pub(crate) async fn clean_up(&self, handle: &ContainerHandle, record: &ContainerRecord) -> Vec<PendingEvent> {
        self.clean_up_other(handle, record).await;
        let (told, ()) =
            tokio::join!(self.release_shared_resources(handle, record), self.remove_run_state(handle, record));
        told
    }

    /// Releases what other containers may want next: addresses, ports and volumes. Returns the events to publish after
    /// the end of the run.
    pub(super) async fn release_shared_resources(
        &self,
        handle: &ContainerHandle,
        record: &ContainerRecord,
    ) -> Vec<PendingEvent> {
        let id = handle.id.as_str();
        self.disconnect_guests(handle).await;
        if !matches!(record.spec.network_mode, NetworkMode::Container(_))
            && let Err(error) = self.options.networks.release(id).await
        {
            tracing::warn!(container = id, %error, "failed to release the container's network");
        }
        if let Some(wide) = self.cluster_networks() {
            wide.leave(id, None);
        }
        let unmounted = mounts::unmount(self, record);
        let left = std::mem::take(&mut handle.cell().connected);
        left.into_iter().map(|actor| ("network", "disconnect", actor)).chain(unmounted).collect()
    }

    /// Removes the run's cgroup and its directory in the run root.
    pub(super) async fn remove_run_state(&self, handle: &ContainerHandle, record: &ContainerRecord) {
        self.release_share(handle).await;

        let cgroup = self.cgroup_path(record);
        let cgroup = tokio::task::spawn_blocking(move || remove_cgroup(&cgroup));
        let shm = handle.run_dir.join("shm");
        if shm.exists() {
            let _ = nix::mount::umount2(&shm, nix::mount::MntFlags::MNT_DETACH);
        }
        remove_run_dir(&handle.run_dir);
        if let Ok(Err(error)) = cgroup.await {
            tracing::warn!(container = %handle.id, %error, "cannot remove the cgroup");
        }
    }

    /// Returns the other OCI runtime that runs the container, if it names one.
    pub(crate) fn other_runtime(&self, record: &ContainerRecord) -> Result<Option<ExternalOciRuntime>> {
        record.spec.runtime.as_deref().map_or(Ok(None), |name| self.runtimes().find(name))
    }

    /// Removes the state that an external runtime leaves behind when it is not notified of the container's exit.
    async fn clean_up_other(&self, handle: &ContainerHandle, record: &ContainerRecord) {
        let Ok(Some(runtime)) = self.other_runtime(record) else { return };
        let (id, run_dir) = (handle.id.to_string(), handle.run_dir.clone());
        let cleaned = tokio::task::spawn_blocking(move || remove_leftovers(&runtime, &id, &run_dir));
        let _ = cleaned.await;
    }

    pub(crate) fn cgroup_path(&self, record: &ContainerRecord) -> String {
        let parent = record.spec.resources.cgroup_parent.as_deref().filter(|parent| !parent.is_empty());
        format!("{}/{}", parent.unwrap_or(&self.options.cgroup_parent).trim_matches('/'), record.id)
    }

    fn namespaces(&self, spec: &ContainerSpec, sandbox: Option<PathBuf>) -> Result<NamespacePaths> {
        let network = match (&spec.network_mode, sandbox) {
            (NetworkMode::Host, _) => NamespaceChoice::Host,
            (NetworkMode::Container(name), _) => NamespaceChoice::Path(self.namespace_of(name, "net")?),
            (_, Some(path)) => NamespaceChoice::Path(path),
            (_, None) => NamespaceChoice::New,
        };
        let of = |mode: &NamespaceMode, kind: &str| -> Result<NamespaceChoice> {
            Ok(match mode {
                NamespaceMode::Host => NamespaceChoice::Host,
                NamespaceMode::Container(name) => NamespaceChoice::Path(self.namespace_of(name, kind)?),
                _ => NamespaceChoice::New,
            })
        };
        // As in Docker, host networking implies the host's hostname, unless another one was requested.
        let mut uts = of(&spec.namespaces.uts, "uts")?;
        if spec.network_mode == NetworkMode::Host && spec.namespaces.uts == NamespaceMode::Default {
            uts = NamespaceChoice::New;
        }
        Ok(NamespacePaths {
            network,
            pid: of(&spec.namespaces.pid, "pid")?,
            ipc: of(&spec.namespaces.ipc, "ipc")?,
            uts,
        })
    }

    fn namespace_of(&self, name: &str, kind: &str) -> Result<PathBuf> {
        let other = self.registry.find(name)?;
        let pid = other.cell().state.pid.ok_or_else(|| {
            // Docker's clients know these two wordings, each with its status.
            if kind == "net" {
                return EngineError::Conflict(format!(
                    "cannot join network namespace of a non running container: {name}"
                ));
            }
            let (kind, id) = (kind.to_uppercase(), &other.id);
            let message = format!("failed to join {kind} namespace: container {id} is not running; start {name} first");
            EngineError::Start { message, exit_code: 125 }
        })?;
        Ok(PathBuf::from(format!("/proc/{pid}/ns/{kind}")))
    }

    /// Returns the source of `/dev/shm` if the container shares it.
    fn shared_memory(&self, handle: &ContainerHandle, spec: &ContainerSpec, label: &str) -> Result<Option<PathBuf>> {
        match &spec.namespaces.ipc {
            NamespaceMode::Host => Ok(Some("/dev/shm".into())),
            NamespaceMode::Shareable => {
                let dir = handle.run_dir.join("shm");
                fs_err::create_dir_all(&dir)?;
                let flags =
                    nix::mount::MsFlags::MS_NOSUID | nix::mount::MsFlags::MS_NOEXEC | nix::mount::MsFlags::MS_NODEV;
                let context = if label.is_empty() { String::new() } else { format!(",context=\"{label}\"") };
                let data = format!("mode=1777,size={}{context}", spec.shm_size.unwrap_or(64 << 20));
                nix::mount::mount(Some("shm"), &dir, Some("tmpfs"), flags, Some(data.as_str()))
                    .map_err(std::io::Error::from)?;
                Ok(Some(dir))
            }
            NamespaceMode::Container(name) => {
                let other = self.registry.find(name)?;
                let dir = other.run_dir.join("shm");
                if !dir.exists() {
                    return Err(EngineError::Conflict(format!(
                        "failed to join IPC namespace: container {name} has non-shareable IPC; create it with --ipc shareable"
                    )));
                }
                Ok(Some(dir))
            }
            _ => Ok(None),
        }
    }
}

/// Checks whether the container's state allows a start.
fn startable(handle: &ContainerHandle) -> Result<()> {
    let cell = handle.cell();
    match cell.state.status {
        _ if cell.removed => Err(EngineError::NoSuchContainer(handle.id.to_string())),
        ContainerStatus::Running => Err(EngineError::NotModified(cell.record.name.clone())),
        ContainerStatus::Paused => {
            Err(EngineError::Conflict("cannot start a paused container, try unpause instead".into()))
        }
        ContainerStatus::Removing | ContainerStatus::Dead => {
            Err(EngineError::Conflict("container is marked for removal and cannot be started".into()))
        }
        ContainerStatus::Created | ContainerStatus::Restarting | ContainerStatus::Exited => Ok(()),
    }
}

/// Returns the user of the container's first process.
pub(super) fn first_user(engine: &EngineInner, root: &LayerUnion, record: &ContainerRecord) -> Result<ResolvedUser> {
    let effective = &record.effective;
    let user = resolve_container_user(root, &record.spec, &effective.user, engine.passwd_copy(record))?;
    let later = if user.uid == 0 && AvailableIds::is_single_id() { reexec_user(root, effective) } else { None };
    Ok(later.and_then(|later| resolve_user(root, &later, &[]).ok()).unwrap_or(user))
}

fn devices(spec: &ContainerSpec) -> Result<Vec<crate::spec::DeviceWithAccess>> {
    let mut devices = if spec.security.privileged { all_host_devices() } else { Vec::new() };
    for mapping in &spec.resources.devices {
        for device in find_devices(mapping)? {
            devices.retain(|other| other.node.path() != device.node.path());
            devices.push(device);
        }
    }
    Ok(devices)
}

/// Removes a run's directory in `/run`. First unmounts a root file system that another runtime has left there, because
/// its files belong to the container.
pub(super) fn remove_run_dir(run_dir: &Path) {
    let root = run_dir.join(ROOTFS_DIR);
    let _ = nix::mount::umount2(&root, nix::mount::MntFlags::MNT_DETACH);
    match std::fs::remove_dir(&root) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(directory = %root.display(), %error, "a root file system is still mounted");
        }
        _ => drop(crate::run_dir::remove(run_dir)),
    }
}

/// Removes the cgroup of a container that does not run, and kills what is left in it: the supervisor may have been
/// killed before the engine learned that the container runs. A missing cgroup is not an error, because a start that
/// fails early creates none.
pub(super) fn remove_cgroup(path: &str) -> std::result::Result<(), hoist_runtime::cgroup::CgroupError> {
    use hoist_runtime::cgroup::{Cgroup, CgroupPath};
    match Cgroup::open(&CgroupPath::new(path)?) {
        Ok(cgroup) => cgroup.clear(),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error),
    }
}
