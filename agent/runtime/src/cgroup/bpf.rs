//! Builds and loads the BPF program that enforces a list of device rules on v2.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};

use super::device_rule::{ACCESS_ALL, DeviceAccessRule, DeviceNodeKind};

/// One BPF instruction, laid out as the kernel expects it.
#[repr(C)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BpfInstruction {
    code: u8,
    registers: u8,
    offset: i16,
    immediate: i32,
}

const LDX_W: u8 = 0x61;
const ALU32_AND_K: u8 = 0x54;
const ALU32_RSH_K: u8 = 0x74;
const MOV32_X: u8 = 0xbc;
const MOV64_K: u8 = 0xb7;
const JNE_K: u8 = 0x55;
const JEQ_K: u8 = 0x15;
const JNE_X: u8 = 0x5d;
const EXIT: u8 = 0x95;

const fn insn(code: u8, dst: u8, src: u8, offset: i16, immediate: i32) -> BpfInstruction {
    BpfInstruction { code, registers: src << 4 | dst, offset, immediate }
}

/// Compiles a list of rules: the last rule that matches a request decides; if none matches, access is denied.
///
/// Register 1 points to the request: access in the upper and type in the lower half of the first word, then the major
/// and the minor number.
pub(super) fn device_program(rules: &[DeviceAccessRule]) -> Vec<BpfInstruction> {
    let mut program = vec![
        insn(LDX_W, 2, 1, 0, 0),
        insn(MOV32_X, 3, 2, 0, 0),
        insn(ALU32_AND_K, 2, 0, 0, 0xffff),
        insn(ALU32_RSH_K, 3, 0, 0, 16),
        insn(LDX_W, 4, 1, 4, 0),
        insn(LDX_W, 5, 1, 8, 0),
    ];
    for rule in rules.iter().rev() {
        program.extend(rule_code(rule));
        if rule.kind.is_none() && rule.major.is_none() && rule.minor.is_none() && rule.access == ACCESS_ALL {
            // This rule decides every request. The kernel refuses programs with unreachable instructions.
            return program;
        }
    }
    program.extend([insn(MOV64_K, 0, 0, 0, 0), insn(EXIT, 0, 0, 0, 0)]);
    program
}

fn rule_code(rule: &DeviceAccessRule) -> Vec<BpfInstruction> {
    // Jumps to the end of the rule are filled in once its length is known.
    let mut code = Vec::new();
    if let Some(kind) = rule.kind {
        let number = match kind {
            DeviceNodeKind::Block => 1,
            DeviceNodeKind::Char => 2,
        };
        code.push(insn(JNE_K, 2, 0, 0, number));
    }
    if rule.access != ACCESS_ALL {
        code.push(insn(MOV32_X, 6, 3, 0, 0));
        code.push(insn(ALU32_AND_K, 6, 0, 0, rule.access.cast_signed()));
        code.push(if rule.allow {
            // The rule must contain every kind of access that is requested.
            insn(JNE_X, 6, 3, 0, 0)
        } else {
            // One of the requested kinds of access is enough.
            insn(JEQ_K, 6, 0, 0, 0)
        });
    }
    if let Some(major) = rule.major {
        code.push(insn(JNE_K, 4, 0, 0, major.cast_signed()));
    }
    if let Some(minor) = rule.minor {
        code.push(insn(JNE_K, 5, 0, 0, minor.cast_signed()));
    }
    code.push(insn(MOV64_K, 0, 0, 0, i32::from(rule.allow)));
    code.push(insn(EXIT, 0, 0, 0, 0));
    let end = code.len();
    for (index, instruction) in code.iter_mut().enumerate() {
        if matches!(instruction.code, JNE_K | JEQ_K | JNE_X) {
            instruction.offset = (end - index - 1) as i16;
        }
    }
    code
}

const BPF_PROG_LOAD: libc::c_int = 5;
const BPF_PROG_ATTACH: libc::c_int = 8;
const BPF_PROG_DETACH: libc::c_int = 9;
const BPF_PROG_GET_FD_BY_ID: libc::c_int = 13;
const BPF_PROG_QUERY: libc::c_int = 16;
const PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const ATTACH_CGROUP_DEVICE: u32 = 6;
const ALLOW_MULTI: u32 = 2;

#[repr(C)]
#[derive(Default)]
struct BpfLoadAttr {
    kind: u32,
    count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; 16],
}

#[repr(C)]
#[derive(Default)]
struct BpfAttachAttr {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

#[repr(C)]
#[derive(Default)]
struct BpfQueryAttr {
    target: u32,
    kind: u32,
    query_flags: u32,
    attach_flags: u32,
    ids: u64,
    count: u32,
    padding: u32,
}

/// # Safety
/// `attr` must have the form that the kernel expects for `command`, and its pointers must be valid.
unsafe fn bpf<T>(command: libc::c_int, attr: &mut T) -> io::Result<libc::c_long> {
    // SAFETY: the size is that of the struct, which lives through the call; the caller guarantees the rest.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attr), size_of::<T>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn load(program: &[BpfInstruction]) -> io::Result<OwnedFd> {
    let mut attr = BpfLoadAttr {
        kind: PROG_TYPE_CGROUP_DEVICE,
        count: program.len() as u32,
        instructions: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        ..BpfLoadAttr::default()
    };
    attr.name[..13].copy_from_slice(b"hoist_devices");
    // SAFETY: `attr` is the beginning of the kernel's union for this command; its pointers refer to live data.
    let fd = unsafe { bpf(BPF_PROG_LOAD, &mut attr) }?;
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
}

/// Returns the programs that are attached to a cgroup.
fn attached(cgroup: RawFd) -> io::Result<Vec<OwnedFd>> {
    let mut ids = [0u32; 64];
    let mut attr = BpfQueryAttr {
        target: cgroup as u32,
        kind: ATTACH_CGROUP_DEVICE,
        ids: ids.as_mut_ptr() as u64,
        count: ids.len() as u32,
        ..BpfQueryAttr::default()
    };
    // SAFETY: `attr` has the form that the kernel expects, and `ids` has room for `count` numbers.
    unsafe { bpf(BPF_PROG_QUERY, &mut attr) }?;
    ids[..(attr.count as usize).min(ids.len())]
        .iter()
        .map(|id| {
            let mut attr: [u32; 3] = [*id, 0, 0];
            // SAFETY: the command reads an id and flags.
            let fd = unsafe { bpf(BPF_PROG_GET_FD_BY_ID, &mut attr) }?;
            // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
            Ok(unsafe { OwnedFd::from_raw_fd(fd as RawFd) })
        })
        .collect()
}

/// Attaches `program` to the cgroup `dir` before it detaches the previous programs, so that there are always rules in
/// force.
pub(super) fn replace_device_program(dir: &Path, program: &[BpfInstruction]) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let cgroup = rustix::fs::openat(CWD, dir, flags, Mode::empty())?;
    let target = cgroup.as_raw_fd();
    let old = attached(target)?;
    let new = load(program)?;
    let mut attr = BpfAttachAttr {
        target: target as u32,
        program: new.as_raw_fd() as u32,
        kind: ATTACH_CGROUP_DEVICE,
        flags: ALLOW_MULTI,
    };
    // SAFETY: `attr` has the form that the kernel expects for this command.
    unsafe { bpf(BPF_PROG_ATTACH, &mut attr) }?;
    for program in old {
        let mut attr = BpfAttachAttr { program: program.as_raw_fd() as u32, flags: 0, ..attr };
        // SAFETY: `attr` has the form that the kernel expects for this command.
        unsafe { bpf(BPF_PROG_DETACH, &mut attr) }?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
