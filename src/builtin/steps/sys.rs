//! The few system calls that the standard library does not provide.

use std::{
    ffi::{CString, c_char, c_int},
    fmt, fs,
    io::{self, Write},
    os::{
        fd::RawFd,
        unix::{ffi::OsStrExt, process::CommandExt},
    },
    process::{Child, Command},
    time::Duration,
};

pub const SIGHUP: i32 = 1;
pub const SIGINT: i32 = 2;
pub const SIGQUIT: i32 = 3;
pub const SIGKILL: i32 = 9;
pub const SIGTERM: i32 = 15;
pub const SIGCHLD: i32 = 17;
pub const SIGCONT: i32 = 18;
pub const SIGPIPE: i32 = 13;
pub const SIGWINCH: i32 = 28;

/// Large enough for the signal set of every C library.
type SignalSet = [u64; 16];

#[repr(C)]
struct TimeSpec {
    seconds: i64,
    nanoseconds: i64,
}

unsafe extern "C" {
    static mut environ: *const *const c_char;
    fn execvp(program: *const c_char, arguments: *const *const c_char) -> c_int;
    fn kill(pid: c_int, signal: c_int) -> c_int;
    fn waitpid(pid: c_int, status: *mut c_int, options: c_int) -> c_int;
    fn sigfillset(set: *mut SignalSet) -> c_int;
    fn pthread_sigmask(how: c_int, set: *const SignalSet, old: *mut SignalSet) -> c_int;
    fn sigtimedwait(set: *const SignalSet, info: *mut u8, timeout: *const TimeSpec) -> c_int;
    fn prctl(option: c_int, ...) -> c_int;
    fn fcntl(fd: c_int, command: c_int, ...) -> c_int;
    fn umask(mask: u32) -> u32;
    fn getrlimit(resource: c_int, limits: *mut [u64; 2]) -> c_int;
    fn setrlimit(resource: c_int, limits: *const [u64; 2]) -> c_int;
}

fn all_signals() -> SignalSet {
    let mut set = [0; 16];
    // SAFETY: the set is at least as large as that of any C library.
    unsafe { sigfillset(&raw mut set) };
    set
}

/// Blocks all signals, so that [`next_signal`] receives them. Threads and programs that are started later inherit this,
/// except for programs prepared with [`unblock_signals_for`].
pub fn block_signals() {
    const SIG_BLOCK: c_int = 0;
    let set = all_signals();
    // SAFETY: the set is initialised, and a null pointer means that the old one is not returned.
    unsafe { pthread_sigmask(SIG_BLOCK, &raw const set, std::ptr::null_mut()) };
}

/// Lets a program that is about to be started receive signals again.
pub fn unblock_signals_for(command: &mut Command) {
    let unblock = || {
        const SIG_SETMASK: c_int = 2;
        let none: SignalSet = [0; 16];
        // SAFETY: the set is initialised, and a null pointer means that the old one is not returned.
        unsafe { pthread_sigmask(SIG_SETMASK, &raw const none, std::ptr::null_mut()) };
        Ok(())
    };
    // SAFETY: between fork and exec, the closure makes a single call that is async-signal-safe, and only touches its
    // own memory.
    unsafe { command.pre_exec(unblock) };
}

/// Starts a script or a task, which receives signals and has its process id in `SLURM_TASK_PID`. The command's
/// environment must have been cleared before it was set.
pub fn spawn_task(command: &mut Command) -> io::Result<Child> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words = words.map(|word| CString::new(word.as_bytes())).collect::<Result<Vec<_>, _>>()?;
    let pairs = command.get_envs().filter(|(name, _)| *name != "SLURM_TASK_PID");
    let pairs = pairs.filter_map(|(name, value)| Some([name.as_bytes(), b"=", value?.as_bytes()].concat()));
    let variables = pairs.map(CString::new).collect::<Result<Vec<_>, _>>()?;

    // The id is only known after the fork, when nothing may be allocated. Both lists end with null pointers.
    let mut pointers = vec![0_usize; words.len() + variables.len() + 3];
    let execute = move || {
        let mut own_id = [0_u8; 32];
        write!(&mut own_id[..], "SLURM_TASK_PID={}", std::process::id())?;

        let address = |text: &CString| text.as_ptr().expose_provenance();
        let between = [0, own_id.as_ptr().expose_provenance()];
        let addresses = words.iter().map(address).chain(between).chain(variables.iter().map(address));
        pointers.iter_mut().zip(addresses).for_each(|(pointer, address)| *pointer = address);

        // SAFETY: the child has one thread, and the lists and their strings live until it is replaced or exits.
        unsafe {
            environ = pointers[words.len() + 1..].as_ptr().cast();
            execvp(words[0].as_ptr(), pointers.as_ptr().cast());
        }
        Err(io::Error::last_os_error())
    };

    unblock_signals_for(command);
    // SAFETY: between fork and exec, the closure neither allocates nor locks.
    unsafe { command.pre_exec(execute) };
    command.spawn()
}

/// Lets a program that is about to be started inherit a descriptor.
pub fn pass_descriptor(command: &mut Command, fd: RawFd) {
    let keep_open = move || {
        const F_SETFD: c_int = 2;
        // SAFETY: the arguments are numbers.
        if unsafe { fcntl(fd, F_SETFD, 0) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: between fork and exec, the closure makes a single call that is async-signal-safe.
    unsafe { command.pre_exec(keep_open) };
}

pub fn set_umask(mask: u32) {
    // SAFETY: the argument is a number.
    unsafe { umask(mask) };
}

/// Sets a soft limit, as far as the hard one allows it.
pub fn set_soft_limit(resource: i32, soft: u64) {
    let mut limits = [0; 2];
    // SAFETY: on 64-bit machines a `struct rlimit` is two such numbers, and they outlive both calls.
    unsafe {
        if getrlimit(resource, &raw mut limits) == 0 {
            limits[0] = soft.min(limits[1]);
            setrlimit(resource, &raw const limits);
        }
    }
}

/// Makes [`next_signal`] return.
pub fn wake_main_thread() {
    send(i32::try_from(std::process::id()).unwrap_or(0), SIGCHLD);
}

/// Waits for a signal; returns `None` if none arrives in time.
pub fn next_signal(limit: Duration) -> Option<i32> {
    let set = all_signals();
    let timeout = TimeSpec {
        seconds: i64::try_from(limit.as_secs()).unwrap_or(i64::MAX),
        nanoseconds: i64::from(limit.subsec_nanos()),
    };
    // SAFETY: the set and the timeout outlive the call, and a null pointer means that no details are returned.
    let signal = unsafe { sigtimedwait(&raw const set, std::ptr::null_mut(), &raw const timeout) };
    (signal > 0).then_some(signal)
}

/// Sends a signal. It is not an error if the process has already ended.
pub fn send(pid: i32, signal: i32) {
    if pid > 0 {
        // SAFETY: the arguments are numbers, and the id is that of a single process.
        unsafe { kill(pid, signal) };
    }
}

/// Sends a signal to the process group that a child leads.
pub fn send_to_group(leader: i32, signal: i32) {
    if leader > 1 {
        // SAFETY: the arguments are numbers, and the id is that of a single group.
        unsafe { kill(-leader, signal) };
    }
}

/// Makes this process the parent of orphaned descendants, so that it can find them.
pub fn adopt_orphans() {
    const PR_SET_CHILD_SUBREAPER: c_int = 36;
    // SAFETY: the arguments are numbers.
    unsafe { prctl(PR_SET_CHILD_SUBREAPER, 1_usize, 0_usize, 0_usize, 0_usize) };
}

/// Reaps the next child that has exited; returns its pid and how it ended.
pub fn reap() -> Option<(i32, ExitStatus)> {
    const WNOHANG: c_int = 1;
    let mut status = 0;
    // SAFETY: the status outlives the call.
    let pid = unsafe { waitpid(-1, &raw mut status, WNOHANG) };
    (pid > 0).then(|| (pid, ExitStatus::from_wait(status)))
}

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitStatus {
    Exited(u8),
    Killed(u8),
}

impl ExitStatus {
    fn from_wait(status: i32) -> Self {
        match (status & 0x7f) as u8 {
            0 => Self::Exited((status >> 8 & 0xff) as u8),
            signal => Self::Killed(signal),
        }
    }

    /// Returns the exit code as shells report it.
    pub fn code(self) -> u8 {
        match self {
            Self::Exited(code) => code,
            Self::Killed(signal) => signal | 128,
        }
    }
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exited with exit code {code}"),
            Self::Killed(signal) => write!(f, "ended by signal {signal}"),
        }
    }
}

/// A descendant of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescendantProcess {
    pub pid: i32,
    pub parent: i32,
    pub name: String,
}

/// Returns all descendants of this process.
pub fn descendants() -> Vec<DescendantProcess> {
    processes_below(|_| false)
}

/// Returns the descendants of this process, and the steps of `srun --jobid`, whose parent is outside the container.
pub fn job_processes() -> Vec<DescendantProcess> {
    processes_below(|process| process.parent == 0 && process.name == "hoist-batch")
}

fn processes_below(is_further_root: fn(&DescendantProcess) -> bool) -> Vec<DescendantProcess> {
    let mut all: Vec<DescendantProcess> = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| {
            let pid: i32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
            process(pid, &fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
        })
        .collect();
    let mut found = Vec::new();
    let mut parents = vec![i32::try_from(std::process::id()).unwrap_or(i32::MAX)];
    parents.extend(all.iter().filter(|process| is_further_root(process)).map(|process| process.pid));
    while !parents.is_empty() {
        let (children, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| parents.contains(&one.parent));
        parents = children.iter().map(|one| one.pid).collect();
        found.extend(children);
        all = others;
    }
    found
}

/// Parses `/proc/PID/stat`, in which the name can contain any character. Returns `None` for a process that has ended.
fn process(pid: i32, stat: &str) -> Option<DescendantProcess> {
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let mut fields = rest.split_whitespace();
    let ended = fields.next()? == "Z";
    let parent = fields.next()?.parse().ok()?;
    (!ended).then(|| DescendantProcess { pid, parent, name: name.to_owned() })
}

/// Returns whether a process has a handler for a signal.
pub fn has_signal_handler(pid: i32, signal: i32) -> bool {
    is_in_mask(pid, "SigCgt:", signal)
}

/// Returns whether a shell is interactive: only then does it ignore Ctrl-Z.
pub fn controls_jobs(pid: i32) -> bool {
    const SIGTSTP: i32 = 20;
    let has_terminal = fs::read_link(format!("/proc/{pid}/fd/0")).is_ok_and(|input| input.starts_with("/dev/pts"));
    has_terminal && is_in_mask(pid, "SigIgn:", SIGTSTP)
}

fn is_in_mask(pid: i32, field: &str, signal: i32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix(field));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    (1..=64).contains(&signal) && mask >> (signal - 1) & 1 == 1
}

/// Returns the user and group id of the user who submitted the job.
pub fn owner() -> Option<(u32, u32)> {
    Some((super::number("SLURM_JOB_UID")?, super::number("SLURM_JOB_GID")?))
}

/// Makes the user who submitted the job the owner of a new file. Only root can do that; the files of other users
/// already belong to them.
pub fn chown_to_submitter(path: &std::path::Path) -> io::Result<()> {
    match owner() {
        Some((user, group)) => std::os::unix::fs::chown(path, Some(user), Some(group)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_and_wait_status_are_parsed() {
        let found = process(7, "7 (a) b (c) S 3 7 7 0").unwrap();
        assert_eq!((found.parent, found.name.as_str()), (3, "a) b (c"));
        assert_eq!(process(7, "7 (sh) Z 3 7"), None);
        let statuses = [255 << 8, 15].map(ExitStatus::from_wait);
        assert_eq!(statuses, [ExitStatus::Exited(255), ExitStatus::Killed(15)]);
        assert_eq!(statuses.map(ExitStatus::code), [255, 143]);
    }
}
