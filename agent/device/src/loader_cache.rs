//! Reads and writes the cache of glibc's loader, `/etc/ld.so.cache`, which maps library names to paths. `ldconfig -p`
//! prints it.
//!
//! Programs such as Triton look for `libcuda.so.1` there. A container's additional libraries are added by writing the
//! file directly, so that no program has to run in the container.

use std::cmp::Ordering;

const LOADER_CACHE_MAGIC: &[u8] = b"glibc-ld.so.cache1.1";
/// Files from glibc before 2.32 begin with an older format.
const OLD_MAGIC: &[u8] = b"ld.so-1.7.0";
const HEADER_BYTES: usize = 48;
const ENTRY_BYTES: usize = 24;
const EXTENSION_MAGIC: u32 = 0xeaa4_2174;
/// The section with the names of directories such as `x86-64-v3`, to which entries refer by index.
const HWCAPS_TAG: u32 = 1;
/// The value for the file's byte order.
const LITTLE_ENDIAN: u8 = 2;
/// Larger files are not read.
const MAX_LOADER_CACHE_BYTES: usize = 64 << 20;

/// The contents of the cache.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoaderCache {
    entries: Vec<LoaderCacheEntry>,
    hwcaps: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct LoaderCacheEntry {
    name: Vec<u8>,
    path: Vec<u8>,
    flags: u32,
    os_version: u32,
    hwcap: u64,
}

/// An additional library for a container.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoaderLibrary {
    /// The path in the container.
    pub path: String,
    /// Whether the library is for 32-bit programs.
    pub narrow: bool,
}

/// Returns the type of a library, as the loader encodes it.
fn flags(narrow: bool) -> u32 {
    const LIBC6: u32 = 3;
    match std::env::consts::ARCH {
        _ if narrow => LIBC6,
        "x86_64" => 0x300 | LIBC6,
        "aarch64" => 0xa00 | LIBC6,
        "powerpc64" => 0x500 | LIBC6,
        "s390x" => 0x400 | LIBC6,
        "riscv64" => 0x1000 | LIBC6,
        _ => LIBC6,
    }
}

impl LoaderCache {
    /// Parses a file; `None` if it is not a cache, or has an unknown format.
    pub fn parse(file: &[u8]) -> Option<Self> {
        if file.len() > MAX_LOADER_CACHE_BYTES {
            return None;
        }
        let start = if file.starts_with(OLD_MAGIC) {
            let entries = usize::try_from(number(file, 12)?).ok()?;
            (16 + entries.checked_mul(12)?).next_multiple_of(8)
        } else {
            0
        };
        let cache = file.get(start..)?;
        if !cache.starts_with(LOADER_CACHE_MAGIC) || !matches!(cache.get(28)?, 0 | 2) {
            return None;
        }
        let count = usize::try_from(number(cache, 20)?).ok()?;
        let mut entries = Vec::new();
        for place in 0..count {
            let at = HEADER_BYTES + place.checked_mul(ENTRY_BYTES)?;
            let low = u64::from(number(cache, at + 16)?);
            entries.push(LoaderCacheEntry {
                flags: number(cache, at)?,
                name: text(cache, number(cache, at + 4)?)?,
                path: text(cache, number(cache, at + 8)?)?,
                os_version: number(cache, at + 12)?,
                hwcap: low | u64::from(number(cache, at + 20)?) << 32,
            });
        }
        let extension = usize::try_from(number(cache, 32)?).ok()?;
        let hwcaps = if extension == 0 { Vec::new() } else { hwcaps(file, cache, extension)? };
        Some(Self { entries, hwcaps })
    }

    /// Adds libraries by their file names, and replaces others with the same name and type.
    pub fn put(&mut self, libraries: &[LoaderLibrary]) {
        for library in libraries {
            let name = library.path.rsplit('/').next().unwrap_or_default().as_bytes().to_vec();
            let flags = flags(library.narrow);
            self.entries.retain(|entry| (&entry.name, entry.flags) != (&name, flags));
            self.entries.push(LoaderCacheEntry {
                name,
                path: library.path.clone().into(),
                flags,
                os_version: 0,
                hwcap: 0,
            });
        }
        // The loader relies on this order when it searches. Entries with the same name and type keep their order.
        self.entries.sort_by(|one, other| compare(&other.name, &one.name).then_with(|| other.flags.cmp(&one.flags)));
    }

    /// Returns the paths of all libraries.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().filter_map(|entry| std::str::from_utf8(&entry.path).ok())
    }

    /// Returns the file's contents, in the format that every glibc since 2.2 can read.
    pub fn to_bytes(&self) -> Vec<u8> {
        let begin = HEADER_BYTES + self.entries.len() * ENTRY_BYTES;
        let mut strings: Vec<u8> = Vec::new();
        let mut add = |text: &[u8]| {
            let at = begin + strings.len();
            strings.extend_from_slice(text);
            strings.push(0);
            u32::try_from(at).unwrap_or(u32::MAX)
        };
        let mut entries = Vec::with_capacity(begin - HEADER_BYTES);
        for entry in &self.entries {
            let path = add(&entry.path);
            // The name is the end of the path, so it is not stored separately.
            let name = match entry.path.strip_suffix(&entry.name[..]) {
                Some(dir) => path + u32::try_from(dir.len()).unwrap_or(0),
                None => add(&entry.name),
            };
            for number in [entry.flags, name, path, entry.os_version] {
                entries.extend(number.to_le_bytes());
            }
            entries.extend(entry.hwcap.to_le_bytes());
        }
        let hwcaps: Vec<u32> = self.hwcaps.iter().map(|name| add(name)).collect();
        let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let extension = if hwcaps.is_empty() { 0 } else { (begin + strings.len()).next_multiple_of(4) };
        let mut file = LOADER_CACHE_MAGIC.to_vec();
        file.extend(small(self.entries.len()).to_le_bytes());
        file.extend(small(strings.len()).to_le_bytes());
        file.extend([LITTLE_ENDIAN, 0, 0, 0]);
        file.extend(small(extension).to_le_bytes());
        file.extend([0; 12]);
        file.extend(entries);
        file.extend(strings);
        if extension > 0 {
            file.resize(extension, 0);
            // One section, whose content follows.
            let section = [EXTENSION_MAGIC, 1, HWCAPS_TAG, 0, small(extension + 24), small(hwcaps.len() * 4)];
            file.extend(section.into_iter().chain(hwcaps).flat_map(u32::to_le_bytes));
        }
        file
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at.checked_add(4)?)?.try_into().ok()?))
}

fn text(bytes: &[u8], at: u32) -> Option<Vec<u8>> {
    let rest = bytes.get(usize::try_from(at).ok()?..)?;
    Some(rest[..rest.iter().position(|byte| *byte == 0)?].to_vec())
}

/// Reads the directory names. The section's offset counts from the beginning of the file, but the texts' offsets count
/// from the beginning of the newer format.
fn hwcaps(file: &[u8], cache: &[u8], extension: usize) -> Option<Vec<Vec<u8>>> {
    if number(file, extension)? != EXTENSION_MAGIC {
        return None;
    }
    let sections = usize::try_from(number(file, extension + 4)?).ok()?;
    for place in 0..sections.min(64) {
        let at = extension + 8 + place * 16;
        if number(file, at)? == HWCAPS_TAG {
            let (from, size) = (number(file, at + 8)?, number(file, at + 12)?);
            let from = usize::try_from(from).ok()?;
            let places = (0..usize::try_from(size / 4).ok()?).map(|place| from.checked_add(place * 4));
            return places.map(|at| text(cache, number(file, at?)?)).collect();
        }
    }
    Some(Vec::new())
}

/// Compares names as the loader does: digits are compared as numbers, and come after everything else.
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    let (mut a, mut b) = (one, other);
    loop {
        match (a.first(), b.first()) {
            (None, None) => return Ordering::Equal,
            (None, Some(_)) => return Ordering::Less,
            (Some(digit), end) if digit.is_ascii_digit() => {
                if !end.is_some_and(u8::is_ascii_digit) {
                    return Ordering::Greater;
                }
                let (left, right) = (leading(&mut a), leading(&mut b));
                if left != right {
                    return left.cmp(&right);
                }
            }
            (Some(_), Some(digit)) if digit.is_ascii_digit() => return Ordering::Less,
            (Some(_), None) => return Ordering::Greater,
            (Some(left), Some(right)) if left != right => return left.cmp(right),
            _ => (a, b) = (&a[1..], &b[1..]),
        }
    }
}

/// Removes a number from the beginning of a text; returns it with 32 bits, as the loader does.
fn leading(text: &mut &[u8]) -> i32 {
    let end = text.iter().position(|byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    *text = rest;
    digits.iter().fold(0_i32, |number, digit| number.wrapping_mul(10).wrapping_add(i32::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn library(path: &str) -> LoaderLibrary {
        LoaderLibrary { path: path.into(), narrow: false }
    }

    /// Returns what the system's own `ldconfig` reads from a file.
    fn printed(file: &[u8]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache");
        std::fs::write(&path, file).unwrap();
        let ldconfig = ["/sbin/ldconfig", "/usr/sbin/ldconfig"]
            .into_iter()
            .find(|path| std::path::Path::new(path).exists())
            .expect("glibc's ldconfig");
        let output = std::process::Command::new(ldconfig).arg("-p").arg("-C").arg(&path).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    #[cfg_attr(not(target_env = "gnu"), ignore = "needs glibc")]
    fn ldconfig_reads_the_written_cache() {
        let mut cache = LoaderCache::default();
        cache.put(&[library("/usr/lib64/libcuda.so.1"), library("/usr/lib64/libcuda.so"), library("/a/libz.so.10")]);
        cache.put(&[library("/usr/local/cuda/compat/libcuda.so.1"), library("/a/libz.so.9")]);
        let file = cache.to_bytes();
        assert_eq!(LoaderCache::parse(&file).unwrap(), cache);
        let names: Vec<&[u8]> = cache.entries.iter().map(|entry| &entry.name[..]).collect();
        assert_eq!(names, [&b"libz.so.10"[..], b"libz.so.9", b"libcuda.so.1", b"libcuda.so"]);
        let text = printed(&file);
        assert!(text.contains("4 libs found"), "{text}");
        assert!(
            text.contains("libcuda.so.1 (libc6") && text.contains("=> /usr/local/cuda/compat/libcuda.so.1\n"),
            "{text}"
        );
    }

    #[test]
    #[cfg_attr(not(target_env = "gnu"), ignore = "needs glibc")]
    fn host_cache_round_trips_unchanged() {
        let file = std::fs::read("/etc/ld.so.cache").unwrap();
        let mut cache = LoaderCache::parse(&file).unwrap();
        let written = cache.to_bytes();
        assert_eq!(LoaderCache::parse(&written).unwrap(), cache);
        let lines =
            |text: String| text.lines().filter(|line| line.contains("=>")).map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(lines(printed(&file)), lines(printed(&written)));
        // Writing must not change the order of existing entries.
        let before = cache.clone();
        cache.put(&[]);
        assert_eq!(cache, before);
    }

    #[test]
    fn truncated_and_corrupt_caches_are_rejected_without_panic() {
        let mut cache = LoaderCache::default();
        cache.put(&[library("/lib/liba.so.1")]);
        let file = cache.to_bytes();
        for end in 0..file.len() {
            assert_eq!(LoaderCache::parse(&file[..end]), None, "{end}");
        }
        for place in 0..file.len() {
            let mut broken = file.clone();
            broken[place] ^= 0xff;
            // The result does not matter, as long as the program does not panic.
            let _ = LoaderCache::parse(&broken);
        }
        assert_eq!(LoaderCache::parse(b"ld.so-1.7.0\0\xff\xff\xff\xff"), None);
    }
}
