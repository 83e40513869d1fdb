//! The steps in the container's process, from the fork to the command.
//!
//! The order of the steps matters. While the host's root is still accessible, the tree is assembled through
//! descriptors. Then the process enters the new root and detaches the host's. Then privileges are dropped, the
//! strongest last, and the command is executed.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use hoist_toolbox::ids::AvailableIds;
use oci_spec::runtime::{ContainerState, State, StateBuilder};
use rustix::fs::OFlags;

use super::plan::{
    CLONE_NEWCGROUP, CLONE_NEWIPC, CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWTIME, CLONE_NEWUSER, CLONE_NEWUTS,
    ContainerPlan, ExecutionDomain,
};
use super::stdio::{ChildStreams, arrange_fds, chown_terminal, open_terminal, use_own_null};
use super::step::{StepError, StepResultExt};
use super::wire::{ChildMessage, LaunchChannel};
use super::{ContainerStdio, PreparedMount, annotations, init};
use crate::cgroup::{CgroupJoinFds, CgroupLayout, CgroupPath};
use crate::mounts::attach::{self, MountTreeBuilder};
use crate::mounts::root::RootSwitchMethod;
use crate::mounts::source::{MountSources, RootSource};
use crate::mounts::{cgroupfs, dev, inroot, paths, root};
use crate::process::{ProcessPlan, apply, environment, lsm};
use crate::procfs::Procfs;
use crate::seccomp::SeccompFilter;
use crate::{hooks, mounts::template::MountTemplate, rootless, sys};

/// Everything that the container's process needs, prepared before the fork.
pub(crate) struct ContainerChildContext<'a> {
    pub id: &'a str,
    pub plan: &'a ContainerPlan,
    pub bundle: &'a Path,
    /// The directory in the mount namespace where the root is attached.
    pub place: PathBuf,
    /// Set if the process is forked without a new mount namespace, and copies this one.
    pub template: Option<MountTemplate>,
    pub sources: MountSources,
    pub prepared: Vec<PreparedMount>,
    pub stdio: ContainerStdio,
    pub pass_fds: Vec<OwnedFd>,
    pub cgroup: Option<(&'static CgroupLayout, &'a CgroupPath, &'a CgroupJoinFds)>,
    /// Whether the process was cloned into the unified hierarchy.
    pub in_unified: bool,
    /// Whether the process was created in its cgroups.
    pub in_cgroup: bool,
    pub wire: LaunchChannel,
    /// Namespaces that could not be joined before the fork.
    pub join: Vec<(u64, OwnedFd)>,
    pub init: Option<init::Init>,
    pub enter: RootSwitchMethod,
    /// A listening socket: the process waits until a client connects to start the container.
    pub hold: Option<OwnedFd>,
    pub keyring: bool,
}

/// Runs in the new process and never returns.
pub(crate) fn run(mut child: ContainerChildContext<'_>) -> ! {
    sys::reset_signals();
    // Move the descriptors that are needed until `execve` above the numbers reserved for the command's descriptors.
    let first_free = 3 + i32::try_from(child.pass_fds.len()).unwrap_or(0);
    let moved = sys::dup_above(child.wire.as_fd(), first_free).and_then(|wire| {
        let hold = child.hold.as_ref().map(|hold| sys::dup_above(hold, first_free)).transpose()?;
        child.init.as_mut().map_or(Ok(()), |init| init.move_above(first_free))?;
        Ok((LaunchChannel::from(wire), hold))
    });
    let Ok((wire, hold)) = moved else { sys::exit_now(125) };
    (child.wire, child.hold) = (wire, hold);
    let error = become_container(&mut child);
    // If the parent no longer listens, it is not waiting for the error either.
    let _ = child.wire.send_to_parent(&ChildMessage::Failed(error));
    sys::exit_now(125)
}

/// Sets up the container and executes its command. Returns only on failure.
fn become_container(child: &mut ContainerChildContext<'_>) -> StepError {
    match build(child) {
        Ok(inside) => {
            finish(child, inside).err().unwrap_or_else(|| StepError::invalid("the command was not executed".into()))
        }
        Err(error) => error,
    }
}

/// The state that `build` passes to `finish`.
struct AssembledContainer {
    streams: ChildStreams,
    proc: Procfs,
}

/// Assembles the container and enters it.
fn build(child: &mut ContainerChildContext<'_>) -> Result<AssembledContainer, StepError> {
    let plan = child.plan;
    // If the launching process dies before the container is complete, this one must die with it.
    sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64, 0).step("set the parent death signal")?;
    set_oom_score(plan.process.as_ref())?;
    join_cgroup(child)?;
    // Other processes in a joined namespace must not be able to trace this one, which still has the host process's
    // memory.
    sys::prctl(libc::PR_SET_DUMPABLE, 0, 0).step("become untraceable")?;
    if plan.namespaces.creates(CLONE_NEWUSER) {
        // The maps are written from outside; until then this process has no user id in the namespace.
        child.wire.wait().step("wait for the user namespace's maps")?;
        become_root()?;
    }
    enter_namespaces(child)?;
    let mut proc = Procfs::new();
    rustix::process::setsid().step("begin a session")?;
    if child.keyring {
        lsm::label_keys(plan.process.as_ref(), &mut proc);
        join_keyring(child.id)?;
    }
    let umask = rustix::process::umask(rustix::fs::Mode::empty());
    let own_mounts = plan.namespaces.has(CLONE_NEWNS);
    if own_mounts {
        root::isolate(plan.propagation)?;
    }
    let place = std::mem::take(&mut child.place);
    let source = std::mem::replace(&mut child.sources.root, RootSource::Plain(PathBuf::new()));
    let root_fd = root::attach(source, &place, plan.propagation)?;
    let mut late_readonly = Vec::new();
    if own_mounts {
        late_readonly = build_tree(child, &root_fd, &place, plan.namespaces.has(CLONE_NEWUSER))?;
    }
    names_and_parameters(plan, &mut proc)?;
    annotations::apply(plan, &mut proc)?;
    let streams = match terminal(child, &root_fd, own_mounts)? {
        Some(slave) => ChildStreams::Terminal(slave),
        None => ChildStreams::new(std::mem::replace(&mut child.stdio, ContainerStdio::Inherit))
            .unwrap_or(ChildStreams::Inherited),
    };
    // Not earlier: `/dev/console` needs a mount point.
    attach::make_tmpfs_readonly(late_readonly)?;
    runtime_hooks(child, &root_fd)?;
    if own_mounts {
        paths::make_readonly(root_fd.as_fd(), &plan.readonly)?;
        paths::mask(root_fd.as_fd(), &plan.masked, plan.mount_label.as_deref())?;
    }
    if let Some(process) = plan.process.as_ref().filter(|_| annotations::trusts_working_dir(&plan.annotations)) {
        make_directory(&root_fd, process)?;
    }
    root::enter(&root_fd, child.enter)?;
    if own_mounts {
        seal_root(plan, &root_fd)?;
    }
    rustix::process::umask(umask);
    Ok(AssembledContainer { streams, proc })
}

pub(crate) fn set_oom_score(process: Option<&ProcessPlan>) -> Result<(), StepError> {
    let Some(score) = process.and_then(|process| process.oom_score_adj) else {
        return Ok(());
    };
    let host = crate::procfs::verified_host().step("open /proc")?;
    let file =
        rustix::fs::openat(&host, "self/oom_score_adj", OFlags::WRONLY | OFlags::CLOEXEC, rustix::fs::Mode::empty())
            .step("set the out-of-memory score")?;
    let text = score.to_string();
    rustix::io::write(file, text.as_bytes()).map(drop).step_with(|| {
        format!("set the out-of-memory score to {score}, which a process may lower only with CAP_SYS_RESOURCE")
    })
}

/// Joins the cgroups that the process was not created in.
pub(crate) fn join_cgroup(child: &ContainerChildContext<'_>) -> Result<(), StepError> {
    let Some((_, path, entrance)) = &child.cgroup else {
        return Ok(());
    };
    entrance.enter().step_with(|| format!("join cgroup {path}"))?;
    if !child.in_unified {
        entrance.enter_unified().step_with(|| format!("join cgroup {path}"))?;
    }
    Ok(())
}

/// Becomes user and group 0 of the user namespace that the process is in.
pub(crate) fn become_root() -> Result<(), StepError> {
    match sys::setgroups(&[]) {
        Ok(()) => {}
        // Where setgroups is denied, the process must keep the groups that it has inherited.
        Err(error) if error.raw_os_error() == Some(libc::EPERM) => {}
        Err(error) => return Err(error).step("drop supplementary groups"),
    }
    sys::setresgid(0).step("become group 0 of the user namespace")?;
    sys::setresuid(0).step("become user 0 of the user namespace")
}

/// Joins all namespaces except the mount namespace.
pub(crate) fn join_before_fork(child: &mut ContainerChildContext<'_>) -> Result<(), StepError> {
    let (mut now, later): (Vec<_>, Vec<_>) = child.join.drain(..).partition(|(kind, _)| *kind != CLONE_NEWNS);
    child.join = later;
    // Inside the user namespace, only the namespaces that it owns can be joined; an ordinary user can join no others.
    if now.iter().any(|(kind, _)| *kind == CLONE_NEWUSER) {
        now.retain(|(kind, fd)| *kind == CLONE_NEWUSER || sys::setns(fd.as_fd(), *kind).is_err());
    }
    for (kind, fd) in now {
        sys::setns(fd.as_fd(), kind).step_with(|| format!("join the {} namespace", namespace_name(kind)))?;
        if kind == CLONE_NEWUSER {
            become_root()?;
        }
    }
    Ok(())
}

fn enter_namespaces(child: &mut ContainerChildContext<'_>) -> Result<(), StepError> {
    for (kind, fd) in child.join.drain(..) {
        sys::setns(fd.as_fd(), kind).step_with(|| format!("join the {} namespace", namespace_name(kind)))?;
    }
    child.template.take().map(MountTemplate::enter_copy).transpose()?;
    if child.plan.namespaces.creates(CLONE_NEWCGROUP) {
        // The new namespace's root is the cgroup that the process is in now.
        sys::unshare(CLONE_NEWCGROUP).step("create a cgroup namespace")?;
    }
    Ok(())
}

/// Returns a namespace's name for messages.
pub(crate) fn namespace_name(kind: u64) -> &'static str {
    match kind {
        CLONE_NEWNS => "mount",
        CLONE_NEWCGROUP => "cgroup",
        CLONE_NEWUTS => "uts",
        CLONE_NEWIPC => "ipc",
        CLONE_NEWUSER => "user",
        CLONE_NEWNET => "network",
        CLONE_NEWTIME => "time",
        _ => "pid",
    }
}

/// Creates a session keyring for the container. Kernels without keyrings, and sandboxes that forbid them, have none
/// that could leak.
pub(crate) fn join_keyring(id: &str) -> Result<(), StepError> {
    let name = std::ffi::CString::new(format!("_ses.{id}"))
        .map_err(|_| StepError::invalid(format!("the id {id:?} contains a NUL byte")))?;
    match sys::join_session_keyring(&name) {
        Ok(()) => Ok(()),
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM | libc::EDQUOT)) => Ok(()),
        Err(error) => Err(error).step("join a session keyring"),
    }
}

/// Returns the mounts that must still become read-only.
fn build_tree(
    child: &mut ContainerChildContext<'_>,
    root_fd: &OwnedFd,
    place: &Path,
    own_user: bool,
) -> Result<Vec<OwnedFd>, StepError> {
    let plan = child.plan;
    let view = child.cgroup.as_ref().map(|(layout, path, _)| cgroupfs::CgroupMountView {
        layout,
        path,
        namespace: plan.namespaces.has(CLONE_NEWCGROUP),
    });
    let empty = CgroupLayout::default();
    let nowhere = CgroupPath::new("none").expect("a single word is a valid cgroup path");
    let label = plan.mount_label.as_deref();
    let mut tree = MountTreeBuilder {
        root: root_fd.as_fd(),
        place,
        label,
        late_readonly: Vec::new(),
        default_propagation: root::towards_host(plan.propagation),
        cgroup: view.unwrap_or(cgroupfs::CgroupMountView { layout: &empty, path: &nowhere, namespace: false }),
    };
    let mut own_dev = true;
    for (mount, source) in plan.mounts.iter().zip(child.sources.binds.drain(..)) {
        if mount.target == Path::new("/dev") {
            own_dev = !mount.options.bind;
        }
        tree.mount(mount, source)?;
        // Do not relabel the message queues of a namespace that the container only joins.
        if mount.kind == "mqueue" && plan.namespaces.creates(CLONE_NEWIPC) {
            tree.label_directory(&mount.target)?;
        }
    }
    for mount in child.prepared.drain(..) {
        tree.attach_prepared(mount.fd.as_fd(), &mount.target, mount.directory)?;
    }
    if own_dev {
        dev::populate(root_fd.as_fd(), &plan.devices, own_user)?;
    }
    Ok(tree.late_readonly)
}

fn names_and_parameters(plan: &ContainerPlan, proc: &mut Procfs) -> Result<(), StepError> {
    if let Some(name) = &plan.hostname {
        rustix::system::sethostname(name.to_bytes()).step_with(|| format!("set the host name {name:?}"))?;
    }
    if let Some(name) = &plan.domainname {
        rustix::system::setdomainname(name.to_bytes()).step_with(|| format!("set the domain name {name:?}"))?;
    }
    for (path, value) in &plan.sysctl {
        proc.write(path, value.as_bytes()).step_with(|| format!("write {value:?} to /proc/{path}"))?;
    }
    Ok(())
}

/// Opens the container's terminal, if it is to have one, and sends the master to the parent.
fn terminal(
    child: &mut ContainerChildContext<'_>,
    root_fd: &OwnedFd,
    own_mounts: bool,
) -> Result<Option<OwnedFd>, StepError> {
    let ContainerStdio::Terminal { size, forwarded } = child.stdio else {
        return Ok(None);
    };
    let process = child.plan.process.as_ref();
    let size = size.or_else(|| process.and_then(|process| process.console_size));
    let (master, slave) = open_terminal(root_fd.as_fd(), size, forwarded)?;
    chown_terminal(slave.as_fd(), process.map_or(0, |process| process.uid))?;
    if own_mounts {
        dev::console(root_fd.as_fd(), slave.as_fd()).step("mount the terminal on /dev/console")?;
    }
    child.wire.send_to_parent(&ChildMessage::Terminal(master)).step("send the terminal to the parent process")?;
    Ok(Some(slave))
}

/// Runs the hooks that need the complete tree while the host's root is still there.
fn runtime_hooks(child: &ContainerChildContext<'_>, root: &OwnedFd) -> Result<(), StepError> {
    let list = &child.plan.hooks;
    if !hooks::prestart(list).is_empty() || list.create_runtime().as_ref().is_some_and(|list| !list.is_empty()) {
        child.wire.send_to_parent(&ChildMessage::HooksPlease).step("request the hooks")?;
        child.wire.wait().step("wait for hooks")?;
    }
    let inside = list.create_container().as_deref().unwrap_or_default();
    if !inside.is_empty() {
        // As in runc, these hooks can name the container's files by relative paths.
        rustix::process::fchdir(root).step("change to the container's root")?;
        let state = state(child, ContainerState::Creating);
        hooks::run("createContainer", inside, &state, None).map_err(|error| StepError::hook(error.to_string()))?;
    }
    Ok(())
}

/// Returns the container's state as its own processes see it.
fn state(child: &ContainerChildContext<'_>, status: ContainerState) -> State {
    StateBuilder::default()
        .version(child.plan.version.clone())
        .id(child.id)
        .status(status)
        .pid(std::process::id().cast_signed())
        .bundle(child.bundle)
        .annotations(child.plan.annotations.clone())
        .build()
        .expect("all fields are set")
}

/// Creates the working directory if the image does not have it.
fn make_directory(root_fd: &OwnedFd, process: &ProcessPlan) -> Result<(), StepError> {
    use std::os::unix::ffi::OsStrExt;
    let path = Path::new(std::ffi::OsStr::from_bytes(process.cwd.to_bytes()));
    match inroot::open_or_create(root_fd.as_fd(), path, inroot::CreateIfMissing::Directory) {
        Ok(_) => Ok(()),
        // On a read-only root, a missing directory is reported later, when the process changes to it.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EROFS | libc::EACCES | libc::ENOTDIR)) => Ok(()),
        Err(error) => Err(error).step_with(|| format!("create working directory {}", path.display())),
    }
}

fn seal_root(plan: &ContainerPlan, root_fd: &OwnedFd) -> Result<(), StepError> {
    let attr = sys::MountAttr {
        set: if plan.readonly_root { sys::MOUNT_ATTR_RDONLY } else { 0 },
        ..sys::MountAttr::default()
    };
    if attr.set != 0 {
        sys::mount_setattr(root_fd.as_fd(), false, attr).step("make the root file system read-only")?;
    }
    if let Some((propagation, recursive)) = plan.propagation {
        let attr = sys::MountAttr { propagation, ..sys::MountAttr::default() };
        sys::mount_setattr(root_fd.as_fd(), recursive, attr).step("set the root file system's propagation")?;
    }
    Ok(())
}

/// Completes the process inside the container: limits, privileges, hooks, the command. Returns only on failure.
fn finish(child: &mut ContainerChildContext<'_>, inside: AssembledContainer) -> Result<(), StepError> {
    let plan = child.plan;
    let AssembledContainer { mut streams, mut proc } = inside;
    let Some(process) = &plan.process else {
        wait_for_start(child)?;
        return Err(StepError::invalid("the configuration has no process to start".into()));
    };
    enter_domain(&plan.domain)?;
    // The user may be able to enter a directory that root cannot (on a network file system), so a failure here is not
    // final.
    let is_in_directory =
        annotations::trusts_working_dir(&plan.annotations) && apply::change_directory(&process.cwd).is_ok();
    let set_groups =
        !AvailableIds::is_single_id() && (!plan.namespaces.has(CLONE_NEWUSER) || can_set_groups(&mut proc));
    apply::apply_privileged_settings(process, &mut proc)?;
    rootless::remap_user(process, &mut proc)?;
    drop(proc);
    use_own_null(&mut streams);
    let first_free = 3 + i32::try_from(child.pass_fds.len()).unwrap_or(0);
    arrange_fds(streams, std::mem::take(&mut child.pass_fds)).step("arrange descriptors")?;
    let env = environment::complete(process);
    if let Some(hold) = &child.hold {
        // While this process waits, others can enter the container and reach its descriptors through /proc.
        sys::close_all_except(first_free, [hold.as_raw_fd(), child.wire.as_fd().as_raw_fd()]);
        apply::check_executable(process)?;
        wait_for_start(child)?;
    }

    let private = || (3..first_free).chain([child.wire.as_fd().as_raw_fd()]).collect();
    let mut init =
        child.init.take().map(|init| init.prepare(private())).transpose().step("prepare the init process")?;
    let init_filter = init::own_filter(plan.seccomp.as_deref(), process).filter(|_| init.is_some());
    if let Some(filter) = init_filter
        && let Some(init) = init.take()
    {
        init.start_with_filter(filter, process, set_groups)?;
    }

    if process.no_new_privileges {
        sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0).step("set no_new_privs")?;
    }
    // Without no_new_privs only a privileged process can load a filter. With it the filter is loaded last, and need not
    // allow what only the runtime does, unless hooks run programs of the image before that.
    let hooks = plan.hooks.start_container().as_deref().unwrap_or_default();
    let loads_filter_last = process.no_new_privileges && hooks.is_empty();
    if !loads_filter_last {
        load_filter(plan.seccomp.as_deref(), &child.wire)?;
    }
    apply::set_identity(process, set_groups)?;
    if !is_in_directory {
        apply::change_directory(&process.cwd)?;
    }
    if !hooks.is_empty() {
        let state = state(child, ContainerState::Created);
        hooks::run("startContainer", hooks, &state, Some(&env)).map_err(|error| StepError::hook(error.to_string()))?;
    }

    // The container outlives its launcher, but a command does not outlive its init.
    let death_signal = if init_filter.is_some() { libc::SIGKILL as u64 } else { 0 };
    sys::prctl(libc::PR_SET_PDEATHSIG, death_signal, 0).step("set the parent death signal")?;
    if loads_filter_last {
        load_filter(plan.seccomp.as_deref(), &child.wire)?;
    }
    // Last, because the command can trace its init, and would escape any restriction that init lacks.
    if let Some(init) = init {
        init.start(&process.args, &env)?;
    }
    Err(apply::execute(process, &env))
}

pub(crate) fn enter_domain(domain: &ExecutionDomain) -> Result<(), StepError> {
    if let Some(personality) = domain.personality {
        sys::personality(personality).step("set the execution domain")?;
    }
    if let Some((mode, nodes)) = &domain.memory_policy {
        sys::set_mempolicy(*mode, nodes).step("set the memory policy")?;
    }
    Ok(())
}

/// Reports that the container is created, and waits until a client connects to start it. That connection then replaces
/// the launch channel.
fn wait_for_start(child: &mut ContainerChildContext<'_>) -> Result<(), StepError> {
    let Some(listener) = child.hold.take() else {
        return Ok(());
    };
    sys::prctl(libc::PR_SET_PDEATHSIG, 0, 0).step("clear the parent death signal")?;
    sys::exit_on_termination().step("handle signals")?;
    child.wire.send_to_parent(&ChildMessage::Created).step("report that the container is created")?;
    let connection = loop {
        match rustix::net::accept_with(&listener, rustix::net::SocketFlags::CLOEXEC) {
            Err(rustix::io::Errno::INTR | rustix::io::Errno::CONNABORTED) => {}
            other => break other.step("wait for the start")?,
        }
    };
    child.wire.replace(connection).step("take over the start connection")
}

/// Loads the system call filter, if there is one, and sends its notification descriptor to the parent.
pub(crate) fn load_filter(filter: Option<&SeccompFilter>, wire: &LaunchChannel) -> Result<(), StepError> {
    let Some(filter) = filter else { return Ok(()) };
    match crate::seccomp::load(filter).step("load the system call filter")? {
        Some(listener) => wire
            .send_to_parent(&ChildMessage::Seccomp(listener))
            .step("send the seccomp listener to the parent process"),
        None => Ok(()),
    }
}

pub(crate) fn can_set_groups(proc: &mut Procfs) -> bool {
    let Ok(file) = proc.open("self/setgroups", OFlags::RDONLY) else {
        return true;
    };
    io::read_to_string(std::fs::File::from(file)).is_ok_and(|text| text.trim() != "deny")
}
