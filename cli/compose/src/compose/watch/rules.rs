//! The rules of `develop.watch`, and the changes to the files that they select.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use hoist_build_base::{
    context::{EntryKind, walk},
    dockerfile::IgnoreFile,
};
use hoist_cli_base::failure::Failure;
use hoist_compose::model::{DevelopWatchRule, Project, Service, WatchAction};

use crate::build::{ContextLocation, ignore_text};

/// The state of each file: kind and size, modification time, and mode.
type FileSnapshot = BTreeMap<String, (String, i64, u32)>;

/// A rule with the files that it last found.
pub struct ActiveWatchRule<'p> {
    pub service: &'p Service,
    pub rule: &'p DevelopWatchRule,
    pub root: PathBuf,
    /// The file in `root` to watch, if the rule is for a single file.
    pub file: Option<String>,
    /// Whether the path has yet to appear, as either a file or a directory.
    pub is_missing: bool,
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

/// Returns the rules of these services, or of all.
pub fn rules<'p>(project: &'p Project, services: &[String]) -> Result<Vec<ActiveWatchRule<'p>>, Failure> {
    let mut found = Vec::new();
    for service in project.services.values().filter(|service| services.is_empty() || services.contains(&service.name)) {
        for rule in service.develop.iter().flat_map(|develop| &develop.watch) {
            let mut active = ActiveWatchRule::new(service, rule, project.working_dir.join(&rule.path))?;
            let initial_sync =
                rule.initial_sync || rule.extensions.get("x-initialSync").is_some_and(|value| value == true);
            if !initial_sync && !active.is_missing {
                active.seen = snapshot(&active.root, &active.filter)?;
            }
            found.push(active);
        }
    }
    if found.is_empty() {
        return Err(Failure::new("nothing to watch: no service has a develop.watch section"));
    }
    Ok(found)
}

impl<'p> ActiveWatchRule<'p> {
    fn new(service: &'p Service, rule: &'p DevelopWatchRule, path: PathBuf) -> Result<Self, Failure> {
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
        let is_missing = !fs_err::exists(&path)?;
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).filter(|_| path.is_file());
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
                let ignore = IgnoreFile::from_patterns(patterns(&build)).map_err(|what| wrong(&what.to_string()))?;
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
        Ok(Self { service, rule, root, file: name, is_missing, filter, seen: FileSnapshot::default() })
    }

    /// Returns the files that are new or changed since the last scan, and those that were removed.
    pub async fn scan(&mut self) -> Result<(Vec<String>, Vec<String>), Failure> {
        if self.is_missing && self.root.exists() {
            *self = Self::new(self.service, self.rule, self.root.clone())?;
        }
        let (root, filter) = (self.root.clone(), self.filter.clone());
        // The scan fails if a file is removed meanwhile; try again next time.
        let Ok(Ok(now)) = tokio::task::spawn_blocking(move || snapshot(&root, &filter)).await else {
            return Ok((Vec::new(), Vec::new()));
        };
        let changes = changes(&self.seen, &now);
        self.seen = now;
        Ok(changes)
    }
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

fn snapshot(root: &Path, filter: &WatchFilter) -> Result<FileSnapshot, Failure> {
    let WatchFilter { ignore, build, include } = filter;
    let manifest = walk(root, ignore).map_err(|error| Failure::from_error(&error))?;
    let is_empty = |path: &str| std::fs::read_dir(root.join(path)).is_ok_and(|mut entries| entries.next().is_none());
    let files = manifest.entries.into_iter().filter_map(|entry| {
        let kind = match entry.kind {
            // Other directories are created with their files.
            EntryKind::Directory if is_empty(&entry.path) => "empty directory".to_owned(),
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
        let before = snapshot(dir.path(), &filter).unwrap();
        assert_eq!(before.keys().collect::<Vec<_>>(), ["a.js"]);
        fs_err::write(dir.path().join("a.js"), "22").unwrap();
        fs_err::write(dir.path().join("c.js"), "3").unwrap();
        let now = snapshot(dir.path(), &filter).unwrap();
        assert_eq!(changes(&before, &now), (vec!["a.js".into(), "c.js".into()], vec![]));
        fs_err::remove_file(dir.path().join("c.js")).unwrap();
        let later = snapshot(dir.path(), &filter).unwrap();
        assert_eq!(changes(&now, &later), (vec![], vec!["c.js".into()]));
    }
}
