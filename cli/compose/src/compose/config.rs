//! `hoist compose config`: validates the files and prints the resolved configuration or a part of it.

use std::collections::BTreeSet;

use hoist_cli_base::{CommandResult, Context, Exit, credentials, failure::Failure};
use hoist_compose::{
    LoadOptions, ServiceErrorPolicy, load_model_with,
    model::{DependencySelection, Project},
};

use super::{
    args::{ConfigArgs, ConfigFormat, ProjectArgs},
    git::GitFiles,
    project,
};

#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: &ProjectArgs, config: &ConfigArgs) -> CommandResult {
    let options = LoadOptions {
        interpolate: !config.no_interpolate,
        normalize: !config.no_normalize,
        resolve_paths: !config.no_path_resolution,
        check_consistency: !config.no_consistency,
        resolve_environment: !config.no_env_resolution,
        services: config.only.clone(),
        faults: ServiceErrorPolicy::Check,
        ..project::options(context, args)?
    };
    let text = if config.variables {
        variables(context, &options, config.format)?
    } else if config.no_interpolate || config.no_normalize {
        unfinished(context, &options, config)?
    } else {
        let project = project::load_with(context, &options)?;
        let project = project
            .with_services(&config.only, DependencySelection::WithDependencies)
            .map_err(|error| Failure::from_error(&error))?;
        let project = if args.all_resources { project } else { project.without_unused_resources() };
        match part(context, config, &project).await? {
            Some(lines) => lines,
            None => canonical(&project, config.format.unwrap_or_default()),
        }
    };
    if config.quiet {
        return Ok(Exit::OK);
    }
    match &config.output {
        Some(path) => fs_err::write(path, text)?,
        None => context.printer.text(text)?,
    }
    Ok(Exit::OK)
}

/// Returns the resolved configuration, with or without interpolated variables.
pub fn text(context: &Context, args: &ProjectArgs, interpolate: bool) -> Result<String, Failure> {
    let options = LoadOptions { interpolate, faults: ServiceErrorPolicy::Check, ..project::options(context, args)? };
    if !interpolate {
        return unfinished(context, &options, &ConfigArgs::default());
    }
    Ok(canonical(&project::load_with(context, &options)?, ConfigFormat::Yaml))
}

fn canonical(project: &Project, format: ConfigFormat) -> String {
    match format {
        ConfigFormat::Yaml => project.to_yaml(),
        ConfigFormat::Json => project.to_json(),
    }
}

/// Returns the merged files before they are converted to a project. They may still contain variables.
fn unfinished(context: &Context, options: &LoadOptions, config: &ConfigArgs) -> Result<String, Failure> {
    let loaded = load_model_with(options, &GitFiles).map_err(|error| Failure::new(error.to_string()))?;
    for warning in &loaded.warnings {
        context.printer.warn(warning.to_string());
    }
    let keys = |section: &str| -> String {
        let names = loaded.model.get(section).and_then(|value| value.as_object());
        names.into_iter().flat_map(|map| map.keys()).map(|name| format!("{name}\n")).collect()
    };
    let services = || loaded.model.get("services").and_then(|value| value.as_object()).into_iter().flatten();
    Ok(match config {
        ConfigArgs { services: true, .. } => keys("services"),
        ConfigArgs { networks: true, .. } => keys("networks"),
        ConfigArgs { volumes: true, .. } => keys("volumes"),
        ConfigArgs { models: true, .. } => keys("models"),
        ConfigArgs { images: true, .. } => {
            services().filter_map(|(_, service)| Some(format!("{}\n", service.get("image")?.as_str()?))).collect()
        }
        ConfigArgs { profiles: true, .. } => {
            let names: BTreeSet<&str> = services()
                .filter_map(|(_, service)| service.get("profiles")?.as_array())
                .flatten()
                .filter_map(|name| name.as_str())
                .collect();
            names.iter().map(|name| format!("{name}\n")).collect()
        }
        ConfigArgs { hash: Some(_), .. } => {
            return Err(Failure::usage("--hash cannot be used with --no-interpolate or --no-normalize"));
        }
        ConfigArgs { format, .. } => formatted(&loaded.model, format.unwrap_or_default()),
    })
}

/// Returns the part of the configuration that flags request, or `None` for the whole configuration.
async fn part(context: &Context, config: &ConfigArgs, project: &Project) -> Result<Option<String>, Failure> {
    let lines = |names: Vec<String>| Some(names.into_iter().map(|name| format!("{name}\n")).collect());
    Ok(if config.services {
        lines(project.services.keys().cloned().collect())
    } else if config.images {
        let images: BTreeSet<String> = project.services.values().map(|service| project.image_of(service)).collect();
        lines(images.into_iter().collect())
    } else if config.networks {
        lines(project.networks.keys().cloned().collect())
    } else if config.volumes {
        lines(project.volumes.keys().cloned().collect())
    } else if config.models {
        lines(project.models.keys().cloned().collect())
    } else if config.profiles {
        let services = project.services.values().chain(project.disabled_services.values());
        let profiles: BTreeSet<&String> = services.flat_map(|service| &service.profiles).collect();
        lines(profiles.into_iter().cloned().collect())
    } else if config.environment {
        let mut variables: Vec<String> =
            project.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
        variables.sort();
        lines(variables)
    } else if let Some(which) = &config.hash {
        Some(hashes(project, which)?)
    } else if config.lock_image_digests {
        Some(lock(context, project, config.format.unwrap_or_default()).await?)
    } else if config.resolve_image_digests {
        Some(canonical(&pinned(context, project.clone()).await?, config.format.unwrap_or_default()))
    } else {
        None
    })
}

fn hashes(project: &Project, which: &str) -> Result<String, Failure> {
    let names: Vec<&str> = match which {
        "*" => project.services.keys().map(String::as_str).collect(),
        names => names.split(',').map(str::trim).filter(|name| !name.is_empty()).collect(),
    };
    let mut out = String::new();
    for name in names {
        let service = project.services.get(name).ok_or_else(|| project::no_such_service(name, Some(project)))?;
        out.push_str(&format!("{name} {}\n", project.docker_hash(service)));
    }
    Ok(out)
}

/// Pins each image to its digest, from the registry or from this node.
async fn pinned(context: &Context, mut project: Project) -> Result<Project, Failure> {
    for service in project.services.values_mut() {
        if let Some(image) = service.image.as_mut().filter(|image| !image.contains('@')) {
            let path = format!("/distribution/{}/json", hoist_cli_base::client::path_segment(image));
            let login = credentials::header_for(context, image)?;
            let answer: serde_json::Value =
                context.client.get(path).header_opt("x-registry-auth", login).read().await?;
            let digest = answer["Descriptor"]["digest"]
                .as_str()
                .ok_or_else(|| Failure::new(format!("the registry did not return a digest for {image}")))?;
            *image = format!("{image}@{digest}");
        }
    }
    Ok(project)
}

/// Returns an override file that pins the images to their digests.
pub(super) async fn lock(context: &Context, project: &Project, format: ConfigFormat) -> Result<String, Failure> {
    let pinned = pinned(context, project.clone()).await?;
    let services: serde_json::Map<String, serde_json::Value> = pinned
        .services
        .iter()
        .filter_map(|(name, service)| Some((name.clone(), serde_json::json!({ "image": service.image.as_ref()? }))))
        .collect();
    Ok(formatted(&serde_json::json!({ "services": services }), format))
}

fn formatted(value: &serde_json::Value, format: ConfigFormat) -> String {
    match format {
        ConfigFormat::Json => format!("{value:#}\n"),
        ConfigFormat::Yaml => hoist_compose::model::to_yaml(value),
    }
}

/// Returns the variables used in the files, by default as a table.
fn variables(context: &Context, options: &LoadOptions, format: Option<ConfigFormat>) -> Result<String, Failure> {
    let loaded = load_model_with(&LoadOptions { interpolate: false, ..options.clone() }, &GitFiles)
        .map_err(|e| Failure::new(e.to_string()))?;
    for warning in &loaded.warnings {
        context.printer.warn(warning.to_string());
    }
    if let Some(format) = format {
        // Compose spells the keys differently in each format.
        let key = |name: &str| if format == ConfigFormat::Yaml { name.to_lowercase() } else { name.to_owned() };
        let map: serde_json::Map<String, serde_json::Value> = loaded
            .variables
            .iter()
            .map(|variable| {
                let value = serde_json::json!({
                    key("Name"): variable.name,
                    key("DefaultValue"): variable.default.clone().unwrap_or_default(),
                    key("PresenceValue"): variable.alternate.clone().unwrap_or_default(),
                    key("Required"): variable.required,
                });
                (variable.name.clone(), value)
            })
            .collect();
        return Ok(formatted(&map.into(), format));
    }
    let titles = ["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"].map(str::to_owned);
    let rows: Vec<Vec<String>> = loaded
        .variables
        .iter()
        .map(|variable| {
            vec![
                variable.name.clone(),
                variable.required.to_string(),
                variable.default.clone().unwrap_or_default(),
                variable.alternate.clone().unwrap_or_default(),
            ]
        })
        .collect();
    Ok(super::rows::columns(&titles, &rows))
}
