//! Warns about bind mounts whose source does not exist. The engine creates an empty directory for them, which is
//! unexpected if a file name was mistyped.

use std::path::{Path, PathBuf};

use hoist_cli_base::Context;
use hoist_compose::model::{MountKind, Project};

/// The sources that did not exist before the containers were created.
pub struct Missing(Vec<PathBuf>);

impl Missing {
    pub fn of(project: &Project) -> Self {
        let mounts = project.services.values().flat_map(|service| &service.volumes);
        let binds = mounts.filter(|mount| mount.kind == MountKind::Bind && mount.create_host_path());
        let mut paths: Vec<PathBuf> = binds.filter_map(|mount| mount.source.as_ref().map(PathBuf::from)).collect();
        paths.retain(|path| !path.exists());
        paths.sort();
        paths.dedup();
        Self(paths)
    }

    /// Warns about the directories that exist now. A daemon on another machine creates none here.
    pub fn warn(self, context: &Context, project: &Project) {
        for path in self.0.iter().filter(|path| path.is_dir()) {
            let shown = shown(path, Path::new(&project.working_dir));
            context.printer.warn(format!("{shown} did not exist; created an empty directory"));
        }
    }
}

/// Formats a path as it probably is in the compose file.
fn shown(path: &Path, directory: &Path) -> String {
    match path.strip_prefix(directory) {
        Ok(rest) => format!("./{}", rest.display()),
        Err(_) => path.display().to_string(),
    }
}
