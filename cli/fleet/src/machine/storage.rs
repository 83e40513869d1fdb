//! The releases that a machine stores: one directory for each, named by its id.

use std::{collections::BTreeMap, path::Path};

use sha2::{Digest, Sha256};

use super::{Machine, MachineError, succeeded};
use crate::{
    progress::ProgressLine,
    release::{MANIFEST_NAME, Manifest, Release, ReleaseFile},
};

const RELEASES_DIR: &str = "/var/lib/hoist-releases";

/// A release on a machine.
#[derive(Debug, Clone)]
pub(crate) struct StoredRelease {
    pub(crate) id: String,
    /// Has only the files that the machine has.
    pub(crate) manifest: Manifest,
}

/// Returns the path of a release's file on a machine.
pub(crate) fn stored_path(release_id: &str, name: &str) -> String {
    format!("{RELEASES_DIR}/{release_id}/{name}")
}

impl Machine {
    /// Uploads those of the files that the machine does not have yet, unpacks the archive, and returns the path of its
    /// binary. Nothing is installed.
    pub(crate) async fn stage(
        &mut self,
        release: &Release,
        archive: &ReleaseFile,
        others: &[&ReleaseFile],
        line: &ProgressLine<'_>,
    ) -> Result<String, MachineError> {
        let id = release.id();
        for file in others.iter().filter(|file| **file != archive).chain([&archive]) {
            self.upload_file(&format!("{id}/{}", file.name), &release.path(file), &file.sha256, line).await?;
        }

        let manifest = serde_json::to_vec(&release.manifest).map_err(std::io::Error::from)?;
        self.upload_bytes(&format!("{id}/{MANIFEST_NAME}"), &manifest).await?;

        line.working("unpacking");
        self.run(&format!("use {}", archive.name), "unpack", &[&id, &archive.name]).await?;
        Ok(stored_path(&id, "unpacked/hoist"))
    }

    /// Removes a staged release, unless it is the installed one.
    pub(crate) async fn discard(&mut self, release: &Release) -> Result<(), MachineError> {
        self.run("remove the uploaded release", "discard", &[&release.id()]).await.map(drop)
    }

    async fn upload_file(
        &mut self,
        name: &str,
        source: &Path,
        digest: &str,
        line: &ProgressLine<'_>,
    ) -> Result<(), MachineError> {
        if self.run("look for the release", "has", &[name, digest]).await?.fact("has").is_some() {
            return Ok(());
        }

        let file = fs_err::tokio::File::open(source).await?;
        let size = file.metadata().await?.len();
        let show = |sent| line.transferring("uploading", sent, size);

        let answer = self.session.upload(&[name, digest], file, size, &show).await?;
        succeeded(answer, "upload the release").map(drop)
    }

    pub(super) async fn upload_bytes(&mut self, name: &str, bytes: &[u8]) -> Result<(), MachineError> {
        let digest = hoist_toolbox::hex(&Sha256::digest(bytes));
        let answer = self.session.upload(&[name, &digest], bytes, bytes.len() as u64, &|_| ()).await?;
        succeeded(answer, &format!("upload {name}")).map(drop)
    }

    /// Returns the stored releases whose binary is the installed one, the most complete first.
    pub(crate) async fn stored_releases(&mut self) -> Result<Vec<StoredRelease>, MachineError> {
        let answer = self.run("list its releases", "stored", &[]).await?;
        let mut names_by_id: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (id, name) in answer.facts("file").filter_map(|path| path.split_once('/')) {
            names_by_id.entry(id).or_default().push(name);
        }

        let scratch = tempfile::NamedTempFile::new()?;
        let mut releases = Vec::new();
        for (id, names) in names_by_id.into_iter().filter(|(_, names)| names.contains(&MANIFEST_NAME)) {
            self.session.download(&format!("{id}/{MANIFEST_NAME}"), scratch.path(), &|_, _| ()).await?;
            // A damaged release is as good as none, and is uploaded again.
            let Ok(mut manifest) = Manifest::read(scratch.path()) else { continue };

            manifest.files.retain(|file| names.contains(&file.name.as_str()));
            releases.push(StoredRelease { id: id.to_owned(), manifest });
        }

        releases.sort_by_key(|release| std::cmp::Reverse(release.manifest.files.len()));
        Ok(releases)
    }

    /// Copies a stored release into a directory.
    pub(crate) async fn download(
        &mut self,
        release: &StoredRelease,
        directory: &Path,
        line: &ProgressLine<'_>,
    ) -> Result<(), MachineError> {
        for ReleaseFile { name, .. } in &release.manifest.files {
            let show = |received, size| line.transferring("downloading", received, size);
            self.session.download(&format!("{}/{name}", release.id), &directory.join(name), &show).await?;
        }
        Ok(())
    }
}
