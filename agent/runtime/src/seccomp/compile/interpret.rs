//! Runs a compiled filter without loading it.

use libc::sock_filter;

use super::{AND, ARCH_OFFSET, ARGS_OFFSET, JA, JEQ, JGE, JGT, LD_ABS, RET, SYSCALL_NR_OFFSET};

/// Returns the filter's result for a system call.
pub(super) fn run(filter: &[sock_filter], arch: u32, nr: u32, args: [u64; 6]) -> u32 {
    let word = |offset: u32| match offset {
        SYSCALL_NR_OFFSET => nr,
        ARCH_OFFSET => arch,
        _ => {
            let arg = args[((offset - ARGS_OFFSET) / 8) as usize];
            if (offset - ARGS_OFFSET).is_multiple_of(8) { arg as u32 } else { (arg >> 32) as u32 }
        }
    };

    let mut pc = 0;
    let mut a = 0;
    loop {
        let i = filter[pc];
        pc += 1;
        let jump = |condition: bool| usize::from(if condition { i.jt } else { i.jf });
        match i.code {
            LD_ABS => a = word(i.k),
            AND => a &= i.k,
            JA => pc += i.k as usize,
            JEQ => pc += jump(a == i.k),
            JGT => pc += jump(a > i.k),
            JGE => pc += jump(a >= i.k),
            RET => return i.k,
            code => unreachable!("the compiler emits no instruction {code:#x}"),
        }
    }
}
