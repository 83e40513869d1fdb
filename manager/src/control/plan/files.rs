//! Secrets and configs: records never change, so new content becomes a new record, and the services that use it are
//! recreated with it.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::{ConfigId, SecretId},
    label::PROJECT,
    spec::{Config, FileContent, FileMount, PlanAction, RecordMeta, ResourceKind, Secret, TaskSpec},
};
use hoist_store::Tables;

use super::ProjectPlanner;
use crate::control::{ControlError, StoredFile, file_versions};
use crate::{revisions, routes};

/// Plans the secrets and configs; returns the record's id for each reference (`secret:KEY`, `config:KEY`).
pub(super) fn plan(planner: &mut ProjectPlanner<'_>) -> Result<BTreeMap<String, String>, ControlError> {
    let mut ids = BTreeMap::new();
    let desired = planner.desired;
    for file in &desired.files {
        let (kind, word) =
            if file.secret { (ResourceKind::Secret, "secret") } else { (ResourceKind::Config, "config") };
        let tables = planner.tables;
        if file.external {
            let id = match file.secret {
                true => file_versions::named::<Secret>(tables, &file.name).map(|secret| secret.id.to_string()),
                false => file_versions::named::<Config>(tables, &file.name).map(|config| config.id.to_string()),
            };
            let id = id.ok_or_else(|| {
                ControlError::Conflict(format!("{word} {:?} is declared as external, but does not exist", file.name))
            })?;
            ids.insert(file.reference.clone(), id);
            continue;
        }
        let version = file_versions::stored_name(&file.name, &file.data);
        let stored = match file.secret {
            true => version_id(tables, &planner.planned.writes.secrets, &version),
            false => version_id(tables, &planner.planned.writes.configs, &version),
        };
        let id = match stored {
            Some(id) => id,
            None => {
                let older = format!("{}.", file.name);
                let changed = planner.tables.secrets().iter().any(|s| file.secret && s.name.starts_with(&older))
                    || planner.tables.configs().iter().any(|c| !file.secret && c.name.starts_with(&older));
                let (action, cause) = if changed {
                    (PlanAction::Update, "its content changed")
                } else {
                    (PlanAction::Create, "it does not exist")
                };
                planner.step(action, kind, &file.name, None, cause);
                let (labels, data) = (file.labels.clone(), file.data.clone());
                if file.secret {
                    let secret = Secret {
                        id: SecretId::random(),
                        meta: RecordMeta::default(),
                        name: version,
                        labels,
                        data,
                        templating: None,
                    };
                    let id = secret.id.to_string();
                    planner.planned.writes.secrets.push(secret);
                    id
                } else {
                    let config = Config {
                        id: ConfigId::random(),
                        meta: RecordMeta::default(),
                        name: version,
                        labels,
                        data,
                        templating: None,
                    };
                    let id = config.id.to_string();
                    planner.planned.writes.configs.push(config);
                    id
                }
            }
        };
        ids.insert(file.reference.clone(), id);
    }
    Ok(ids)
}

/// Returns the id of the record with this name, which the plan may have just added for another key.
fn version_id<T: StoredFile>(tables: &Tables, planned: &[T], name: &str) -> Option<String> {
    let stored = tables.of::<T>().named(name).map(AsRef::as_ref);
    stored.or_else(|| planned.iter().find(|file| file.name() == name)).map(|file| file.id().to_string())
}

/// Plans the removal of the project's records that no service and no task uses any longer.
pub(super) fn unused(planner: &mut ProjectPlanner<'_>) {
    let (tables, project) = (planner.tables, &planner.desired.project);
    let stored = |task: &TaskSpec| -> Vec<String> {
        let id = |file: &FileMount| if let FileContent::Stored(id) = &file.content { Some(id.clone()) } else { None };
        task.container.files.iter().filter_map(id).collect()
    };
    let rewritten = |id| planner.planned.writes.services.iter().any(|service| service.id == id);
    let kept = tables.services().iter().filter(|service| !rewritten(service.id.clone())).map(|service| &**service);
    // A rollback needs the secrets and configs of the previous definition.
    let services = kept.chain(&planner.planned.writes.services);
    let specs = services.flat_map(|service| service.previous.as_deref().into_iter().chain([&service.spec]));
    let mut used: BTreeSet<String> = tables.tasks().iter().flat_map(|task| stored(&task.spec)).collect();
    for spec in specs.chain(revisions::restorable(tables, project)) {
        used.extend(stored(&spec.task).into_iter().chain(spec.route_files().cloned()));
    }
    used.extend(routes::held::files(tables).cloned());
    let ours = |labels: &BTreeMap<String, String>| labels.get(PROJECT) == Some(project);
    let secrets =
        tables.secrets().iter().filter(|secret| ours(&secret.labels) && !used.contains(&secret.id.to_string()));
    planner.planned.writes.unused_secrets = secrets.map(|secret| secret.id.clone()).collect();
    let configs =
        tables.configs().iter().filter(|config| ours(&config.labels) && !used.contains(&config.id.to_string()));
    planner.planned.writes.unused_configs = configs.map(|config| config.id.clone()).collect();
}
