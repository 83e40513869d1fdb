//! A container's resource usage, in the same form on v1 and v2.

use std::collections::BTreeMap;

use serde::Serialize;

/// The resource usage of a cgroup.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct CgroupStats {
    /// CPU time.
    pub cpu: CpuStats,
    /// Memory usage.
    pub memory: MemoryStats,
    /// Processes and threads.
    pub pids: PidsStats,
    /// Block devices.
    pub blkio: BlkioStats,
    /// Huge pages, by page size.
    pub hugetlb: BTreeMap<String, HugetlbStats>,
}

/// Huge pages of one size, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct HugetlbStats {
    /// Current usage.
    pub usage: u64,
    /// The highest usage seen.
    pub max: u64,
    /// How often the limit was hit.
    pub failures: u64,
}

/// CPU time, all in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct CpuStats {
    /// Total CPU time.
    pub usage: u64,
    /// CPU time in user mode.
    pub user: u64,
    /// CPU time in kernel mode.
    pub system: u64,
    /// Per CPU; empty on v2, where the kernel does not report it.
    pub per_cpu: Vec<u64>,
    /// Enforcement periods that have passed.
    pub periods: u64,
    /// Periods in which the quota ran out.
    pub throttled_periods: u64,
    /// Time spent waiting for quota.
    pub throttled: u64,
}

/// Memory, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct MemoryStats {
    /// All memory charged, page cache included.
    pub usage: u64,
    /// The highest usage seen, if the kernel reports it.
    pub max_usage: Option<u64>,
    /// The limit; `None` means no limit.
    pub limit: Option<u64>,
    /// Swap in use.
    pub swap: u64,
    /// How often the limit was hit.
    pub failures: u64,
    /// Processes killed for lack of memory.
    pub oom_kills: u64,
    /// The contents of `memory.stat`, under the kernel's names.
    pub stat: BTreeMap<String, u64>,
}

/// Processes and threads.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct PidsStats {
    /// The current number of processes and threads.
    pub current: u64,
    /// The limit; `None` means no limit.
    pub limit: Option<u64>,
}

/// Block devices.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct BlkioStats {
    /// One entry per device that was used.
    pub devices: Vec<DeviceIo>,
}

/// Use of one block device.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct DeviceIo {
    /// Major device number.
    pub major: u64,
    /// Minor device number.
    pub minor: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Bytes written.
    pub write_bytes: u64,
    /// Read requests.
    pub reads: u64,
    /// Write requests.
    pub writes: u64,
}
