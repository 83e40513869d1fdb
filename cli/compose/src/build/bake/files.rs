//! Finds and reads bake files: the given ones, or those with the default names in this directory.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use hoist_cli_base::{Context, failure::Failure};
use hoist_compose::model::{Build, Project, Service};
use hoist_oci::Platform;
use hoist_toolbox::{json, nesting::bracket_depth};
use indexmap::IndexMap;
use serde_json::{Map, Value, json};

use super::{
    read::{BakeDefinitions, RawDefinitions},
    target::BakeTarget,
};
use crate::compose::{args::ProjectArgs, project::load_project};

/// The default file names. All files that exist are read, in this order.
const DEFAULT_BAKE_FILES: [&str; 8] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
    "docker-bake.json",
    "docker-bake.hcl",
    "docker-bake.override.json",
    "docker-bake.override.hcl",
];

/// Reads and evaluates the bake files.
///
/// # Errors
/// Returns an error if a file does not exist or is invalid.
pub fn load(cx: &Context, named: &[PathBuf], variables: &[String]) -> Result<BakeDefinitions, Failure> {
    let usual = || DEFAULT_BAKE_FILES.iter().map(PathBuf::from).filter(|path| path.is_file()).collect::<Vec<_>>();
    let files = if named.is_empty() { usual() } else { named.to_vec() };
    if files.is_empty() {
        return Err(Failure::usage("no bake file found in this directory")
            .hint(format!("use -f FILE, or one of the default names: {}", DEFAULT_BAKE_FILES.join(", "))));
    }
    let (mut texts, mut compose) = (Vec::new(), Vec::new());
    for path in files {
        match kind(&path)? {
            BakeFileFormat::Compose => compose.push(path),
            text => texts.push((path, text)),
        }
    }
    let mut ready = None;
    if !compose.is_empty() {
        let args = ProjectArgs { files: compose, ..ProjectArgs::default() };
        ready = Some(targets(&load_project(cx, &args)?)?);
    }

    let platform = cx.client.platform();
    std::thread::scope(|scope| {
        let work = || evaluate(&texts, ready, variables, &platform);
        let thread = std::thread::Builder::new().stack_size(EVAL_STACK_BYTES).spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Stack size for the evaluation, which recurses as deep as expressions are nested and variables refer to each other.
const EVAL_STACK_BYTES: usize = 512 << 20;

/// Maximum nesting depth of brackets in a file.
const MAX_BRACKET_DEPTH: usize = 1000;

fn evaluate(
    texts: &[(PathBuf, BakeFileFormat)],
    ready: Option<IndexMap<String, BakeTarget>>,
    variables: &[String],
    platform: &Platform,
) -> Result<BakeDefinitions, Failure> {
    let mut written = RawDefinitions::default();
    for (path, kind) in texts {
        match kind {
            BakeFileFormat::Compose => {}
            BakeFileFormat::Hcl(text) | BakeFileFormat::Json(text) if bracket_depth(text) > MAX_BRACKET_DEPTH => {
                let message = format!("{}: brackets are nested more than {MAX_BRACKET_DEPTH} deep", path.display());
                return Err(Failure::new(message));
            }
            BakeFileFormat::Hcl(text) => written.hcl(path, text)?,
            BakeFileFormat::Json(text) => written.json(path, text)?,
        }
    }
    if let Some(ready) = ready {
        written.add_evaluated_targets(ready);
    }
    let mut given = BTreeMap::new();
    for entry in variables {
        let pair = entry.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) =
            pair.ok_or_else(|| Failure::usage(format!("invalid value '{entry}' for '--var': expected NAME=VALUE")))?;
        if !written.has_variable(name) {
            return Err(Failure::usage(format!("--var {name}: the files define no such variable")));
        }
        given.insert(name, value);
    }
    written.evaluate(platform, &|name| {
        given.get(name).map(|value| (*value).to_owned()).or_else(|| std::env::var(name).ok())
    })
}

enum BakeFileFormat {
    Compose,
    Hcl(String),
    Json(String),
}

fn kind(path: &Path) -> Result<BakeFileFormat, Failure> {
    let ending = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    if ["yaml", "yml"].contains(&ending.as_str()) {
        return Ok(BakeFileFormat::Compose);
    }
    let text = hoist_toolbox::text_file::read(path)?;
    // Without a known extension, guess the format from the contents.
    let json = ending == "json" || (ending != "hcl" && text.trim_start().starts_with('{'));
    Ok(if json { BakeFileFormat::Json(text) } else { BakeFileFormat::Hcl(text) })
}

/// Converts the services with a `build` section to targets.
pub(super) fn targets(project: &Project) -> Result<IndexMap<String, BakeTarget>, Failure> {
    let mut found = IndexMap::new();
    for service in project.services.values() {
        if let Some(build) = &service.build {
            let name = service.name.replace('.', "_");
            let target = target(project, service, build).map_err(|failure| Failure {
                message: format!("service {}: {}", service.name, failure.message),
                ..failure
            })?;
            found.insert(name, target);
        }
    }
    Ok(found)
}

fn target(project: &Project, service: &Service, build: &Build) -> Result<BakeTarget, Failure> {
    let mut target = BakeTarget::default();
    let mut set = |name: &str, value: Value| match &value {
        Value::Array(items) if items.is_empty() => Ok(()),
        Value::Object(map) if map.is_empty() => Ok(()),
        _ => target.set(name, value),
    };
    let text = |text: &Option<String>| text.as_deref().map_or(Value::Null, Value::from);
    set("context", text(&build.context))?;
    set("dockerfile", text(&build.dockerfile))?;
    set("dockerfile-inline", text(&build.dockerfile_inline))?;
    set("target", text(&build.target))?;
    set("network", text(&build.network))?;
    let args = build.args.iter().map(|(name, value)| {
        let value = value.clone().or_else(|| project.environment.get(name).cloned());
        (name.clone(), value.map_or(Value::Null, Value::from))
    });
    set("args", args.collect::<Map<_, _>>().into())?;
    let pairs = |pairs: Vec<(&str, &str)>| {
        pairs.into_iter().map(|(name, value)| (name.to_owned(), Value::from(value))).collect::<Map<_, _>>()
    };
    set("labels", pairs(build.labels.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect()).into())?;
    set("extra-hosts", pairs(build.extra_hosts.pairs().collect()).into())?;
    let contexts = build.additional_contexts.iter().map(|(name, place)| {
        let place = match place.strip_prefix("service:") {
            Some(other) => format!("target:{}", other.replace('.', "_")),
            None => place.clone(),
        };
        (name.clone(), Value::from(place))
    });
    set("contexts", contexts.collect::<Map<_, _>>().into())?;
    let mut tags = vec![project.image_of(service)];
    tags.extend(build.tags.iter().cloned());
    set("tags", json!(tags))?;
    let platforms = match (build.platforms.is_empty(), &service.platform) {
        (true, Some(platform)) => vec![platform.clone()],
        _ => build.platforms.clone(),
    };
    set("platforms", json!(platforms))?;
    set("cache-from", json!(build.cache_from))?;
    set("cache-to", json!(build.cache_to))?;
    set("entitlements", json!(build.entitlements))?;
    let ssh: Vec<String> =
        build.ssh.iter().map(|(id, path)| if path.is_empty() { id.clone() } else { format!("{id}={path}") }).collect();
    set("ssh", json!(ssh))?;
    let ulimits: Vec<String> =
        build.ulimits.iter().map(|(name, limit)| format!("{name}={}:{}", limit.soft, limit.hard)).collect();
    set("ulimits", json!(ulimits))?;
    set("shm-size", build.shm_size.map_or(Value::Null, |size| json!(size.0)))?;
    set("no-cache-filter", json!(build.no_cache_filter))?;
    if build.no_cache {
        set("no-cache", Value::Bool(true))?;
    }
    if build.pull {
        set("pull", Value::Bool(true))?;
    }
    let mut secrets = Vec::new();
    for mount in &build.secrets {
        let secret = project.secrets.get(&mount.source);
        let id = mount.target.as_deref().unwrap_or(&mount.source).rsplit('/').next().unwrap_or_default();
        secrets.push(match secret.map(|secret| (&secret.file, &secret.environment)) {
            Some((Some(file), _)) => format!("id={id},src={}", project.working_dir.join(file).display()),
            Some((None, Some(variable))) => format!("id={id},env={variable}"),
            _ => {
                return Err(Failure::new(format!(
                    "the build secret {:?} needs a file or environment key",
                    mount.source
                )));
            }
        });
    }
    set("secret", json!(secrets))?;
    let mut attests = Vec::new();
    for (kind, value) in [("provenance", &build.provenance), ("sbom", &build.sbom)] {
        attests.extend(value.as_ref().map(|value| format!("type={kind},{value}")));
    }
    set("attest", json!(attests))?;
    // Settings for which Compose has no key.
    if let Some(more) = build.extensions.0.get("x-bake") {
        let more = json::to_value(&more)?;
        for (name, value) in more.as_object().into_iter().flatten() {
            let value = match value {
                // A single element can be written without the list.
                Value::String(_)
                    if matches!(
                        super::target::attribute(name)?.1,
                        super::target::AttributeKind::List | super::target::AttributeKind::Growing
                    ) =>
                {
                    json!([value])
                }
                other => other.clone(),
            };
            target.set(name, value)?;
        }
    }
    Ok(target)
}
