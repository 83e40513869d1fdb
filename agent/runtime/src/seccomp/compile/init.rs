//! The filter of an init process that cannot work under its container's profile.

use libc::sock_filter;

use super::{
    ARCH_OFFSET, JEQ, LD_ABS, RET, RET_ENOSYS, RET_KILL_PROCESS, SYSCALL_NR_OFFSET, SyscallAbi, interpret, number, op,
};

/// The calls that must succeed for init to start the command, load its own program and run its loop.
const REQUIRED_CALLS: &[&str] = &[
    "arch_prctl",
    "brk",
    "clone",
    "close",
    DUP_CALL,
    "exit_group",
    "getpid",
    "kill",
    "mprotect",
    "read",
    "rt_sigprocmask",
    "rt_sigtimedwait",
    "setpgid",
    "wait4",
    "write",
];

/// The calls of init and of the C library that may fail, but must not kill the process.
const OPTIONAL_CALLS: &[&str] = &[
    "close_range",
    "execveat",
    "fcntl",
    "getrandom",
    "ioctl",
    "prctl",
    "prlimit64",
    "readlink",
    "readlinkat",
    "rseq",
    "set_robust_list",
    "set_tid_address",
    "uname",
];

/// The calls that remain for an init that has started the command and loads no program.
const OWN_FILTER_CALLS: &[&str] =
    &["close", "close_range", DUP_CALL, "exit_group", "fcntl", "kill", "prctl", "read", "rt_sigtimedwait", "wait4"];

/// The call behind the C library's `dup2`.
const DUP_CALL: &str = if cfg!(target_arch = "x86_64") { "dup2" } else { "dup3" };

/// Returns a filter for init, unless it can work under the container's filter.
pub(super) fn own_program(container: &[sock_filter], abi: SyscallAbi) -> Option<Vec<sock_filter>> {
    if allows_init(container, abi) {
        return None;
    }

    let mut program = vec![
        op(LD_ABS, ARCH_OFFSET),
        sock_filter { code: JEQ, jt: 1, jf: 0, k: abi.audit_arch() },
        op(RET, RET_KILL_PROCESS),
        op(LD_ABS, SYSCALL_NR_OFFSET),
    ];
    for call in OWN_FILTER_CALLS.iter().filter_map(|name| number(name, abi)) {
        program.push(sock_filter { code: JEQ, jt: 0, jf: 1, k: call });
        program.push(op(RET, libc::SECCOMP_RET_ALLOW));
    }
    program.push(op(RET, RET_ENOSYS));
    Some(program)
}

fn allows_init(filter: &[sock_filter], abi: SyscallAbi) -> bool {
    let action = |name: &str| match number(name, abi) {
        Some(call) => {
            interpret::run(filter, abi.audit_arch(), call, typical_arguments(name)) & libc::SECCOMP_RET_ACTION_FULL
        }
        None => libc::SECCOMP_RET_ALLOW,
    };
    let succeeds = |name: &str| matches!(action(name), libc::SECCOMP_RET_ALLOW | libc::SECCOMP_RET_LOG);
    let returns = |name: &str| succeeds(name) || action(name) == libc::SECCOMP_RET_ERRNO;

    OPTIONAL_CALLS.iter().copied().all(returns) && REQUIRED_CALLS.iter().copied().all(succeeds)
}

/// Returns init's arguments for the calls that profiles commonly restrict by their arguments.
fn typical_arguments(name: &str) -> [u64; 6] {
    match name {
        "clone" => [(libc::CLONE_CHILD_SETTID | libc::CLONE_CHILD_CLEARTID | libc::SIGCHLD) as u64, 0, 0, 0, 0, 0],
        "kill" => [2, libc::SIGTERM as u64, 0, 0, 0, 0],
        _ => [0; 6],
    }
}
