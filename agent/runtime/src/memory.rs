//! Returns memory to the kernel that was freed but is still held by the allocator.
//!
//! Only GNU's C library supports this; with another one, these functions do nothing.

use std::time::Duration;

use hoist_toolbox::Collect;

/// Limits the number of the allocator's arenas: the daemon has many sleeping threads, and each arena holds on to the
/// memory that was freed in it.
pub fn few_arenas() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt only stores two numbers; it is called before threads are started.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 2);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 256 * 1024);
    }
}

/// Returns freed pages to the kernel. This takes some ten milliseconds for half a gigabyte, during which other threads
/// may have to wait for memory.
pub fn give_back() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim takes the allocator's own locks, and touches only freed memory.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Takes the program's own code and constants out of this process's memory, as far as they were only needed once, such
/// as for its start. What is still needed comes back from the page cache when it is used.
fn forget_code() {
    let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    for (start, length) in unchanged(&smaps, forget_code as *const () as usize) {
        // SAFETY: a private mapping of a file that cannot be written and has no page of its own has the same contents
        // after its pages were dropped. The program itself stays mapped as long as it runs, unlike a library, whose
        // addresses could hold something else by now. Nobody makes it writable: only the loader does, before `main`.
        unsafe {
            libc::madvise(std::ptr::without_provenance_mut(start), length, libc::MADV_DONTNEED);
        }
    }
}

/// A mapping of this process, as `/proc/self/smaps` describes it.
struct Mapping<'a> {
    from: usize,
    to: usize,
    access: &'a str,
    /// The device and the inode. For a mapping without a file, the inode is 0.
    file: (&'a str, &'a str),
    is_unchanged: bool,
}

/// Parses the mappings. Each begins with a line of its own, and lines with its figures follow.
fn mappings(smaps: &str) -> Vec<Mapping<'_>> {
    let mut found: Vec<Mapping<'_>> = Vec::new();
    for line in smaps.lines() {
        let words: Vec<&str> = line.split_whitespace().collect_vec();
        match words.as_slice() {
            ["Anonymous:", size, ..] => {
                if let Some(last) = found.last_mut() {
                    last.is_unchanged = *size == "0";
                }
            }
            [range, access, _, device, inode, ..] => {
                let number = |text| usize::from_str_radix(text, 16).ok();
                let range = range.split_once('-').and_then(|(from, to)| Some((number(from)?, number(to)?)));
                found.extend(range.map(|(from, to)| Mapping {
                    from,
                    to,
                    access,
                    file: (device, inode),
                    is_unchanged: false,
                }));
            }
            _ => {}
        }
    }
    found
}

/// Returns the address and the length of each read-only mapping of the file that contains the address `inside`, if no
/// page of the mapping was ever changed.
fn unchanged(smaps: &str, inside: usize) -> Vec<(usize, usize)> {
    let all = mappings(smaps);
    let own = all.iter().find(|one| (one.from..one.to).contains(&inside)).map(|one| one.file);
    let Some(own) = own.filter(|(_, inode)| *inode != "0") else { return Vec::new() };
    let fits = |one: &&Mapping<'_>| one.file == own && one.is_unchanged && matches!(one.access, "r--p" | "r-xp");
    all.iter().filter(fits).map(|one| (one.from, one.to - one.from)).collect_vec()
}

/// Returns how many freed bytes the allocator holds, including pages that were already returned to the kernel.
///
/// The number wraps at 4 GiB, which at worst returns memory once too often or late: `mallinfo2` needs glibc 2.33.
#[must_use]
pub fn freed() -> usize {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallinfo takes the allocator's own locks, and only returns numbers.
    return unsafe { libc::mallinfo() }.fordblks.cast_unsigned() as usize;
    #[cfg(not(target_env = "gnu"))]
    return 0;
}

/// The decision when to return memory. Doing so every time is useless, because returned memory still counts as freed
/// until it is used again.
#[derive(Debug)]
pub struct Freed {
    /// The number of freed bytes after the last time, or a lower number since then.
    least: usize,
}

impl Freed {
    /// The minimum number of newly freed bytes that is worth the work.
    const WORTH: usize = 4 << 20;

    #[must_use]
    pub fn now() -> Self {
        Self { least: freed() }
    }

    /// Returns memory to the kernel if much was freed since the last time. Must be called regularly.
    pub fn look(&mut self) {
        if self.is_much(freed()) {
            give_back();
        }
    }

    fn is_much(&mut self, freed: usize) -> bool {
        let much = freed > self.least.saturating_add(Self::WORTH);
        self.least = if much { freed } else { self.least.min(freed) };
        much
    }
}

/// The decision when a process has come to rest after work, so that it can do without the code of that work.
#[derive(Debug, Default)]
pub struct Rest {
    /// The processor time at the last look.
    used: Duration,
    /// The resident bytes at the first look after code was dropped: what the process needs at rest.
    needed: Option<usize>,
}

impl Rest {
    /// A process that has used less processor time between two looks is at rest.
    const QUIET: Duration = Duration::from_millis(100);
    /// Dropped code makes the next request some milliseconds slower, which only pays for this many bytes.
    const WORTH: usize = 4 << 20;

    /// Drops the code that the start has used.
    #[must_use]
    pub fn after_start() -> Self {
        forget_code();
        Self { used: processor_time(), needed: None }
    }

    /// Returns memory to the kernel if the process has grown and is at rest. Must be called regularly.
    pub fn look(&mut self) {
        if self.has_begun(processor_time(), resident()) {
            give_back();
            forget_code();
        }
    }

    fn has_begun(&mut self, used: Duration, resident: usize) -> bool {
        let is_quiet = used.saturating_sub(std::mem::replace(&mut self.used, used)) < Self::QUIET;
        // If work came before the first look, the need at rest is not known yet.
        let needed = *self.needed.get_or_insert(if is_quiet { resident } else { 0 });
        let has_begun = is_quiet && resident > needed + Self::WORTH;
        if has_begun {
            self.needed = None;
        }
        has_begun
    }
}

fn processor_time() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns how many bytes of this process are in memory.
fn resident() -> usize {
    let sizes = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    // SAFETY: sysconf only returns a number.
    let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(0);
    let pages = sizes.split(' ').nth(1).and_then(|pages| pages.parse::<usize>().ok());
    pages.unwrap_or(0) * page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_given_back_when_much_of_it_was_freed() {
        const MANY: usize = 64 << 20;
        let mut freed = Freed { least: 1 << 20 };
        assert!(!freed.is_much(2 << 20));
        assert!(freed.is_much(MANY));
        // The returned memory still counts, but nothing new was freed.
        assert!(!freed.is_much(MANY));
        // The memory was used and freed again.
        assert!(!freed.is_much(1 << 20));
        assert!(freed.is_much(MANY));
    }

    #[test]
    fn code_is_dropped_once_when_work_is_over() {
        let (mut rest, mut used) = (Rest::default(), Duration::ZERO);
        let mut look = |milliseconds: u64, mebibytes: usize| {
            used += Duration::from_millis(milliseconds);
            rest.has_begun(used, mebibytes << 20)
        };
        // Idle, then busy.
        assert_eq!([look(5, 12), look(5, 13), look(900, 60), look(900, 60)], [false; 4]);
        // At rest again; what it takes back for its own needs stays.
        assert_eq!([look(5, 40), look(5, 18), look(5, 19)], [true, false, false]);
        // Work begins right after code was dropped.
        assert_eq!([look(5, 30), look(900, 60), look(5, 60), look(5, 14)], [true, false, true, false]);
        assert!(resident() > 0 && processor_time() > Duration::ZERO);
    }

    #[test]
    fn only_what_never_changed_is_forgotten() {
        let smaps = "00200000-00300000 r--p 00000000 fe:00 7 /bin/a b\nRss: 9 kB\nAnonymous:             0 kB\n\
                     00300000-00400000 r-xp 00100000 fe:00 7 /bin/a b (deleted)\nAnonymous: 0 kB\n\
                     00400000-00500000 r--p 00200000 fe:00 7 /bin/a b\nAnonymous: 4 kB\n\
                     00500000-00600000 rw-p 00300000 fe:00 7 /bin/a b\nAnonymous: 0 kB\n\
                     00600000-00700000 r-xp 00000000 fe:00 8 /lib/x.so\nAnonymous: 0 kB\n\
                     7f000000-7f001000 r--p 00000000 00:00 0 [vvar]\nAnonymous: 0 kB\n";
        assert_eq!(unchanged(smaps, 0x30_0010), [(0x20_0000, 0x10_0000), (0x30_0000, 0x10_0000)]);
        assert_eq!(unchanged(smaps, 0x7f00_0000), []);
        // The program goes on after that.
        let own = std::fs::read_to_string("/proc/self/smaps").unwrap();
        assert!(!unchanged(&own, forget_code as *const () as usize).is_empty());
        forget_code();
        assert_eq!(format!("{:?}", Freed { least: 7 }), "Freed { least: 7 }");
    }

    #[test]
    #[cfg(target_env = "gnu")]
    fn pages_between_what_is_kept_go_back_to_the_kernel() {
        let resident = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find(|line| line.starts_with("RssAnon:")).unwrap();
            line.split_whitespace().nth(1).unwrap().parse::<usize>().unwrap() << 10
        };
        // Keep one block in 64, so that the end of the heap is never free.
        let mut blocks: Vec<Option<Box<[u8]>>> = (0..32 << 10).map(|_| Some(vec![1; 1 << 10].into())).collect();
        let mut look = Freed::now();
        blocks.iter_mut().enumerate().filter(|(place, _)| place % 64 != 0).for_each(|(_, block)| *block = None);
        let before = resident();
        look.look();
        let after = resident();
        assert!(before > after + (16 << 20), "{before} -> {after}");
        assert_eq!(blocks.iter().flatten().count(), 512);
    }
}
