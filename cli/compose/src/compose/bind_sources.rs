//! Checks the sources of bind mounts. The engine creates an empty directory for one that does not exist, which is
//! unexpected if a file name was mistyped, or if the files are on another machine than the daemon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use hoist_cli_base::Context;
use hoist_cli_base::failure::Failure;
use hoist_compose::model::{MountKind, Project};
use hoist_convert::own_paths;
use hoist_proto::spec::PathState;

/// The sources that did not exist before the containers were created.
pub struct MissingBindSources(Vec<PathBuf>);

impl MissingBindSources {
    pub fn for_project(project: &Project) -> Self {
        let mounts = project.services.values().flat_map(|service| &service.volumes);
        let binds = mounts.filter(|mount| mount.kind == MountKind::Bind && mount.create_host_path());
        let mut paths: Vec<PathBuf> = binds.filter_map(|mount| mount.source.as_ref().map(PathBuf::from)).collect();
        paths.retain(|path| !path.exists());
        paths.sort();
        paths.dedup();
        Self(paths)
    }

    /// Warns about missing sources that have since been created as directories. A remote daemon does not create any on
    /// this machine.
    pub fn warn(self, context: &Context, project: &Project) {
        for path in self.0.iter().filter(|path| path.is_dir()) {
            let shown = shown(path, Path::new(&project.working_dir));
            context.printer.warn(format!("{shown} did not exist; created an empty directory"));
        }
    }
}

/// Rejects bind mounts of project files that exist on this machine but not on the daemon's machine.
///
/// # Errors
/// Returns an error that names the first such path, unless its service is constrained to certain nodes, which may have
/// the path.
pub async fn check_daemon(context: &Context, project: &Project) -> Result<(), Failure> {
    let mut paths = own_paths(project);
    paths.retain(|path| PathState::of(path) == PathState::Present);
    if paths.is_empty() {
        return Ok(());
    }
    // Daemons of earlier releases do not have this route.
    let there: BTreeMap<String, PathState> =
        context.client.post("/hoist/v1/paths").json(&paths)?.read().await.unwrap_or_default();
    for service in project.services.values() {
        let is_constrained = service.deploy.as_ref().is_some_and(|deploy| !deploy.placement.constraints.is_empty());
        for path in service.volumes.iter().filter_map(|mount| mount.source.as_ref()) {
            let mounts = format!("service {} mounts {}", service.name, shown(Path::new(path), &project.working_dir));
            match there.get(path) {
                Some(PathState::Missing) if !is_constrained => {
                    return Err(Failure::new(format!("{mounts}, which is on this machine but not on the daemon's"))
                        .hint(format!(
                            "use configs or secrets, COPY the files into the image, or create {path} on that machine"
                        )));
                }
                Some(PathState::Missing | PathState::Empty) => {
                    context.printer.warn(format!("{mounts}, whose files are on this machine but not on the daemon's"))
                }
                Some(PathState::Present) | None => {}
            }
        }
    }
    Ok(())
}

/// Formats a path as it probably is in the compose file.
fn shown(path: &Path, directory: &Path) -> String {
    match path.strip_prefix(directory) {
        Ok(rest) => format!("./{}", rest.display()),
        Err(_) => path.display().to_string(),
    }
}
