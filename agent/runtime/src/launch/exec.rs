//! Starts additional processes in a running container.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use hoist_toolbox::ids::AvailableIds;
use rustix::fs::{CWD, Mode, OFlags};

use super::parent::{ChildKillGuard, cgroup_error, handle_messages_without_hooks, open_own};
use super::plan::{
    CLONE_NEWCGROUP, CLONE_NEWIPC, CLONE_NEWNET, CLONE_NEWNS, CLONE_NEWPID, CLONE_NEWTIME, CLONE_NEWUSER, CLONE_NEWUTS,
    ExecutionDomain,
};
use super::stdio::{ChildStreams, arrange_fds, chown_terminal, open_terminal};
use super::step::{StepError, StepResultExt};
use super::wire::{ChildMessage, LaunchChannel};
use super::{ContainerStdio, ExecIntoOptions, LaunchError, LaunchedProcess, child};
use crate::cgroup::{self, Cgroup, CgroupJoinFds};
use crate::process::{ProcessPlan, apply, environment, lsm};
use crate::procfs::Procfs;
use crate::{rootless, seccomp, sys};

const NAMESPACE_KINDS: [(u64, &str); 8] = [
    (CLONE_NEWUSER, "user"),
    (CLONE_NEWNS, "mnt"),
    (CLONE_NEWPID, "pid"),
    (CLONE_NEWNET, "net"),
    (CLONE_NEWIPC, "ipc"),
    (CLONE_NEWUTS, "uts"),
    (CLONE_NEWCGROUP, "cgroup"),
    (CLONE_NEWTIME, "time"),
];

/// Everything that the new process needs, prepared before the fork.
struct ExecChildContext<'a> {
    process: &'a ProcessPlan,
    domain: ExecutionDomain,
    trusts_working_dir: bool,
    filter: Option<&'a seccomp::SeccompFilter>,
    init: &'a OwnedFd,
    /// The kinds of namespaces in which the container's first process differs from the caller.
    namespaces: u64,
    root: OwnedFd,
    entrance: &'a CgroupJoinFds,
    in_unified: bool,
    stdio: ContainerStdio,
    pass_fds: Vec<OwnedFd>,
    wire: LaunchChannel,
}

/// See [`super::exec_into`].
pub(crate) fn start(exec: ExecIntoOptions<'_>) -> Result<LaunchedProcess, LaunchError> {
    let process = ProcessPlan::new(exec.process)?;
    lsm::check(&process)?;
    let profile = exec.spec.linux().as_ref().and_then(|linux| linux.seccomp().as_ref());
    let filter = profile.map(seccomp::compile).transpose().map_err(|error| LaunchError::Invalid(error.to_string()))?;
    let what = || format!("access the container's first process {}", exec.init);
    let init = sys::pidfd_open(exec.init).step_with(what)?;
    let namespaces = differing_namespaces(exec.init).step_with(what)?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = rustix::fs::openat(CWD, format!("/proc/{}/root", exec.init), flags, Mode::empty()).step_with(what)?;
    // The files above were opened by process id. If the process behind the descriptor is still alive, they belong to it
    // and not to another process that reuses the id.
    sys::pidfd_send_signal(init.as_fd(), 0).step_with(what)?;
    let entrance = Cgroup::open(&exec.cgroup).and_then(|cgroup| cgroup.open_join_fds()).map_err(cgroup_error)?;
    let (wire, child_wire) = LaunchChannel::pair().step("create a socket pair")?;
    let mut joining = ExecChildContext {
        process: &process,
        domain: exec.spec.linux().as_ref().map(ExecutionDomain::new).transpose()?.unwrap_or_default(),
        trusts_working_dir: exec.spec.annotations().as_ref().is_none_or(super::annotations::trusts_working_dir),
        filter: filter.as_deref(),
        init: &init,
        namespaces,
        root,
        entrance: &entrance,
        in_unified: true,
        stdio: exec.stdio,
        pass_fds: exec.pass_fds,
        wire: child_wire,
    };
    let (pid, pidfd) = {
        let _back = join_pid_namespace(&init, namespaces)?;
        let result;
        (joining, result) = fork(joining, exec.init);
        result?
    };
    let guard = ChildKillGuard::new(pid, pidfd);
    drop(joining);
    let terminal = handle_messages_without_hooks(&wire, |listener| {
        let path = filter.as_ref().and_then(|filter| filter.listener.as_deref());
        let Some(path) = path else { return Ok(()) };
        let metadata = filter.as_ref().and_then(|filter| filter.metadata.as_deref());
        let mut state = oci_spec::runtime::State::default();
        state.set_version(exec.spec.version().clone());
        state.set_pid(Some(exec.init));
        state.set_status(oci_spec::runtime::ContainerState::Running);
        seccomp::send_listener(path, exec.spec.version(), pid, metadata, &state, listener.as_fd())
            .step_with(|| format!("failed to connect with seccomp agent at {}", path.display()))
            .map_err(Into::into)
    })?;
    Ok(LaunchedProcess { pid, pidfd: guard.disarm(), terminal })
}

fn differing_namespaces(pid: i32) -> io::Result<u64> {
    let mut differing = 0;
    for (flag, name) in NAMESPACE_KINDS {
        let inode = |path: String| rustix::fs::stat(path).map(|stat| stat.st_ino);
        match (inode(format!("/proc/{pid}/ns/{name}")), inode(format!("/proc/self/ns/{name}"))) {
            (Ok(theirs), Ok(ours)) if theirs == ours => {}
            (Ok(_), Ok(_)) => differing |= flag,
            // This kernel has no namespaces of this kind.
            (_, Err(rustix::io::Errno::NOENT)) => {}
            (Err(error), _) | (_, Err(error)) => return Err(error.into()),
        }
    }
    Ok(differing)
}

/// Makes children start in the container's pid namespace until the returned guard is dropped.
fn join_pid_namespace(init: &OwnedFd, namespaces: u64) -> Result<Option<PidNamespaceGuard>, StepError> {
    if namespaces & CLONE_NEWPID == 0 {
        return Ok(None);
    }
    let own = open_own("pid")?;
    sys::setns(init.as_fd(), CLONE_NEWPID).step("join the container's pid namespace")?;
    Ok(Some(PidNamespaceGuard(own)))
}

struct PidNamespaceGuard(OwnedFd);

impl Drop for PidNamespaceGuard {
    fn drop(&mut self) {
        // A process may always return to the namespace that it is still in itself.
        let _ = sys::setns(self.0.as_fd(), CLONE_NEWPID);
    }
}

/// Forks into the container's cgroup, if the kernel supports that. If the container has created cgroups below its own
/// and moved its first process into one of them, its own cgroup cannot hold processes; the new process then joins the
/// first one's cgroup.
fn fork<'a>(mut joining: ExecChildContext<'a>, init: i32) -> (ExecChildContext<'a>, Result<(i32, OwnedFd), StepError>) {
    let moved = cgroup::unified_of(init);
    let targets = [cgroup::clone_target(joining.entrance), moved.as_ref().map(AsFd::as_fd), None];
    let mut failure = io::Error::from_raw_os_error(libc::EBUSY);
    for (index, target) in targets.into_iter().enumerate() {
        if target.is_none() && index < 2 {
            continue;
        }
        joining.in_unified = target.is_some();
        // SAFETY: `exec_into` may only be called in processes with a single thread.
        match unsafe { sys::fork(0, target) } {
            Ok(sys::ForkOutcome::Child) => run(joining),
            Ok(sys::ForkOutcome::Parent { pid, pidfd }) => return (joining, Ok((pid, pidfd))),
            Err(error) => failure = error,
        }
    }
    (joining, Err(failure).step("create a process in the container"))
}

/// Runs in the new process and never returns.
fn run(mut joining: ExecChildContext<'_>) -> ! {
    sys::reset_signals();
    let first_free = 3 + i32::try_from(joining.pass_fds.len()).unwrap_or(0);
    match sys::dup_above(joining.wire.as_fd(), first_free) {
        Ok(wire) => joining.wire = LaunchChannel::from(wire),
        Err(_) => sys::exit_now(125),
    }
    let error = join(&mut joining).err().unwrap_or_else(|| StepError::invalid("the command was not executed".into()));
    let _ = joining.wire.send_to_parent(&ChildMessage::Failed(error));
    sys::exit_now(125)
}

/// Joins the container and executes the command. Returns only on failure.
fn join(joining: &mut ExecChildContext<'_>) -> Result<(), StepError> {
    let process = joining.process;
    sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64, 0).step("set the parent death signal")?;
    child::set_oom_score(Some(process))?;
    let (before, after) = &process.affinity;
    if !before.is_empty() {
        sys::sched_setaffinity(before).step("bind to the CPUs of execCPUAffinity.initial")?;
    }
    joining.entrance.enter().step("join the container's cgroup")?;
    if !joining.in_unified {
        joining.entrance.enter_unified().step("join the container's cgroup")?;
    }
    if !after.is_empty() {
        sys::sched_setaffinity(after).step("bind to the CPUs of execCPUAffinity.final")?;
    }
    // From here on the container's processes see this one, which still has the host process's memory.
    sys::prctl(libc::PR_SET_DUMPABLE, 0, 0).step("become untraceable")?;
    // The first process may have a namespace in which it has renamed its user; this one has its own user.
    let one_id = AvailableIds::is_single_id();
    let others =
        joining.namespaces & !CLONE_NEWPID & if one_id || process.keeps_groups { !CLONE_NEWUSER } else { u64::MAX };
    if others != 0 {
        sys::setns(joining.init.as_fd(), others).step("join the container's namespaces")?;
    }
    if others & CLONE_NEWUSER != 0 {
        child::become_root()?;
    }
    rustix::process::setsid().step("begin a session")?;
    lsm::label_keys(Some(process), &mut Procfs::new());
    sys::new_session_keyring().step("join a session keyring")?;
    // If the container's root was entered by chroot, it is not the root of its mount namespace.
    rustix::process::fchdir(&joining.root).step("enter the container's root")?;
    rustix::process::chroot(".").step("enter the container's root")?;
    let streams = match std::mem::replace(&mut joining.stdio, ContainerStdio::Inherit) {
        ContainerStdio::Terminal { size, forwarded } => {
            let (master, slave) = open_terminal(joining.root.as_fd(), size.or(process.console_size), forwarded)?;
            chown_terminal(slave.as_fd(), process.uid)?;
            joining
                .wire
                .send_to_parent(&ChildMessage::Terminal(master))
                .step("send the terminal to the parent process")?;
            ChildStreams::Terminal(slave)
        }
        other => ChildStreams::new(other).unwrap_or(ChildStreams::Inherited),
    };
    let mut proc = Procfs::new();
    let set_groups = !one_id && (others & CLONE_NEWUSER == 0 || child::can_set_groups(&mut proc));
    child::enter_domain(&joining.domain)?;
    let is_in_directory = joining.trusts_working_dir && apply::change_directory(&process.cwd).is_ok();
    let env = environment::complete(process);
    apply::apply_privileged_settings(process, &mut proc)?;
    rootless::remap_user(process, &mut proc)?;
    drop(proc);
    arrange_fds(streams, std::mem::take(&mut joining.pass_fds)).step("arrange descriptors")?;
    if process.no_new_privileges {
        sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0).step("set no_new_privs")?;
    } else {
        child::load_filter(joining.filter, &joining.wire)?;
    }
    apply::set_identity(process, set_groups)?;
    if !is_in_directory {
        apply::change_directory(&process.cwd)?;
    }
    sys::prctl(libc::PR_SET_PDEATHSIG, 0, 0).step("clear the parent death signal")?;
    if process.no_new_privileges {
        child::load_filter(joining.filter, &joining.wire)?;
    }
    Err(apply::execute(process, &env))
}
