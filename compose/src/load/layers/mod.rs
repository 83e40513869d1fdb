//! Combines files into one tree: converts each document to canonical form, extends its services, adds its includes, and
//! merges it over the documents before it.

mod extend;

use std::path::{Path, PathBuf};
use std::rc::Rc;

use indexmap::IndexMap;

use super::discover::{DiscoveredProject, locate, read_env};
use super::environment::IncludedVariables;
use super::files::FileAccess;
use super::interpolate::{self, ReferencedVariables};
use super::merge::{merge, strip_resets};
use super::node::{Node, NodeEntries, SourceMark, Value};
use super::options::{ConfigFile, LoadOptions};
use super::paths::{self, PathBase, clean};
use super::report::LoadReport;
use super::{canonical, empty, schema, yaml};
use crate::diagnostic::format_cycle;
use extend::ExtendsCache;

/// The maximum depth of nested includes.
const MAX_INCLUDE_DEPTH: usize = 50;
/// The sections that are taken from an included project.
const INCLUDED_SECTIONS: [&str; 6] = ["services", "networks", "volumes", "secrets", "configs", "models"];

/// One parsed file; it has no roots if it is empty.
pub(super) struct ParsedFile {
    file: u32,
    pub roots: Vec<Node>,
}

/// The base directory for a file's relative paths, and the file's variables.
#[derive(Clone)]
struct FileContext {
    /// The directory, absolute.
    directory: PathBuf,
    /// The base for resolving paths in the tree; `None` if they stay as written.
    base: Option<PathBase>,
    environment: Rc<IndexMap<String, String>>,
}

pub(super) struct LayerLoader<'a> {
    options: &'a LoadOptions,
    files: &'a dyn FileAccess,
    pub report: &'a mut LoadReport,
    pub mentioned: ReferencedVariables,
    pub included_variables: IncludedVariables,
    /// The size of all expanded texts in bytes.
    expanded: usize,
    /// Files that are being included, outermost first.
    including: Vec<PathBuf>,
    /// The depth of the current file in the chain of includes.
    depth: usize,
    extensions: ExtendsCache,
}

impl<'a> LayerLoader<'a> {
    pub fn new(options: &'a LoadOptions, files: &'a dyn FileAccess, report: &'a mut LoadReport) -> Self {
        LayerLoader {
            options,
            files,
            report,
            mentioned: ReferencedVariables::new(),
            included_variables: IncludedVariables::new(),
            expanded: 0,
            including: Vec::new(),
            depth: 0,
            extensions: ExtendsCache::default(),
        }
    }

    /// Parses the files of the project; those with errors are left out.
    pub fn parse_all(&mut self, files: &[ConfigFile]) -> Vec<ParsedFile> {
        let documents: Vec<ParsedFile> = files.iter().filter_map(|file| self.parse(file, None)).collect();
        // An override file in which everything is commented out changes nothing, but a project needs some content.
        if let Some(first) = documents.first()
            && documents.len() == files.len()
            && documents.iter().all(|document| document.roots.is_empty())
        {
            self.report.error(SourceMark { file: first.file, line: 1, column: 1 }, "the file is empty");
        }
        documents
    }

    fn parse(&mut self, file: &ConfigFile, mentioned_at: Option<SourceMark>) -> Option<ParsedFile> {
        let (name, text) = match file {
            ConfigFile::Text { name, text } => (name.clone(), text.clone()),
            ConfigFile::Path(path) => match self.files.read(path) {
                Ok(text) => (path.clone(), text),
                Err(error) => {
                    let message = format!("cannot read the compose file: {error}");
                    match mentioned_at {
                        Some(mark) => self.report.error(mark, message),
                        None => self.report.plain_error(message),
                    }
                    return None;
                }
            },
        };
        let id = self.report.file(name);
        let roots = match yaml::parse(&text, id) {
            Ok(roots) => roots,
            Err(error) => {
                self.report.error(error.mark, error.message);
                return None;
            }
        };
        let mut maps = Vec::new();
        for root in roots {
            match &root.value {
                Value::Map(_) => maps.push(root),
                Value::Null => {}
                _ => self.report.error(root.mark, format!("a compose file must be a mapping, found {}", root.kind())),
            }
        }
        Some(ParsedFile { file: id, roots: maps })
    }

    /// Returns the tree of the whole project.
    pub fn load_root(&mut self, documents: Vec<ParsedFile>, found: &DiscoveredProject) -> Node {
        let base = self
            .options
            .resolve_paths
            .then(|| PathBase { directory: found.working_dir.clone(), home: self.options.home() });
        let surroundings =
            FileContext { directory: found.working_dir.clone(), base, environment: Rc::new(found.environment.clone()) };
        self.including = found.files.iter().filter_map(ConfigFile::path).map(Path::to_owned).collect();
        self.load(documents, &surroundings)
    }

    fn load(&mut self, documents: Vec<ParsedFile>, surroundings: &FileContext) -> Node {
        let mut tree: Option<Node> = None;
        for mut root in documents.into_iter().flat_map(|document| document.roots) {
            if let Some(base) = &tree {
                empty::remove_empty_overrides(&mut root, base);
            }
            self.prepare(&mut root, surroundings);
            self.extend_services(&mut root, surroundings, tree.as_ref());
            self.include(&mut root, surroundings);
            tree = Some(match tree {
                None => root,
                Some(base) => merge(base, root, self.report),
            });
        }
        tree.unwrap_or_else(|| Node::new(Value::Map(NodeEntries::new()), SourceMark::default()))
    }

    /// Converts one document to canonical form. Errors are reported and the values removed, so that the load can
    /// continue and find more errors.
    fn prepare(&mut self, root: &mut Node, surroundings: &FileContext) {
        if self.options.interpolate {
            let (mentioned, total) = (&mut self.mentioned, &mut self.expanded);
            interpolate::interpolate(root, &surroundings.environment, mentioned, total, self.report);
        } else {
            interpolate::collect_variables(root, &mut self.mentioned);
        }
        schema::check_and_prune(root, self.report);
        canonical::canonical(root, !self.options.interpolate, self.report);
        if let Some(base) = &surroundings.base {
            paths::resolve(root, base);
        }
    }

    /// Returns the context for a file in another directory.
    fn within(&self, directory: &Path, from: &FileContext, environment: Rc<IndexMap<String, String>>) -> FileContext {
        let base_directory = match &from.base {
            Some(base) if base.directory.is_absolute() => directory.to_owned(),
            // Paths stay relative to the project, so they must contain this directory.
            _ => relative(directory, &self.root_directory(from)),
        };
        let same = base_directory == Path::new(".") || base_directory.as_os_str().is_empty();
        let base =
            (from.base.is_some() || !same).then(|| PathBase { directory: base_directory, home: self.options.home() });
        FileContext { directory: directory.to_owned(), base, environment }
    }

    /// Returns the directory to which relative paths in the result refer.
    fn root_directory(&self, from: &FileContext) -> PathBuf {
        match &from.base {
            Some(base) if base.directory.is_relative() => {
                let mut root = from.directory.clone();
                for _ in base.directory.components() {
                    root.pop();
                }
                root
            }
            _ => from.directory.clone(),
        }
    }

    fn include(&mut self, root: &mut Node, surroundings: &FileContext) {
        let Some(include) = root.as_map_mut().and_then(|map| map.shift_remove("include")) else { return };
        for entry in include.as_seq().unwrap_or_default() {
            let Some(included) = self.included(entry, surroundings) else { continue };
            self.import(root, included, entry.mark);
        }
    }

    /// Returns the tree of one entry of `include`.
    fn included(&mut self, entry: &Node, surroundings: &FileContext) -> Option<Node> {
        let texts = |key: &str| -> Vec<(PathBuf, SourceMark)> {
            let items = entry.get(key).and_then(Node::as_seq).unwrap_or_default();
            items.iter().filter_map(|item| Some((PathBuf::from(item.as_str()?), item.mark))).collect()
        };
        let mut paths = Vec::new();
        for (path, mark) in texts("path") {
            match locate(&path, &surroundings.directory, self.files) {
                Ok(path) => paths.push((path, mark)),
                Err(message) => {
                    self.report.error(mark, format!("include: {message}"));
                    return None;
                }
            }
        }
        let resolve = |path: &Path| clean(&surroundings.directory.join(path));
        let Some((first, _)) = paths.first() else {
            self.report.error(entry.mark, "include: the key \"path\" is missing");
            return None;
        };
        let directory = match entry.get("project_directory").and_then(Node::as_str) {
            Some(directory) => resolve(Path::new(directory)),
            None => first.parent().map(Path::to_owned).unwrap_or_default(),
        };
        for (path, mark) in &paths {
            if self.including.contains(path) {
                let files = self.including.iter().chain([path]);
                let names: Vec<String> =
                    files.map(|file| self.report.display_name(file).display().to_string()).collect();
                self.report.error(*mark, format!("include forms a cycle: {}", format_cycle(&names)));
                return None;
            }
        }
        if self.depth >= MAX_INCLUDE_DEPTH {
            self.report.error(entry.mark, format!("files are included more than {MAX_INCLUDE_DEPTH} levels deep"));
            return None;
        }
        let environment = self.included_environment(&texts("env_file"), &directory, surroundings);
        let inner = self.within(&directory, surroundings, Rc::new(environment));
        let outside = self.including.len();
        self.depth += 1;
        self.including.extend(paths.iter().map(|(path, _)| path.clone()));
        let documents: Vec<ParsedFile> =
            paths.iter().filter_map(|(path, mark)| self.parse(&ConfigFile::Path(path.clone()), Some(*mark))).collect();
        let mut tree = self.load(documents, &inner);
        strip_resets(&mut tree);
        for section in INCLUDED_SECTIONS {
            for name in tree.get(section).and_then(Node::as_map).into_iter().flat_map(NodeEntries::keys) {
                // The innermost project has added its entries first.
                self.included_variables.entry((section, name.clone())).or_insert_with(|| Rc::clone(&inner.environment));
            }
        }
        self.including.truncate(outside);
        self.depth -= 1;
        Some(tree)
    }

    /// Returns the variables of an included project: those from its own files, overridden by those of the project that
    /// includes it.
    fn included_environment(
        &mut self,
        env_files: &[(PathBuf, SourceMark)],
        directory: &Path,
        surroundings: &FileContext,
    ) -> IndexMap<String, String> {
        let mut paths = Vec::new();
        if env_files.is_empty() {
            let path = directory.join(".env");
            if self.files.is_file(&path) {
                paths.push(path);
            }
        }
        for (path, mark) in env_files {
            let path = clean(&surroundings.directory.join(path));
            if self.files.is_file(&path) {
                paths.push(path);
            } else {
                self.report.error(*mark, format!("include: environment file {} does not exist", path.display()));
            }
        }
        read_env(&paths, self.files, (*surroundings.environment).clone(), self.report)
    }

    /// Copies an included project's resources. They are not merged: a name that exists twice with different contents is
    /// an error (14-include.md).
    fn import(&mut self, root: &mut Node, mut included: Node, at: SourceMark) {
        for section in INCLUDED_SECTIONS {
            let Some(Value::Map(resources)) =
                included.as_map_mut().and_then(|map| map.shift_remove(section)).map(|node| node.value)
            else {
                continue;
            };
            let Some(map) = root.as_map_mut() else { return };
            let target = map.entry(section.to_owned()).or_insert_with(|| Node::new(Value::Map(NodeEntries::new()), at));
            if target.is_null() {
                target.value = Value::Map(NodeEntries::new());
            }
            let Some(target) = target.as_map_mut() else { return };
            for (name, resource) in resources {
                match target.get(&name) {
                    Some(present) if *present != resource => {
                        let kind = section.trim_end_matches('s');
                        let place = self.report.place(resource.key).map(|p| p.to_string()).unwrap_or_default();
                        self.report.error(
                            present.key,
                            format!("{kind} \"{name}\" conflicts with the one included from {place}"),
                        );
                    }
                    Some(_) => {}
                    None => {
                        target.insert(name, resource);
                    }
                }
            }
        }
    }
}

/// Returns `path` relative to `from`; both are absolute.
fn relative(path: &Path, from: &Path) -> PathBuf {
    let mut here = from.components().peekable();
    let mut there = path.components().peekable();
    while here.peek().is_some() && here.peek() == there.peek() {
        here.next();
        there.next();
    }
    let up = here.map(|_| Path::new("..").to_owned());
    let mut relative: PathBuf = up.collect();
    relative.extend(there);
    relative
}
