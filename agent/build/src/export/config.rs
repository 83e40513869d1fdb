//! Creates the configuration of the image that a tree becomes.

use std::collections::{BTreeMap, HashMap};

use hoist_oci::{History, ImageConfig};
use hoist_toolbox::json;

use super::{BuildExporter, cache};
use crate::solve::{GraphSolver, LayeredTree};
use crate::{BuildBackend, BuildError, LayerDigest, portable};

impl<W: BuildBackend> BuildExporter<'_, W> {
    /// Returns the configuration blob. It contains no times except those of its steps, so that a build from cached
    /// results creates the same image as before.
    pub(super) fn config(
        &self,
        solve: &GraphSolver<W>,
        tree: &LayeredTree,
        layers: &[(String, LayerDigest)],
    ) -> Result<Vec<u8>, BuildError> {
        let target = &solve.graph.target;
        let mut config: ImageConfig = target.config.clone();
        config.rootfs.diff_ids = tree.base.iter().flat_map(|base| base.diff_ids.iter().cloned()).collect();
        let below = config.rootfs.diff_ids.len();
        config.rootfs.diff_ids.extend(layers.iter().map(|(_, digest)| digest.diff_id.clone()));
        config.config.labels.extend(solve.request.labels.clone());
        let links: HashMap<&str, _> = tree.links().map(|link| (link.key.as_str(), link)).collect();
        let asked = solve.keys_of_nodes();
        let mut created = solve.request.source_date_epoch.and_then(format_rfc3339).or_else(|| config.created.clone());
        for (line, node) in &target.history {
            let link = node.and_then(|node| asked.get(&node)).and_then(|key| links.get(key.as_str()));
            if let Some(link) = link {
                created = format_rfc3339(link.created_at);
            }
            let empty_layer = link.is_none_or(|link| link.own.is_none());
            config.history.push(History { created: created.clone(), empty_layer, ..line.clone() });
        }
        config.created = created;
        let known: BTreeMap<&str, ()> =
            ["id", "parent", "container", "container_config", "docker_version", portable::INLINE_CACHE_FIELD]
                .map(|key| (key, ()))
                .into();
        // Properties of the base image's own build do not apply to this image.
        config.extra.retain(|key, _| !known.contains_key(key.as_str()));
        let unwritten = |error| BuildError::Engine(format!("cannot serialize the image configuration: {error}"));
        if self.inline {
            let cache = cache::inline(solve, tree, below)?;
            config.extra.insert(portable::INLINE_CACHE_FIELD.into(), json::to_value(&cache).map_err(unwritten)?);
        }
        serde_json::to_vec(&config).map_err(unwritten)
    }
}

/// Formats a time as RFC 3339.
fn format_rfc3339(seconds: i64) -> Option<String> {
    let system = hoist_proto::clock::Timestamp::from_second(seconds).ok()?;
    Some(system.to_string())
}
