//! Returns memory to the kernel that was freed but is still held by the allocator.
//!
//! Only glibc supports this; with other C libraries, these functions do nothing.

/// Limits the number of the allocator's arenas: the daemon has many sleeping threads, and each arena holds on to the
/// memory that was freed in it.
pub fn limit_arenas() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt only stores two numbers; it is called before threads are started.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 2);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 256 * 1024);
    }
}

/// Returns freed pages to the kernel. This takes about ten milliseconds for half a gigabyte, during which allocations
/// in other threads may block.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim takes the allocator's own locks, and touches only freed memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// The memory of this process, in bytes.
#[derive(Debug, Clone, Copy, Default)]
struct HeapUsage {
    /// Anonymous memory that is resident.
    resident: i64,
    /// What the allocator has handed out.
    allocated: i64,
}

impl HeapUsage {
    fn now() -> Self {
        Self { resident: resident_anonymous_bytes().unwrap_or_default(), allocated: allocated_bytes() }
    }

    /// Returns what is resident without being allocated. Only its changes matter, because it includes stacks and static
    /// data, and because some allocations are never touched.
    fn overhead(self) -> i64 {
        self.resident - self.allocated
    }
}

fn resident_anonymous_bytes() -> Option<i64> {
    let status = fs_err::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kibibytes: i64 = value.split_whitespace().next()?.parse().ok()?;

    Some(kibibytes << 10)
}

/// The numbers wrap at 4 GiB, which at worst causes one extra trim. `mallinfo2` does not wrap, but needs glibc 2.33.
fn allocated_bytes() -> i64 {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: mallinfo takes the allocator's own locks, and only returns numbers.
        let info = unsafe { libc::mallinfo() };
        i64::from(info.uordblks.cast_unsigned()) + i64::from(info.hblkhd.cast_unsigned())
    }
    #[cfg(not(target_env = "gnu"))]
    return 0;
}

/// Decides when to return memory to the kernel.
///
/// The allocator's count of free bytes cannot tell: it includes the pages that were returned, and stays the same when
/// short work between two checks makes them resident again.
#[derive(Debug)]
pub struct HeapTrimmer {
    /// The lowest overhead seen since the last trim.
    least: i64,
}

impl HeapTrimmer {
    /// The growth of the overhead that triggers a trim.
    const MIN_TRIM_BYTES: i64 = 256 << 10;
    /// A large heap takes longer to trim, so its overhead has to grow by this fraction of it.
    const MIN_TRIM_DIVISOR: i64 = 32;

    #[must_use]
    pub fn now() -> Self {
        Self { least: HeapUsage::now().overhead() }
    }

    /// Returns memory to the kernel if enough was freed since the last trim. Must be called regularly.
    pub fn trim_if_needed(&mut self) {
        if self.is_due(HeapUsage::now()) {
            trim_heap();
            *self = Self::now();
        }
    }

    fn is_due(&mut self, usage: HeapUsage) -> bool {
        self.least = self.least.min(usage.overhead());
        usage.overhead() - self.least > Self::MIN_TRIM_BYTES.max(usage.allocated / Self::MIN_TRIM_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heap_is_trimmed_only_when_unallocated_memory_has_become_resident() {
        let kibibytes =
            |resident: i64, allocated: i64| HeapUsage { resident: resident << 10, allocated: allocated << 10 };
        let mut trimmer = HeapTrimmer { least: 5_000 << 10 };

        assert!(!trimmer.is_due(kibibytes(8_100, 3_000)));
        assert!(trimmer.is_due(kibibytes(8_500, 3_000)), "short work has touched free pages");
        assert!(!trimmer.is_due(kibibytes(105_500, 100_000)), "the new memory is in use");
        assert!(trimmer.is_due(kibibytes(105_500, 50_000)));

        // Allocations have filled the gaps, and were freed again.
        assert!(!trimmer.is_due(kibibytes(8_000, 4_000)));
        assert!(trimmer.is_due(kibibytes(8_000, 3_000)));
    }

    #[test]
    #[cfg(target_env = "gnu")]
    fn trim_releases_free_pages_between_live_allocations() {
        let resident = || resident_anonymous_bytes().unwrap();
        // Keep one block in 64, so that the end of the heap is never free.
        let mut blocks: Vec<Option<Box<[u8]>>> = (0..32 << 10).map(|_| Some(vec![1; 1 << 10].into())).collect();
        let mut look = HeapTrimmer::now();
        blocks.iter_mut().enumerate().filter(|(place, _)| place % 64 != 0).for_each(|(_, block)| *block = None);
        let before = resident();
        look.trim_if_needed();
        let after = resident();
        assert!(before > after + (16 << 20), "{before} -> {after}");
        assert_eq!(blocks.iter().flatten().count(), 512);
    }
}
