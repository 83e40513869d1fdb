//! Copies files out of a job's container, with the rights of the user that the job runs as.

use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use hoist_code::{RESULTS_ENTRY, RESULTS_ERROR_ENTRY};
use hoist_image::archive::{ArchiveError, ArchiveOptions, archive};
use hoist_image::tarball::{TarEntry, TarEntryKind, TarWriter};
use hoist_image::unpack::SafeRoot;
use hoist_proto::spec::RunAs;
use hoist_toolbox::rooted_path;
use hoist_toolbox::{blocking, chain};
use rustix::fs::OFlags;
use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use crate::engine::Engine;
use crate::files::ContainerRoot;
use crate::lifecycle::{FileAccess, with_rights_of};
use crate::{EngineError, Result};

const ARCHIVE_PIPE_BYTES: usize = 256 << 10;

impl Engine {
    /// Returns a tar archive whose entry [`RESULTS_ENTRY`] is the file or directory at `path`. A relative path begins
    /// at the working directory, and a link at its end is followed inside the container.
    ///
    /// # Errors
    /// Fails if the path does not exist, or if the job's user cannot reach it.
    #[hoist_toolbox::boxed]
    pub async fn copy_from_job(&self, name: &str, path: &str) -> Result<Box<dyn AsyncRead + Send + Unpin>> {
        let handle = self.inner.registry.find(name)?;
        let record = handle.record();
        let absolute = Path::new("/").join(&record.effective.working_dir).join(path);
        let path = rooted_path::absolute(&absolute.to_string_lossy());

        let root = self.inner.open_files(&handle, name, FileAccess::Read(&path)).await?;
        let source = Arc::new(JobPath { root, path, run_as: record.spec.run_as.clone() });
        let checked = source.clone();
        blocking(move || checked.check()).await?;
        self.inner.publish(&handle, "archive-path", &[]);

        let (reader, writer) = tokio::io::duplex(ARCHIVE_PIPE_BYTES);
        let out = BufWriter::with_capacity(ARCHIVE_PIPE_BYTES, SyncIoBridge::new(writer));
        // The client notices an archive without an end.
        tokio::task::spawn_blocking(move || source.as_owner(|| source.write_archive(out)));
        Ok(Box::new(reader))
    }
}

struct JobPath {
    root: ContainerRoot,
    path: String,
    /// `None` for the jobs of root, which only those who may use the daemon can read.
    run_as: Option<RunAs>,
}

impl JobPath {
    fn check(&self) -> Result<()> {
        let open = || SafeRoot::new(self.root.root.as_fd()).open(self.path.as_bytes(), OFlags::PATH).map(drop);

        self.as_owner(open).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                EngineError::InvalidParameter(format!("{} does not exist in the job", self.path))
            }
            _ => EngineError::InvalidParameter(format!("cannot open {} as the job's user: {error}", self.path)),
        })
    }

    fn write_archive(&self, mut out: impl Write) -> io::Result<()> {
        let options = ArchiveOptions { name: RESULTS_ENTRY.into(), follow: true, ..ArchiveOptions::default() };
        let written = archive(self.root.root.as_fd(), Path::new(&self.path), &options, &mut out).map(drop);

        match written {
            Ok(()) => {}
            Err(ArchiveError::Write(error)) => return Err(error),
            Err(error) => {
                let message = chain(&error).replacen(&format!("\"{RESULTS_ENTRY}"), &format!("\"{}", self.path), 1);
                let entry = TarEntry::new(RESULTS_ERROR_ENTRY, TarEntryKind::File, 0o600);
                let entry = TarEntry { size: message.len() as u64, ..entry };
                TarWriter::new(&mut out).append(&entry, &mut message.as_bytes())?;
            }
        }
        out.flush()
    }

    fn as_owner(&self, work: impl FnOnce() -> io::Result<()> + Send) -> io::Result<()> {
        let Some(run_as) = &self.run_as else { return work() };

        with_rights_of(run_as, || {
            // Some attributes, and some files of the kernel, show more to a thread with capabilities.
            set_capabilities(None, CapabilitySets { effective: CapabilitySet::empty(), ..capabilities(None)? })?;
            work()
        })
    }
}
