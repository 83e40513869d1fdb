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

/// Returns how many freed bytes the allocator holds, including pages that were already returned to the kernel.
///
/// The number wraps at 4 GiB, which at worst causes one extra or late trim. `mallinfo2` does not wrap, but needs glibc
/// 2.33.
#[must_use]
pub fn free_heap_bytes() -> usize {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallinfo takes the allocator's own locks, and only returns numbers.
    return unsafe { libc::mallinfo() }.fordblks.cast_unsigned() as usize;
    #[cfg(not(target_env = "gnu"))]
    return 0;
}

/// Decides when to return memory to the kernel. Trimming on every check is useless, because returned memory still
/// counts as free until it is used again.
#[derive(Debug)]
pub struct HeapTrimmer {
    /// The lowest number of free bytes seen since the last trim.
    least: usize,
}

impl HeapTrimmer {
    /// The minimum number of newly freed bytes that triggers a trim.
    const MIN_TRIM_BYTES: usize = 4 << 20;

    #[must_use]
    pub fn now() -> Self {
        Self { least: free_heap_bytes() }
    }

    /// Returns memory to the kernel if enough was freed since the last trim. Must be called regularly.
    pub fn trim_if_needed(&mut self) {
        if self.is_much(free_heap_bytes()) {
            trim_heap();
        }
    }

    fn is_much(&mut self, freed: usize) -> bool {
        let much = freed > self.least.saturating_add(Self::MIN_TRIM_BYTES);
        self.least = if much { freed } else { self.least.min(freed) };
        much
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heap_is_trimmed_only_after_large_frees() {
        const LARGE_FREE_BYTES: usize = 64 << 20;
        let mut freed = HeapTrimmer { least: 1 << 20 };
        assert!(!freed.is_much(2 << 20));
        assert!(freed.is_much(LARGE_FREE_BYTES));
        // The returned memory still counts, but nothing new was freed.
        assert!(!freed.is_much(LARGE_FREE_BYTES));
        // The memory was used and freed again.
        assert!(!freed.is_much(1 << 20));
        assert!(freed.is_much(LARGE_FREE_BYTES));
    }

    #[test]
    #[cfg(target_env = "gnu")]
    fn trim_releases_free_pages_between_live_allocations() {
        let resident = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
            line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() << 10
        };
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
