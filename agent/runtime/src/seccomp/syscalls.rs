//! System call numbers.

use std::collections::HashMap;
use std::sync::OnceLock;

/// The architectures, ordered as the table's columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SyscallAbi {
    X86_64,
    X86,
    X32,
    Aarch64,
    Arm,
    Riscv64,
}

const ABI_COUNT: usize = 6;

impl SyscallAbi {
    /// The architectures whose programs this kernel can run, the native one first.
    pub(crate) const HOST: &'static [SyscallAbi] = if cfg!(target_arch = "x86_64") {
        &[SyscallAbi::X86_64, SyscallAbi::X86, SyscallAbi::X32]
    } else if cfg!(target_arch = "aarch64") {
        &[SyscallAbi::Aarch64, SyscallAbi::Arm]
    } else if cfg!(target_arch = "riscv64") {
        &[SyscallAbi::Riscv64]
    } else {
        &[]
    };

    /// Returns the value of `seccomp_data.arch`, which is the same for x86_64 and x32.
    pub(crate) fn audit_arch(self) -> u32 {
        match self {
            SyscallAbi::X86_64 | SyscallAbi::X32 => 0xc000_003e,
            SyscallAbi::X86 => 0x4000_0003,
            SyscallAbi::Aarch64 => 0xc000_00b7,
            SyscallAbi::Arm => 0x4000_0028,
            SyscallAbi::Riscv64 => 0xc000_00f3,
        }
    }
}

fn table() -> &'static HashMap<&'static str, [Option<u32>; ABI_COUNT]> {
    static SYSCALL_TABLE: OnceLock<HashMap<&'static str, [Option<u32>; ABI_COUNT]>> = OnceLock::new();
    SYSCALL_TABLE.get_or_init(|| {
        let rows = include_str!("table.tsv").lines().skip_while(|line| line.starts_with('#')).skip(1);
        rows.filter_map(|row| {
            let mut cells = row.split('\t');
            let name = cells.next()?;
            let mut numbers = [None; ABI_COUNT];
            for (number, cell) in numbers.iter_mut().zip(cells) {
                *number = cell.parse().ok();
            }
            Some((name, numbers))
        })
        .collect()
    })
}

/// Returns the number of a system call, or `None` if the architecture does not have it.
pub(crate) fn number(name: &str, abi: SyscallAbi) -> Option<u32> {
    table().get(name)?[abi as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syscall_numbers_match_the_kernel() {
        assert_eq!(number("openat", SyscallAbi::X86_64), Some(257));
        assert_eq!(number("openat", SyscallAbi::X86), Some(295));
        assert_eq!(number("openat", SyscallAbi::X32), Some(0x4000_0000 + 257));
        assert_eq!(number("openat", SyscallAbi::Aarch64), Some(56));
        assert_eq!(number("open", SyscallAbi::Aarch64), None);
        assert_eq!(number("no_such_call", SyscallAbi::X86_64), None);
        for abi in SyscallAbi::HOST {
            assert_eq!(number("clone3", *abi).map(|nr| nr & 0xffff), Some(435));
        }
    }
}
