//! Services with `provider`: a program manages them instead of the daemon, as in Docker Compose.
//!
//! `PROGRAM compose --project-name=NAME up --OPTION=VALUE SERVICE` creates what the service stands for. It reports its
//! progress and the variables for dependent services in lines of JSON. `down` and `stop` have the same form.

use std::{collections::BTreeSet, path::PathBuf, process::Stdio};

use hoist_cli_base::{Context, failure::Failure};
use hoist_compose::model::{DependencySelection, Project, Provider, Service};
use hoist_toolbox::json;
use serde::Deserialize;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
};

use super::args::ProjectArgs;

/// The operation that a provider is requested to perform on a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderCommand {
    Up,
    Down,
    Stop,
}

impl ProviderCommand {
    fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
            Self::Stop => "stop",
        }
    }
}

/// A line of a provider's output.
#[derive(Debug, Deserialize)]
struct ProviderMessage {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    message: String,
}

/// The parameters that a provider accepts for a command, as described by `compose metadata`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct ProviderParameters {
    parameters: Vec<ProviderParameter>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct ProviderParameter {
    name: String,
    required: bool,
}

/// Returns whether any of these services has a provider; without names, any service of the project.
pub fn any(project: &Project, services: &[String]) -> bool {
    project.services.values().any(|service| is_chosen(service, services))
}

fn is_chosen(service: &Service, services: &[String]) -> bool {
    service.provider.is_some() && (services.is_empty() || services.contains(&service.name))
}

/// Brings up the providers that these services need. Returns the project without them: the services that depend on them
/// have their variables instead.
///
/// # Errors
/// Returns an error if a program is missing or fails, or if a provider depends on a container.
pub async fn up(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    services: &[String],
    dependents: DependencySelection,
) -> Result<Project, Failure> {
    let mut project = project.clone();
    if !any(&project, &[]) {
        return Ok(project);
    }
    let chosen = project.clone().with_services(services, dependents).map_err(|error| Failure::from_error(&error))?;
    for name in order(&project)? {
        let Some(service) = chosen.services.get(&name) else { continue };
        let variables = if args.dry_run {
            context.printer.line(format!("run provider of service {name}"))?;
            Vec::new()
        } else {
            call(context, args, &project, service, ProviderCommand::Up).await?
        };
        let users = project.services.values_mut().filter(|service| service.depends_on.contains_key(&name));
        for service in users {
            for (variable, value) in &variables {
                service.environment.insert(variable.clone(), Some(value.clone()));
            }
        }
    }
    Ok(without_providers(project))
}

/// Calls `down` or `stop` on the providers of these services, or of all services if the list is empty.
///
/// # Errors
/// Returns the first error after all providers have been called.
pub async fn end(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    services: &[String],
    verb: ProviderCommand,
) -> Result<(), Failure> {
    let mut failure = None;
    for name in order(project)?.into_iter().rev() {
        let Some(service) = project.services.get(&name).filter(|service| is_chosen(service, services)) else {
            continue;
        };
        if let Err(error) = call(context, args, project, service, verb).await {
            failure.get_or_insert(error);
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Returns the services with a provider, dependencies first.
fn order(project: &Project) -> Result<Vec<String>, Failure> {
    let order = project.dependency_order().map_err(|cycle| Failure::new(cycle.to_string()))?;
    let mut names = Vec::new();
    for name in order.names() {
        let Some(service) = project.services.get(name).filter(|service| service.provider.is_some()) else { continue };
        let is_container = |other: &&String| project.services.get(*other).is_some_and(|other| other.provider.is_none());
        if let Some(other) = service.depends_on.keys().find(is_container) {
            return Err(Failure::new(format!(
                "service {name:?}: a service with a provider cannot depend on {other:?}, which is a container: providers \
                 are called before containers start"
            )));
        }
        names.push(name.to_owned());
    }
    Ok(names)
}

/// Removes the services that have a provider.
fn without_providers(mut project: Project) -> Project {
    let gone: BTreeSet<String> =
        project.services.values().filter(|service| service.provider.is_some()).map(|one| one.name.clone()).collect();
    project.services.retain(|name, _| !gone.contains(name));
    for service in project.services.values_mut().chain(project.disabled_services.values_mut()) {
        service.depends_on.retain(|name, _| !gone.contains(name));
    }
    project
}

/// Runs the program, and returns the variables that it sets for dependent services.
async fn call(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    service: &Service,
    verb: ProviderCommand,
) -> Result<Vec<(String, String)>, Failure> {
    let Some(provider) = &service.provider else { return Ok(Vec::new()) };
    let name = &service.name;
    let fail = |why: String| Failure::new(format!("service {name:?}: provider {:?}: {why}", provider.kind));
    let program = find(context, &provider.kind).ok_or_else(|| {
        fail("executable not found".to_owned())
            .hint(format!("install {0} or docker-{0} in PATH or in one of Docker's plugin directories", provider.kind))
    })?;
    let known = parameters(&program, verb).await;
    if verb == ProviderCommand::Stop && known.is_none() {
        // Stopping is optional for a provider.
        return Ok(Vec::new());
    }
    let options = options(provider, known.as_ref()).map_err(fail)?;
    let mut command = Command::new(&program);
    command.arg("compose").arg(format!("--project-name={}", project.name)).arg(verb.name()).args(options).arg(name);
    command.envs(&project.environment).current_dir(&project.working_dir).kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = command.spawn().map_err(|error| fail(format!("cannot run {}: {error}", program.display())))?;
    let (mut stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let mut lines = BufReader::new(stdout.expect("it was piped above")).lines();
    let (mut variables, mut problem) = (Vec::new(), None);
    while let Some(line) = lines.next_line().await? {
        let said: ProviderMessage =
            json::from_str(&line).map_err(|_| fail(format!("invalid output {line:?}: expected a JSON message")))?;
        let variable = || {
            let pair = said.message.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
            pair.ok_or_else(|| fail(format!("invalid variable {:?}: expected NAME=VALUE", said.message)))
        };
        match said.kind.as_str() {
            "info" => context.printer.say(format!("Service {name}: {}", said.message)),
            "debug" if args.verbose => context.printer.say(format!("Service {name}: {}", said.message)),
            "debug" => {}
            "error" => problem = Some(said.message),
            "setenv" => {
                let (key, value) = variable()?;
                variables.push((format!("{}_{key}", prefix(name)), value));
            }
            "rawsetenv" => variables.push(variable()?),
            "get-service-config" => {
                if let Some(stdin) = &mut stdin {
                    stdin.write_all(format!("{}\n", serde_json::to_string(service)?).as_bytes()).await?;
                }
            }
            other => return Err(fail(format!("unknown message type {other:?}"))),
        }
    }
    drop(stdin);
    let status = child.wait().await?;
    match problem {
        Some(problem) => Err(fail(problem)),
        None if !status.success() => Err(fail(format!("{} {} failed with {status}", program.display(), verb.name()))),
        None => Ok(variables),
    }
}

/// Returns the prefix for a service's variable names.
fn prefix(service: &str) -> String {
    service.to_uppercase().replace('-', "_")
}

/// Finds a plugin of Docker's command line, or a program in `PATH`.
fn find(context: &Context, kind: &str) -> Option<PathBuf> {
    if kind.is_empty() || kind.contains('/') {
        return None;
    }
    let plugins = hoist_cli_base::plugins::candidates(&context.config_dir, kind).into_iter();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = std::env::split_paths(&path).map(|dir| dir.join(kind)).collect::<Vec<_>>();
    plugins.chain(programs).find(|file| {
        use std::os::unix::fs::PermissionsExt;
        fs_err::metadata(file).is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    })
}

/// Queries the provider's parameters for a command. Providers are not required to support this query.
async fn parameters(program: &PathBuf, verb: ProviderCommand) -> Option<ProviderParameters> {
    let asked = Command::new(program).args(["compose", "metadata"]).stdin(Stdio::null()).output().await.ok()?;
    let mut described: Value = json::from_slice(&asked.stdout).ok().filter(|_| asked.status.success())?;
    json::from_value(&described.get_mut(verb.name())?.take()).ok()
}

/// Returns the flags for the service's options: those that the provider declares for this command, or all if it has no
/// metadata.
fn options(provider: &Provider, known: Option<&ProviderParameters>) -> Result<Vec<String>, String> {
    if let Some(missing) = known
        .and_then(|known| known.parameters.iter().find(|one| one.required && !provider.options.contains_key(&one.name)))
    {
        return Err(format!("the option {:?} is missing", missing.name));
    }
    let mut flags = Vec::new();
    for (name, value) in &provider.options {
        if known.is_some_and(|known| known.parameters.iter().all(|one| one.name != *name)) {
            continue;
        }
        let values = if let Value::Array(values) = value { values.iter().collect() } else { vec![value] };
        for value in values {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            flags.push(format!("--{name}={text}"));
        }
    }
    Ok(flags)
}
