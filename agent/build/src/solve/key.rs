//! Cache keys: a digest of what a step does and what it reads.

use std::sync::Arc;

use hoist_toolbox::hex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::GraphSolver;
use crate::graph::{CopyOp, FileOrigin, MountKind, NodeId, RunOp, StepOp};
use crate::{BuildBackend, BuildError};

/// Must change if steps with the same description are run differently.
const CACHE_KEY_VERSION: u32 = 1;
/// The cache key version for `COPY` and `ADD` only; must change if they are run differently.
const COPY_VERSION: u32 = 2;

pub(super) fn digest(value: &Value) -> String {
    hex(&Sha256::digest(value.to_string().as_bytes()))
}

/// Describes a `COPY`, independently of the layers below.
pub(super) fn copied(copy: &CopyOp, latest: Option<i64>) -> Value {
    json!({
        "copy": copy.destination, "directory": copy.directory, "chown": copy.chown, "chmod": copy.chmod,
        "parents": copy.parents, "link": copy.link, "unpack": copy.unpack, "inline": copy.inline,
        "latest": latest, "version": COPY_VERSION,
    })
}

impl<W: BuildBackend> GraphSolver<W> {
    /// Returns a step's key, which is determined only once. Returns `None` while a step that it needs has none yet.
    /// Without `make`, also returns `None` if the key depends on another step's files.
    pub(super) async fn key(self: &Arc<Self>, id: NodeId, make: bool) -> Result<Option<String>, BuildError> {
        if let Some(key) = self.keys[id].get() {
            return Ok(Some(key.clone()));
        }
        let key = self.find_key(id, make).await?;
        if let Some(key) = &key {
            // If another task was faster, it has found the same key.
            let _ = self.keys[id].set(key.clone());
        }
        Ok(key)
    }

    /// Returns the key of a tree if it is already known; that of the empty tree is empty.
    fn tree_key(&self, tree: Option<NodeId>) -> Option<String> {
        let Some(id) = tree else { return Some(String::new()) };
        match &self.node(id).op {
            StepOp::Image(image) => Some(digest(&json!({ "image": image.diff_ids }))),
            _ => self.keys[id].get().cloned(),
        }
    }

    async fn find_key(self: &Arc<Self>, id: NodeId, make: bool) -> Result<Option<String>, BuildError> {
        let node = self.node(id);
        let Some(mut parent) = self.tree_key(node.parent) else { return Ok(None) };
        // A step's result also depends on secrets and cache mounts, so no other project may get or choose it.
        if let Some(confinement) = &self.request.confinement {
            parent = format!("{parent} of project {}", confinement.project);
        }

        match &node.op {
            StepOp::Image(_) => Ok(self.tree_key(Some(id))),
            StepOp::Workdir(dir) => {
                let latest = self.request.source_date_epoch;
                let mut what =
                    json!({ "workdir": dir.path, "on": parent, "latest": latest, "version": CACHE_KEY_VERSION });
                if !dir.user.is_empty() {
                    what["user"] = json!(dir.user);
                }
                Ok(Some(digest(&what)))
            }
            StepOp::Run(run) => self.run_key(id, run, parent).await,
            StepOp::Copy(copy) => self.copy_key(id, copy, parent, make).await,
        }
    }

    async fn run_key(self: &Arc<Self>, id: NodeId, run: &RunOp, parent: String) -> Result<Option<String>, BuildError> {
        let mut mounts = Vec::new();
        for mount in &run.mounts {
            let target = &mount.target;
            mounts.push(match &mount.kind {
                MountKind::Bind { from: FileOrigin::Tree(tree), source, writable } => {
                    let Some(from) = self.tree_key(*tree) else { return Ok(None) };
                    json!(["bind", target, from, source, writable])
                }
                MountKind::Bind { from: FileOrigin::Context(name), source, writable } => {
                    let content = self.context_digest(name.clone(), source.clone()).await;
                    let content = content.map_err(|error| self.at(id, error))?;
                    json!(["bind", target, content, writable])
                }
                // The contents of a cache mount must not change the key.
                MountKind::Cache { id, read_only, .. } => json!(["cache", target, id, read_only]),
                MountKind::Tmpfs { size } => json!(["tmpfs", target, size]),
                // The value of a secret must not change the key.
                MountKind::Secret { id, file, env, mode, uid, gid } => {
                    json!(["secret", target, id, file, env, mode, uid, gid])
                }
                MountKind::Ssh { id, mode, uid, gid } => json!(["ssh", target, id, mode, uid, gid]),
            });
        }
        let request = &self.request;
        let limits: Vec<_> = request.ulimits.iter().map(|limit| (&limit.name, limit.soft, limit.hard)).collect();
        let mut what = json!({
            "run": run.args, "on": parent, "env": run.env, "cwd": run.cwd, "user": run.user, "mounts": mounts,
            "network": format!("{:?}", run.network), "insecure": run.insecure, "script": run.script,
            "hosts": request.extra_hosts, "shm": request.shm_size, "limits": limits,
            "latest": request.source_date_epoch, "version": CACHE_KEY_VERSION,
        });
        if let Some(hostname) = request.setting("BUILDKIT_SANDBOX_HOSTNAME") {
            what["hostname"] = json!(hostname);
        }
        if !run.devices.is_empty() {
            what["devices"] = json!(run.devices);
        }
        Ok(Some(digest(&what)))
    }

    /// Returns the content key that a definition last had, in the local or an external cache.
    fn alias(&self, definition: &str) -> Result<Option<String>, BuildError> {
        let key = self.shared.cache.alias(definition)?.or_else(|| self.imports.alias(definition));
        if let Some(key) = &key {
            self.record_alias(definition, key);
        }
        Ok(key)
    }

    async fn copy_key(
        self: &Arc<Self>,
        id: NodeId,
        copy: &CopyOp,
        parent: String,
        make: bool,
    ) -> Result<Option<String>, BuildError> {
        let mut what = copied(copy, self.request.source_date_epoch);
        what["on"] = json!(parent);
        let definition = match &copy.from {
            FileOrigin::Tree(tree) => {
                let Some(from) = self.tree_key(*tree) else { return Ok(None) };
                let definition = digest(&json!([what, from, copy.sources, copy.exclude, copy.remote]));
                let again = tree.is_some_and(|tree| self.fresh[tree]);
                if !again && let Some(key) = self.alias(&definition)? {
                    return Ok(Some(key));
                }
                if !make {
                    return Ok(None);
                }
                Some(definition)
            }
            FileOrigin::Context(_) => None,
        };
        let chosen = self.selected_files(id, copy).await.map_err(|error| self.fail(id, error))?;
        let key = digest(&json!([what, chosen.digest]));
        if let Some(definition) = definition {
            self.record_alias(&definition, &key);
            self.shared.cache.put_alias(&definition, &key);
        }
        Ok(Some(key))
    }
}
