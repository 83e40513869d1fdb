//! Compose files in registries, in the format of Docker Compose: an artifact with a blob for each file.

use std::path::{Component, Path, PathBuf};

use hoist_cli_base::{Context, failure::Failure};
use hoist_cli_engine::manifest::{self, credentials, name};
use hoist_oci::{AnyManifest, Descriptor};
use hoist_registry::{Reference, RegistryOptions, RemoteRegistryClient};
use hoist_toolbox::hex;
use hoist_toolbox::json;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::args::ProjectArgs;

/// Marks the name of a published project among the compose files.
pub const OCI_SCHEME: &str = "oci://";

/// The type of the artifact.
pub const PROJECT_ARTIFACT_TYPE: &str = "application/vnd.docker.compose.project";
/// The media type of the empty config that identifies the artifact in OCI 1.0, which has no artifact type.
pub const PROJECT_CONFIG_TYPE_OCI_1_0: &str = "application/vnd.docker.compose.config.empty.v1+json";
/// The media types of the artifact's blobs, each with the annotation that holds the file name.
pub const COMPOSE_FILE: (&str, &str) = ("application/vnd.docker.compose.file+yaml", "com.docker.compose.file");
pub const ENV_FILE: (&str, &str) = ("application/vnd.docker.compose.envfile", "com.docker.compose.envfile");
/// The annotation that marks compose files referenced by `extends`.
const EXTENDS_ANNOTATION: &str = "com.docker.compose.extends";

/// The part of a manifest that distinguishes artifacts from images.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestTypeFields {
    #[serde(default)]
    artifact_type: String,
}

/// Converts an error of a registry. Compose has its own flag for insecure registries, which the hint names.
pub(super) fn failed(error: &hoist_registry::Error) -> Failure {
    match error {
        hoist_registry::Error::Unreachable { .. } => Failure::from_error(error)
            .hint("use --insecure-registry if the registry has only plain HTTP or an untrusted certificate"),
        _ => manifest::failed(error),
    }
}

/// Downloads a published project to the cache and returns the path of its compose file.
pub fn fetch(context: &Context, args: &ProjectArgs, text: &str) -> Result<PathBuf, Failure> {
    if text.is_empty() {
        return Err(Failure::usage(format!("{OCI_SCHEME} needs a name, such as {OCI_SCHEME}registry.example/shop:1")));
    }
    let reference = name(text)?;
    let auth = credentials(context, &reference)?;
    let options =
        RegistryOptions { insecure_registries: args.insecure_registries.clone(), ..RegistryOptions::default() };
    let kept = cache()?;
    let work = async {
        let remote = RemoteRegistryClient::new(options);
        let found = remote.manifest(&reference, auth.clone()).await.map_err(|error| failed(&error))?;
        let kind: ManifestTypeFields = json::from_slice(&found.bytes)?;
        let AnyManifest::Image(manifest) = &found.content else { return Err(no_project(&reference)) };
        if kind.artifact_type != PROJECT_ARTIFACT_TYPE && manifest.config.media_type != PROJECT_CONFIG_TYPE_OCI_1_0 {
            return Err(no_project(&reference));
        }
        let place = kept.join(hex(&Sha256::digest(&found.bytes)));
        let compose = place.join("compose.yaml");
        if compose.exists() {
            return Ok(compose);
        }
        fs_err::create_dir_all(&kept)?;
        let new = tempfile::Builder::new().prefix(".new-").tempdir_in(&kept)?;
        let mut main: Vec<u8> = Vec::new();
        for layer in &manifest.layers {
            let bytes = remote.blob(&reference, auth.clone(), layer).await.map_err(|error| failed(&error))?;
            if layer.media_type == ENV_FILE.0 {
                fs_err::write(new.path().join(file_name(layer, ENV_FILE.1)?), bytes)?;
            } else if layer.media_type == COMPOSE_FILE.0 && layer.annotations.contains_key(EXTENDS_ANNOTATION) {
                fs_err::write(new.path().join(file_name(layer, COMPOSE_FILE.1)?), bytes)?;
            } else if layer.media_type == COMPOSE_FILE.0 {
                if !main.is_empty() {
                    main.extend_from_slice(b"\n---\n");
                }
                main.extend(bytes);
            }
        }
        fs_err::write(new.path().join("compose.yaml"), main)?;
        match fs_err::rename(new.path(), &place) {
            Ok(()) => drop(new.keep()),
            // Another command fetched the same project concurrently.
            Err(_) if compose.exists() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(compose)
    };
    download(text, work)
}

/// Waits for a download. The functions that load projects are synchronous, so it needs its own runtime.
pub(super) fn download(
    text: &str,
    work: impl Future<Output = Result<PathBuf, Failure>> + Send,
) -> Result<PathBuf, Failure> {
    std::thread::scope(|scope| {
        let fetching =
            scope.spawn(|| tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work));
        fetching.join().unwrap_or_else(|_| Err(Failure::new(format!("failed to download {text}"))))
    })
}

fn no_project(reference: &Reference) -> Failure {
    Failure::new(format!("{reference} is not a compose project"))
        .hint("publish a project with \"hoist compose publish\"")
}

/// Returns the name of a blob's file, which must not lead to another directory.
fn file_name<'l>(layer: &'l Descriptor, annotation: &str) -> Result<&'l str, Failure> {
    let name = layer.annotations.get(annotation).map(String::as_str).unwrap_or_default();
    let mut parts = Path::new(name).components();
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(only)), None) if only == name => Ok(name),
        _ => Err(Failure::new(format!("the published project has a file with the invalid name {name:?}"))),
    }
}

/// Returns the directory for fetched projects. Containers may have mounts from it.
pub(super) fn cache() -> Result<PathBuf, Failure> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let caches = variable("XDG_CACHE_HOME").or_else(|| variable("HOME").map(|home| home.join(".cache")));
    let caches = caches.ok_or_else(|| Failure::new("cannot cache the remote project: HOME is not set"))?;
    Ok(caches.join("hoist/compose"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blob_file_names_cannot_escape_the_directory() {
        let name = |text: &str| {
            let mut layer = Descriptor::new(ENV_FILE.0, hoist_oci::Digest::of(b""), 0);
            layer.annotations.insert(ENV_FILE.1.to_owned(), text.to_owned());
            file_name(&layer, ENV_FILE.1).is_ok()
        };
        assert!(name("a.env"));
        for outside in ["", ".", "..", "../a", "a/b", "/a", "a/", "./a"] {
            assert!(!name(outside), "{outside}");
        }
    }
}
