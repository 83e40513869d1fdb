//! `hoist compose publish`: uploads a project's files to a registry, for use with `-f oci://NAME`.

use std::path::Path;

use hoist_args::compose::{OciVersion, PublishArgs};
use hoist_cli_base::{CommandResult, Context, Exit, failure::Failure};
use hoist_cli_engine::{manifest::name, prompt};
use hoist_compose::{LoadOptions, load_model_with, model::Project};
use hoist_oci::{Descriptor, Digest, media_type};
use hoist_registry::{Error, Reference};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{
    args::{ConfigFormat, ProjectArgs, PushArgs},
    config,
    git::GitFiles,
    project, pull,
    remote::{self, failed},
};
use crate::build::imagetools::{self, RegistryAccess};

/// The media type of an empty document.
const EMPTY_MEDIA_TYPE: &str = "application/vnd.oci.empty.v1+json";
/// Parts of the names of variables whose values are probably secret.
const SECRET_NAME_PATTERNS: [&str; 7] =
    ["PASSWORD", "PASSWD", "SECRET", "TOKEN", "CREDENTIAL", "API_KEY", "PRIVATE_KEY"];

/// A file of the artifact.
struct ArtifactFile {
    /// Its media type, and the annotation with its name.
    kind: (&'static str, &'static str),
    name: String,
    bytes: Vec<u8>,
}

/// `hoist compose publish`
#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: &ProjectArgs, flags: &PublishArgs) -> CommandResult {
    let target = name(&flags.name)?;
    let project = project::load_project(context, args)?;
    check_images(&project)?;
    let options = project::options(context, args)?;
    // Variables and relative paths stay as they are written, because they depend on who uses the project.
    let written = LoadOptions { interpolate: false, resolve_paths: false, ..options.clone() };
    let load = |options: &LoadOptions| {
        load_model_with(options, &GitFiles).map(|loaded| loaded.model).map_err(|error| Failure::new(error.to_string()))
    };
    let (mut model, here) = (load(&written)?, load(&options)?);
    let revealed = revealed(&model, flags.with_env);
    let env_files = take_env_files(&mut model, &here)?;
    if !env_files.is_empty() && !flags.with_env {
        return Err(Failure::usage("cannot publish the env_file entries of the project without --with-env")
            .hint("--with-env includes their variables in the published project"));
    }
    if args.dry_run {
        context.printer.line(format!("publish {} to {target}", project.name))?;
        return Ok(Exit::OK);
    }
    if !revealed.is_empty() && !flags.yes {
        let question = format!("Anyone who can pull {target} will see:\n{}", revealed.join("\n"));
        let unasked = || {
            Failure::new(format!("publishing needs confirmation, because the files contain {}", revealed.join(", ")))
                .hint("confirm with --yes")
        };
        if !prompt::confirm_or(context, &question, unasked)? {
            return Ok(Exit::FAILED);
        }
    }
    let built = PushArgs { services: Vec::new(), ignore_push_failures: true, include_deps: false, quiet: false };
    pull::push(context, args, &built).await?;
    let yaml = hoist_compose::model::to_yaml(&model);
    let mut files =
        vec![ArtifactFile { kind: remote::COMPOSE_FILE, name: "compose.yaml".into(), bytes: yaml.into_bytes() }];
    if flags.resolve_image_digests {
        let pins = config::lock(context, &project, ConfigFormat::Yaml).await?;
        files.push(ArtifactFile {
            kind: remote::COMPOSE_FILE,
            name: "image-digests.yaml".into(),
            bytes: pins.into_bytes(),
        });
    }
    files.extend(env_files);
    let images = match flags.app {
        true => project.services.values().map(|service| name(&project.image_of(service))).collect::<Result<_, _>>()?,
        false => Vec::new(),
    };
    let registries =
        RegistryAccess::for_images(context, std::iter::once(&target).chain(&images), flags.insecure_registry)?;
    let manifest = send(&registries, &target, &files, flags.oci_version).await?;
    if flags.app {
        send_images(&registries, &target, &images, &manifest).await?;
    }
    context.printer.line(format!("{target}@{}", manifest.digest))?;
    Ok(Exit::OK)
}

/// Returns an error if a service has no image name, because other users could not pull its image.
fn check_images(project: &Project) -> Result<(), Failure> {
    let nameless = project.services.iter().filter(|(_, service)| service.image.is_none());
    let nameless: Vec<&str> = nameless.map(|(name, _)| name.as_str()).collect();
    if nameless.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("cannot publish services that have no image name: {}", nameless.join(", ")))
        .hint("set \"image\" in addition to \"build\"; the images are pushed under that name"))
}

fn services(model: &Value) -> impl Iterator<Item = (&String, &Value)> {
    model["services"].as_object().into_iter().flatten()
}

/// Lists what the files reveal about this machine or its secrets.
fn revealed(model: &Value, with_env: bool) -> Vec<String> {
    // `$$` stands for a dollar sign, and other dollar signs for variables, whose values are not published.
    let literal = |value: &Value| match value {
        Value::Null => false,
        Value::String(text) => !text.replace("$$", "").contains('$'),
        _ => true,
    };
    let mut found = Vec::new();
    for (service, value) in services(model) {
        for mount in value["volumes"].as_array().into_iter().flatten().filter(|mount| mount["type"] == "bind") {
            found.push(format!("the path {} of service {service}", mount["source"].as_str().unwrap_or_default()));
        }
        for (variable, value) in value["environment"].as_object().into_iter().flatten().filter(|_| !with_env) {
            let upper = variable.to_uppercase();
            if literal(value)
                && !upper.ends_with("_FILE")
                && SECRET_NAME_PATTERNS.iter().any(|part| upper.contains(part))
            {
                found.push(format!("the value of {variable} of service {service}"));
            }
        }
    }
    for section in ["configs", "secrets"] {
        let entries = model[section].as_object().into_iter().flatten();
        found.extend(
            entries
                .filter(|(_, entry)| literal(&entry["content"]))
                .map(|(name, _)| format!("the content of {} {name}", section.trim_end_matches('s'))),
        );
    }
    found
}

/// Renames environment files to machine-independent names, and returns the files. `here` is the same model with this
/// machine's paths. Also removes the settings that need the project's directory: build contexts and watched files.
fn take_env_files(model: &mut Value, here: &Value) -> Result<Vec<ArtifactFile>, Failure> {
    let mut files: Vec<ArtifactFile> = Vec::new();
    for (service, value) in model["services"].as_object_mut().into_iter().flatten() {
        let Some(value) = value.as_object_mut() else { continue };
        value.shift_remove("build");
        value.shift_remove("develop");
        let entries = value.get_mut("env_file").and_then(Value::as_array_mut).into_iter().flatten();
        for (index, entry) in entries.enumerate() {
            let there = &here["services"][service]["env_file"][index];
            let Some(path) = there["path"].as_str().or_else(|| there.as_str()) else { continue };
            let name = format!("{}.env", hoist_toolbox::hex(&Sha256::digest(path)));
            match entry.get_mut("path") {
                Some(path) => *path = Value::from(name.as_str()),
                None => *entry = Value::from(name.as_str()),
            }
            // Files that are not required may be missing.
            if !files.iter().any(|file| file.name == name) && Path::new(path).exists() {
                files.push(ArtifactFile { kind: remote::ENV_FILE, name, bytes: fs_err::read(path)? });
            }
        }
    }
    Ok(files)
}

/// Sends the files and their manifest; returns the manifest's descriptor.
async fn send(
    registries: &RegistryAccess,
    target: &Reference,
    files: &[ArtifactFile],
    version: Option<OciVersion>,
) -> Result<Descriptor, Failure> {
    let auth = || registries.auth(target);
    let mut layers = Vec::new();
    for file in files {
        let digest = registries.remote.put_blob(target, auth(), &file.bytes).await.map_err(|error| failed(&error))?;
        let mut layer = Descriptor::new(file.kind.0, digest, file.bytes.len() as u64);
        layer.annotations.insert(file.kind.1.to_owned(), file.name.clone());
        layer.annotations.insert("com.docker.compose.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        layers.push(layer);
    }
    let config = registries.remote.put_blob(target, auth(), b"{}").await.map_err(|error| failed(&error))?;
    let put = async |version: OciVersion| {
        let kind = if version == OciVersion::V1_1 { EMPTY_MEDIA_TYPE } else { remote::PROJECT_CONFIG_TYPE_OCI_1_0 };
        let mut manifest = json!({
            "schemaVersion": 2,
            "mediaType": media_type::OCI_MANIFEST,
            "config": Descriptor::new(kind, config.clone(), 2),
            "layers": layers,
        });
        if version == OciVersion::V1_1 {
            manifest["artifactType"] = json!(remote::PROJECT_ARTIFACT_TYPE);
        }
        let bytes = manifest.to_string().into_bytes();
        let digest = registries.remote.put(target, auth(), media_type::OCI_MANIFEST, &bytes).await?;
        Ok::<_, Error>(Descriptor::new(media_type::OCI_MANIFEST, digest, bytes.len() as u64))
    };
    let sent = match put(version.unwrap_or(OciVersion::V1_1)).await {
        // Older registries do not support artifacts.
        Err(Error::Registry { status: 400..500, .. }) if version.is_none() => put(OciVersion::V1_0).await,
        sent => sent,
    };
    sent.map_err(|error| failed(&error))
}

/// Copies the images to the project's repository, with an index that refers to the project.
async fn send_images(
    registries: &RegistryAccess,
    target: &Reference,
    images: &[Reference],
    project: &Descriptor,
) -> Result<(), Failure> {
    let mut parts: Vec<(Descriptor, Reference)> = Vec::new();
    for image in images {
        for part in imagetools::parts(&registries.manifest(image).await?) {
            if !parts.iter().any(|(known, _)| known.digest == part.digest) {
                parts.push((part, image.repository()));
            }
        }
    }
    let index = json!({
        "schemaVersion": 2,
        "mediaType": media_type::OCI_INDEX,
        "artifactType": remote::PROJECT_ARTIFACT_TYPE,
        "manifests": parts.iter().map(|(part, _)| part).collect::<Vec<_>>(),
        "subject": project,
    });
    let bytes = index.to_string().into_bytes();
    let place = target.repository().with_digest(Digest::of(&bytes));
    let plan = imagetools::ManifestPushPlan { media_type: media_type::OCI_INDEX.to_owned(), bytes, parts };
    imagetools::send(registries, &plan, &place).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sensitive_data_in_compose_files_is_reported() {
        let model = json!({
            "services": {"web": {
                "volumes": [{"type": "bind", "source": "./data"}, {"type": "volume", "source": "v"}],
                "environment": {"DB_PASSWORD": "x$$y", "TOKEN": "${TOKEN}", "PASSWORD_FILE": "/run/p", "A": "b"},
            }},
            "configs": {"open": {"content": "text"}, "from": {"content": "$TEXT"}},
        });
        let all =
            ["the path ./data of service web", "the value of DB_PASSWORD of service web", "the content of config open"];
        assert_eq!(revealed(&model, false), all);
        assert_eq!(revealed(&model, true), [all[0], all[2]]);
    }

    #[test]
    fn env_files_are_renamed_when_published() {
        let dir = tempfile::tempdir().unwrap();
        let there = dir.path().join("a.env");
        std::fs::write(&there, "A=1").unwrap();
        let with = |first: Value, second: Value| json!({"services": {"web": {"build": {}, "env_file": [{"path": first}, {"path": second}]}}});
        let mut model = with("${DIR}/a.env".into(), "none.env".into());
        let here = with(there.to_str().unwrap().into(), dir.path().join("none.env").to_str().unwrap().into());
        let files = take_env_files(&mut model, &here).unwrap();
        assert_eq!((files.len(), files[0].bytes.as_slice()), (1, b"A=1".as_slice()));
        let web = &model["services"]["web"];
        assert_eq!(web["env_file"][0]["path"], files[0].name);
        assert!(web["env_file"][1]["path"].as_str().unwrap().len() == 68 && web.get("build").is_none());
    }
}
