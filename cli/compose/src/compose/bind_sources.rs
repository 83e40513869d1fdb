//! Checks the sources of bind mounts. The engine creates an empty directory for one that does not exist, which is
//! unexpected if a file name was mistyped, or if the files are on another machine than the daemon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use hoist_cli_base::Context;
use hoist_cli_base::failure::Failure;
use hoist_compose::model::{MountKind, Project};
use hoist_convert::own_paths;
use hoist_proto::spec::PathState;

use super::sent_files::FileShipment;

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

/// Chooses the project's files that are sent to the daemon, and rejects bind mounts of others that exist on this machine
/// but not on the daemon's.
///
/// # Errors
/// Returns an error that names the first such path, unless its service is constrained to certain nodes, which may have
/// the path.
pub(super) async fn check_daemon(context: &Context, project: &Project) -> Result<FileShipment, Failure> {
    let mounts = project.services.values().flat_map(|service| &service.volumes);
    let sources = mounts.filter(|mount| mount.kind == MountKind::Bind).filter_map(|mount| mount.source.as_ref());
    let paths: Vec<&String> =
        sources.filter(|path| Path::new(path).starts_with(&project.working_dir) && Path::new(path).exists()).collect();
    if paths.is_empty() {
        return Ok(FileShipment::default());
    }
    // Daemons of earlier releases do not have this route.
    let there: BTreeMap<String, PathState> =
        context.client.post("/hoist/v1/paths").json(&paths)?.read().await.unwrap_or_default();
    let (shipment, own) = (FileShipment::plan(context, project, &there).await?, own_paths(project));
    for service in project.services.values() {
        let is_constrained = service.deploy.as_ref().is_some_and(|deploy| !deploy.placement.constraints.is_empty());
        for (mount, path) in service.volumes.iter().filter_map(|mount| Some((mount, mount.source.as_ref()?))) {
            let is_sent = mount.read_only && shipment.image_for(&service.name, path).is_some();
            if is_sent || !own.contains(path) || PathState::of(path) != PathState::Present {
                continue;
            }
            let mounts = format!("service {} mounts {}", service.name, shown(Path::new(path), &project.working_dir));
            let refusal = shipment.refused.get(path).map(|why| format!("it cannot be sent, because {why}"));
            match (there.get(path), refusal) {
                (Some(PathState::Missing), refusal) if !is_constrained => {
                    let first =
                        refusal.unwrap_or_else(|| "only paths that all services mount with :ro are sent".into());
                    return Err(Failure::new(format!("{mounts}, which is on this machine but not on the daemon's"))
                        .hint(format!("{first}; use a named volume, COPY the files into the image, or create {path} on that machine")));
                }
                (Some(PathState::Missing | PathState::Empty), _) => {
                    context.printer.warn(format!("{mounts}, whose files are on this machine but not on the daemon's"))
                }
                (_, Some(refusal)) => context.printer.warn(format!("{mounts} from the daemon's machine; {refusal}")),
                (_, None) => {}
            }
        }
    }
    Ok(shipment)
}

/// Formats a path as it probably is in the compose file.
pub(super) fn shown(path: &Path, directory: &Path) -> String {
    match path.strip_prefix(directory) {
        Ok(rest) => format!("./{}", rest.display()),
        Err(_) => path.display().to_string(),
    }
}
