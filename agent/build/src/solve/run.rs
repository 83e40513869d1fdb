//! Runs `RUN`.

use std::collections::HashMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hoist_toolbox::rooted_path;

use super::mounts::LockedCacheMount;
use super::output::OutputLineSplitter;
use super::{GraphSolver, LayeredTree, blocking};
use crate::graph::{FileOrigin, MountKind, NodeId, RunOp};
use crate::tree::{ConfinedRoot, CopyDestination, FileSelection, copy, subtree};
use crate::{BuildBackend, BuildError, DraftLayer, MountSource, RunMount, RunRequest};

/// The mounts of one command, and everything that must exist while it runs.
struct PreparedMounts<D> {
    mounts: Vec<RunMount>,
    env: Vec<String>,
    _drafts: Vec<D>,
    _script: Option<tempfile::TempPath>,
}

impl<W: BuildBackend> GraphSolver<W> {
    pub(super) async fn run(
        self: &Arc<Self>,
        id: NodeId,
        run: &RunOp,
        parent: &LayeredTree,
        inputs: &HashMap<NodeId, Arc<LayeredTree>>,
        caches: Vec<LockedCacheMount>,
    ) -> Result<Option<W::Draft>, BuildError> {
        if let Some(platform) = &run.foreign
            && let Some(why) = self.shared.worker.cannot_run(platform)
        {
            return Err(BuildError::Request(why));
        }
        let mounted = self.mounted(run, inputs, &caches).await?;
        let lower = self.dirs(parent);
        let draft = self.shared.worker.draft(&lower).await?;
        let lines = Arc::new(OutputLineSplitter::new(self.step(id), self.events.clone()));
        let request = RunRequest {
            args: run.args.clone(),
            env: run.env.iter().chain(&run.hidden_env).chain(&mounted.env).cloned().collect(),
            user: run.user.clone(),
            cwd: run.cwd.clone(),
            lower,
            mounts: mounted.mounts.clone(),
            network: run.network.clone(),
            insecure: run.insecure,
            hostname: self.request.setting("BUILDKIT_SANDBOX_HOSTNAME").map(str::to_owned),
            extra_hosts: self.request.extra_hosts.clone(),
            shm_size: self.request.shm_size,
            ulimits: self.request.ulimits.clone(),
            cgroup_parent: self.request.cgroup_parent.clone(),
            resources: self.request.resources.clone(),
            devices: run.devices.clone(),
        };
        let heard = Arc::clone(&lines);
        let sink = Arc::new(move |stream, bytes: &[u8]| heard.write(stream, bytes));
        let ended = self.shared.worker.run(request, &draft, sink, self.cancel.clone()).await;
        let last_lines = lines.finish();
        drop((mounted, caches));
        let exit_code = ended?;
        if self.cancel.is_cancelled() {
            return Err(BuildError::Canceled);
        }
        if exit_code != 0 {
            let node = self.node(id);
            return Err(BuildError::Command {
                file: self.file.clone(),
                line: node.span.start.line,
                span: node.span,
                instruction: node.instruction.clone(),
                exit_code,
                last_lines,
            });
        }
        Ok(Some(draft))
    }

    async fn mounted(
        self: &Arc<Self>,
        run: &RunOp,
        inputs: &HashMap<NodeId, Arc<LayeredTree>>,
        caches: &[LockedCacheMount],
    ) -> Result<PreparedMounts<W::Draft>, BuildError> {
        let mut mounted = PreparedMounts { mounts: Vec::new(), env: Vec::new(), _drafts: Vec::new(), _script: None };
        let mut caches = caches.iter();
        for mount in &run.mounts {
            let (read_only, source) = match &mount.kind {
                MountKind::Bind { from: FileOrigin::Tree(tree), source, writable } => {
                    let tree = tree.and_then(|tree| inputs.get(&tree));
                    let lower = tree.map(|tree| self.dirs(tree)).unwrap_or_default();
                    (!writable, MountSource::Tree { lower, subpath: source.clone() })
                }
                MountKind::Bind { from: FileOrigin::Context(name), source, writable } => {
                    let (dir, subpath) =
                        self.filtered_context_dir(name.as_deref(), source, &mut mounted._drafts).await?;
                    if *writable {
                        (false, MountSource::Tree { lower: vec![dir], subpath })
                    } else {
                        let root = ConfinedRoot::at(&dir).map_err(|error| BuildError::io("open", &dir, error))?;
                        let real = root
                            .resolve(Path::new(&subpath))
                            .map_err(|_| BuildError::NotFound(format!("{source:?} was not found in the context")))?;
                        (true, MountSource::Path(dir.join(rooted_path::relative(&real))))
                    }
                }
                MountKind::Cache { read_only, .. } => {
                    let cache =
                        caches.next().ok_or_else(|| BuildError::Engine("a cache mount was not locked".into()))?;
                    (*read_only, MountSource::Path(cache.path.clone()))
                }
                MountKind::Tmpfs { size } => (false, MountSource::Tmpfs { size: *size }),
                MountKind::Secret { id, file, env, mode, uid, gid } => {
                    let Some(bytes) = self.request.secrets.get(id).cloned() else { continue };
                    if let Some(name) = env {
                        let text = String::from_utf8(bytes.0.clone())
                            .ok()
                            .filter(|text| !text.contains('\0'))
                            .ok_or_else(|| {
                                BuildError::Request(format!(
                                    "the secret {id:?} is not text, so it cannot be used as an environment variable"
                                ))
                            })?;
                        mounted.env.push(format!("{name}={text}"));
                    }
                    if !file {
                        continue;
                    }
                    (true, MountSource::Secret { bytes, uid: *uid, gid: *gid, mode: *mode })
                }
                MountKind::Ssh { id, mode, uid, gid } => {
                    let Some(agent) = self.request.ssh.get(id).cloned() else { continue };
                    (false, MountSource::Ssh { agent, uid: *uid, gid: *gid, mode: *mode })
                }
            };
            mounted.mounts.push(RunMount { target: mount.target.clone(), read_only, source });
        }
        if let Some((target, content)) = &run.script {
            let dir = &self.shared.scratch;
            let fail = |error| BuildError::io("write a script in", dir, error);
            let mut file = tempfile::Builder::new().prefix("script-").tempfile_in(dir).map_err(fail)?;
            std::io::Write::write_all(&mut file, content.as_bytes()).map_err(fail)?;
            let file = file.into_temp_path();
            fs_err::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).map_err(fail)?;
            let source = MountSource::Path(file.to_path_buf());
            mounted.mounts.push(RunMount { target: target.clone(), read_only: true, source });
            mounted._script = Some(file);
        }
        Ok(mounted)
    }

    /// Returns a directory with a context's files as mounts see them, without those that are excluded.
    async fn filtered_context_dir(
        self: &Arc<Self>,
        name: Option<&str>,
        source: &str,
        drafts: &mut Vec<W::Draft>,
    ) -> Result<(PathBuf, String), BuildError> {
        let context = self.contexts.get(name)?.clone();
        if context.ignore.is_none() {
            return Ok((context.root, source.to_owned()));
        }
        let draft = self.shared.worker.draft(&[]).await?;
        let (path, source, cancel) = (draft.path(), source.to_owned(), self.cancel.clone());
        blocking(move || {
            let root = context.open()?;
            let items = subtree(&root, &rooted_path::relative(&source), context.ignore.as_ref())?;
            let single_file = items.first().is_some_and(|item| !item.target.as_os_str().is_empty());
            let selection = FileSelection { items, sources: 1, single_file, ..FileSelection::default() };
            let place = PathBuf::from("/").join(rooted_path::relative(&source));
            let to = CopyDestination { path: place, whole: true, ..CopyDestination::default() };
            let tree = ConfinedRoot::at(&path).map_err(|error| BuildError::io("open", &path, error))?;
            copy(&root, &selection, &tree, &to, &|| cancel.is_cancelled()).map(|_| (path.clone(), source.clone()))
        })
        .await
        .inspect(|_| drafts.push(draft))
    }
}
