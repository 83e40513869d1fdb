//! Loads files into a project, in the stages whose order the specification defines: YAML, variables, schema, canonical
//! form and paths for each file; then `extends`, `include` and merging; then, for the whole project, required keys,
//! environment files, scalars, references, defaults and profiles.
//!
//! Every stage works on a tree that records where each value was written. After an error, the stages continue as far as
//! that makes sense, so that users see all errors at once.

mod canonical;
mod check;
pub(crate) mod discover;
pub mod dotenv;
mod empty;
mod environment;
mod files;
mod formats;
mod hoist_keys;
mod interpolate;
mod layers;
mod merge;
mod name;
mod node;
mod normalize;
mod options;
mod paths;
mod pattern;
mod report;
pub(crate) mod scalar;
mod schema;
mod short;
pub mod template;
pub mod words;
mod yaml;

use std::collections::BTreeSet;
use std::path::PathBuf;

use hoist_toolbox::json::{self, JsonDocument};
use serde_json::Value as Json;

use crate::diagnostic::{Diagnostic, LoadError};
use crate::model::{Project, hoist_keys::CONTEXT};
use layers::LayerLoader;
use node::Node;
use report::LoadReport;

pub use files::{DiskFiles, FileAccess, NoFiles};
pub use options::{ConfigFile, LoadOptions, ServiceErrorPolicy};

/// A project, and other results of loading it.
#[derive(Debug, Clone)]
pub struct LoadedProject {
    pub project: Project,
    /// Problems that do not prevent loading.
    pub warnings: Vec<Diagnostic>,
    /// Every file that was read, including included and extended ones.
    pub files: Vec<PathBuf>,
    /// The variables that the files mention, by name.
    pub variables: Vec<template::VariableReference>,
}

/// The merged files before they become a project, for `config --no-interpolate` and `--no-normalize`.
#[derive(Debug, Clone)]
pub struct LoadedModel {
    /// The tree in canonical form, with sorted keys.
    pub model: Json,
    /// Problems that do not prevent loading.
    pub warnings: Vec<Diagnostic>,
    /// The variables that the files mention, by name.
    pub variables: Vec<template::VariableReference>,
}

/// Loads a project from disk.
///
/// # Errors
/// Returns all errors in the files, each with its location.
pub fn load(options: &LoadOptions) -> Result<LoadedProject, LoadError> {
    load_with(options, &DiskFiles)
}

/// Loads a project from files that `files` provides.
///
/// # Errors
/// Returns all errors in the files, each with its location.
pub fn load_with(options: &LoadOptions, files: &dyn FileAccess) -> Result<LoadedProject, LoadError> {
    let mut report = LoadReport::new(options.current_directory.clone());
    let merged = merged(options, files, &mut report)?;
    let variables = merged.mentioned.values().cloned().collect();
    let project = finish(options, files, merged, &mut report)?;
    Ok(LoadedProject { project, warnings: report.take_warnings(), files: report.files().to_vec(), variables })
}

/// Merges the files without filling in defaults or checking references.
///
/// # Errors
/// Returns all errors in the files, each with its location.
pub fn load_model(options: &LoadOptions) -> Result<LoadedModel, LoadError> {
    load_model_with(options, &DiskFiles)
}

/// Like [`load_model`], with files that `files` provides.
///
/// # Errors
/// Returns all errors in the files, each with its location.
pub fn load_model_with(options: &LoadOptions, files: &dyn FileAccess) -> Result<LoadedModel, LoadError> {
    let mut report = LoadReport::new(options.current_directory.clone());
    let mut merged = merged(options, files, &mut report)?;
    if options.interpolate {
        schema::check(&merged.tree, schema::SchemaCheckMode::Whole, &mut report);
        formats::read(&mut merged.tree, &mut report);
    }
    report.checkpoint()?;
    let mut model = merged.tree.to_json();
    model.sort_all_objects();
    if let Json::Object(map) = &mut model {
        map.shift_remove("version");
        map.shift_insert(0, "name".to_owned(), Json::String(merged.name));
    }
    Ok(LoadedModel { model, warnings: report.take_warnings(), variables: merged.mentioned.into_values().collect() })
}

/// Returns the context that the files name in `x-hoist-context`. Errors are left to the load that follows.
pub fn context_of(options: &LoadOptions, files: &dyn FileAccess) -> Option<String> {
    let mut report = LoadReport::new(options.current_directory.clone());
    let found = discover::discover(options, &DiskFiles, &mut report).ok()?;
    // Most projects have no such key, and are not parsed twice. A pipe can only be read once.
    let mut paths = found.files.iter().filter_map(ConfigFile::path);
    let mentions = |path| std::fs::read(path).is_ok_and(|bytes| text_of(&bytes).contains(CONTEXT));
    if !paths.clone().all(std::path::Path::is_file) || !paths.any(mentions) {
        return None;
    }
    let merged = merged(options, files, &mut report).ok()?;
    merged.tree.get(CONTEXT)?.text().filter(|name| !name.is_empty())
}

/// What identifies a project, before its services are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProjectIdentity {
    pub name: String,
    pub working_dir: PathBuf,
    pub compose_files: Vec<PathBuf>,
}

/// Finds a project's files and its name. Errors are left to the load that follows.
pub fn identify(options: &LoadOptions, files: &dyn FileAccess) -> Option<ProjectIdentity> {
    let mut report = LoadReport::new(options.current_directory.clone());
    let found = discover::discover(options, files, &mut report).ok()?;

    let documents = LayerLoader::new(options, files, &mut report).parse_all(&found.files);
    let name = name::project_name(options, &found, &documents, &mut report)?;
    let compose_files = found.files.iter().filter_map(ConfigFile::path).map(PathBuf::from).collect();
    Some(ProjectIdentity { name, working_dir: found.working_dir, compose_files })
}

/// The two names of a project that `.env` of the current directory renames.
#[derive(Debug, Clone)]
pub struct RenamedProject {
    pub name: String,
    /// The name with [`LoadOptions::project_env_only`].
    pub own_name: String,
    /// Whether `COMPOSE_FILE` names the files; otherwise they were found in a parent directory.
    pub names_files: bool,
    pub working_dir: PathBuf,
}

/// Finds out whether `.env` of the current directory renames a project in another directory. Errors are left to the
/// load that follows.
pub fn renamed_project(options: &LoadOptions) -> Option<RenamedProject> {
    let own_options = LoadOptions { project_env_only: true, ..options.clone() };
    let mut report = LoadReport::new(options.current_directory.clone());

    // A pipe can only be read once, and most projects need not be parsed again.
    if !options.current_directory.join(".env").is_file() || !discover::env_files(options).is_empty() {
        return None;
    }
    let found = discover::discover(options, &DiskFiles, &mut report).ok()?;
    let are_files = found.files.iter().filter_map(ConfigFile::path).all(std::path::Path::is_file);
    if found.working_dir == options.current_directory || !are_files {
        return None;
    }

    let name = merged(options, &DiskFiles, &mut report).ok()?.name;
    let own_name = merged(&own_options, &DiskFiles, &mut report).ok()?.name;
    let names_files = found.environment.get("COMPOSE_FILE").is_some_and(|files| !files.is_empty());
    (name != own_name).then_some(RenamedProject { name, own_name, names_files, working_dir: found.working_dir })
}

/// Returns enough of a file's text to search for an ASCII word, even if it is saved as UTF-16.
fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\0', "")
}

/// Loads one file's text without reading anything from disk.
///
/// # Errors
/// Returns all errors in the text, each with its location.
pub fn load_str(text: &str, options: &LoadOptions) -> Result<LoadedProject, LoadError> {
    let file = ConfigFile::Text { name: PathBuf::from("compose.yaml"), text: text.to_owned() };
    load_with(&LoadOptions { files: vec![file], ..options.clone() }, &NoFiles)
}

/// The merged files, with the settings that apply to them.
struct MergedFiles {
    tree: Node,
    name: String,
    working_dir: PathBuf,
    compose_files: Vec<PathBuf>,
    environment: indexmap::IndexMap<String, String>,
    included_variables: environment::IncludedVariables,
    profiles: Vec<String>,
    mentioned: interpolate::ReferencedVariables,
}

fn merged(options: &LoadOptions, files: &dyn FileAccess, report: &mut LoadReport) -> Result<MergedFiles, LoadError> {
    let mut found = discover::discover(options, files, report)?;
    let mut layers = LayerLoader::new(options, files, report);
    let documents = layers.parse_all(&found.files);
    let name = name::project_name(options, &found, &documents, layers.report);
    layers.report.checkpoint()?;
    let name = name.unwrap_or_default();
    found.environment.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    let tree = layers.load_root(documents, &found);
    let LayerLoader { mentioned, included_variables, .. } = layers;
    let mut tree = tree;
    merge::strip_resets(&mut tree);
    empty::remove_empty_texts(&mut tree);
    if report.has_errors() {
        // The remaining values may contain more errors.
        formats::read(&mut tree, report);
    }
    report.checkpoint()?;
    if let Some(version) = tree.get("version") {
        let mark = version.key;
        report.warn(Some(mark), "the key \"version\" is obsolete and has no effect; remove it");
    }
    Ok(MergedFiles {
        tree,
        name,
        working_dir: found.working_dir,
        compose_files: found.files.iter().filter_map(ConfigFile::path).map(|path| path.to_owned()).collect(),
        environment: found.environment,
        included_variables,
        profiles: found.profiles,
        mentioned,
    })
}

fn finish(
    options: &LoadOptions,
    files: &dyn FileAccess,
    mut merged: MergedFiles,
    report: &mut LoadReport,
) -> Result<Project, LoadError> {
    schema::check(&merged.tree, schema::SchemaCheckMode::Whole, report);
    let mut used: BTreeSet<String> = merged.mentioned.into_keys().collect();
    if options.resolve_environment {
        used.extend(environment::resolve(
            &mut merged.tree,
            &merged.environment,
            &merged.included_variables,
            &merged.working_dir,
            files,
            report,
        ));
    }
    formats::read(&mut merged.tree, report);
    if options.check_consistency {
        check::check(&merged.tree, report);
        hoist_keys::check(&merged.tree, report);
    }
    let needed = check::needed(&merged.tree, &options.services, &merged.profiles);
    for service in report.ignore_unneeded_services(options.faults, |service| needed.contains(service)) {
        check::reduce(&mut merged.tree, &service);
    }
    report.checkpoint()?;
    let mut tree = merged.tree.to_json();
    if let Json::Object(map) = &mut tree {
        map.shift_remove("version");
        map.shift_remove("include");
        map.insert("name".to_owned(), Json::String(merged.name));
        for section in ["services", "networks", "volumes", "secrets", "configs", "models"] {
            let Some(Json::Object(entries)) = map.get_mut(section) else {
                map.shift_remove(section);
                continue;
            };
            // A null entry is a network or volume without any settings.
            entries.values_mut().filter(|v| v.is_null()).for_each(|v| *v = Json::Object(Default::default()));
        }
    }
    tree.sort_all_objects();
    let mut project: Project = match json::from_value(&tree) {
        Ok(project) => project,
        Err(error) => {
            blame(&merged.tree, &error, report);
            return Err(report.fail());
        }
    };
    project.working_dir = merged.working_dir;
    project.compose_files = merged.compose_files;
    project.environment = merged.environment;
    project.variables = discover::used_variables(options, files, &project, used);
    if options.normalize {
        normalize::normalize(&mut project);
    }
    let project = project.with_profiles(&merged.profiles);
    let is_there =
        |name: &&String| project.services.contains_key(*name) || project.disabled_services.contains_key(*name);
    let targets: Vec<String> = options.services.iter().filter(is_there).cloned().collect();
    let project = project.with_targets_enabled(&targets).map_err(|error| {
        report.plain_error(error.to_string());
        report.fail()
    })?;
    if options.check_consistency && options.faults != ServiceErrorPolicy::PassOver {
        check::check_order(&project, &targets, &merged.tree, report);
    }
    report.checkpoint()?;
    Ok(project)
}

/// Finds a value that the model cannot represent. The schema and the table of scalars report the usual mistakes; this
/// is for values that they do not check.
fn blame(tree: &Node, error: &serde_json::Error, report: &mut LoadReport) {
    for section in ["services", "networks", "volumes", "secrets", "configs", "models"] {
        for (name, resource) in tree.get(section).and_then(Node::as_map).into_iter().flatten() {
            for (key, value) in resource.as_map().into_iter().flatten() {
                let alone = serde_json::json!({ "name": "", section: { name: { key: value.to_json() } } });
                if let Err(error) = JsonDocument::of(&alone).and_then(|document| document.read_bare::<Project>())
                    && !error.to_string().starts_with("missing field")
                {
                    let subject = pattern::subject([section, name, key]);
                    report.error(value.mark, format!("{subject}: {error}"));
                }
            }
        }
    }
    if !report.has_errors() {
        report.plain_error(error.to_string());
    }
}
