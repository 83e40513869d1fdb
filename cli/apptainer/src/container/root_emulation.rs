//! Lets package managers run as if they were root with all user IDs.
//!
//! In a namespace with a single ID, files cannot change their owner, and processes cannot switch to other IDs. Package
//! managers try both for every file and every download. A filter reports success for such system calls and does
//! nothing: all files stay the caller's, as they would in the finished image.

#![allow(unsafe_code)] // the kernel needs the filter's address

use std::io;

use libc::{
    BPF_ABS, BPF_ALU, BPF_AND, BPF_JA, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, SECCOMP_RET_ALLOW,
    SECCOMP_RET_ERRNO, sock_filter, sock_fprog,
};

/// The architecture's number in filters, and the system calls that change owners or IDs.
#[cfg(target_arch = "x86_64")]
const ARCHITECTURE: u32 = 0xc000_003e;
#[cfg(target_arch = "aarch64")]
const ARCHITECTURE: u32 = 0xc000_00b7;
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const ARCHITECTURE: u32 = 0;

#[cfg(target_arch = "x86_64")]
const OLDER: [libc::c_long; 2] = [libc::SYS_chown, libc::SYS_lchown];
#[cfg(not(target_arch = "x86_64"))]
const OLDER: [libc::c_long; 0] = [];

const FAKED_SYSCALLS: [libc::c_long; 12] = [
    libc::SYS_fchown,
    libc::SYS_fchownat,
    libc::SYS_setuid,
    libc::SYS_setgid,
    libc::SYS_setreuid,
    libc::SYS_setregid,
    libc::SYS_setresuid,
    libc::SYS_setresgid,
    libc::SYS_setfsuid,
    libc::SYS_setfsgid,
    libc::SYS_setgroups,
    libc::SYS_capset,
];

/// System calls that create files, with the index of the argument for the type. Only devices are faked.
#[cfg(target_arch = "x86_64")]
const NODES: [(libc::c_long, u32); 2] = [(libc::SYS_mknod, 1), (libc::SYS_mknodat, 2)];
#[cfg(not(target_arch = "x86_64"))]
const NODES: [(libc::c_long, u32); 1] = [(libc::SYS_mknodat, 2)];

/// Offsets in the kernel's `struct seccomp_data`.
const SYSCALL_NR_OFFSET: u32 = 0;
const ARCH_OFFSET: u32 = 4;
const ARGS_OFFSET: u32 = 16;

fn load(offset: u32) -> sock_filter {
    sock_filter { code: (BPF_LD | BPF_W | BPF_ABS) as u16, jt: 0, jf: 0, k: offset }
}

/// Skips `unless` instructions if the loaded value differs.
fn equal(value: u32, unless: u8) -> sock_filter {
    sock_filter { code: (BPF_JMP | BPF_JEQ | BPF_K) as u16, jt: 0, jf: unless, k: value }
}

fn answer(value: u32) -> sock_filter {
    sock_filter { code: (BPF_RET | BPF_K) as u16, jt: 0, jf: 0, k: value }
}

fn program() -> Vec<sock_filter> {
    /// An error number of 0 means success.
    const RETURN_FAKE_SUCCESS: u32 = SECCOMP_RET_ERRNO;
    // The filter does not apply to programs for another architecture.
    let jump = sock_filter { code: (BPF_JMP | BPF_JA) as u16, jt: 0, jf: 0, k: 1 };
    let mut program =
        vec![load(ARCH_OFFSET), equal(ARCHITECTURE, 1), jump, answer(SECCOMP_RET_ALLOW), load(SYSCALL_NR_OFFSET)];
    for call in OLDER.iter().chain(&FAKED_SYSCALLS) {
        program.extend([equal(*call as u32, 1), answer(RETURN_FAKE_SUCCESS)]);
    }
    for (call, argument) in NODES {
        let mask = sock_filter { code: (BPF_ALU | BPF_AND | BPF_K) as u16, jt: 0, jf: 0, k: libc::S_IFMT };
        program.extend([
            equal(call as u32, 7),
            load(ARGS_OFFSET + 8 * argument),
            mask,
            equal(libc::S_IFCHR, 1),
            answer(RETURN_FAKE_SUCCESS),
            equal(libc::S_IFBLK, 1),
            answer(RETURN_FAKE_SUCCESS),
            answer(SECCOMP_RET_ALLOW),
        ]);
    }
    program.push(answer(SECCOMP_RET_ALLOW));
    program
}

/// Installs the filter for this process and everything that it starts.
pub(crate) fn install_fakeroot_filter() -> io::Result<()> {
    if ARCHITECTURE == 0 {
        return Ok(());
    }
    let mut program = program();
    let filter = sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    const SECCOMP_MODE_SET_FILTER: libc::c_long = 1;
    // SAFETY: `filter` and the program that it points to live until the call returns; the kernel copies them.
    let result = unsafe { libc::syscall(libc::SYS_seccomp, SECCOMP_MODE_SET_FILTER, 0, &filter) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
