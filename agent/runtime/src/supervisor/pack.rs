//! Compresses rotated log files in a separate process, so that the supervisor is not held up.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use flate2::{Compression, GzBuilder};

use crate::sys;

pub(super) const GZIP_SUFFIX: &str = ".gz";

/// Starts the process. Returns `None` if it could not be started; the file then stays uncompressed.
pub(super) fn start(path: &Path) -> Option<i32> {
    // SAFETY: this process has a single thread, so the child may do everything that the parent could.
    match unsafe { libc::fork() } {
        0 => {
            // Close the inherited descriptors, so that attached clients see EOF when the supervisor exits, even if this
            // process is still running.
            sys::close_from(3);
            let _ = rustix::thread::set_name(c"hoist-pack");
            sys::exit_now(i32::from(pack(path).is_err()))
        }
        -1 => None,
        pid => Some(pid),
    }
}

/// Replaces `path` by `path.gz`.
fn pack(path: &Path) -> io::Result<()> {
    let named = |suffix: &str| {
        let mut name = path.to_owned().into_os_string();
        name.push(suffix);
        std::path::PathBuf::from(name)
    };
    let part = named(".gz-part");
    let result = (|| {
        let mut plain = File::open(path)?;
        // The inode lets a follower that has read part of the plain file find its position again.
        let inode = plain.metadata()?.ino().to_string();
        let out = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part)?;
        let mut packed = GzBuilder::new().comment(inode).write(out, Compression::default());
        io::copy(&mut plain, &mut packed)?;
        packed.finish()?.flush()?;
        std::fs::rename(&part, named(GZIP_SUFFIX))
    })();
    let remove = if result.is_ok() { path } else { &part };
    std::fs::remove_file(remove)?;
    result
}
