//! Enters the namespaces of a container, and explains the errors if the kernel does not allow it.

use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sched::CloneFlags;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType};
use rustix::thread::{CapabilitySet, CapabilitySets};

use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};

/// The namespaces of a container in addition to the mount namespace.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct UnsharedNamespaces {
    /// Whether to use a user namespace even for root, who then has no privileges on the host. Other users always get
    /// one.
    pub user: bool,
    pub pid: bool,
    pub ipc: bool,
    pub net: bool,
    pub uts: bool,
}

/// Moves this process into new namespaces, in which the caller has its own ID, or appears as root with `as_root`.
pub(crate) fn enter(separate: UnsharedNamespaces, as_root: bool) -> Result<()> {
    let (user, group) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let mut flags = CloneFlags::empty();
    for (wanted, flag) in [
        // With a new PID namespace, its first process creates the mount namespace.
        (!separate.pid, CloneFlags::CLONE_NEWNS),
        (separate.pid, CloneFlags::CLONE_NEWPID),
        (separate.ipc, CloneFlags::CLONE_NEWIPC),
        (separate.net, CloneFlags::CLONE_NEWNET),
        (separate.uts, CloneFlags::CLONE_NEWUTS),
    ] {
        flags.set(flag, wanted);
    }
    // Root needs no user namespace, unless it is root only in a container.
    if user != 0 || separate.user || unshare(flags).is_err() {
        unshare(flags | CloneFlags::CLONE_NEWUSER).map_err(user_namespace_error)?;
        let (inner_user, inner_group) = if as_root { (0, 0) } else { (user, group) };
        // The kernel only allows mapping the caller's group if setgroups(2) is disabled.
        for (file, text) in [
            ("setgroups", "deny".to_owned()),
            ("uid_map", format!("{inner_user} {user} 1")),
            ("gid_map", format!("{inner_group} {group} 1")),
        ] {
            std::fs::write(format!("/proc/self/{file}"), text).doing(|| format!("cannot write /proc/self/{file}"))?;
        }
    }
    if separate.net {
        loopback_up().doing(|| "cannot activate the loopback interface".into())?;
    }
    Ok(())
}

/// Calls unshare(2). Creating a user namespace requires a single thread, and a thread that has just exited may still
/// count.
fn unshare(flags: CloneFlags) -> Result<(), Errno> {
    let begin = Instant::now();
    loop {
        match nix::sched::unshare(flags) {
            Err(Errno::EINVAL) if begin.elapsed() < Duration::from_secs(2) => {
                std::thread::sleep(Duration::from_millis(1))
            }
            result => return result,
        }
    }
}

fn setting(name: &str) -> Option<i64> {
    std::fs::read_to_string(format!("/proc/sys/{name}")).ok()?.trim().parse().ok()
}

/// Explains why a user namespace could not be created or used, with the remedy.
pub(crate) fn user_namespace_error(error: Errno) -> ApptainerError {
    if error == Errno::ENOSPC || setting("user/max_user_namespaces") == Some(0) {
        let limit = setting("user/max_user_namespaces").map_or_else(|| "unknown".into(), |limit| limit.to_string());
        return ApptainerError::new(format!(
            "cannot create a user namespace: user.max_user_namespaces is {limit}; an administrator can raise it \
             with: sysctl -w user.max_user_namespaces=15000"
        ));
    }
    if setting("kernel/unprivileged_userns_clone") == Some(0) {
        return ApptainerError::new(
            "cannot create a user namespace: kernel.unprivileged_userns_clone is 0; an administrator can allow \
             them with: sysctl -w kernel.unprivileged_userns_clone=1",
        );
    }
    if setting("kernel/apparmor_restrict_unprivileged_userns") == Some(1) {
        let program = std::env::current_exe().map_or_else(|_| "hoist".into(), |path| path.display().to_string());
        return ApptainerError::new(format!(
            "cannot use a user namespace: AppArmor allows them only to known programs. An administrator can add this one \
             by writing the following to /etc/apparmor.d/hoist, and then: apparmor_parser -r /etc/apparmor.d/hoist\n\n\
             abi <abi/4.0>,\ninclude <tunables/global>\nprofile hoist \"{program}\" flags=(unconfined) {{\n  userns,\n}}\n"
        ));
    }
    let hint = if error == Errno::EPERM {
        "; inside another container, the outer container must allow user namespaces"
    } else {
        ""
    };
    ApptainerError::new(format!("cannot create a user namespace: {}{hint}", error.desc()))
}

/// Keeps the capabilities in the new namespace when this process executes itself. Without this, only root would keep
/// them.
pub(crate) fn keep_capabilities() -> Result<()> {
    let all = rustix::thread::capabilities(None)?.permitted;
    rustix::thread::set_capabilities(None, CapabilitySets { effective: all, permitted: all, inheritable: all })?;
    for one in all.iter() {
        // Capabilities that this kernel does not know are not needed.
        let _ = rustix::thread::configure_capability_in_ambient_set(one, true);
    }
    Ok(())
}

/// Drops the capabilities that [`keep_capabilities`] has kept, so that the container's program does not get them.
pub(crate) fn drop_capabilities() -> Result<()> {
    rustix::thread::clear_ambient_capability_set()?;
    let now = rustix::thread::capabilities(None)?;
    rustix::thread::set_capabilities(None, CapabilitySets { inheritable: CapabilitySet::empty(), ..now })?;
    // Otherwise, setuid programs could escape the container's restrictions.
    if !rustix::process::geteuid().is_root() {
        rustix::thread::set_no_new_privs(true)?;
    }
    Ok(())
}

/// Activates the loopback interface in a new network namespace, through netlink.
fn loopback_up() -> Result<()> {
    const RTM_NEWLINK: u16 = 16;
    const NLM_F_REQUEST_ACK: u16 = 5;
    const IFF_UP: u32 = 1;
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let message = [
        32u32.to_ne_bytes().as_slice(),
        &RTM_NEWLINK.to_ne_bytes(),
        &NLM_F_REQUEST_ACK.to_ne_bytes(),
        &[0; 8],
        // The first interface of a namespace is always the loopback interface.
        &[0; 4],
        &1i32.to_ne_bytes(),
        &IFF_UP.to_ne_bytes(),
        &IFF_UP.to_ne_bytes(),
    ]
    .concat();
    rustix::net::send(&socket, &message, SendFlags::empty())?;
    let mut answer = [0; 64];
    let length = rustix::io::read(&socket, &mut answer)?;
    let code = answer
        .get(16..20)
        .filter(|_| length >= 20)
        .map_or(0, |code| i32::from_ne_bytes(code.try_into().expect("the range has four bytes")));
    if code == 0 { Ok(()) } else { Err(std::io::Error::from_raw_os_error(-code).into()) }
}

/// Sets the host name in the container's UTS namespace.
pub(crate) fn set_hostname(name: &str) -> Result<()> {
    console::verbose(format!("Setting the host name to {name}"));
    rustix::system::sethostname(name.as_bytes()).doing(|| format!("cannot set the host name {name:?}"))
}

/// Moves this process, which is the first one in its PID namespace, to a new mount namespace.
pub(crate) fn enter_mounts() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).map_err(user_namespace_error)
}

/// Moves this process to all namespaces of another one. The PID namespace only applies to its children.
pub(crate) fn join(process: u32) -> Result<()> {
    let open = |owner: &str, name: &str| fs_err::File::open(format!("/proc/{owner}/ns/{name}"));
    // The user namespace comes first, because it provides the capabilities to enter the others.
    let names = ["user", "ipc", "uts", "net", "pid", "mnt"];
    let all = names.map(|name| Ok::<_, std::io::Error>((name, open(&process.to_string(), name)?, open("self", name)?)));
    for found in all {
        let (name, theirs, own) = found?;
        let inode = |file: &fs_err::File| file.metadata().map(|found| std::os::unix::fs::MetadataExt::ino(&found));
        if inode(&theirs)? != inode(&own)? {
            nix::sched::setns(&theirs, CloneFlags::empty())
                .doing(|| format!("cannot enter the instance's {name} namespace"))?;
        }
    }
    Ok(())
}
