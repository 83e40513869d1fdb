//! Creates and unpacks the archives of `hoist cp`.
//!
//! Archives from containers are not trusted: nothing is written outside the destination.

use std::{
    collections::{HashMap, hash_map::Entry},
    ffi::OsString,
    io::{self, Read, Write},
    os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt},
    path::{Component, Path, PathBuf},
};

use bytes::{Buf, Bytes};
use fs_err::os::unix::fs::OpenOptionsExt;
use hoist_cli_base::failure::Failure;
use nix::sys::stat::{Mode, SFlag, dev_t, mknod, mode_t};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use tokio::sync::mpsc;

/// The files to pack.
#[derive(Debug, Clone)]
pub struct PackSource {
    pub source: PathBuf,
    /// The name of the top entry in the archive; `None` for the contents of a directory.
    pub name: Option<OsString>,
    /// Whether to follow `source` if it is a symbolic link.
    pub follow: bool,
    /// Whether to keep the files' owners.
    pub archive_ids: bool,
}

/// The files to copy, and their destination in the container.
#[derive(Debug, Clone)]
pub struct CopyPlan {
    pub packed: PackSource,
    pub directory: String,
}

/// Determines names by Docker's rules: a file copied to an existing directory keeps its name, and one copied to a new
/// path gets that name. `DIR/.` copies the contents of a directory.
pub fn plan(source: &Path, follow: bool, to: &str, is_dir: bool, exists: bool) -> Result<CopyPlan, Failure> {
    let text = source.as_os_str().to_string_lossy();
    let meta =
        if follow || ends_as_directory(&text) { fs_err::metadata(source)? } else { fs_err::symlink_metadata(source)? };
    let contents = selects_contents(&text);
    let packed = |name| PackSource { source: source.to_owned(), name, follow, archive_ids: false };
    if exists && !is_dir && meta.is_dir() {
        return Err(Failure::new(format!("cannot copy the directory {text} to {to}, which is not a directory")));
    }
    if is_dir {
        let name = if contents { None } else { Some(base(source)?) };
        return Ok(CopyPlan { packed: packed(name), directory: to.to_owned() });
    }
    if !exists && ends_as_directory(to) && !meta.is_dir() {
        return Err(Failure::new(format!("directory {to} does not exist in the container")));
    }
    let trimmed = to.trim_end_matches('/');
    let (parent, name) = trimmed.rsplit_once('/').unwrap_or(("/", trimmed));
    let parent = if parent.is_empty() { "/" } else { parent };
    Ok(CopyPlan { packed: packed(Some(name.into())), directory: parent.to_owned() })
}

fn base(source: &Path) -> Result<OsString, Failure> {
    if let Some(name) = source.file_name() {
        return Ok(name.to_owned());
    }
    let whole = fs_err::canonicalize(source)?;
    whole
        .file_name()
        .map(OsString::from)
        .ok_or_else(|| Failure::new("cannot copy the root directory itself").hint("use /. to copy its contents"))
}

/// The result of packing.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PackResult {
    pub bytes: u64,
    /// Sockets, which are useless without the process that created them.
    pub left_out: Vec<PathBuf>,
}

/// Packs files on another thread. Returns a reader for the archive, and a handle for the result.
pub fn pack(packed: PackSource) -> (tokio::io::DuplexStream, tokio::task::JoinHandle<io::Result<PackResult>>) {
    let (reader, writer) = tokio::io::duplex(256 << 10);
    let bridge = tokio_util::io::SyncIoBridge::new(writer);
    let handle = tokio::task::spawn_blocking(move || {
        let mut builder = tar::Builder::new(CountingWriter { inner: bridge, bytes: 0 });
        builder.follow_symlinks(false);
        let whole = if packed.follow { fs_err::canonicalize(&packed.source)? } else { packed.source.clone() };
        let top = match &packed.name {
            Some(name) => PathBuf::from(name),
            None => PathBuf::new(),
        };
        let left_out = append(&mut builder, &whole, &top, packed.archive_ids)?;
        let counted = builder.into_inner()?;
        let bytes = counted.bytes;
        let mut bridge = counted.inner;
        bridge.shutdown()?;
        Ok(PackResult { bytes, left_out })
    });
    (reader, handle)
}

/// Appends a file, or a directory with its contents. Returns the files that were left out.
fn append<W: Write>(builder: &mut tar::Builder<W>, from: &Path, to: &Path, ids: bool) -> io::Result<Vec<PathBuf>> {
    let mut left_out = Vec::new();
    // The first name of each file that has several, by device and inode.
    let mut first_names: HashMap<(u64, u64), PathBuf> = HashMap::new();
    // A stack, with the next entry at the end.
    let mut left = vec![(from.to_owned(), to.to_owned())];
    while let Some((path, name)) = left.pop() {
        let meta = fs_err::symlink_metadata(&path)?;
        let kind = meta.file_type();
        if kind.is_socket() {
            if path == from {
                let why = format!("{}: a socket cannot be copied", path.display());
                return Err(io::Error::new(io::ErrorKind::Unsupported, why));
            }
            left_out.push(path);
            continue;
        }
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&meta);
        if !ids {
            header.set_uid(0);
            header.set_gid(0);
        }
        if kind.is_file() && meta.nlink() > 1 {
            match first_names.entry((meta.dev(), meta.ino())) {
                Entry::Occupied(first) => {
                    header.set_entry_type(tar::EntryType::Link);
                    header.set_size(0);
                    builder.append_link(&mut header, name, first.get())?;
                    continue;
                }
                Entry::Vacant(first) => {
                    first.insert(name.clone());
                }
            }
        }
        if kind.is_file() {
            // Do not block if the file was replaced by a named pipe meanwhile.
            let nonblocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
            let file = fs_err::OpenOptions::new().read(true).custom_flags(nonblocking).open(&path)?;
            header.set_size(meta.len());
            // If the file grows meanwhile, ignore the new data, which would corrupt the archive.
            builder.append_data(&mut header, name, file.take(meta.len()))?;
            continue;
        }
        header.set_size(0);
        if kind.is_symlink() {
            builder.append_link(&mut header, name, fs_err::read_link(&path)?)?;
            continue;
        }
        if kind.is_char_device() || kind.is_block_device() {
            header.set_device_major(rustix::fs::major(meta.rdev() as dev_t))?;
            header.set_device_minor(rustix::fs::minor(meta.rdev() as dev_t))?;
        }
        // A directory that only receives contents keeps its own owner and mode.
        if !name.as_os_str().is_empty() {
            builder.append_data(&mut header, &name, io::empty())?;
        }
        if kind.is_dir() {
            let mut entries = fs_err::read_dir(&path)?.collect::<io::Result<Vec<_>>>()?;
            entries.sort_by_key(|entry| std::cmp::Reverse(entry.file_name()));
            left.extend(entries.into_iter().map(|entry| (entry.path(), name.join(entry.file_name()))));
        }
    }
    Ok(left_out)
}

struct CountingWriter<W> {
    inner: W,
    bytes: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(data)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Lets a thread read the data that an asynchronous task sends.
pub struct ChannelReader {
    receiver: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
}

impl ChannelReader {
    pub fn new(receiver: mpsc::Receiver<io::Result<Bytes>>) -> Self {
        Self { receiver, current: Bytes::new() }
    }
}

impl Read for ChannelReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.receiver.blocking_recv() {
                Some(data) => self.current = data?,
                None => return Ok(0),
            }
        }
        let length = out.len().min(self.current.len());
        self.current.copy_to_slice(&mut out[..length]);
        Ok(length)
    }
}

/// What becomes of an archive's top-level entry in a directory that exists.
#[derive(Debug, PartialEq, Eq)]
pub enum TopEntry {
    Kept,
    OnlyContents,
    Renamed(PathBuf),
}

/// Unpacks an archive with a single top-level entry. Returns the number of bytes.
pub fn unpack(reader: impl Read, to: &Path, top_entry: &TopEntry, owners: bool) -> Result<u64, Failure> {
    let text = to.as_os_str().to_string_lossy().into_owned();
    // Like cp, write through a link that the user has named.
    let to = &fs_err::canonicalize(to).unwrap_or_else(|_| to.to_owned());
    let is_dir = fs_err::metadata(to).is_ok_and(|meta| meta.is_dir());
    let exists = is_dir || fs_err::symlink_metadata(to).is_ok();
    let mut archive = tar::Archive::new(reader);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(owners);
    let mut bytes = 0;
    let mut placed: Option<(PathBuf, PathBuf)> = None;
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        bytes += entry.size();
        if placed.is_none() {
            let top: PathBuf = match top_entry {
                TopEntry::Renamed(name) => name.clone(),
                TopEntry::Kept | TopEntry::OnlyContents => name.components().take(1).collect(),
            };
            let directory = entry.header().entry_type().is_dir();
            if directory && exists && !is_dir {
                return Err(Failure::new(format!("cannot copy a directory to {text}, which is not a directory")));
            }
            if !directory && !exists && ends_as_directory(&text) {
                return Err(Failure::new(format!("directory {text} does not exist")));
            }
            if entry.header().entry_type().is_file() && is_stream(to) {
                let mut stream = fs_err::OpenOptions::new().write(true).open(to)?;
                io::copy(&mut entry, &mut stream)?;
                continue;
            }
            if !directory && fs_err::metadata(to).is_ok_and(|meta| !meta.is_dir() && !meta.is_file()) {
                return Err(Failure::new(format!("invalid output path: {text} must be a directory or a regular file"))
                    .hint("use - as the destination to get a tar archive on standard output"));
            }
            // In an existing directory, the entry keeps its name; otherwise it gets the given name.
            let (root, target) = if is_dir && (*top_entry != TopEntry::OnlyContents || !directory) {
                (to.to_owned(), PathBuf::from(top.file_name().unwrap_or_default()))
            } else if is_dir || directory {
                fs_err::create_dir_all(to)?;
                (to.to_owned(), PathBuf::new())
            } else {
                let parent = to.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
                (parent.to_owned(), PathBuf::from(to.file_name().unwrap_or_default()))
            };
            placed = Some((root, target));
        }
        let Some((root, target)) = &placed else { continue };
        let relative = rename_top(&name, target)?;
        let place = root.join(&relative);
        if entry.header().entry_type().is_dir() {
            create_directories(root, &relative)?;
            directories.push((place, entry.header().clone()));
            continue;
        }
        create_directories(root, parent_of(&relative))?;
        if entry.header().entry_type().is_hard_link() {
            let link = entry.link_name()?.map(std::borrow::Cow::into_owned).unwrap_or_default();
            let original = rename_top(&link, target)?;
            create_directories(root, parent_of(&original))?;
            let _ = fs_err::remove_file(&place);
            fs_err::hard_link(root.join(original), &place)?;
            continue;
        }
        if let Some(kind) = special(entry.header().entry_type()) {
            make_node(&place, kind, entry.header())?;
            restore_attributes(&place, entry.header(), owners)?;
            continue;
        }
        entry.set_preserve_mtime(true);
        entry.unpack(&place)?;
    }
    // Last, because filling a directory changes its time and needs write permission.
    for (directory, header) in directories.iter().rev() {
        restore_attributes(directory, header, owners)?;
    }
    Ok(bytes)
}

/// Returns whether a path is a pipe, or a device such as `/dev/null`. It is written to instead of being replaced.
fn is_stream(path: &Path) -> bool {
    fs_err::metadata(path).is_ok_and(|meta| meta.file_type().is_fifo() || meta.file_type().is_char_device())
}

/// Replaces the first component of an entry's name, which is `.` or `/` in an archive of a directory's contents.
fn rename_top(name: &Path, top: &Path) -> Result<PathBuf, Failure> {
    let renamed: PathBuf = top.components().chain(name.components().skip(1)).collect();
    if renamed.components().any(|part| !matches!(part, Component::Normal(_))) {
        return Err(Failure::new(format!("unsafe path in the archive: {}", name.display())));
    }
    Ok(renamed)
}

fn parent_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// Sets the mode, the time and optionally the owner of a directory or a special file.
fn restore_attributes(path: &Path, header: &tar::Header, owners: bool) -> io::Result<()> {
    if owners {
        let id = |id: u64| u32::try_from(id).map_err(io::Error::other);
        fs_err::os::unix::fs::chown(path, Some(id(header.uid()?)?), Some(id(header.gid()?)?))?;
    }
    fs_err::set_permissions(path, PermissionsExt::from_mode(header.mode().unwrap_or(0o755) & 0o7777))?;
    let time = Timespec { tv_sec: header.mtime().unwrap_or(0).cast_signed(), tv_nsec: 0 };
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(CWD, path, &times, AtFlags::empty())?)
}

/// Returns the type of a special file.
fn special(kind: tar::EntryType) -> Option<SFlag> {
    match kind {
        tar::EntryType::Fifo => Some(SFlag::S_IFIFO),
        tar::EntryType::Char => Some(SFlag::S_IFCHR),
        tar::EntryType::Block => Some(SFlag::S_IFBLK),
        _ => None,
    }
}

fn make_node(place: &Path, kind: SFlag, header: &tar::Header) -> Result<(), Failure> {
    let _ = fs_err::remove_file(place);
    let number = |part: Option<u32>| part.unwrap_or(0);
    let device = match kind {
        // These fields may be empty for a pipe.
        SFlag::S_IFIFO => 0,
        _ => rustix::fs::makedev(number(header.device_major()?), number(header.device_minor()?)),
    };
    let mode = Mode::from_bits_truncate((header.mode()? & 0o7777) as mode_t);
    mknod(place, kind, mode, device)
        .map_err(io::Error::from)
        .map_err(|error| Failure::new(format!("cannot create the special file {}: {error}", place.display())))
}

/// Creates a directory and its parents, and refuses symbolic links among them, which could point outside.
fn create_directories(root: &Path, relative: &Path) -> Result<(), Failure> {
    let mut path = root.to_owned();
    for part in relative.components() {
        path.push(part);
        match fs_err::symlink_metadata(&path) {
            Ok(meta) if meta.is_symlink() => {
                return Err(Failure::new(format!("refusing to write through the symbolic link {}", path.display())));
            }
            Ok(meta) if meta.is_dir() => {}
            Ok(_) => return Err(Failure::new(format!("cannot replace the file {} with a directory", path.display()))),
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                fs_err::create_dir(&path)?;
            }
            Err(err) => return Err(err.into()),
        }
    }
    Ok(())
}

/// Returns whether a path means only the contents of a directory, as `DIR/.` and `./` do.
pub fn selects_contents(path: &str) -> bool {
    path.trim_end_matches('/').rsplit('/').next() == Some(".")
}

/// Returns whether a path refers to the contents of a directory, or must be a directory.
pub fn ends_as_directory(path: &str) -> bool {
    path.ends_with('/') || path.ends_with("/.") || path == "." || Path::new(path).ends_with("..")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive(entries: &[(&str, Option<&str>)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, contents) in entries {
            let mut header = tar::Header::new_gnu();
            let bytes = &mut header.as_old_mut().name;
            bytes[..name.len()].copy_from_slice(name.as_bytes());
            header.set_mode(0o755);
            header.set_size(contents.map_or(0, str::len) as u64);
            header.set_entry_type(if contents.is_some() { tar::EntryType::Regular } else { tar::EntryType::Directory });
            header.set_cksum();
            builder.append(&header, contents.unwrap_or_default().as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn unpacked_names_follow_docker_rules() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let tree = archive(&[("etc", None), ("etc/a", Some("1"))]);
        unpack(&tree[..], dir.path(), &TopEntry::Kept, false).unwrap();
        assert_eq!(fs_err::read_to_string(at("etc/a")).unwrap(), "1");
        unpack(&tree[..], &at("new"), &TopEntry::Kept, false).unwrap();
        assert_eq!(fs_err::read_to_string(at("new/a")).unwrap(), "1");
        unpack(&tree[..], &at("new"), &TopEntry::OnlyContents, false).unwrap();
        assert!(!at("new/etc").exists());
        let file = archive(&[("passwd", Some("x"))]);
        unpack(&file[..], &at("renamed"), &TopEntry::Kept, false).unwrap();
        assert_eq!(fs_err::read_to_string(at("renamed")).unwrap(), "x");
        std::os::unix::fs::symlink("new/a", at("link")).unwrap();
        unpack(&file[..], &at("link"), &TopEntry::Kept, false).unwrap();
        assert!(at("link").is_symlink() && fs_err::read_to_string(at("new/a")).unwrap() == "x");
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        assert!(unpack(&file[..], &at("socket"), &TopEntry::Kept, false).is_err() && !at("socket").is_file());
        assert!(unpack(&file[..], &at("nowhere/"), &TopEntry::Kept, false).is_err());
        assert!(unpack(&tree[..], &at("renamed"), &TopEntry::Kept, false).is_err());
    }

    #[test]
    fn unpack_never_writes_outside_the_destination() {
        let dir = tempfile::tempdir().unwrap();
        let inside = dir.path().join("in");
        fs_err::create_dir(&inside).unwrap();
        let escape = archive(&[("a", None), ("a/../../out", Some("x"))]);
        assert!(unpack(&escape[..], &inside, &TopEntry::Kept, false).is_err());
        std::os::unix::fs::symlink(dir.path(), inside.join("link")).unwrap();
        let through = archive(&[("link", None), ("link/out", Some("x"))]);
        assert!(unpack(&through[..], &inside, &TopEntry::Kept, false).is_err());
        assert!(!dir.path().join("out").exists());
        let mode = || fs_err::metadata(dir.path()).unwrap().mode();
        let before = mode();
        assert!(
            unpack(&archive(&[("./", None), ("./link/", None)])[..], &inside, &TopEntry::OnlyContents, false).is_err()
        );
        assert_eq!(mode(), before);
    }

    #[test]
    fn contents_of_a_directory_keep_their_paths() {
        for top in ["./", "/", "etc/"] {
            let dir = tempfile::tempdir().unwrap();
            let names = ["a", "d/", "d/a"].map(|name| format!("{top}{name}"));
            let tree = archive(&[(top, None), (&names[0], Some("1")), (&names[1], None), (&names[2], Some("2"))]);
            unpack(&tree[..], dir.path(), &TopEntry::OnlyContents, false).unwrap();
            let read = |name| fs_err::read_to_string(dir.path().join(name)).unwrap();
            assert_eq!([read("a"), read("d/a")], ["1", "2"], "{top}");
        }
    }

    #[test]
    fn fifos_are_copied_and_skipped_sockets_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let deep = from.join(vec!["d"; 1000].join("/"));
        fs_err::create_dir_all(&deep).unwrap();
        fs_err::write(from.join("z"), "last").unwrap();
        mknod(&from.join("pipe"), SFlag::S_IFIFO, Mode::S_IRUSR | Mode::S_IWUSR, 0).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(from.join("socket")).unwrap();
        let mut builder = tar::Builder::new(Vec::new());
        assert_eq!(append(&mut builder, &from, Path::new("top"), false).unwrap(), [from.join("socket")]);
        let packed = builder.into_inner().unwrap();
        unpack(&packed[..], &dir.path().join("to"), &TopEntry::Kept, false).unwrap();
        let to = |name: &str| fs_err::symlink_metadata(dir.path().join("to").join(name));
        assert!(to("pipe").unwrap().file_type().is_fifo() && to("z").unwrap().len() == 4 && to("socket").is_err());
        assert!(to(&vec!["d"; 1000].join("/")).unwrap().is_dir());
        let mut builder = tar::Builder::new(Vec::new());
        let alone = append(&mut builder, &from.join("socket"), Path::new("top"), false).unwrap_err();
        assert!(alone.to_string().ends_with("a socket cannot be copied"), "{alone}");
    }

    #[test]
    fn copy_plan_depends_on_source_and_destination_type() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("f");
        fs_err::write(&file, "x").unwrap();
        let plan_of = |from: &Path, to: &str, is_dir, exists| {
            plan(from, false, to, is_dir, exists)
                .map(|plan| (plan.directory, plan.packed.name))
                .map_err(|err| err.message)
        };
        assert_eq!(plan_of(&file, "/tmp", true, true), Ok(("/tmp".into(), Some("f".into()))));
        assert_eq!(plan_of(&file, "/tmp/g", false, false), Ok(("/tmp".into(), Some("g".into()))));
        assert_eq!(plan_of(&file, "/g", false, true), Ok(("/".into(), Some("g".into()))));
        assert!(plan_of(&file, "/tmp/no/", false, false).is_err());
        assert_eq!(plan_of(&dir.path().join("."), "/tmp", true, true), Ok(("/tmp".into(), None)));
        assert!(plan_of(dir.path(), "/etc/passwd", false, true).is_err());
    }
}
