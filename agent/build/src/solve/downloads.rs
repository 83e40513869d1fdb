//! Downloads the remote sources of `ADD`.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use hoist_toolbox::hex;
use sha2::{Digest, Sha256};

use super::{GraphSolver, blocking};
use crate::graph::{NodeId, RemoteSource};
use crate::tree::{ConfinedRoot, CopyDestination, write_file};
use crate::{BuildBackend, BuildError, BuildEvent, BuildRequest, BuildSecret};

/// A downloaded file.
pub(super) struct DownloadedFile {
    pub url: String,
    pub name: String,
    /// The temporary file, which is removed at the end of the build.
    pub file: tempfile::TempPath,
    /// The SHA-256 digest of its contents.
    pub digest: String,
    /// The modification time in seconds since 1970.
    pub modified: Option<i64>,
    pub unpack: bool,
}

/// Returns whether contents that begin with these bytes are a tar archive.
fn is_archive(start: &[u8]) -> bool {
    start.get(257..262) == Some(b"ustar") || (start.len() == 512 && checksum_fits(start))
}

/// Archives from before POSIX have no magic number, only a checksum of their header.
fn checksum_fits(block: &[u8]) -> bool {
    let stored = std::str::from_utf8(&block[148..156]).unwrap_or_default();
    let stored = u32::from_str_radix(stored.trim_matches(|c: char| c == '\0' || c == ' '), 8);
    let sum: u32 =
        block.iter().enumerate().map(|(at, byte)| if (148..156).contains(&at) { 32 } else { u32::from(*byte) }).sum();
    stored.is_ok_and(|stored| stored == sum)
}

/// Returns the credentials for a server from secrets with the same names as in BuildKit: a complete header or a token,
/// for the host with or without its port.
fn authorization(request: &BuildRequest, url: &str) -> Option<BuildSecret> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).split(['/', '?', '#']).next()?;
    let authority = authority.rsplit('@').next()?;
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let find = |kind: &str| {
        let secret = |name: &str| request.secrets.get(&format!("HTTP_AUTH_{kind}_{name}"));
        secret(authority).or_else(|| secret(host))
    };
    find("HEADER").cloned().or_else(|| {
        let token = find("TOKEN")?;
        Some(BuildSecret([b"Bearer ", token.0.trim_ascii()].concat()))
    })
}

impl<W: BuildBackend> GraphSolver<W> {
    pub(super) async fn download(
        self: &Arc<Self>,
        id: NodeId,
        remote: &RemoteSource,
    ) -> Result<DownloadedFile, BuildError> {
        let expected = match &remote.checksum {
            None => None,
            Some(text) => Some(
                text.strip_prefix("sha256:")
                    .filter(|hex| hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
                    .map(str::to_ascii_lowercase)
                    .ok_or_else(|| {
                        BuildError::Request(format!("--checksum={text}: expected sha256: and 64 hexadecimal digits"))
                    })?,
            ),
        };
        let name = file_name(&remote.url);
        let dir = &self.shared.scratch;
        let file = tempfile::Builder::new()
            .prefix("download-")
            .tempfile_in(dir)
            .map_err(|error| BuildError::io("create a file in", dir, error))?
            .into_temp_path();
        let (events, step, url) = (self.events.clone(), self.step(id), remote.url.clone());
        let report = Arc::new(move |part: String, current, total| {
            let _ = events.send(BuildEvent::Progress { step, part, current, total });
        });
        let path: PathBuf = file.to_path_buf();
        let auth = authorization(&self.request, &url);
        let modified = tokio::select! {
            modified = self.shared.worker.download(url.clone(), auth, path.clone(), report) => modified?,
            () = self.cancel.cancelled() => return Err(BuildError::Canceled),
        };
        let digest = blocking(move || {
            let fail = |error| BuildError::io("read", &path, error);
            let mut file = std::fs::File::open(&path).map_err(fail)?;
            let mut hasher = Sha256::new();
            let mut buffer = vec![0; 256 << 10];
            loop {
                match file.read(&mut buffer).map_err(fail)? {
                    0 => return Ok(hex(&hasher.finalize())),
                    n => hasher.update(&buffer[..n]),
                }
            }
        })
        .await?;
        if let Some(expected) = expected
            && expected != digest
        {
            return Err(BuildError::Request(format!(
                "{url} has the digest sha256:{digest}, but --checksum requires sha256:{expected}"
            )));
        }
        Ok(DownloadedFile {
            url: remote.url.clone(),
            name: name.to_owned(),
            file,
            digest,
            modified,
            unpack: remote.unpack,
        })
    }

    /// Returns whether a file is a tar archive, compressed or not, and the file itself. Only the contents count, never
    /// the name. A damaged file is treated as an archive, so that unpacking it reports the damage.
    pub(super) async fn archive(&self, file: std::fs::File) -> Result<(std::fs::File, bool), BuildError> {
        let (file, start) = self.shared.worker.beginning(file).await?;
        Ok((file, start.is_none_or(|start| is_archive(&start))))
    }

    /// Adds a download to a tree.
    pub(super) async fn add_download(
        &self,
        download: &DownloadedFile,
        tree: &Arc<ConfinedRoot>,
        (to, chown): (&CopyDestination, bool),
    ) -> Result<(), BuildError> {
        let file =
            std::fs::File::open(&download.file).map_err(|error| BuildError::io("open", &download.file, error))?;
        let (file, archive) = if download.unpack { self.archive(file).await? } else { (file, false) };
        if archive {
            return self.unpack(file, tree, (to, chown)).await;
        }
        let (tree, to, name) = (Arc::clone(tree), to.clone(), download.name.clone());
        let modified = download.modified.unwrap_or(0);
        blocking(move || write_file(&tree, &to, &name, &file.into(), 0o600, modified)).await
    }
}

/// Returns the name that a download gets in a directory: the last part of its path, or Docker's placeholder.
fn file_name(url: &str) -> &str {
    let path = url.split(['?', '#']).next().and_then(|address| address.splitn(4, '/').nth(3)).unwrap_or_default();
    path.rsplit('/').find(|part| !matches!(*part, "" | "." | "..")).unwrap_or("__unnamed__")
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_url_has_a_file_name() {
        let urls = ["http://host/a/b.txt?c=/d", "http://host/latest/", "http://host/", "http://host"];
        assert_eq!(urls.map(super::file_name), ["b.txt", "latest", "__unnamed__", "__unnamed__"]);
    }
}
