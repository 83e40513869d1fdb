//! Lets an ordinary user run containers: in a user namespace in which that user is root.
//!
//! [`enter`] moves the daemon there before it does anything else. If the user has subordinate ids, the namespace has
//! those too. Otherwise the user's own id is the only one, and [`fake_id_syscalls`] makes changes of owners and users succeed
//! without effect, as all files belong to that user anyway.
//!
//! - `apt`: settings that apt needs to download packages in single-id mode.
//! - `ranges`: finds and maps subordinate ids.
//! - `refusal`: why a machine does not allow user namespaces, and what would allow them.
//! - `renamed`: runs a container's process as a non-root user in single-id mode.

mod apt;
mod ranges;
mod refusal;
mod renamed;

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use oci_spec::runtime::{
    Arch, LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompArgBuilder, LinuxSeccompOperator,
    LinuxSyscall, LinuxSyscallBuilder,
};
use rustix::fs::{CWD, Mode, OFlags};

use crate::launch::plan::{CLONE_NEWNS, CLONE_NEWUSER};
use crate::{seccomp, sys};

pub(crate) use apt::adapt;
pub use refusal::{RootlessError, apparmor_profile};
pub(crate) use renamed::remap_user;

/// Moves this process, which must have a single thread, into a user namespace in which its user is root, and into its
/// own mount namespace. If containers of an earlier daemon still run, these are the namespaces that they use. Returns
/// how the ids were mapped, and why.
///
/// `used` is the id mapping of the data root's existing files, if it has any.
///
/// # Errors
/// [`RootlessError`] names the setting that forbids user namespaces.
pub fn enter(run_root: &Path, used: Option<IdMappingMode>) -> Result<(IdMappingMode, String), RootlessError> {
    if let Some(pid) = supervisor(&run_root.join("containers")) {
        join(pid)?;
        let mapping =
            if hoist_toolbox::ids::highest_group() == 0 { IdMappingMode::One } else { IdMappingMode::Subordinate };
        return Ok((mapping, format!("{}, as for the containers that are already running", mapping.describe())));
    }
    // Read the user and group ids now: in a namespace without a map, the kernel returns the overflow ids.
    let own = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
    let found = match used {
        Some(IdMappingMode::One) => Err("existing images and containers use a single id".to_owned()),
        _ => ranges::find(own.0),
    };
    if let (Some(IdMappingMode::Subordinate), Err(why)) = (used, &found) {
        return Err(RootlessError::Lost(why.clone()));
    }
    let mapper = found.as_ref().ok().map(|ranges| ranges::IdMapHelper::start(ranges, own)).transpose();
    let mapper = mapper.map_err(|source| RootlessError::Io { what: "start newuidmap", source })?;
    sys::unshare(CLONE_NEWUSER).map_err(|error| refusal::explain("create a user namespace", error))?;
    let mapped = match mapper.map(ranges::IdMapHelper::map) {
        Some(Ok(())) => Ok(()),
        Some(Err(why)) if used == Some(IdMappingMode::Subordinate) => return Err(RootlessError::Lost(why)),
        Some(Err(why)) => Err(why),
        None => Err(found.err().unwrap_or_default()),
    };
    let told = match mapped {
        Ok(()) => (IdMappingMode::Subordinate, IdMappingMode::Subordinate.describe().to_owned()),
        Err(why) => {
            map_own(own).map_err(|error| refusal::explain("map the user's id", error))?;
            (IdMappingMode::One, format!("{}: {why}", IdMappingMode::One.describe()))
        }
    };
    sys::unshare(CLONE_NEWNS).map_err(|error| refusal::explain("create a mount namespace", error))?;
    // Later mounts on the host must propagate into this namespace, but not the other way round.
    sys::set_propagation(c"/", libc::MS_SLAVE | libc::MS_REC)
        .map_err(|error| refusal::explain("separate the mounts", error))?;
    Ok(told)
}

/// Which ids a user namespace has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdMappingMode {
    /// The user's own id and the user's subordinate ids.
    Subordinate,
    /// Only the user's own id.
    One,
}

/// The file in a data root that records which ids own its files. They cannot be used with other ids.
pub const IDS_FILE: &str = "ids";

impl IdMappingMode {
    /// Returns the mapping that a data root was initialised with; `None` for a new one.
    #[must_use]
    pub fn of_data_root(data_root: &Path) -> Option<Self> {
        let text = std::fs::read_to_string(data_root.join(IDS_FILE)).ok()?;
        [Self::One, Self::Subordinate].into_iter().find(|mapping| text.trim() == mapping.describe())
    }

    /// Returns a description for users.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Subordinate => "subordinate ids",
            Self::One => "one id",
        }
    }
}

/// Maps the user and the group of this process to root. The kernel allows that for any user who gives up the right to
/// change groups.
fn map_own((user, group): (u32, u32)) -> io::Result<()> {
    std::fs::write("/proc/self/setgroups", "deny")?;
    std::fs::write("/proc/self/gid_map", format!("0 {group} 1\n"))?;
    std::fs::write("/proc/self/uid_map", format!("0 {user} 1\n"))
}

/// Returns a process in the namespaces that running containers use: the supervisor of one of them.
fn supervisor(containers: &Path) -> Option<i32> {
    std::fs::read_dir(containers).ok()?.flatten().find_map(|entry| {
        let socket = crate::supervisor::connect(&entry.path()).ok()?;
        let peer = rustix::net::sockopt::socket_peercred(&socket).ok()?;
        Some(peer.pid.as_raw_nonzero().get())
    })
}

fn join(pid: i32) -> Result<(), RootlessError> {
    let fail = |source: io::Error| RootlessError::Io { what: "join the namespaces of running containers", source };
    let open = |name: &str| {
        let path = format!("/proc/{pid}/ns/{name}");
        rustix::fs::openat(CWD, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).map_err(|e| fail(e.into()))
    };
    let (user, mounts) = (open("user")?, open("mnt")?);
    sys::setns(user.as_fd(), CLONE_NEWUSER).map_err(fail)?;
    sys::setns(mounts.as_fd(), CLONE_NEWNS).map_err(fail)
}

/// System calls that change owners, users and groups. With a single id they could only fail.
const FAKED_SYSCALLS: [&str; 23] = [
    "chown",
    "chown32",
    "lchown",
    "lchown32",
    "fchown",
    "fchown32",
    "fchownat",
    "setuid",
    "setuid32",
    "setgid",
    "setgid32",
    "setreuid",
    "setreuid32",
    "setregid",
    "setregid32",
    "setresuid",
    "setresuid32",
    "setresgid",
    "setresgid32",
    "setgroups",
    "setgroups32",
    "setfsuid",
    "setfsgid",
];

/// Makes the system calls that need further ids succeed without effect, for this process and all that it starts. So
/// package managers and servers that drop their privileges work with a single id.
///
/// # Errors
/// Fails if the kernel rejects the filter.
pub fn fake_id_syscalls() -> io::Result<()> {
    let filter = seccomp::compile(&profile()).map_err(io::Error::other)?;
    seccomp::load(&filter).map(drop)
}

fn profile() -> LinuxSeccomp {
    let done = |names: &[&str], args: Option<Vec<LinuxSeccompArg>>| -> LinuxSyscall {
        let mut rule = LinuxSyscallBuilder::default()
            .names(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
            .action(LinuxSeccompAction::ScmpActErrno)
            .build()
            .expect("all other fields have defaults");
        rule.set_errno_ret(Some(0));
        rule.set_args(args);
        rule
    };
    let mut rules = vec![done(&FAKED_SYSCALLS, None)];
    // Whiteouts of overlay file systems are character devices too, with the number 0, and may be created.
    for (name, mode) in [("mknod", 1), ("mknodat", 2)] {
        let is = |kind: u32| argument(mode, LinuxSeccompOperator::ScmpCmpMaskedEq, libc::S_IFMT, Some(kind));
        let numbered = argument(mode + 1, LinuxSeccompOperator::ScmpCmpNe, 0, None);
        rules.push(done(&[name], Some(vec![is(libc::S_IFCHR), numbered])));
        rules.push(done(&[name], Some(vec![is(libc::S_IFBLK)])));
    }
    let mut profile = LinuxSeccomp::default();
    profile.set_default_action(LinuxSeccompAction::ScmpActAllow);
    profile.set_default_errno_ret(None);
    profile.set_flags(None);
    // Cover all architectures whose programs this machine can run.
    profile.set_architectures(Some(vec![
        Arch::ScmpArchX86_64,
        Arch::ScmpArchX86,
        Arch::ScmpArchX32,
        Arch::ScmpArchAarch64,
        Arch::ScmpArchArm,
        Arch::ScmpArchRiscv64,
    ]));
    profile.set_syscalls(Some(rules));
    profile
}

fn argument(index: usize, op: LinuxSeccompOperator, value: u32, second: Option<u32>) -> LinuxSeccompArg {
    let argument = LinuxSeccompArgBuilder::default().index(index).value(u64::from(value)).op(op);
    let argument = match second {
        Some(second) => argument.value_two(u64::from(second)),
        None => argument,
    };
    argument.build().expect("all required fields are set")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs in a child process, because a filter cannot be removed.
    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn changes_of_owners_succeed_without_effect() {
        // SAFETY: the child only makes system calls and exits; it uses no lock of another thread except the allocator's,
        // which the C library makes usable after a fork.
        let pid = unsafe { libc::fork() };
        if pid == 0 {
            let check = || -> io::Result<bool> {
                fake_id_syscalls()?;
                let file = tempfile::NamedTempFile::new()?;
                let before = rustix::fs::fstat(file.as_file())?.st_uid;
                std::os::unix::fs::chown(file.path(), Some(77), Some(77))?;
                sys::setresuid(4711)?;
                let unchanged =
                    rustix::fs::fstat(file.as_file())?.st_uid == before && rustix::process::getuid().as_raw() == before;
                let dir = tempfile::tempdir()?;
                let node = |name: &str, device| {
                    let (kind, mode) = (rustix::fs::FileType::CharacterDevice, Mode::empty());
                    rustix::fs::mknodat(CWD, dir.path().join(name), kind, mode, device)
                };
                node("null", rustix::fs::makedev(1, 3))?;
                node("whiteout", 0)?;
                Ok(unchanged && !dir.path().join("null").exists() && dir.path().join("whiteout").exists())
            };
            sys::exit_now(if check().unwrap_or(false) { 0 } else { 1 });
        }
        assert_eq!(sys::waitpid(pid).unwrap(), 0);
    }
}
