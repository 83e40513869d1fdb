//! Device programs are tested by running them in an interpreter of the instructions that they use.

use super::*;
use crate::cgroup::device_rule::{ACCESS_MKNOD, ACCESS_READ, ACCESS_WRITE};

/// Returns the program's answer to a request: type (1 block, 2 char), access, major, minor.
fn ask(program: &[BpfInstruction], kind: u32, access: u32, major: u32, minor: u32) -> bool {
    let request = [access << 16 | kind, major, minor];
    let mut registers = [0u64; 11];
    let mut pc = 0usize;
    loop {
        let i = program[pc];
        pc += 1;
        let (dst, src) = (usize::from(i.registers & 15), usize::from(i.registers >> 4));
        let immediate = i64::from(i.immediate).cast_unsigned();
        let mut jump = |taken: bool| {
            if taken {
                pc = pc.strict_add_signed(i.offset.into());
            }
        };
        match i.code {
            LDX_W => registers[dst] = u64::from(request[i.offset as usize / 4]),
            ALU32_AND_K => registers[dst] = u64::from(registers[dst] as u32 & i.immediate as u32),
            ALU32_RSH_K => registers[dst] = u64::from((registers[dst] as u32) >> i.immediate),
            MOV32_X => registers[dst] = u64::from(registers[src] as u32),
            MOV64_K => registers[dst] = immediate,
            JNE_K => jump(registers[dst] != immediate),
            JEQ_K => jump(registers[dst] == immediate),
            JNE_X => jump(registers[dst] != registers[src]),
            EXIT => return registers[0] == 1,
            code => panic!("instruction {code:#x}"),
        }
    }
}

fn rule(
    allow: bool,
    kind: Option<DeviceNodeKind>,
    major: Option<u32>,
    minor: Option<u32>,
    access: u32,
) -> DeviceAccessRule {
    DeviceAccessRule { allow, kind, major, minor, access }
}

#[test]
fn device_access_is_denied_by_default() {
    assert!(!ask(&device_program(&[]), 2, ACCESS_READ, 1, 3));
}

#[test]
fn last_matching_device_rule_wins() {
    let program = device_program(&[
        rule(false, None, None, None, ACCESS_ALL),
        rule(true, Some(DeviceNodeKind::Char), Some(1), Some(3), ACCESS_ALL),
        rule(true, Some(DeviceNodeKind::Block), Some(8), None, ACCESS_READ),
        rule(false, Some(DeviceNodeKind::Block), Some(8), Some(1), ACCESS_READ),
    ]);
    assert!(ask(&program, 2, ACCESS_READ | ACCESS_WRITE, 1, 3));
    assert!(!ask(&program, 2, ACCESS_READ, 1, 5));
    assert!(!ask(&program, 1, ACCESS_READ, 1, 3));
    assert!(ask(&program, 1, ACCESS_READ, 8, 0));
    assert!(!ask(&program, 1, ACCESS_READ | ACCESS_WRITE, 8, 0));
    assert!(!ask(&program, 1, ACCESS_READ, 8, 1));
}

#[test]
#[ignore = "needs root; tests/run runs it"]
fn kernel_accepts_device_programs() {
    let lists = [
        vec![],
        vec![rule(false, None, None, None, ACCESS_ALL)],
        vec![
            rule(true, None, None, None, ACCESS_ALL),
            rule(false, Some(DeviceNodeKind::Char), Some(7), None, ACCESS_WRITE),
        ],
        vec![
            rule(false, None, None, None, ACCESS_ALL),
            rule(true, Some(DeviceNodeKind::Block), Some(8), Some(1), ACCESS_READ | ACCESS_MKNOD),
        ],
    ];
    for rules in lists {
        load(&device_program(&rules)).unwrap();
    }
}

#[test]
fn request_is_denied_if_any_access_kind_is_denied() {
    let program = device_program(&[
        rule(true, None, None, None, ACCESS_ALL),
        rule(false, Some(DeviceNodeKind::Char), Some(7), None, ACCESS_WRITE),
    ]);
    assert!(ask(&program, 2, ACCESS_READ | ACCESS_MKNOD, 7, 0));
    assert!(!ask(&program, 2, ACCESS_READ | ACCESS_WRITE, 7, 0));
    assert!(ask(&program, 2, ACCESS_WRITE, 8, 0));
}
