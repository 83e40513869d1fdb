//! Completes the container of a job's script: Slurm's commands, the program and the socket with which they reach the
//! queue, and the empty image of a job that runs on the node's own files.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use hoist_image::{BuiltinImage, ContainerConfig, Reference};
use hoist_proto::label;
use hoist_proto::spec::{ContainerSpec, JobBatch, Mount, MountKind};
use hoist_toolbox::{blocking, chain};

use super::EngineMachine;

/// The name of the dynamic loader in [`JobBatch::PROGRAM_DIR`].
const LOADER_NAME: &str = "ld.so";

/// Hoist's program, which runs in containers with this node's libraries.
pub(super) struct OwnProgram {
    /// The path at the daemon's start. An upgrade replaces the file, after which the kernel no longer tells the path.
    path: Option<PathBuf>,
    libraries: OnceLock<Vec<(String, PathBuf)>>,
}

impl OwnProgram {
    pub(super) fn new() -> Self {
        Self { path: std::env::current_exe().ok(), libraries: OnceLock::new() }
    }

    /// Returns the program, its loader and its libraries, each with its name in containers. May block.
    fn files(&self) -> Vec<(String, PathBuf)> {
        let Some(path) = &self.path else { return Vec::new() };
        let libraries = self.libraries.get_or_init(|| {
            // With this variable, the loader lists the libraries instead of running the program.
            let listed =
                Command::new(path).arg("--version").env("LD_TRACE_LOADED_OBJECTS", "1").stdin(Stdio::null()).output();
            listed.map(|listed| parse_libraries(&String::from_utf8_lossy(&listed.stdout))).unwrap_or_default()
        });
        libraries.iter().cloned().chain([("hoist".to_owned(), path.clone())]).collect()
    }
}

/// Adds the parts of the C library that a GPU's driver needs, although Hoist does not.
fn add_driver_dependencies(files: &mut Vec<(String, PathBuf)>) {
    let Some((_, libc)) = files.iter().find(|(name, _)| name == "libc.so.6").cloned() else { return };
    for name in ["libdl.so.2", "libm.so.6", "libpthread.so.0", "librt.so.1"] {
        if files.iter().all(|(known, _)| known != name) {
            files.push((name.to_owned(), libc.with_file_name(name)));
        }
    }
}

/// Parses lines such as `libc.so.6 => /lib/libc.so.6 (0x7f…)`. The loader's has only a path, and so have those of
/// preloaded libraries, which come before it.
fn parse_libraries(listed: &str) -> Vec<(String, PathBuf)> {
    let entries = || listed.lines().filter_map(|line| Some(line.trim().rsplit_once(" (")?.0));
    let loader = entries().rfind(|entry| entry.starts_with('/'));

    let library = |entry: &str| {
        let (name, path) = entry.split_once(" => ").unwrap_or((entry, entry));
        let name = if Some(entry) == loader { LOADER_NAME } else { name.rsplit('/').next()? };
        path.starts_with('/').then(|| (name.to_owned(), path.into()))
    };
    entries().filter_map(library).collect()
}

impl EngineMachine {
    /// Returns the path of the helper binary on this node.
    pub(super) fn helper_path(&self) -> PathBuf {
        self.inner.dir.join(Path::new(JobBatch::HELPER_FILE).file_name().unwrap_or_default())
    }

    /// Mounts this node's files for the commands of a script or a session. Other containers are left as they are.
    pub(super) async fn equip_script(&self, spec: &mut ContainerSpec) {
        let is_helper = |mount: &Mount| mount.source.as_deref() == Some(JobBatch::HELPER_MOUNT_SOURCE);
        if !spec.mounts.iter().any(is_helper) {
            return;
        }
        let helper = self.helper_path();
        let mut sources = vec![helper.display().to_string()];
        spec.mounts
            .iter_mut()
            .filter(|mount| is_helper(mount))
            .for_each(|mount| mount.source = Some(sources[0].clone()));
        let inner = self.inner.clone();
        let mut program = blocking(move || inner.program.files()).await;
        if spec.labels.contains_key(label::GPU_CHECK) {
            add_driver_dependencies(&mut program);
        }
        let program = program.into_iter().map(|(name, path)| (path, format!("{}/{name}", JobBatch::PROGRAM_DIR)));
        // The directory is mounted, so that the job reaches the new socket after a restart of the daemon.
        let socket = (self.inner.engine.run_root().join(JobBatch::NODE_SOCKET_DIR), JobBatch::SOCKET_DIR.to_owned());
        // Only scripts, and sessions that run as their owner, have a token for the queue.
        let socket = (!spec.labels.contains_key(label::SESSION) || spec.run_as.is_some()).then_some(socket);
        for (path, target) in program.chain(socket).filter(|(path, _)| path.exists()) {
            let source = path.display().to_string();
            sources.push(source.clone());
            spec.mounts.push(Mount {
                kind: MountKind::Bind,
                source: Some(source),
                target,
                read_only: true,
                ..Mount::default()
            });
        }
        if let Some(run_as) = &mut spec.run_as {
            run_as.trusted.extend(sources);
        }
        // MPI's tasks and PyTorch's loaders exchange their data there.
        super::devices::enlarge_shared_memory(spec);
    }

    /// Makes sure that the empty image exists on which the node's directories are mounted.
    pub(super) async fn ensure_node_image(&self) -> Result<(), String> {
        const EMPTY_ARCHIVE: [u8; 1024] = [0; 1024];
        let reference = Reference::parse(JobBatch::NODE_FILES_IMAGE).map_err(|error| chain(&error))?;
        let image = BuiltinImage { reference, layer: EMPTY_ARCHIVE.to_vec(), config: ContainerConfig::default() };
        self.inner.engine.images().ensure_builtin(&image).await.map(drop).map_err(|error| chain(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_named_as_the_program_asks_for_them() {
        let listed =
            "\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /lib/libc-2.28.so (0x2)\n\t/lib64/ld-linux-x86-64.so.2 (0x3)\n";
        let expected = [("libc.so.6", "/lib/libc-2.28.so"), ("ld.so", "/lib64/ld-linux-x86-64.so.2")];
        assert_eq!(parse_libraries(listed), expected.map(|(name, path)| (name.to_owned(), path.into())));
        assert_eq!(parse_libraries("hoist 0.1.0\n"), []);
    }

    #[test]
    fn a_preloaded_library_is_not_taken_for_the_loader() {
        let listed = "\t/opt/lib/libjemalloc.so.2 (0x1)\n\t/lib64/ld-linux-x86-64.so.2 (0x2)\n";
        let expected = [("libjemalloc.so.2", "/opt/lib/libjemalloc.so.2"), ("ld.so", "/lib64/ld-linux-x86-64.so.2")];
        assert_eq!(parse_libraries(listed), expected.map(|(name, path)| (name.to_owned(), path.into())));
    }
}
