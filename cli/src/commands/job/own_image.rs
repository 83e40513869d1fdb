//! Sends a user's own image to the cluster: a `.sif` file, an archive, or an image of their rootless daemon.
//!
//! The image gets a name that only this user's jobs can use. It is sent once, and found again by its digest.

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use hoist_cli_base::edition::Edition;
use hoist_cli_engine::container::archive::{PackSource, pack};
use hoist_docker::dto::image::ImageInspectResponse;
use hoist_oci::{Algorithm, DigestHasher};

use crate::{
    Context,
    client::{Client, DaemonRequest, file_body, incoming_body, path_segment, reader_body},
    failure::Failure,
};

const IMAGES_PATH: &str = "/hoist/v1/queue/images";
const TAR_TYPE: &str = "application/x-tar";
const ARCHIVE_PREFIXES: [&str; 2] = ["docker-archive:", "oci-archive:"];
const IMAGE_FILE_ENDINGS: [&str; 7] = [".sif", ".simg", ".sqsh", ".tar", ".tar.gz", ".tar.zst", ".tgz"];
/// In a `.sif` file, this follows the line that runs it.
const SIF_MAGIC: &[u8] = b"SIF_MAGIC";
const SIF_MAGIC_OFFSET: usize = 32;
const SQUASHFS_MAGIC: &[u8] = b"hsqs";
/// Runs a command with the variables that the scripts of a `.sif` image set.
const SIF_ENTRYPOINT: &str = r#"for script in /.singularity.d/env/*.sh; do command . "$script"; done; exec "$@""#;

/// Returns the name under which the cluster has an image of the user's own, or `None` if `image` is an ordinary name.
///
/// # Errors
/// Fails if a file is missing or is not an image, or if the cluster refuses it.
pub async fn send(cx: &Context, image: &str) -> Result<Option<String>, Failure> {
    let sent = match file_path(image) {
        Some(path) => send_file(cx, path).await.map(Some),
        None => send_from_own_daemon(cx, image).await,
    };
    sent.map_err(|failure| {
        Failure { message: format!("cannot use the image {image}: {}", failure.message), ..failure }
            .code(Failure::USAGE)
    })
}

fn file_path(image: &str) -> Option<&Path> {
    let is_file = image.starts_with(['/', '.'])
        || IMAGE_FILE_ENDINGS.iter().any(|ending| image.ends_with(ending)) && Path::new(image).is_file();
    ARCHIVE_PREFIXES.iter().find_map(|prefix| image.strip_prefix(prefix)).or(is_file.then_some(image)).map(Path::new)
}

/// An image as the cluster identifies it among those of the user.
struct ImageKey<'a> {
    cx: &'a Context,
    name: &'a str,
    digest: &'a str,
}

impl<'a> ImageKey<'a> {
    /// Returns the image's name if the cluster already has it.
    async fn find(&self) -> Result<Option<String>, Failure> {
        let found = self.cx.client.get(IMAGES_PATH).query("name", self.name).query("key", self.digest).read().await;
        match found.map_err(Failure::from) {
            Err(failure) if failure.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    fn upload(&self) -> DaemonRequest<'a> {
        self.cx.printer.say(format!("sending {} to the cluster", self.name));
        self.cx.client.post(IMAGES_PATH).query("name", self.name).query("key", self.digest)
    }
}

async fn send_file(cx: &Context, path: &Path) -> Result<String, Failure> {
    if !fs_err::metadata(path)?.is_file() {
        return Err(Failure::usage("it is not a file").hint("pack a sandbox with: apptainer build IMAGE.sif DIRECTORY"));
    }
    let digest = file_digest(cx, path)?;
    let key = ImageKey { cx, name: &path.file_name().unwrap_or_default().to_string_lossy(), digest: &digest };
    if let Some(name) = key.find().await? {
        return Ok(name);
    }
    let Some(root) = unpack_sif(cx, path)? else {
        let archive = file_body(fs_err::tokio::File::open(path).await?);
        return Ok(key.upload().stream(archive, TAR_TYPE).read().await?);
    };
    let request = sif_settings(&root).iter().fold(key.upload(), |request, change| request.query("changes", change));
    // The files belong to the user, as they do under Apptainer.
    let (tree, packing) = pack(PackSource { source: root, name: Some(".".into()), follow: false, archive_ids: true });
    let upload = request.flag("rootfs", true).stream(reader_body(tree), TAR_TYPE).read::<String>();
    // If packing fails, the upload is dropped before its end, so that an incomplete tree is not stored.
    let packed = async { packing.await.map_err(std::io::Error::other)? };
    let (name, _) = tokio::try_join!(async { Ok::<_, Failure>(upload.await?) }, async { Ok(packed.await?) })?;
    Ok(name)
}

fn file_digest(cx: &Context, path: &Path) -> Result<String, Failure> {
    if let Edition::Full(machine) = cx.edition {
        return machine.image_file_digest(path);
    }

    let mut hasher = DigestHasher::new(Algorithm::Sha256);
    hasher.update_reader(fs_err::File::open(path)?)?;
    Ok(hasher.finish().hex().to_owned())
}

/// Returns the root of an unpacked `.sif` or squashfs file, and `None` for other files.
fn unpack_sif(cx: &Context, path: &Path) -> Result<Option<PathBuf>, Failure> {
    let mut start = Vec::new();
    fs_err::File::open(path)?.take((SIF_MAGIC_OFFSET + SIF_MAGIC.len()) as u64).read_to_end(&mut start)?;

    let is_sif = start.get(SIF_MAGIC_OFFSET..) == Some(SIF_MAGIC) || start.starts_with(SQUASHFS_MAGIC);
    match cx.edition {
        Edition::Client if !is_sif => Ok(None),
        edition => edition.machine("reading a .sif or squashfs file")?.unpack_sif(path),
    }
}

/// Returns the Dockerfile instructions that make an unpacked `.sif` file behave as it does under Apptainer.
fn sif_settings(root: &Path) -> Vec<String> {
    // A link may be absolute, and then only resolves in the container.
    let has = |path: &str| fs_err::symlink_metadata(root.join(path.trim_start_matches('/'))).is_ok();
    let shell = ["/bin/bash", "/bin/sh"].into_iter().find(|shell| has(shell)).filter(|_| has("/.singularity.d/env"));
    let Some(shell) = shell else { return Vec::new() };
    let entrypoint = serde_json::json!([shell, "-c", SIF_ENTRYPOINT, "sh"]);
    vec![format!("ENTRYPOINT {entrypoint}"), r#"CMD ["/.singularity.d/runscript"]"#.to_owned()]
}

/// Sends an image that the user has built or loaded with their own daemon. The nodes pull other images themselves.
async fn send_from_own_daemon(cx: &Context, image: &str) -> Result<Option<String>, Failure> {
    let Some(own) = own_daemon(cx) else { return Ok(None) };
    let found = own.get(format!("/images/{}/json", path_segment(image))).read::<ImageInspectResponse>().await;
    let found = match found.map_err(Failure::from) {
        Ok(found) if found.repo_digests.is_empty() => found,
        Ok(_) => return Ok(None),
        Err(failure) => {
            if !failure.is_not_found() {
                cx.printer.warn(format!("cannot look for {image} among your own images: {}", failure.message));
            }
            return Ok(None);
        }
    };
    let key = ImageKey { cx, name: image, digest: found.id.trim_start_matches("sha256:") };
    if let Some(name) = key.find().await? {
        return Ok(Some(name));
    }
    let archive = own.get("/images/get").query("names", image).send().await?.into_body();
    Ok(Some(key.upload().stream(incoming_body(archive), TAR_TYPE).read().await?))
}

/// Returns a client of the user's rootless daemon, if they have ever had one and it is not the queue's.
fn own_daemon(cx: &Context) -> Option<Client> {
    let Edition::Full(machine) = cx.edition else { return None };
    if super::job_token().is_some() {
        return None;
    }
    machine.rootless_daemon().filter(|own| own.host() != cx.client.host())
}
