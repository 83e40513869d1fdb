//! Determines a command's project: with its files loaded, or only its name.

use std::{collections::BTreeMap, env, path::Path};

use hoist_cli_base::{Context, client::path_segment, failure::Failure, spec::CallerEnvironment};
use hoist_compose::{
    ConfigFile, LoadOptions, ServiceErrorPolicy,
    model::{Project, hoist_keys},
};
use hoist_oci::Platform;
use hoist_proto::{
    label::PRE_START_OF,
    spec::{FileDependencies, ProjectDetail, ServiceSpec},
};
use hoist_toolbox::suggest;

use super::{args::ProjectArgs, as_me, containers, git::GitFiles, remote, up};

/// Completes the `--env` flags that only name a variable with the project's value, which may come from `.env`.
pub fn complete_env_flags(flags: &[String], project: Option<&Project>) -> Vec<String> {
    let complete = |flag: &String| match project.and_then(|project| project.environment.get(flag)) {
        Some(value) => format!("{flag}={value}"),
        None => flag.clone(),
    };
    flags.iter().map(complete).collect()
}

/// Loads the project's files and prints their warnings.
pub fn load_project(context: &Context, args: &ProjectArgs) -> Result<Project, Failure> {
    load_as(context, args, options(context, args)?)
}

/// Loads the project for a command on these services, or on all if the list is empty. Their profiles are enabled, and
/// errors in services that they do not need are ignored.
pub fn load_for(context: &Context, args: &ProjectArgs, services: &[String]) -> Result<Project, Failure> {
    let project = load_as(context, args, LoadOptions { services: services.to_vec(), ..options(context, args)? })?;
    up::check_names(&project, services)?;
    Ok(project)
}

fn load_as(context: &Context, args: &ProjectArgs, options: LoadOptions) -> Result<Project, Failure> {
    let mut project = load_with(context, &options)?;
    project.compatibility = args.compatibility || is_enabled(&project, "COMPOSE_COMPATIBILITY");
    if args.verbose {
        let files: Vec<String> = project.compose_files.iter().map(|path| path.display().to_string()).collect();
        context.printer.say(format!(
            "Project {} of {}; daemon {}",
            project.name,
            files.join(", "),
            context.client.host()
        ));
    }
    project.record_docker_hashes();
    fill_proxies(&mut project, &context.proxies);
    fill_platform(&mut project, &context.client.platform());
    hoist_convert::keep_files_executable(&mut project);
    as_me::apply(context, &mut project, &CallerEnvironment::from_process())?;
    Ok(if args.all_resources { project } else { project.without_unused_resources() })
}

/// Returns whether a variable is true, in the environment or in `.env`.
fn is_enabled(project: &Project, name: &str) -> bool {
    project.environment.get(name).is_some_and(|value| hoist_toolbox::parse_bool(value) == Some(true))
}

/// Applies the proxies from the client's configuration to containers and builds that do not set them.
fn fill_proxies(project: &mut Project, proxies: &[(String, String)]) {
    for service in project.services.values_mut() {
        let build = service.build.as_mut().map(|build| &mut build.args);
        for given in std::iter::once(&mut service.environment).chain(build) {
            for (name, value) in proxies {
                given.entry(name.clone()).or_insert_with(|| Some(value.clone()));
            }
        }
    }
}

/// Applies `DOCKER_DEFAULT_PLATFORM` to the services that set no platform. The daemon's own platform is left unset,
/// because only then do all nodes of a cluster get the very same image.
fn fill_platform(project: &mut Project, of_daemon: &Platform) {
    let is_foreign =
        |text: &&String| text.parse().is_ok_and(|platform: Platform| platform.architecture != of_daemon.architecture);
    if let Some(platform) = project.environment.get("DOCKER_DEFAULT_PLATFORM").filter(is_foreign) {
        for service in project.services.values_mut() {
            service.platform.get_or_insert_with(|| platform.clone());
        }
    }
}

/// Loads a project with these options and prints its warnings.
pub fn load_with(context: &Context, options: &LoadOptions) -> Result<Project, Failure> {
    let loaded =
        hoist_convert::load_with_sources(options, &GitFiles).map_err(|error| Failure::new(error.to_string()))?;
    for warning in &loaded.warnings {
        context.printer.warn(warning.to_string());
    }

    context.client.work_in_project(&loaded.project.name);
    Ok(loaded.project)
}

/// Returns the options from the flags and the process's environment.
pub fn options(context: &Context, args: &ProjectArgs) -> Result<LoadOptions, Failure> {
    let files = args.files.iter().map(|path| config_file(context, args, path)).collect::<Result<_, _>>()?;
    options_with(args, files)
}

/// Returns the context that the project's files name, if they are files on this machine.
pub fn context(args: &ProjectArgs) -> Option<String> {
    let files = args.files.iter().cloned().map(ConfigFile::Path).collect();
    hoist_compose::context_of(&options_with(args, files).ok()?, &GitFiles)
}

pub(super) fn options_with(args: &ProjectArgs, files: Vec<ConfigFile>) -> Result<LoadOptions, Failure> {
    // Variables that are not text cannot be named in a file, so interpolation does not need them.
    let mut env = env::vars_os()
        .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
        .collect::<BTreeMap<_, _>>();
    let directory = args.linked_directory.clone().map_or_else(env::current_dir, Ok)?;
    // Only shells set it; sudo and service managers do not.
    env.entry("PWD".to_owned()).or_insert_with(|| directory.to_string_lossy().into_owned());
    Ok(LoadOptions {
        files,
        project_directory: args.project_directory.clone(),
        project_name: args.project_name.clone(),
        profiles: args.profiles.clone(),
        env_files: args.env_files.clone(),
        project_env_only: args.project_env_only,
        prefers_yaml: args.prefers_yaml,
        env,
        ..LoadOptions::new(directory)
    })
}

fn config_file(context: &Context, args: &ProjectArgs, path: &Path) -> Result<ConfigFile, Failure> {
    if let Some(name) = path.to_str().and_then(|path| path.strip_prefix(remote::OCI_SCHEME)) {
        return remote::fetch(context, args, name).map(ConfigFile::Path);
    }
    if path != Path::new("-") {
        return Ok(ConfigFile::Path(path.to_owned()));
    }
    let text = hoist_toolbox::text_file::read_stdin()?;
    Ok(ConfigFile::Text { name: path.to_owned(), text })
}

/// How to treat containers of services that are not in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrphanPolicy {
    /// Keep orphan containers, with a warning.
    Keep,
    Remove,
    /// Keep orphan containers silently.
    Ignore,
}

impl OrphanPolicy {
    /// Returns the choice of `--remove-orphans`, or of the variables `COMPOSE_REMOVE_ORPHANS` and
    /// `COMPOSE_IGNORE_ORPHANS`, which may be set in `.env`.
    ///
    /// # Errors
    /// Returns an error if both removing and ignoring orphans are requested.
    pub fn of(remove: bool, project: &Project) -> Result<Self, Failure> {
        let set = |name| is_enabled(project, name);
        match (remove || set("COMPOSE_REMOVE_ORPHANS"), set("COMPOSE_IGNORE_ORPHANS")) {
            (true, true) => Err(Failure::usage("COMPOSE_IGNORE_ORPHANS and --remove-orphans cannot be combined")),
            (true, false) => Ok(Self::Remove),
            (false, true) => Ok(Self::Ignore),
            (false, false) => Ok(Self::Keep),
        }
    }
}

/// A project loaded from its files, or identified only by name through its containers.
#[derive(Debug)]
pub struct ResolvedProject {
    pub name: String,
    /// `None` when only the name was given and the project's files are not here.
    pub project: Option<Project>,
    pub ignored_file: Option<IgnoredFile>,
}

/// Why the compose file that was found is not used for a named project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IgnoredFile {
    Invalid,
    OtherProject,
}

impl ResolvedProject {
    pub fn dependencies(&self) -> FileDependencies {
        self.project.as_ref().map(hoist_convert::file_dependencies).unwrap_or_default()
    }

    /// Returns the services whose profiles are not active. A command leaves them alone, unless it names them.
    pub fn inactive(&self) -> Vec<String> {
        self.project.iter().flat_map(|project| project.disabled_services.keys().cloned()).collect()
    }

    /// Returns the project's services that the files do not define, if there are files.
    pub async fn orphans(&self, context: &Context) -> Result<Vec<String>, Failure> {
        let Some(project) = &self.project else { return Ok(Vec::new()) };
        let services = records(context, &self.name).await?.map(|records| records.services).unwrap_or_default();
        let found = containers::reachable(context, &self.name, &[], containers::ContainerSelection::All).await?;

        let recorded = services.iter().filter_map(|service| name_in_file(&service.spec)).map(String::as_str);
        let names = recorded.chain(found.iter().map(containers::owner));
        Ok(names.filter(|name| !defines(project, name)).map(str::to_owned).collect())
    }

    /// Returns the containers of these services, or of all but the inactive ones.
    pub async fn containers(
        &self,
        context: &Context,
        services: &[String],
        which: containers::ContainerSelection,
    ) -> Result<Vec<containers::Container>, Failure> {
        let inactive = self.inactive();
        let all = containers::survey(context, &self.name, services, which).await?;
        all.filter(|container| !services.is_empty() || !inactive.iter().any(|name| name == container.service()))
            .required()
    }

    /// Like [`Self::containers`], but without orphans unless they are named: another file may share the project's name.
    pub async fn own_containers(
        &self,
        context: &Context,
        services: &[String],
        which: containers::ContainerSelection,
    ) -> Result<Vec<containers::Container>, Failure> {
        self.survey_own(context, services, which).await?.required()
    }

    /// Like [`Self::own_containers`], but leaves the unreachable ones to the caller.
    pub async fn survey_own(
        &self,
        context: &Context,
        services: &[String],
        which: containers::ContainerSelection,
    ) -> Result<containers::ContainerSurvey, Failure> {
        let all = containers::survey(context, &self.name, services, which).await?;
        let file = self.project.as_ref().filter(|_| services.is_empty());
        Ok(all
            .filter(|container| file.is_none_or(|project| project.services.contains_key(containers::owner(container)))))
    }

    /// Rejects a service that is not defined in the files and has no containers.
    pub async fn check_services(&self, context: &Context, services: &[String]) -> Result<(), Failure> {
        for service in services {
            let in_file = self.project.as_ref().is_some_and(|project| {
                project.services.contains_key(service) || project.disabled_services.contains_key(service)
            });
            if in_file {
                continue;
            }

            let which = containers::ContainerSelection::WithOneOff;
            let all = containers::survey(context, &self.name, std::slice::from_ref(service), which).await?;
            if all.found.is_empty() && all.unreachable.is_empty() {
                return Err(no_such_service(service, self.project.as_ref()));
            }
        }
        Ok(())
    }
}

/// Returns the project for commands on existing containers. A name without files is enough, and the files may contain
/// services that could not be started.
pub async fn resolve_project(context: &Context, args: &ProjectArgs) -> Result<ResolvedProject, Failure> {
    let options = LoadOptions { faults: ServiceErrorPolicy::PassOver, ..options(context, args)? };
    let variable = |name: &str| options.env.get(name).filter(|value| !value.is_empty()).cloned();
    let names_files = !args.files.is_empty() || variable("COMPOSE_FILE").is_some();
    let name = args.project_name.clone().or_else(|| variable("COMPOSE_PROJECT_NAME")).filter(|_| !names_files);
    let directory = args.project_directory.clone().unwrap_or_else(|| options.current_directory.clone());
    let loaded = load_as(context, args, options);
    let Some(name) = name else {
        return loaded.map(|project| ResolvedProject {
            name: project.name.clone(),
            project: Some(project),
            ignored_file: None,
        });
    };

    context.client.work_in_project(&name);

    let mut ignored_file = None;
    if let Err(failure) = &loaded
        && !hoist_compose::find_files(&directory).is_empty()
    {
        context.printer.warn(format!("continuing without the compose file: {}", failure.message));
        ignored_file = Some(IgnoredFile::Invalid);
    }

    // A file that happens to be in or above the current directory may be another project's. A worker has no records to
    // tell, but can still show its containers.
    let records = if loaded.is_ok() { records(context, &name).await.unwrap_or_default() } else { None };
    let mut project = loaded.ok();
    if project.as_ref().zip(records).is_some_and(|(project, records)| !is_file_of(project, &records)) {
        project = None;
        ignored_file = Some(IgnoredFile::OtherProject);
    }
    Ok(ResolvedProject { name, project, ignored_file })
}

/// Returns the control plane's records of a project; `None` if it has none.
pub async fn records(context: &Context, project: &str) -> Result<Option<ProjectDetail>, Failure> {
    match context.client.get(format!("/hoist/v1/projects/{}", path_segment(project))).read().await {
        Ok(records) => Ok(Some(records)),
        Err(error) if error.status() == Some(404) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether the loaded files are in a running project's directory, or define all of its services.
fn is_file_of(project: &Project, records: &ProjectDetail) -> bool {
    let mut names = records.services.iter().filter_map(|service| name_in_file(&service.spec));
    project.working_dir == Path::new(&records.summary.working_dir) || names.all(|name| defines(project, name))
}

/// Returns the name of a service in its file; for a `pre_start` step, that of the service that it prepares.
fn name_in_file(spec: &ServiceSpec) -> Option<&String> {
    spec.task.container.labels.get(PRE_START_OF).or(spec.compose.as_ref().map(|origin| &origin.service))
}

fn defines(project: &Project, service: &str) -> bool {
    project.services.contains_key(service) || project.disabled_services.contains_key(service)
}

/// Returns the error for an unknown service, with the closest existing name as a hint.
pub fn no_such_service(name: &str, project: Option<&Project>) -> Failure {
    let failure = Failure::new(format!("no such service: {name}"));
    let names: Vec<&str> = project.iter().flat_map(|project| project.services.keys().map(String::as_str)).collect();
    match suggest::did_you_mean(&suggest::nearest(name, names.iter().copied())) {
        Some(hint) => failure.hint(hint),
        None if names.is_empty() => failure,
        None => failure.hint(format!("the services are: {}", names.join(", "))),
    }
}

/// Warns if a project is brought up with another daemon than the one that it names.
pub fn warn_about_context(context: &Context, project: &Project) {
    let named = project.extensions.get(hoist_keys::CONTEXT).and_then(|value| hoist_keys::context(value).ok());
    if let Some(named) = named.filter(|named| !named.is_empty() && *named != context.name) {
        context.printer.warn(format!("the project names the context {named}, but goes to {}", context.client.host()));
    }
}
