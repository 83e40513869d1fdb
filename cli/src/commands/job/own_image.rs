//! Sends a user's own image to the cluster: a `.sif` file, an archive, or an image of their rootless daemon.
//!
//! The image gets a name that only this user's jobs can use. It is sent once, and found again by its digest.

use std::path::Path;

use hoist_apptainer::for_jobs;
use hoist_cli_engine::container::archive::{PackSource, pack};
use hoist_docker::dto::image::ImageInspectResponse;
use hoist_toolbox::instance::DEFAULT_DATA_ROOT;

use crate::{
    Context,
    client::{
        Autostart, Client, DaemonHost, DaemonRequest, UNIT_RUN_ROOT, file_body, incoming_body, path_segment,
        reader_body,
    },
    failure::Failure,
};

const IMAGES_PATH: &str = "/hoist/v1/queue/images";
const TAR_TYPE: &str = "application/x-tar";
const ARCHIVE_PREFIXES: [&str; 2] = ["docker-archive:", "oci-archive:"];
const IMAGE_FILE_ENDINGS: [&str; 7] = [".sif", ".simg", ".sqsh", ".tar", ".tar.gz", ".tar.zst", ".tgz"];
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
    let digest = for_jobs::digest(path).map_err(|error| Failure::from_error(&error))?;
    let key = ImageKey { cx, name: &path.file_name().unwrap_or_default().to_string_lossy(), digest: &digest };
    if let Some(name) = key.find().await? {
        return Ok(name);
    }
    let Some(root) = for_jobs::unpack(path).map_err(|error| Failure::from_error(&error))? else {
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
    if rustix::process::geteuid().is_root() || super::job_token().is_some() {
        return None;
    }
    let own = Autostart::new(Path::new(DEFAULT_DATA_ROOT), Path::new(UNIT_RUN_ROOT), false);
    let host = DaemonHost::from_run_root(&own.run_root);
    let exists = own.run_root != Path::new(UNIT_RUN_ROOT) && own.data_root.join("images").is_dir();
    (exists && host != *cx.client.host()).then(|| Client::new(host, Some(own)))
}
