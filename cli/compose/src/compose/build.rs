//! `hoist compose build`, and the builds at the start of `up`.

use std::collections::BTreeMap;

use base64::Engine as _;
use futures_util::future::join_all;
use hoist_args::build::BuildProgressMode;
use hoist_cli_base::{CommandResult, Context, Exit, client::path_segment, failure::Failure, progress::Mode};
use hoist_compose::model::{Build, DependencySelection, Project, Service};
use hoist_docker::dto::build::{BuildRequestBody, RequestedOutput};
use hoist_proto::{
    label,
    spec::{Resources, Ulimit},
    unit,
};
use indexmap::IndexSet;

use super::{
    args::{BuildArgs, ContainerCreationArgs, ProjectArgs, PullChoice},
    project, pull, released_image,
};
use crate::build::builders;
use crate::build::{
    BuildJob, ContextLocation, MultiBuildOptions, OutputDestination, ScheduledBuild, agent, attestations, bake_file_of,
    build_all, cache,
};

/// The command line's additions to the settings in the file.
#[derive(Debug, Clone, Default)]
pub struct BuildOverrides {
    pub args: Vec<String>,
    pub no_cache: bool,
    pub pull: bool,
    pub push: bool,
    pub check: bool,
    pub ssh: Vec<String>,
    /// The memory limit of each step in bytes.
    pub memory: Option<u64>,
    pub provenance: Option<String>,
    pub sbom: Option<String>,
    /// Whether the image is only needed to run the service on the daemon's machine.
    pub one_platform: bool,
}

/// `hoist compose build`.
#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: &ProjectArgs, flags: &BuildArgs) -> CommandResult {
    builders::activate(context, &flags.builder)?;
    let project = project::load_for(context, args, &flags.services)?;
    let dependents =
        if flags.with_dependencies { DependencySelection::WithDependencies } else { DependencySelection::Alone };
    let chosen =
        project.clone().with_services(&flags.services, dependents).map_err(|error| Failure::from_error(&error))?;
    let wanted: Vec<String> = chosen
        .services
        .values()
        .filter(|service| service.build.is_some())
        .map(|service| service.name.clone())
        .collect();
    if wanted.is_empty() {
        context.printer.say("no service to build");
        return Ok(Exit::OK);
    }
    if flags.print {
        context.printer.line(bake_file_of(&project, &wanted)?)?;
        return Ok(Exit::OK);
    }
    let choice = BuildOverrides {
        args: flags.build_args.clone(),
        no_cache: flags.no_cache,
        pull: flags.pull,
        push: flags.push,
        check: flags.check,
        ssh: flags.ssh.clone(),
        memory: flags.memory.as_deref().map(unit::parse_bytes).transpose()?.filter(|bytes| *bytes > 0),
        provenance: flags.provenance.clone(),
        sbom: flags.sbom.clone(),
        one_platform: false,
    };
    // The standard output of `up` and `run` belongs to the containers, so only this command uses it for the log.
    let mut context = context.clone();
    context.printer = context.printer.with_build_log_as_data();
    let found = build(&context, args, &project, &wanted, &choice, flags.quiet).await?;
    Ok(if flags.check && found { Exit::FAILED } else { Exit::OK })
}

/// Builds the images that `up`, `create` and `run` need: the requested ones, and those that are missing. Returns the
/// images that it has built, or that a dry run would build.
pub async fn build_required_images(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    services: &[String],
    no_deps: bool,
    make: &ContainerCreationArgs,
) -> Result<Vec<String>, Failure> {
    if make.no_build {
        return Ok(Vec::new());
    }
    let dependents = if no_deps { DependencySelection::Alone } else { DependencySelection::WithDependencies };
    let chosen = project.clone().with_services(services, dependents).map_err(|error| Failure::from_error(&error))?;
    let wanted = pull_or_select(context, args, &chosen, make).await?;
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let choice = BuildOverrides { one_platform: !has_several_nodes(context).await?, ..BuildOverrides::default() };
    build(context, args, project, &wanted, &choice, make.quiet_build).await?;
    let images = wanted.iter().filter_map(|name| project.services.get(name)).map(|service| project.image_of(service));
    Ok(images.collect())
}

async fn has_several_nodes(context: &Context) -> Result<bool, Failure> {
    Ok(context.client.info().await?.swarm.nodes > 1)
}

/// Pulls the missing images that need not be built, and returns the services that are left to build.
async fn pull_or_select(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    make: &ContainerCreationArgs,
) -> Result<Vec<String>, Failure> {
    let mut wanted = Vec::new();
    let mut missing = Vec::new();
    for service in project.services.values().filter(|service| service.build.is_some()) {
        if make.build || make.pull == PullChoice::Build || service.pull_policy.as_deref() == Some("build") {
            wanted.push(service.name.clone());
        } else if !is_here(context, &project.image_of(service)).await? {
            missing.push(service);
        }
    }

    // All at once, so that a registry that hangs costs one timeout.
    let choices =
        join_all(missing.iter().map(|service| released_image::prefers_pull(context, project, service, make.pull)))
            .await;

    for (service, prefers_pull) in missing.into_iter().zip(choices) {
        let image = project.image_of(service);
        if prefers_pull && !args.dry_run {
            pull::try_pull(context, args, (image.clone(), service.platform.clone()), make.quiet_pull).await?;
        }

        let is_pulled = prefers_pull && (args.dry_run || is_here(context, &image).await?);
        if !is_pulled {
            wanted.push(service.name.clone());
        }
    }
    Ok(wanted)
}

pub(super) async fn is_here(context: &Context, image: &str) -> Result<bool, Failure> {
    match context.client.get(format!("/images/{}/json", path_segment(image))).done().await {
        Ok(()) => Ok(true),
        Err(error) if error.status() == Some(404) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Builds services, each after those whose images it uses. Returns whether the checks found anything.
async fn build(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    wanted: &[String],
    choice: &BuildOverrides,
    quiet: bool,
) -> Result<bool, Failure> {
    let mut parts = Vec::new();
    let mut jobs = BTreeMap::new();
    for name in order(project, wanted)? {
        let Some(service) = project.services.get(&name).or_else(|| project.disabled_services.get(&name)) else {
            continue;
        };
        let Some(build) = &service.build else { continue };
        // Report invalid settings of any service before the first build starts.
        jobs.insert(name.clone(), job(project, service, build, choice)?);
        let needs = build.additional_contexts.values().filter_map(|place| place.strip_prefix("service:"));
        parts.push(ScheduledBuild { needs: needs.map(str::to_owned).collect(), name });
    }
    if args.dry_run {
        for service in parts.iter().filter_map(|part| project.services.get(&part.name)) {
            context.printer.line(format!("build image {} of service {}", project.image_of(service), service.name))?;
        }
        return Ok(false);
    }
    let progress = match (quiet, args.progress.unwrap_or_default()) {
        (true, _) | (_, Mode::Quiet) => BuildProgressMode::Quiet,
        (_, Mode::Auto) => BuildProgressMode::Auto,
        (_, Mode::Tty) => BuildProgressMode::Tty,
        (_, Mode::Plain) => BuildProgressMode::Plain,
        (_, Mode::Json) => BuildProgressMode::Rawjson,
    };
    let how = MultiBuildOptions { progress, check: choice.check, at_once: args.max_parallel() };
    let done = build_all(context, ("Service", &parts), how, |name, _| {
        jobs.remove(name).ok_or_else(|| Failure::new(format!("service {name} is listed twice in the build")))
    });
    Ok(done.await?.found)
}

/// Returns the services to build, each after those whose images it uses (`service:NAME`).
fn order(project: &Project, wanted: &[String]) -> Result<Vec<String>, Failure> {
    let mut done: IndexSet<String> = IndexSet::new();
    for name in wanted {
        // The services on the path to this one, each with the contexts that are still to be visited.
        let mut path: Vec<(String, Vec<String>)> = Vec::new();
        let mut next = Some(name.clone());
        loop {
            if let Some(name) = next.take().filter(|name| !done.contains(name)) {
                if let Some(start) = path.iter().position(|(known, _)| *known == name) {
                    let names = path[start..].iter().map(|(known, _)| known.as_str()).chain([name.as_str()]);
                    let circle = names.collect::<Vec<_>>().join(" -> ");
                    return Err(Failure::new(format!("builds depend on each other in a cycle: {circle}")));
                }
                let service = project.services.get(&name).or_else(|| project.disabled_services.get(&name));
                let Some(build) = service.and_then(|service| service.build.as_ref()) else {
                    let user = path.last().map(|(user, _)| user.as_str()).unwrap_or_default();
                    return Err(Failure::new(format!(
                        "service {user}: the build context service:{name} is not a service with a build section"
                    )));
                };
                let others = build.additional_contexts.values().filter_map(|place| place.strip_prefix("service:"));
                path.push((name, others.rev().map(str::to_owned).collect()));
            }
            match path.last_mut() {
                Some((_, others)) if !others.is_empty() => next = others.pop(),
                Some(_) => done.extend(path.pop().map(|(name, _)| name)),
                None => break,
            }
        }
    }
    Ok(done.into_iter().collect())
}

/// Returns the build that a service's `build` section describes.
fn job(project: &Project, service: &Service, build: &Build, choice: &BuildOverrides) -> Result<BuildJob, Failure> {
    let wrong = |what: String| Failure::new(format!("service {}: build.{what}", service.name));
    if build.privileged {
        return Err(wrong("privileged is not supported; use RUN --security=insecure and entitlements".to_owned()));
    }
    if build.isolation.as_deref().is_some_and(|isolation| isolation != "default") {
        return Err(wrong("isolation is not supported on Linux".to_owned()));
    }
    let context = build.context.clone().unwrap_or_else(|| project.working_dir.to_string_lossy().into_owned());
    let source = ContextLocation::parse(&context);
    let file = build.dockerfile.as_ref().map(|file| match &source {
        ContextLocation::Directory(dir) => dir.join(file).to_string_lossy().into_owned(),
        _ => file.clone(),
    });
    let lookup = |name: &str| project.environment.get(name).cloned();
    let mut args: BTreeMap<String, String> = build
        .args
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.clone().or_else(|| lookup(name))?)))
        .collect();
    for entry in &choice.args {
        match entry.split_once('=') {
            Some((name, value)) => drop(args.insert(name.to_owned(), value.to_owned())),
            None => drop(lookup(entry).map(|value| args.insert(entry.clone(), value))),
        }
    }
    if let Some(epoch) = lookup("SOURCE_DATE_EPOCH").filter(|epoch| !epoch.is_empty()) {
        args.entry("SOURCE_DATE_EPOCH".to_owned()).or_insert(epoch);
    }
    let mut contexts = Vec::new();
    for (name, place) in &build.additional_contexts {
        let place = match place
            .strip_prefix("service:")
            .and_then(|other| project.services.get(other).or_else(|| project.disabled_services.get(other)))
        {
            Some(other) => format!("docker-image://{}", project.image_of(other)),
            None => place.clone(),
        };
        contexts.push((name.clone(), place));
    }
    let mut ssh = BTreeMap::new();
    let written = build.ssh.iter().map(|(id, path)| if path.is_empty() { id.clone() } else { format!("{id}={path}") });
    for entry in written.chain(choice.ssh.iter().cloned()) {
        let (id, path) = agent(&entry)?;
        ssh.insert(id, path);
    }
    let mut labels: BTreeMap<String, String> =
        build.labels.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    labels.insert(label::PROJECT.to_owned(), project.name.clone());
    labels.insert(label::SERVICE.to_owned(), service.name.clone());
    let mut tags = vec![project.image_of(service)];
    tags.extend(build.tags.iter().cloned());
    let platforms = match (&service.platform, build.platforms.as_slice()) {
        (Some(platform), listed) if listed.is_empty() || choice.one_platform => vec![platform.clone()],
        (None, [_, _, ..]) if choice.one_platform => Vec::new(),
        (_, listed) => listed.to_vec(),
    };
    let order = BuildRequestBody {
        target: build.target.clone(),
        args,
        labels,
        platforms,
        no_cache: build.no_cache || choice.no_cache,
        no_cache_filter: build.no_cache_filter.clone(),
        pull: build.pull || choice.pull,
        network: build.network.clone().unwrap_or_default(),
        extra_hosts: build.extra_hosts.pairs().map(|(name, address)| (name.to_owned(), address.to_owned())).collect(),
        shm_size: build.shm_size.and_then(|size| u64::try_from(size.0).ok()),
        ulimits: build
            .ulimits
            .iter()
            .map(|(name, limit)| Ulimit { name: name.clone(), soft: limit.soft, hard: limit.hard })
            .collect(),
        secrets: secrets(project, service, build)?,
        ssh,
        allow: build.entitlements.clone(),
        attestations: attestations(
            choice.provenance.as_deref().or(build.provenance.as_deref()),
            choice.sbom.as_deref().or(build.sbom.as_deref()),
            &[],
        )?,
        resources: Resources { memory: choice.memory, ..Resources::default() },
        tags,
        cache_from: build.cache_from.iter().map(|entry| cache(entry)).collect::<Result<_, _>>()?,
        cache_to: build.cache_to.iter().map(|entry| cache(entry)).collect::<Result<_, _>>()?,
        check: choice.check,
        ..BuildRequestBody::default()
    };
    // The default name, PROJECT-SERVICE, names no registry.
    let push = choice.push && service.image.is_some();
    let destination = OutputDestination::on_daemon(RequestedOutput::stored_image(push));
    Ok(BuildJob {
        source,
        file,
        inline: build.dockerfile_inline.clone(),
        contexts,
        destinations: vec![destination],
        order,
    })
}

fn secrets(project: &Project, service: &Service, build: &Build) -> Result<BTreeMap<String, String>, Failure> {
    let mut found = BTreeMap::new();
    for mount in &build.secrets {
        let wrong =
            |what: &str| Failure::new(format!("service {}: build secret {:?} {what}", service.name, mount.source));
        let secret = project.secrets.get(&mount.source).ok_or_else(|| wrong("is not defined in the project"))?;
        let bytes = match (&secret.file, &secret.content, &secret.environment) {
            (Some(file), ..) => fs_err::read(project.working_dir.join(file))?,
            (None, Some(content), _) => content.clone().into_bytes(),
            (None, None, Some(name)) => match project.environment.get(name) {
                Some(value) => value.clone().into_bytes(),
                None => return Err(wrong(&format!("needs the environment variable {name}, which is not set"))),
            },
            (None, None, None) => return Err(wrong("needs a file or environment key to be used in a build")),
        };
        let id = mount.target.clone().unwrap_or_else(|| mount.source.clone());
        let id = id.rsplit('/').next().unwrap_or_default().to_owned();
        found.insert(id, base64::prelude::BASE64_STANDARD.encode(bytes));
    }
    Ok(found)
}
