//! `hoist compose run`: a one-off command in a new container of a service.

use std::path::Path;

use clap::Parser;
use hoist_args::{Cli, Command};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    credentials,
    failure::Failure,
    progress::Mode,
    spec::{self, CallerEnvironment},
    stream::{DetachKeys, terminal},
};
use hoist_cli_engine::container::{
    create::CidFile,
    run::{RunSession, run_body},
};
use hoist_compose::model::{self, DependencySelection, Project};
use hoist_convert::{OneOffContainer, one_off_with};
use hoist_docker::{
    ApiVersion,
    dto::session::{RunAttachStreams, RunRequest},
    translate,
};
use hoist_proto::{
    id::ContainerId,
    spec::{ContainerSpec, MountKind, NetworkSpec, PullPolicy, SentFiles, UpOptions, project_image_name},
};
use serde_json::json;

use super::{
    api_socket,
    args::{ContainerCreationArgs, ProjectArgs, RunArgs},
    bind_sources, build,
    containers::{self, ContainerSelection},
    host_files, lifecycle, project, providers, up,
};

#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: &ProjectArgs, flags: &RunArgs) -> CommandResult {
    let project = project::load_for(context, args, std::slice::from_ref(&flags.service))?;
    if providers::any(&project, std::slice::from_ref(&flags.service)) {
        return Err(Failure::usage(format!("service {:?} has a provider instead of a container", flags.service)));
    }
    crate::migrate::check_before_up(context, &project, args.dry_run).await?;
    let dependents = if flags.no_deps { DependencySelection::Alone } else { DependencySelection::WithDependencies };
    let mut project = providers::up(context, args, &project, std::slice::from_ref(&flags.service), dependents).await?;
    api_socket::apply(context, &mut project)?;
    let make = ContainerCreationArgs {
        build: flags.build,
        pull: flags.pull,
        quiet_build: flags.quiet_build || flags.quiet,
        quiet_pull: flags.quiet_pull || flags.quiet,
        ..ContainerCreationArgs::default()
    };
    let built = build::build_required_images(
        context,
        args,
        &project,
        std::slice::from_ref(&flags.service),
        flags.no_deps,
        &make,
    )
    .await?;
    let mut over = given(context, flags, &project)?;
    use_project_volumes(context, &mut project, &flags.service, &mut over).await?;
    let service = &project.services[&flags.service];
    let slug: String = ContainerId::random().as_str().chars().take(12).collect();
    let inputs = host_files::one_off_inputs(context, &project).await?;
    let made = one_off_with(&project, &flags.service, &slug, inputs, read)
        .map_err(|problems| Failure::new(problems.join("\n")))?;
    let mut container = overlay(flags, over, &made)?;
    if container.pull == PullPolicy::Always && (service.image.is_none() || built.contains(&container.image)) {
        container.pull = PullPolicy::Missing;
    }
    if !built.contains(&container.image) {
        container.image = image_in_use(context, &project, container.image).await;
    }
    if args.dry_run {
        context.printer.line(format!("create container {} of service {}", container.name, flags.service))?;
        return Ok(Exit::OK);
    }
    if let Ok(chosen) = project.clone().with_services(std::slice::from_ref(&flags.service), DependencySelection::Alone)
    {
        let mut shipment = bind_sources::check_daemon(context, &chosen).await?;
        shipment.send(context, &chosen).await?;
        for mount in container.mounts.iter_mut().filter(|mount| mount.kind == MountKind::Bind && mount.read_only) {
            if let Some(image) = mount.source.as_ref().and_then(|path| shipment.image_for(&flags.service, path)) {
                *mount = SentFiles::mount(image, &mount.target);
            }
        }
    }
    // Naming an optional dependency would enable its profile.
    let needed = service.depends_on.iter().filter(|(name, how)| how.required || project.services.contains_key(*name));
    bring_up_dependencies(context, args, flags, &project, needed.map(|(name, _)| name.clone()).collect(), built)
        .await?;
    for network in &made.networks {
        ensure_network(context, network).await?;
    }
    ensure_volumes(context, &made).await?;
    let auth = credentials::header_for(context, &container.image)?;
    let (tty, stdin, image) = (container.tty, container.open_stdin, container.image.clone());
    let body = RunRequest {
        pull: container.pull,
        auth,
        spec: Some(container),
        attach: RunAttachStreams { stdin: stdin && !flags.detach, stdout: !flags.detach, stderr: !flags.detach },
        detach: flags.detach,
        console_size: terminal::size().filter(|_| tty),
        ..RunRequest::default()
    };
    let running = RunSession {
        tty,
        stdin: stdin && !flags.detach,
        signals: !flags.detach,
        detach: flags.detach,
        detach_keys: DetachKeys::parse(None)?,
        cid_file: CidFile::claim(None)?,
        progress: if flags.quiet || flags.quiet_pull { Mode::Quiet } else { args.progress.unwrap_or_default() },
    };
    run_body(context, &body, &image, running).await
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    fs_err::read(path).map_err(|error| error.to_string())
}

/// Makes `--volume NAME:PATH` refer to the project's volume, if the file declares one of that name.
async fn use_project_volumes(
    context: &Context,
    project: &mut Project,
    service: &str,
    over: &mut ContainerSpec,
) -> Result<(), Failure> {
    let Some(service) = project.services.get_mut(service) else { return Ok(()) };
    for mount in over.mounts.iter_mut().filter(|mount| mount.kind == MountKind::Volume) {
        let Some(key) = mount.source.as_deref() else { continue };
        let Some(volume) = project.volumes.get(key) else { continue };
        service.volumes.retain(|own| Path::new(&own.target) != Path::new(&mount.target));

        if volume.name != key && volume_exists(context, key).await? {
            let name = &volume.name;
            // A new, empty volume must not hide the data of an existing one.
            if !volume_exists(context, name).await? {
                context
                    .printer
                    .warn(format!("mounting volume {key}, because the project's volume {name} does not exist"));
                continue;
            }
            context.printer.warn(format!("mounting the project's volume {name}; to reach volume {key}, use hoist run"));
        }

        // As a mount of the service, it is created with the file's settings.
        service.volumes.push(model::Mount {
            kind: model::MountKind::Volume,
            source: mount.source.replace(volume.name.clone()),
            target: mount.target.clone(),
            ..model::Mount::default()
        });
    }
    Ok(())
}

async fn volume_exists(context: &Context, name: &str) -> Result<bool, Failure> {
    match context.client.get(format!("/volumes/{}", path_segment(name))).done().await {
        Ok(()) => Ok(true),
        Err(error) if error.status() == Some(404) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the service's container with the command line's settings applied.
fn overlay(flags: &RunArgs, over: ContainerSpec, made: &OneOffContainer) -> Result<ContainerSpec, Failure> {
    let mut container = made.container.clone();
    if let Some(name) = &flags.name {
        container.name.clone_from(name);
    }
    if !flags.command.is_empty() {
        container.command = Some(flags.command.clone());
    }
    if let Some(entrypoint) = &flags.entrypoint {
        // Unlike `hoist run`, Compose splits it into words, as it does with the key in the file.
        let words = hoist_compose::words::split(entrypoint)
            .map_err(|why| Failure::usage(format!("invalid --entrypoint {entrypoint:?}: {why}")))?;
        container.entrypoint = if words.is_empty() { over.entrypoint } else { Some(words) };
        container.command = Some(flags.command.clone());
    }
    if !flags.service_ports {
        container.ports = over.ports;
    }
    if !flags.use_aliases {
        for network in &mut container.networks {
            network.aliases.clear();
        }
    }
    container.mounts.retain(|mount| over.mounts.iter().all(|new| Path::new(&new.target) != Path::new(&mount.target)));
    container.mounts.extend(over.mounts);
    container.env.extend(over.env);
    container.labels.extend(over.labels);
    container.security.cap_add.retain(|name| !has_capability(&flags.cap_drop, name));
    container.security.cap_drop.retain(|name| !has_capability(&flags.cap_add, name));
    container.security.cap_add.extend(over.security.cap_add);
    container.security.cap_drop.extend(over.security.cap_drop);
    container.user = over.user.or(container.user);
    container.working_dir = over.working_dir.or(container.working_dir);
    container.pull = flags.pull.policy().unwrap_or(container.pull);
    container.auto_remove = flags.rm;
    let terminal =
        std::io::IsTerminal::is_terminal(&std::io::stdin()) && std::io::IsTerminal::is_terminal(&std::io::stdout());
    // In the background, a shell only keeps running with the service's `tty` or `stdin_open`.
    container.tty = !flags.no_tty && (flags.tty || if flags.detach { container.tty } else { terminal });
    container.open_stdin = flags.interactive && (!flags.detach || container.open_stdin);
    container.stdin_once = container.open_stdin && !flags.detach;
    Ok(container)
}

fn has_capability(list: &[String], name: &str) -> bool {
    let plain = |name: &str| name.to_uppercase().trim_start_matches("CAP_").to_owned();
    list.iter().any(|other| plain(other) == plain(name))
}

/// Reads a file in the format of `env_file`, and returns its variables as values for `--env`.
/// Returns `None` for a file that can only have the literal format of `hoist run --env-file`.
fn read_env_file(context: &Context, path: &Path, project: &Project) -> Result<Option<Vec<String>>, Failure> {
    let lookup = |name: &str| project.environment.get(name).cloned();
    let text = hoist_toolbox::text_file::read(path)?;

    let entries = match hoist_compose::dotenv::parse(&text, &lookup) {
        Ok(entries) => entries,
        Err(error) => {
            let problem = format!("--env-from-file {}:{}: {error}", path.display(), error.line);
            // A file that requires a variable, as with `${NAME:?}`, is meant to fail without it.
            if text.split("${").skip(1).filter_map(|rest| rest.split_once('}')).any(|(inside, _)| inside.contains('?'))
            {
                return Err(Failure::usage(format!("invalid {problem}")));
            }
            context.printer.warn(format!("{problem}; taking the file's values literally"));
            return Ok(None);
        }
    };

    let values =
        entries.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value.or_else(|| lookup(&name))?)));
    Ok(Some(values.collect()))
}

/// Parses the flags exactly as `hoist run` does.
fn given(context: &Context, flags: &RunArgs, project: &Project) -> Result<ContainerSpec, Failure> {
    let mut words = vec!["hoist".to_owned(), "run".to_owned()];
    let mut add = |flag: &str, values: &[String]| {
        for value in values {
            words.push(format!("--{flag}={value}"));
        }
    };
    add("publish", &flags.publish);
    add("volume", &flags.volume);
    for path in &flags.env_from_file {
        match read_env_file(context, path, project)? {
            Some(values) => add("env", &values),
            None => add("env-file", &[path.display().to_string()]),
        }
    }
    add("env", &project::complete_env_flags(&flags.env, Some(project)));
    add("label", &flags.label);
    add("cap-add", &flags.cap_add);
    add("cap-drop", &flags.cap_drop);
    for (flag, value) in [("user", &flags.user), ("workdir", &flags.workdir), ("entrypoint", &flags.entrypoint)] {
        add(flag, value.as_slice());
    }
    words.push("image".to_owned());
    let parsed = Cli::try_parse_from(&words).map_err(|error| Failure::usage(error.to_string()))?;
    let Command::Run(run) = parsed.command else {
        return Err(Failure::usage("cannot parse the flags of run"));
    };
    let config = spec::container(&run.create, &CallerEnvironment::from_process())?;
    let query = translate::create::CreateContainerQuery { name: None, platform: None };
    let translated = translate::create::container(query, config, ApiVersion::NEWEST)
        .map_err(|error| Failure::usage(error.to_string()))?;
    Ok(translated.spec)
}

async fn bring_up_dependencies(
    context: &Context,
    args: &ProjectArgs,
    flags: &RunArgs,
    project: &Project,
    services: Vec<String>,
    built: Vec<String>,
) -> Result<(), Failure> {
    if flags.no_deps || services.is_empty() {
        return lifecycle::clear_orphans(context, args, project, flags.remove_orphans).await;
    }
    let mut args = ProjectArgs { hide_pulls: flags.quiet_pull, ..args.clone() };
    if flags.quiet {
        args.progress = Some(Mode::Quiet);
    }
    let options = UpOptions {
        services,
        remove_orphans: flags.remove_orphans,
        pull: flags.pull.policy(),
        to_be_built: built,
        ..UpOptions::default()
    };
    up::apply(context, &args, "run", project, options).await?;
    for (name, dependency) in project.services.get(&flags.service).into_iter().flat_map(|service| &service.depends_on) {
        for container in
            containers::list(context, &project.name, std::slice::from_ref(name), ContainerSelection::Current).await?
        {
            match lifecycle::condition::wait_for(context, &container, dependency.condition).await {
                Err(failure) if !dependency.required => context.printer.warn(failure.message),
                other => other?,
            }
        }
    }
    Ok(())
}

/// Creates the project's volumes, and checks the external ones, which the engine would create empty.
async fn ensure_volumes(context: &Context, made: &OneOffContainer) -> Result<(), Failure> {
    for name in &made.external_volumes {
        if !volume_exists(context, name).await? {
            return Err(Failure::new(format!("external volume {name:?} not found"))
                .hint(format!("create it with: hoist volume create {name}")));
        }
    }
    for volume in &made.volumes {
        let body = json!({
            "Name": volume.name, "Driver": volume.driver, "DriverOpts": volume.driver_options, "Labels": volume.labels,
        });
        context.client.post("/volumes/create").json(&body)?.done().await?;
    }
    Ok(())
}

/// Creates one of the project's networks if no service has done so yet.
/// Returns the name under which the project runs an image that it builds. A user with the role `deploy` has built it
/// under another name than an admin would, and a migration must have the code that is running.
async fn image_in_use(context: &Context, project: &Project, image: String) -> String {
    let mut services = project.services.values().chain(project.disabled_services.values());
    if !services.any(|service| service.build.is_some() && project.image_of(service) == image) {
        return image;
    }

    let own = project_image_name(&project.name, &image);
    let records = project::records(context, &project.name).await.unwrap_or_default();
    let is_running =
        records.iter().flat_map(|records| &records.services).any(|one| one.spec.task.container.image == own);
    if is_running && context.client.get(format!("/images/{own}/json")).done().await.is_ok() { own } else { image }
}

async fn ensure_network(context: &Context, network: &NetworkSpec) -> Result<(), Failure> {
    match context.client.get(format!("/networks/{}", path_segment(&network.name))).done().await {
        Err(error) if error.status() == Some(404) => {}
        other => return other.map_err(Failure::from),
    }
    let pools: Vec<serde_json::Value> = network
        .ipam
        .pools
        .iter()
        .map(|pool| {
            json!({
                "Subnet": pool.subnet, "IPRange": pool.ip_range, "Gateway": pool.gateway,
                "AuxiliaryAddresses": pool.aux_addresses,
            })
        })
        .collect();
    let body = json!({
        "Name": network.name,
        "Driver": if network.driver.is_empty() { "bridge" } else { &network.driver },
        "Options": network.options,
        "Labels": network.labels,
        "Internal": network.internal,
        "Attachable": network.attachable,
        "EnableIPv4": network.enable_ipv4,
        "EnableIPv6": network.enable_ipv6,
        "IPAM": { "Driver": network.ipam.driver, "Options": network.ipam.options, "Config": pools },
    });
    context.client.post("/networks/create").json(&body)?.done().await?;
    Ok(())
}
