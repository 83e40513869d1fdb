//! `hoist watch` and `up --watch`: runs the actions of `develop.watch` when files change.
//!
//! Files are scanned twice a second, in the same way as build contexts. Unlike inotify, this works on every file system
//! and without raising limits, and it combines changes that happen at the same time.

mod archive;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use hoist_args::container::ExecArgs;
use hoist_build::{
    context::{EntryKind, walk},
    dockerfile::IgnoreFile,
};
use hoist_cli_base::{CommandResult, Context, Exit, client::reader_body, failure::Failure};
use hoist_cli_engine::container;
use hoist_compose::model::{DevelopWatchRule, Hook, Project, Service, WatchAction};
use hoist_proto::spec::UpOptions;

use super::{
    args::{ContainerCreationArgs, ProjectArgs, WatchArgs},
    build,
    containers::{self, Container, ContainerSelection},
    project, up,
};
use crate::build::{ContextLocation, ignore_text};

const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// The state of each file: kind and size, modification time, and mode.
type FileSnapshot = BTreeMap<String, (String, i64, u32)>;

/// A rule with the files that it last found.
struct ActiveWatchRule<'p> {
    service: &'p str,
    rule: &'p DevelopWatchRule,
    root: PathBuf,
    /// The file in `root` to watch, if the rule is for a single file.
    file: Option<String>,
    filter: WatchFilter,
    seen: FileSnapshot,
}

/// Selects the files of a directory that a rule watches.
#[derive(Clone)]
struct WatchFilter {
    ignore: IgnoreFile,
    /// The files that the service's build ignores, and the directory's path in the build context.
    build: Option<(IgnoreFile, String)>,
    include: IgnoreFile,
}

/// `hoist watch`: builds and starts the services, then watches until Ctrl-C.
#[hoist_toolbox::boxed(local)]
pub async fn run(context: &Context, args: &ProjectArgs, flags: &WatchArgs) -> CommandResult {
    let project = project::load_for(context, args, &flags.services)?;
    let mut rules = rules(&project, &flags.services)?;
    if !flags.no_up {
        crate::migrate::check_before_up(context, &project, false).await?;
        let make = ContainerCreationArgs { build: true, quiet_build: flags.quiet, ..ContainerCreationArgs::default() };
        build::build_required_images(context, args, &project, &flags.services, false, &make).await?;
        let options = UpOptions { services: flags.services.clone(), ..UpOptions::default() };
        up::apply(context, args, "up", &project, options).await?;
    }
    tokio::select! {
        failed = follow(context, args, &project, &mut rules, flags.quiet) => failed?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    Ok(Exit::OK)
}

/// Watches until the caller drops the future.
#[hoist_toolbox::boxed(local)]
pub async fn watch_in_background(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    services: &[String],
) -> CommandResult {
    let mut rules = rules(project, services)?;
    follow(context, args, project, &mut rules, false).await?;
    Ok(Exit::OK)
}

/// Checks that there is something to watch.
pub fn check(project: &Project, services: &[String]) -> Result<(), Failure> {
    rules(project, services).map(|_| ())
}

fn rules<'p>(project: &'p Project, services: &[String]) -> Result<Vec<ActiveWatchRule<'p>>, Failure> {
    let mut found = Vec::new();
    for service in project.services.values().filter(|service| services.is_empty() || services.contains(&service.name)) {
        for rule in service.develop.iter().flat_map(|develop| &develop.watch) {
            let wrong =
                |what: &str| Failure::new(format!("service {}: develop.watch of {}: {what}", service.name, rule.path));
            let copies = matches!(rule.action, WatchAction::Sync | WatchAction::SyncRestart | WatchAction::SyncExec);
            if copies && rule.target.is_none() {
                return Err(wrong("a sync action needs a target"));
            }
            if rule.action == WatchAction::SyncExec && rule.exec.as_ref().is_none_or(|hook| hook.command.is_none()) {
                return Err(wrong("the sync+exec action needs exec.command"));
            }
            if rule.action == WatchAction::Rebuild && service.build.is_none() {
                return Err(wrong("the rebuild action needs a service with a build section"));
            }
            let path = project.working_dir.join(&rule.path);
            let is_file = fs_err::metadata(&path)?.is_file();
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).filter(|_| is_file);
            let root = match (&name, path.parent()) {
                (Some(_), Some(parent)) => parent.to_owned(),
                _ => path.clone(),
            };
            let (build, inside) = match &name {
                Some(_) => (String::new(), None),
                None => ignored_by_build(service, &root)?,
            };
            let ignore = match (&name, &inside) {
                (Some(name), _) => IgnoreFile::from_patterns(["*", &format!("!{name}")]),
                // The rule's own patterns come after the build's.
                (None, Some(place)) if place.is_empty() => {
                    IgnoreFile::from_patterns(patterns(&build).chain(rule.ignore.iter().map(String::as_str)))
                }
                (None, _) => IgnoreFile::from_patterns(rule.ignore.iter().map(String::as_str)),
            };
            let build = match inside.filter(|place| !place.is_empty()) {
                Some(place) => {
                    let ignore =
                        IgnoreFile::from_patterns(patterns(&build)).map_err(|what| wrong(&what.to_string()))?;
                    Some((ignore, place))
                }
                None => None,
            };
            let include = IgnoreFile::from_patterns(rule.include.iter().map(String::as_str));
            let filter = WatchFilter {
                ignore: ignore.map_err(|what| wrong(&what.to_string()))?,
                build,
                include: include.map_err(|what| wrong(&what.to_string()))?,
            };
            let mut rule = ActiveWatchRule {
                service: &service.name,
                rule,
                root,
                file: name,
                filter,
                seen: FileSnapshot::default(),
            };
            if !rule.rule.initial_sync {
                rule.seen = look(&rule.root, &rule.filter)?;
            }
            found.push(rule);
        }
    }
    if found.is_empty() {
        return Err(Failure::new("nothing to watch: no service has a develop.watch section"));
    }
    Ok(found)
}

/// Returns the text of the build's ignore file, and the directory's path in the build context (`None` if it is
/// outside).
fn ignored_by_build(service: &Service, root: &Path) -> Result<(String, Option<String>), Failure> {
    let Some(build) = &service.build else { return Ok((String::new(), None)) };
    let Some(ContextLocation::Directory(context)) = build.context.as_deref().map(ContextLocation::parse) else {
        return Ok((String::new(), None));
    };
    let dockerfile = build.dockerfile.as_ref().map(|file| context.join(file));
    let text = ignore_text(&context, dockerfile.as_deref())?;
    let place = root.strip_prefix(&context).ok().map(|place| place.to_string_lossy().into_owned());
    Ok((text, place))
}

/// Returns the patterns in an ignore file, without comments and empty lines.
fn patterns(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn look(root: &Path, filter: &WatchFilter) -> Result<FileSnapshot, Failure> {
    let WatchFilter { ignore, build, include } = filter;
    let manifest = walk(root, ignore).map_err(|error| Failure::from_error(&error))?;
    let files = manifest.entries.into_iter().filter_map(|entry| {
        let kind = match entry.kind {
            EntryKind::Directory | EntryKind::Pipe => return None,
            EntryKind::File { size, .. } => format!("file of {size}"),
            EntryKind::Link { target } => format!("link to {target}"),
        };
        let in_build =
            build.as_ref().is_none_or(|(ignore, place)| !ignore.is_ignored(&format!("{place}/{}", entry.path)));
        let wanted = in_build && (include.is_empty() || include.is_ignored(&entry.path));
        wanted.then_some((entry.path, (kind, entry.modified, entry.mode)))
    });
    Ok(files.collect())
}

/// Returns the paths that are new or changed, and those that were removed.
fn changes(before: &FileSnapshot, now: &FileSnapshot) -> (Vec<String>, Vec<String>) {
    let changed = now.iter().filter(|(path, what)| before.get(*path) != Some(what)).map(|(path, _)| path.clone());
    let gone = before.keys().filter(|path| !now.contains_key(*path)).cloned();
    (changed.collect(), gone.collect())
}

async fn follow(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    rules: &mut [ActiveWatchRule<'_>],
    quiet: bool,
) -> Result<(), Failure> {
    context.printer.say(" Watching  enabled");
    loop {
        for rule in rules.iter_mut() {
            let (root, filter) = (rule.root.clone(), rule.filter.clone());
            let looked = tokio::task::spawn_blocking(move || look(&root, &filter)).await;
            // The scan fails if a file is removed meanwhile; try again next time.
            let Ok(Ok(now)) = looked else { continue };
            let (changed, gone) = changes(&rule.seen, &now);
            rule.seen = now;
            if changed.is_empty() && gone.is_empty() {
                continue;
            }
            if let Err(failure) = act(context, args, project, rule, &changed, &gone, quiet).await {
                // Continue after an error, such as a failed build: the next change may fix it.
                context.printer.failure(&failure);
            }
        }
        tokio::time::sleep(SCAN_INTERVAL).await;
    }
}

async fn act(
    context: &Context,
    args: &ProjectArgs,
    project: &Project,
    rule: &ActiveWatchRule<'_>,
    changed: &[String],
    gone: &[String],
    quiet: bool,
) -> Result<(), Failure> {
    let services = [rule.service.to_owned()];
    let count = changed.len() + gone.len();
    let what = if count == 1 { "1 file".to_owned() } else { format!("{count} files") };
    let action = rule.rule.action;
    if action == WatchAction::Rebuild {
        context.printer.say(format!(" Watching  {what} of service {} changed: rebuilding", rule.service));
        let make = ContainerCreationArgs { build: true, quiet_build: quiet, ..ContainerCreationArgs::default() };
        build::build_required_images(context, args, project, &services, true, &make).await?;
        let options = UpOptions { services: services.to_vec(), no_deps: true, ..UpOptions::default() };
        up::apply(context, args, "up", project, options).await?;
        return Ok(());
    }
    let found = containers::list(context, &project.name, &services, ContainerSelection::All).await?;
    let (running, ended): (Vec<_>, Vec<_>) = found.into_iter().partition(Container::is_running);
    let (crashed, stopped): (Vec<_>, Vec<_>) = ended.into_iter().partition(has_crashed);
    let copies = action != WatchAction::Restart;
    if copies {
        for found in running.iter().chain(&crashed).chain(&stopped) {
            copy(context, found, rule, changed).await?;
        }
    }
    // The change may have fixed the reason for the crash.
    for found in &crashed {
        context.client.post(format!("/containers/{}/start", found.id)).done().await?;
        let code = found.exit_code.unwrap_or_default();
        context.printer.say(format!(" Watching  {} had exited with code {code}; restarted it", found.name()));
    }
    if copies {
        for found in running.iter().chain(&crashed) {
            remove(context, found, rule, gone).await?;
        }
        context.printer.say(format!(" Watching  {what} synced to service {}", rule.service));
    }
    if running.is_empty() && crashed.is_empty() {
        context
            .printer
            .warn(format!("service {0} is not running; start it with: hoist compose start {0}", rule.service));
        return Ok(());
    }
    if matches!(action, WatchAction::Restart | WatchAction::SyncRestart) {
        for found in &running {
            context.client.post(format!("/containers/{}/restart", found.id)).done().await?;
        }
        context.printer.say(format!(" Watching  service {} restarted", rule.service));
    }
    if let (WatchAction::SyncExec, Some(hook)) = (action, &rule.rule.exec) {
        for found in running.iter().chain(&crashed) {
            exec(context, found, hook, hook.command.clone().unwrap_or_default()).await?;
        }
    }
    Ok(())
}

/// Returns whether a container crashed, as opposed to having finished or having been stopped by the user.
fn has_crashed(container: &Container) -> bool {
    const EXIT_CODE_SIGKILL: i64 = 137;
    const EXIT_CODE_SIGTERM: i64 = 143;
    container.exit_code.is_some_and(|code| ![0, EXIT_CODE_SIGKILL, EXIT_CODE_SIGTERM].contains(&code))
}

/// Returns the path in the container for a file in the rule's directory.
fn place(rule: &ActiveWatchRule<'_>, path: &str) -> String {
    let target = rule.rule.target.as_deref().unwrap_or_default().trim_end_matches('/');
    if rule.file.is_some() { target.to_owned() } else { format!("{target}/{path}") }
}

/// Copies files into a container, which need not be running.
async fn copy(
    context: &Context,
    to: &Container,
    rule: &ActiveWatchRule<'_>,
    changed: &[String],
) -> Result<(), Failure> {
    if changed.is_empty() {
        return Ok(());
    }
    let files: Vec<_> = changed.iter().map(|path| (rule.root.join(path), place(rule, path))).collect();
    let body = reader_body(std::io::Cursor::new(archive::pack(context, &to.id, &files).await?));
    let request = context.client.put(format!("/containers/{}/archive", to.id)).query("path", "/");
    let request = request.query("owner", "archive").flag("copyUIDGID", true);
    Ok(request.stream(body, "application/x-tar").done().await?)
}

/// Removes files from a running container that no longer exist locally.
async fn remove(
    context: &Context,
    from: &Container,
    rule: &ActiveWatchRule<'_>,
    gone: &[String],
) -> Result<(), Failure> {
    if gone.is_empty() {
        return Ok(());
    }
    let mut command = vec!["rm".to_owned(), "-f".to_owned(), "--".to_owned()];
    command.extend(gone.iter().map(|path| place(rule, path)));
    exec(context, from, &Hook { user: Some("0".to_owned()), ..Hook::default() }, command).await
}

async fn exec(context: &Context, to: &Container, hook: &Hook, command: Vec<String>) -> Result<(), Failure> {
    let variable = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => format!("{name}={value}"),
        None => name.clone(),
    };
    let said = command.join(" ");
    let exit = container::exec::run(
        context,
        ExecArgs {
            detach: false,
            detach_keys: None,
            env: hook.environment.iter().map(variable).collect(),
            env_files: Vec::new(),
            interactive: false,
            privileged: hook.privileged,
            tty: false,
            user: hook.user.clone(),
            workdir: hook.working_dir.clone(),
            words: std::iter::once(to.id.clone()).chain(command).collect(),
        },
    )
    .await?;
    match exit {
        Exit::OK => Ok(()),
        Exit(code) => Err(Failure::new(format!("{}: {said}: exit code {code}", to.name()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_rules_match_only_their_own_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a.js", "b.css", "secret.js", "node_modules/x.js"] {
            let path = dir.path().join(name);
            fs_err::create_dir_all(path.parent().unwrap()).unwrap();
            fs_err::write(path, "1").unwrap();
        }
        let ignore = IgnoreFile::from_patterns(["node_modules/"]).unwrap();
        let include = IgnoreFile::from_patterns(["**/*.js"]).unwrap();
        let build = Some((IgnoreFile::from_patterns(["src/secret.js"]).unwrap(), "src".to_owned()));
        let filter = WatchFilter { ignore, build, include };
        let before = look(dir.path(), &filter).unwrap();
        assert_eq!(before.keys().collect::<Vec<_>>(), ["a.js"]);
        fs_err::write(dir.path().join("a.js"), "22").unwrap();
        fs_err::write(dir.path().join("c.js"), "3").unwrap();
        let now = look(dir.path(), &filter).unwrap();
        assert_eq!(changes(&before, &now), (vec!["a.js".into(), "c.js".into()], vec![]));
        fs_err::remove_file(dir.path().join("c.js")).unwrap();
        let later = look(dir.path(), &filter).unwrap();
        assert_eq!(changes(&now, &later), (vec![], vec!["c.js".into()]));
    }
}
