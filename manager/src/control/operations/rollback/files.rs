//! Secrets and configs in a rollback on one machine, where containers normally read the user's own files.

use std::{collections::BTreeMap, io::ErrorKind};

use hoist_convert::read_secret_file;
use hoist_proto::spec::{FileContent, ServiceSpec};
use hoist_store::Tables;

use crate::{control::ControlApi, hash::spec_hash, revisions, tasks::use_stored_copy};

impl ControlApi {
    /// Makes the services mount the stored content of the files that a later release has changed. `newest` has the services
    /// of the newest revision. Returns warnings.
    pub(super) async fn restore_files(&self, services: &mut [ServiceSpec], newest: &[ServiceSpec]) -> Vec<String> {
        let newest: BTreeMap<&String, &ServiceSpec> = newest.iter().map(|spec| (&spec.name, spec)).collect();
        let mut warnings = Vec::new();
        let mut new_hashes = BTreeMap::new();

        for spec in services.iter_mut() {
            let old_hash = spec_hash(spec);
            for (id, path) in self.edited_files(spec).await {
                let service = revisions::key(spec).to_owned();

                // No release has made this edit; it may be a certificate that another program has renewed.
                if newest.get(&spec.name).is_some_and(|newest| reads_file(newest, &id)) {
                    warnings.push(format!("service {service}: {path} is not restored, as no release has changed it"));
                    continue;
                }

                use_stored_copy(spec, &id);
                new_hashes.insert(old_hash.clone(), spec_hash(spec));
                warnings.push(format!(
                    "service {service} gets the earlier content of {path}; the file itself is not restored, and the next \"hoist up\" reads it again"
                ));
            }
        }

        // Services that share a namespace with these must be recreated with them.
        for bound in services.iter_mut().flat_map(|spec| &mut spec.task.bound_to) {
            if let Some(hash) = new_hashes.get(bound) {
                bound.clone_from(hash);
            }
        }
        warnings
    }

    /// Returns the paths of the files that no longer have the stored content, by the id of their secret or config.
    async fn edited_files(&self, spec: &ServiceSpec) -> BTreeMap<String, String> {
        let mut edited = BTreeMap::new();
        let Some(sources) = &spec.task.file_sources else { return edited };

        for file in &spec.task.container.files {
            let FileContent::Stored(id) = &file.content else { continue };
            let Some(path) = sources.paths.get(id) else { continue };

            let is_same = sources.node == self.inner.node
                && match read_secret_file(path).await {
                    Ok(data) => self.inner.store.view(|tables| stored_data(tables, id, file.secret) == Some(&data)),
                    // The engine falls back on the stored content.
                    Err(error) => error.kind() == ErrorKind::NotFound,
                };
            if !is_same {
                edited.insert(id.clone(), path.clone());
            }
        }
        edited
    }
}

fn stored_data<'a>(tables: &'a Tables, id: &str, is_secret: bool) -> Option<&'a [u8]> {
    match is_secret {
        true => Some(&tables.secrets().get(&id.parse().ok()?)?.data),
        false => Some(&tables.configs().get(&id.parse().ok()?)?.data),
    }
}

fn reads_file(spec: &ServiceSpec, id: &str) -> bool {
    spec.task.file_sources.as_ref().is_some_and(|sources| sources.paths.contains_key(id))
}
