//! Detached overlay mounts: returns a descriptor of the merged tree, which is unmounted when the descriptor is closed.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use hoist_registry::Error;
use hoist_toolbox::ids::{AvailableIds, opaque_attribute};
use rustix::fs::{CWD, Mode, OFlags};
use rustix::mount::{MountFlags, MountPropagationFlags, OpenTreeFlags};
use rustix::thread::UnshareFlags;

/// The directories to merge.
pub(crate) struct OverlayDirs<'a> {
    /// Read-only directories, the topmost first; at least one.
    pub lower: &'a [PathBuf],
    /// The container's own directory and overlayfs' work directory, for a writable tree.
    pub upper: Option<(&'a Path, &'a Path)>,
    /// Never syncs to the disk; overlayfs then refuses to use the work directory again. Otherwise the whole file system
    /// is synced when the mount ends.
    pub volatile: bool,
}

/// Merges directories. `scratch` is an existing directory, on which nothing is visible afterwards.
pub(crate) fn mount_detached(merge: &OverlayDirs<'_>, scratch: &Path) -> Result<OwnedFd, Error> {
    let fail = |e: io::Error| Error::io("mount the file tree below", scratch, e);
    match (merge.lower, merge.upper) {
        // Overlayfs needs two directories; a single one needs no merging.
        ([one], None) => rustix::fs::open(one, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .map_err(|e| Error::io("open", one, e.into())),
        ([], Some((upper, _))) => {
            rustix::fs::open(upper, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
                .map_err(|e| Error::io("open", upper, e.into()))
        }
        _ => {
            // Use a separate thread, because it gets its own mount namespace and working directory.
            let (options, base) = options(merge).map_err(fail)?;
            std::thread::scope(|scope| scope.spawn(|| mount(&options, &base, scratch)).join())
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
                .map_err(fail)
        }
    }
}

/// Returns the mount options and the directory that their paths are relative to. Relative paths keep the options within
/// a page.
fn options(merge: &OverlayDirs<'_>) -> io::Result<(CString, PathBuf)> {
    let all = merge.lower.iter().map(PathBuf::as_path).chain(merge.upper.into_iter().flat_map(|(u, w)| [u, w]));
    let mut base: Option<PathBuf> = None;
    for path in all {
        let shared = match &base {
            None => path.parent().unwrap_or(path).to_owned(),
            Some(base) => base.ancestors().find(|a| path.starts_with(a)).unwrap_or(Path::new("/")).to_owned(),
        };
        base = Some(shared);
    }
    let base = base.unwrap_or_else(|| "/".into());
    let mut text = Vec::new();
    let mut put = |key: &str, paths: &[&Path]| {
        if !text.is_empty() {
            text.push(b',');
        }
        text.extend_from_slice(key.as_bytes());
        for (at, path) in paths.iter().enumerate() {
            text.push(if at == 0 { b'=' } else { b':' });
            for byte in path.strip_prefix(&base).unwrap_or(path).as_os_str().as_bytes() {
                if matches!(byte, b':' | b',' | b'\\') {
                    text.push(b'\\');
                }
                text.push(*byte);
            }
        }
    };
    put("lowerdir", &merge.lower.iter().map(PathBuf::as_path).collect::<Vec<_>>());
    if let Some((upper, work)) = merge.upper {
        put("upperdir", &[upper]);
        put("workdir", &[work]);
        // A renamed directory must be copied, because overlayfs' own marks for renames cannot be expressed in a layer. In a
        // user namespace there are none, and these options are refused.
        let marks: &[u8] =
            if AvailableIds::are_mapped() { b",index=off" } else { b",redirect_dir=off,metacopy=off,index=off" };
        text.extend_from_slice(marks);
        if merge.volatile && can_be_volatile() {
            text.extend_from_slice(b",volatile");
        }
    }
    if AvailableIds::are_mapped() {
        text.extend_from_slice(b",userxattr");
    }
    Ok((CString::new(text)?, base))
}

/// Returns whether the kernel supports volatile overlay mounts, which it does since 5.10.
fn can_be_volatile() -> bool {
    let name = rustix::system::uname();
    let release = name.release().to_string_lossy();
    let mut numbers = release.split(['.', '-']).map(|part| part.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= (5, 10)
}

fn mount(options: &CString, base: &Path, scratch: &Path) -> io::Result<OwnedFd> {
    // SAFETY: both flags only separate this thread from the others of the process. It ends with this function, and
    // changes nothing that it shares with them.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS | UnshareFlags::NEWNS) }?;
    rustix::mount::mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)?;
    rustix::process::chdir(base)?;
    rustix::mount::mount("overlay", scratch, "overlay", MountFlags::empty(), options.as_c_str())?;
    let tree =
        rustix::mount::open_tree(CWD, scratch, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
    // The descriptor of the tree is an `O_PATH` one, but the callers need a readable one.
    let open =
        rustix::fs::openat(tree.as_fd(), ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    Ok(open)
}

/// Returns whether a directory hides the contents that it has in lower layers.
pub(crate) fn is_opaque(dir: &OwnedFd) -> bool {
    let mut value = [0u8; 1];
    matches!(rustix::fs::fgetxattr(dir, opaque_attribute(), &mut value[..]), Ok(1) if value == *b"y")
}
