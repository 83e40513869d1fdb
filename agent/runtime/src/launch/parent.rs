//! The parent side of a launch: prepares, forks, applies the settings that can only be written from outside, and
//! handles the new process's messages.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use hoist_toolbox::ids::AvailableIds;
use oci_spec::runtime::{ContainerState, State, StateBuilder};
use rustix::fs::{CWD, Mode, OFlags};

use super::child::{self, ContainerChildContext, namespace_name};
use super::init::Init;
use super::plan::{
    CLONE_NEWCGROUP, CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWTIME, CLONE_NEWUSER, ContainerPlan, NamespacePlan,
};
use super::step::{StepError, StepResultExt};
use super::wire::{ChildMessage, LaunchChannel, ParentMessage};
use super::{LaunchError, LaunchOptions, LaunchedProcess};
use crate::cgroup::{self, Cgroup, CgroupError};
use crate::mounts::root::RootSwitchMethod;
use crate::mounts::source::{MountSources, open_binds, open_root};
use crate::mounts::{idmap, plan::MountPlan};
use crate::process::lsm;
use crate::{hooks, mounts::template::MountTemplate, sys};

const CLONE_PARENT: u64 = libc::CLONE_PARENT as u64;

/// Options that only the OCI command line and the supervisor use.
#[derive(Debug)]
pub(crate) struct ExtraLaunchOptions {
    /// A listening socket: the command waits until a client connects.
    pub hold: Option<OwnedFd>,
    /// Whether the container gets its own session keyring.
    pub keyring: bool,
    pub enter: RootSwitchMethod,
    /// The namespace that is copied instead of the caller's, if it suits the container.
    pub template: Option<MountTemplate>,
}

impl Default for ExtraLaunchOptions {
    fn default() -> Self {
        Self { hold: None, keyring: true, enter: RootSwitchMethod::Pivot, template: None }
    }
}

/// A cgroup that is removed again unless the launch succeeds.
struct CgroupRollback(Option<Cgroup>);

impl CgroupRollback {
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for CgroupRollback {
    fn drop(&mut self) {
        if let Some(mut cgroup) = self.0.take()
            && cgroup.is_new()
        {
            // Processes of a failed container may still be exiting.
            let _ = cgroup.kill_all(libc::SIGKILL);
            cgroup.undo();
        }
    }
}

pub(crate) fn cgroup_error(error: CgroupError) -> LaunchError {
    match error {
        CgroupError::Io { what, source } => LaunchError::Step { what, source },
        other => LaunchError::Invalid(other.to_string()),
    }
}

/// See [`super::launch`].
pub(crate) fn start(launch: LaunchOptions<'_>, extra: ExtraLaunchOptions) -> Result<LaunchedProcess, LaunchError> {
    let plan = ContainerPlan::new(launch.spec, launch.bundle)?;
    start_plan(launch, &plan, extra)
}

pub(crate) fn start_plan(
    launch: LaunchOptions<'_>,
    plan: &ContainerPlan,
    extra: ExtraLaunchOptions,
) -> Result<LaunchedProcess, LaunchError> {
    if plan.process.is_none() && extra.hold.is_none() {
        return Err(LaunchError::Invalid("the configuration has no process".into()));
    }
    if !plan.net_devices.is_empty() {
        return Err(LaunchError::Invalid("linux.netDevices is not supported".into()));
    }
    if let Some(process) = &plan.process {
        lsm::check(process)?;
    }
    let own_mounts = plan.namespaces.has(CLONE_NEWNS);
    let root = match &launch.rootfs {
        super::Rootfs::Path(path) => Some(path.as_path()),
        _ => None,
    };

    let label = plan.mount_label.as_deref();
    if label.is_some() && own_mounts && !Path::new("/sys/fs/selinux").is_dir() {
        return Err(StepError::invalid("linux.mountLabel: the kernel has no SELinux".into()).into());
    }
    let sources =
        MountSources { root: open_root(&launch.rootfs, own_mounts, label)?, binds: open_binds(&plan.mounts, root)? };
    let own_maps = id_mapped_mounts(plan, &sources)?;
    let cgroup = Cgroup::create(&launch.cgroup).map_err(cgroup_error)?;
    let cgroup = CgroupRollback(Some(cgroup));
    let own = cgroup.0.as_ref().expect("it was just created");
    if let Some(resources) = &plan.resources {
        own.apply(resources).map_err(cgroup_error)?;
    }
    let entrance = own.open_join_fds().map_err(cgroup_error)?;
    if plan.cgroup_delegated {
        let owner = host_id(&plan.namespaces, plan.process.as_ref().map_or(0, |process| process.uid));
        cgroup::delegate(&entrance, owner).step("delegate the cgroup to the container's user")?;
    }
    let template = extra.template.filter(|_| MountTemplate::suits(plan, &sources, own.layout()));
    let place = if template.is_some() { Path::new(MountTemplate::MOUNT_POINT) } else { root.unwrap_or(launch.bundle) };
    let (wire, child_wire) = LaunchChannel::pair().step("create a socket pair")?;
    let mut borrowed = TemporaryNamespaces::enter(&plan.namespaces)?;
    let child = ContainerChildContext {
        id: launch.id,
        plan,
        bundle: launch.bundle,
        place: place.to_owned(),
        template,
        sources,
        prepared: launch.mounts,
        stdio: launch.stdio,
        pass_fds: launch.pass_fds,
        cgroup: Some((own.layout(), &launch.cgroup, &entrance)),
        in_unified: true,
        in_cgroup: false,
        wire: child_wire,
        join: std::mem::take(&mut borrowed.later),
        init: launch.init.then(|| Init::new(label)).transpose().step("prepare the init process")?,
        enter: if own_mounts { extra.enter } else { RootSwitchMethod::Chroot },
        hold: extra.hold,
        keyring: extra.keyring,
    };
    let (child, pid, pidfd) = fork(plan, child, &entrance, &wire)?;
    borrowed.leave()?;
    let guard = ChildKillGuard::new(pid, pidfd);
    if plan.namespaces.creates(CLONE_NEWUSER) {
        let result = idmap::write_maps(pid, &plan.namespaces.uid_map, &plan.namespaces.gid_map)
            .and_then(|()| map_mounts_as_container(plan, &child.sources, pid));
        result.step("map the ids of the user namespace")?;
        wire.reply_to_child(ParentMessage::Continue).step("communicate with the container's process")?;
    }
    drop((child, own_maps));
    let terminal = listen(&wire, plan, launch.id, launch.bundle, pid)?;
    let pidfd = guard.disarm();
    cgroup.keep();
    Ok(LaunchedProcess { pid, pidfd, terminal })
}

/// Forks into the new namespaces. Returns the child's context, so that the parent can drop its copies.
fn fork<'a>(
    plan: &ContainerPlan,
    child: ContainerChildContext<'a>,
    entrance: &cgroup::CgroupJoinFds,
    wire: &LaunchChannel,
) -> Result<(ContainerChildContext<'a>, i32, OwnedFd), LaunchError> {
    // The cgroup namespace is created inside, once the process is in its cgroup; the time namespace is entered by the
    // fork itself.
    let mut flags = plan.namespaces.create & !(CLONE_NEWCGROUP | CLONE_NEWTIME);
    if child.template.is_some() {
        flags &= !CLONE_NEWNS;
    }
    if plan.namespaces.joins(CLONE_NEWUSER).is_none() {
        return fork_into(child, entrance, flags, |child| child::run(child)).map_err(Into::into);
    }
    // New namespaces belong to the user namespace that they are created in, and a process cannot leave a user namespace
    // that it has joined. So an intermediate process joins it, creates the container's process as our child, and exits.
    let (child, pid, _) = fork_into(child, entrance, 0, |child| run_intermediate(child, flags))?;
    let heard = wire.receive_from_child();
    sys::waitpid(pid).step("wait for the process that joins the user namespace")?;
    match heard.step("read from the process that joins the user namespace")? {
        // The intermediate process may be in a joined pid namespace, where the process has another id.
        Some(ChildMessage::Process(pidfd)) => {
            Ok((child, pid_of(&pidfd).step("read the container's process id")?, pidfd))
        }
        Some(ChildMessage::Failed(error)) => Err(error.into()),
        _ => Err(LaunchError::Invalid("the container's process could not be created".into())),
    }
}

/// Returns a process's id in the caller's pid namespace.
fn pid_of(pidfd: &OwnedFd) -> std::io::Result<i32> {
    let info = fs_err::read_to_string(format!("/proc/self/fdinfo/{}", std::os::fd::AsRawFd::as_raw_fd(pidfd)))?;
    let pid = info.lines().find_map(|line| line.strip_prefix("Pid:")?.trim().parse::<i32>().ok());
    pid.filter(|pid| *pid > 0).ok_or_else(|| std::io::Error::from_raw_os_error(libc::ESRCH))
}

/// Runs in the intermediate process; never returns.
fn run_intermediate(mut child: ContainerChildContext<'_>, flags: u64) -> ! {
    let wire = match sys::dup_above(child.wire.as_fd(), 3) {
        Ok(fd) => LaunchChannel::from(fd),
        Err(_) => sys::exit_now(125),
    };
    // Only a process outside the user namespace may enter the cgroup, so this one does, and the container's process is
    // created there.
    let result = child::join_cgroup(&child).and_then(|()| {
        child.in_cgroup = true;
        child::join_before_fork(&mut child)?;
        // SAFETY: this process was forked by one with a single thread.
        match unsafe { sys::fork(flags | CLONE_PARENT, None) }
            .step("create the container's process and its namespaces")?
        {
            sys::ForkOutcome::Child => child::run(child),
            sys::ForkOutcome::Parent { pidfd, .. } => Ok(pidfd),
        }
    });
    // If the parent no longer listens, it is not waiting for the result either.
    let _ = match result {
        Ok(pidfd) => wire.send_to_parent(&ChildMessage::Process(pidfd)),
        Err(error) => wire.send_to_parent(&ChildMessage::Failed(error)),
    };
    sys::exit_now(0)
}

/// Forks into the container's cgroup, if the kernel supports that, and runs `body` in the new process.
fn fork_into<'a>(
    mut child: ContainerChildContext<'a>,
    entrance: &cgroup::CgroupJoinFds,
    flags: u64,
    body: impl FnOnce(ContainerChildContext<'a>),
) -> Result<(ContainerChildContext<'a>, i32, OwnedFd), StepError> {
    for target in [cgroup::clone_target(entrance), None] {
        child.in_unified = target.is_some();
        // SAFETY: `launch` may only be called in processes with a single thread.
        match unsafe { sys::fork(flags, target) } {
            Ok(sys::ForkOutcome::Child) => {
                body(child);
                sys::exit_now(125)
            }
            Ok(sys::ForkOutcome::Parent { pid, pidfd }) => return Ok((child, pid, pidfd)),
            // Kernels before 5.7 cannot clone into a cgroup, and a cgroup that another program has populated may reject
            // it.
            Err(error)
                if target.is_some()
                    && matches!(
                        error.raw_os_error(),
                        Some(libc::EINVAL | libc::EBUSY | libc::E2BIG | libc::EOPNOTSUPP)
                    ) => {}
            Err(error) => return Err(error).step("create the container's process and its namespaces"),
        }
    }
    Err(StepError::invalid("the container's process could not be created".into()))
}

/// A child that is killed and reaped unless the launch succeeds.
pub(crate) struct ChildKillGuard {
    pid: i32,
    pidfd: Option<OwnedFd>,
}

impl ChildKillGuard {
    pub(crate) fn new(pid: i32, pidfd: OwnedFd) -> Self {
        Self { pid, pidfd: Some(pidfd) }
    }

    pub(crate) fn disarm(mut self) -> OwnedFd {
        self.pidfd.take().expect("it is taken only here and in drop")
    }
}

impl Drop for ChildKillGuard {
    fn drop(&mut self) {
        if let Some(pidfd) = self.pidfd.take() {
            let _ = sys::pidfd_send_signal(pidfd.as_fd(), libc::SIGKILL);
            let _ = sys::waitpid(self.pid);
        }
    }
}

/// Handles the messages of the container's first process. Returns the terminal once the command runs or waits to be
/// started.
fn listen(
    wire: &LaunchChannel,
    plan: &ContainerPlan,
    id: &str,
    bundle: &Path,
    pid: i32,
) -> Result<Option<OwnedFd>, LaunchError> {
    hear(
        wire,
        |listener| send_listener(plan, id, bundle, pid, listener),
        || {
            let state = state(plan, id, bundle, pid, ContainerState::Creating);
            let hook = |kind, list: &[_]| {
                hooks::run(kind, list, &state, None).map_err(|error| LaunchError::Hook(error.to_string()))
            };
            hook("prestart", hooks::prestart(&plan.hooks))?;
            hook("createRuntime", plan.hooks.create_runtime().as_deref().unwrap_or_default())
        },
    )
}

/// Handles the messages of a process that has no hooks.
pub(crate) fn handle_messages_without_hooks(
    wire: &LaunchChannel,
    seccomp: impl FnMut(OwnedFd) -> Result<(), LaunchError>,
) -> Result<Option<OwnedFd>, LaunchError> {
    hear(wire, seccomp, || Ok(()))
}

fn hear(
    wire: &LaunchChannel,
    mut seccomp: impl FnMut(OwnedFd) -> Result<(), LaunchError>,
    mut run_hooks: impl FnMut() -> Result<(), LaunchError>,
) -> Result<Option<OwnedFd>, LaunchError> {
    let mut terminal = None;
    loop {
        match wire.receive_from_child().step("read from the container's process")? {
            None | Some(ChildMessage::Created) => return Ok(terminal),
            Some(ChildMessage::Failed(error)) => return Err(error.into()),
            Some(ChildMessage::Terminal(master)) => terminal = Some(master),
            // This message is only sent before this function is called.
            Some(ChildMessage::Process(..)) => {}
            Some(ChildMessage::Seccomp(listener)) => seccomp(listener)?,
            Some(ChildMessage::HooksPlease) => {
                run_hooks()?;
                wire.reply_to_child(ParentMessage::Continue).step("communicate with the container's process")?;
            }
        }
    }
}

/// Returns the container's state as hooks in the runtime's namespace see it.
pub(crate) fn state(plan: &ContainerPlan, id: &str, bundle: &Path, pid: i32, status: ContainerState) -> State {
    StateBuilder::default()
        .version(plan.version.clone())
        .id(id)
        .status(status)
        .pid(pid)
        .bundle(bundle)
        .annotations(plan.annotations.clone())
        .build()
        .expect("all fields are set")
}

/// Sends the filter's notification descriptor to the listener that the profile names.
pub(crate) fn send_listener(
    plan: &ContainerPlan,
    id: &str,
    bundle: &Path,
    pid: i32,
    listener: OwnedFd,
) -> Result<(), LaunchError> {
    let Some(filter) = plan.seccomp.as_deref() else {
        return Ok(());
    };
    let Some(path) = &filter.listener else {
        return Ok(());
    };
    let state = state(plan, id, bundle, pid, ContainerState::Creating);
    crate::seccomp::send_listener(path, &plan.version, pid, filter.metadata.as_deref(), &state, listener.as_fd())
        .step_with(|| format!("failed to connect with seccomp agent at {}", path.display()))
        .map_err(Into::into)
}

/// Returns the host's id for a user of the container.
fn host_id(namespaces: &NamespacePlan, id: u32) -> u32 {
    let range = namespaces.uid_map.iter().find(|range| id >= range.container && id - range.container < range.size);
    range.map_or(id, |range| range.host + (id - range.container))
}

/// Applies id maps to the bind mounts that have their own. Returns the namespaces that carry the maps.
fn id_mapped_mounts(plan: &ContainerPlan, sources: &MountSources) -> Result<Vec<OwnedFd>, LaunchError> {
    let mut namespaces = Vec::new();
    for (mount, source) in plan.mounts.iter().zip(&sources.binds) {
        let (Some(recursive), Some(source)) = (mount.options.idmap, source) else {
            continue;
        };
        let namespace = if !mount.uid_map.is_empty() {
            idmap::namespace(&mount.uid_map, &mount.gid_map).step_with(|| mapping(mount))?
        } else if let Some(path) = plan.namespaces.joins(CLONE_NEWUSER) {
            open_namespace(CLONE_NEWUSER, path)?
        } else {
            continue;
        };
        map_mount(source, &namespace, recursive).step_with(|| mapping(mount))?;
        namespaces.push(namespace);
    }
    Ok(namespaces)
}

fn mapping(mount: &MountPlan) -> String {
    format!("map the ids of mount {} on {}", mount.source.display(), mount.target.display())
}

fn map_mount(mount: &OwnedFd, namespace: &OwnedFd, recursive: bool) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    let attr =
        sys::MountAttr { set: sys::MOUNT_ATTR_IDMAP, userns: Some(namespace.as_raw_fd()), ..sys::MountAttr::default() };
    sys::mount_setattr(mount.as_fd(), recursive, attr)
}

/// Applies the id map of the container's new user namespace to the bind mounts that request it.
fn map_mounts_as_container(plan: &ContainerPlan, sources: &MountSources, pid: i32) -> io::Result<()> {
    for (mount, source) in plan.mounts.iter().zip(&sources.binds) {
        if let (Some(recursive), Some(source)) = (mount.options.idmap, source)
            && mount.uid_map.is_empty()
        {
            let namespace = idmap::open_user(pid)?;
            map_mount(source, &namespace, recursive)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", mapping(mount))))?;
        }
    }
    Ok(())
}

fn open_namespace(kind: u64, path: &Path) -> Result<OwnedFd, LaunchError> {
    let what = || format!("open the {} namespace {}", namespace_name(kind), path.display());
    let fd = rustix::fs::openat(CWD, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).step_with(what)?;
    if sys::namespace_kind(fd.as_fd()).step_with(what)? != kind {
        return Err(LaunchError::Invalid(format!(
            "linux.namespaces: {} is not a valid {} namespace",
            path.display(),
            namespace_name(kind)
        )));
    }
    Ok(fd)
}

/// Namespaces that the launching process joins for the moment of the fork, so that the child is created in them. A pid
/// namespace then needs no second process, and namespaces that a new user namespace would not be allowed to join are
/// already joined.
struct TemporaryNamespaces {
    back: Vec<(u64, OwnedFd)>,
    /// Namespaces that the child joins itself.
    later: Vec<(u64, OwnedFd)>,
}

impl TemporaryNamespaces {
    fn enter(namespaces: &NamespacePlan) -> Result<Self, LaunchError> {
        let mut borrowed = Self { back: Vec::new(), later: Vec::new() };
        // An ordinary user's daemon could not return to the machine's namespaces, which are not the user's.
        let by_child = namespaces.joins(CLONE_NEWUSER).is_some() || AvailableIds::are_mapped();
        let opened: Vec<(u64, &PathBuf, OwnedFd)> = namespaces
            .join
            .iter()
            .map(|(kind, path)| Ok((*kind, path, open_namespace(*kind, path)?)))
            .collect::<Result<_, LaunchError>>()?;
        for (kind, path, fd) in opened {
            // Root and working directory belong to the mount namespace, and a user namespace cannot be left.
            if kind == CLONE_NEWNS || kind == CLONE_NEWUSER || by_child && kind != CLONE_NEWPID {
                borrowed.later.push((kind, fd));
                continue;
            }
            borrowed.remember(kind)?;
            sys::setns(fd.as_fd(), kind)
                .step_with(|| format!("join the {} namespace {}", namespace_name(kind), path.display()))?;
        }
        // The user namespace first: it gives the rights to join the others.
        borrowed.later.sort_by_key(|(kind, _)| (*kind != CLONE_NEWUSER, *kind == CLONE_NEWNS));
        if namespaces.creates(CLONE_NEWTIME) {
            borrowed.remember(CLONE_NEWTIME)?;
            sys::unshare(CLONE_NEWTIME).step("create a time namespace")?;
            write_time_offsets(namespaces).step("set the clocks of the time namespace")?;
        }
        Ok(borrowed)
    }

    fn remember(&mut self, kind: u64) -> Result<(), LaunchError> {
        let file = match kind {
            CLONE_NEWPID => "pid",
            CLONE_NEWTIME => "time",
            super::plan::CLONE_NEWNET => "net",
            super::plan::CLONE_NEWIPC => "ipc",
            super::plan::CLONE_NEWUTS => "uts",
            _ => "cgroup",
        };
        self.back.push((kind, open_own(file)?));
        Ok(())
    }

    fn leave(&mut self) -> Result<(), StepError> {
        let mut result = Ok(());
        for (kind, own) in self.back.drain(..).rev() {
            let returned = sys::setns(own.as_fd(), kind);
            // A rootless supervisor stays in the joined namespace, since it only starts processes of this container.
            if let Err(error) = returned
                && !(kind == CLONE_NEWPID && AvailableIds::are_mapped())
            {
                result = Err(error).step_with(|| format!("return to the original {} namespace", namespace_name(kind)));
            }
        }
        result
    }
}

impl Drop for TemporaryNamespaces {
    fn drop(&mut self) {
        let _ = self.leave();
    }
}

fn write_time_offsets(namespaces: &NamespacePlan) -> io::Result<()> {
    if namespaces.time_offsets.is_empty() {
        return Ok(());
    }
    let lines: String = namespaces
        .time_offsets
        .iter()
        .map(|(clock, seconds, nanoseconds)| format!("{clock} {seconds} {nanoseconds}\n"))
        .collect();
    std::fs::write("/proc/self/timens_offsets", lines)
}

/// Opens a namespace of this process, to return to it later.
pub(crate) fn open_own(name: &str) -> Result<OwnedFd, StepError> {
    let path = format!("/proc/self/ns/{name}");
    let open = rustix::fs::openat(CWD, &path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    open.step_with(|| format!("open {path}"))
}
