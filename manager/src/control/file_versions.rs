//! The names of a project's secrets and configs.
//!
//! Records never change, so each content has its own, stored as `NAME.DIGEST`. Clients and other projects know only
//! `NAME`, which stands for the version that the project uses now.

use std::{collections::HashMap, sync::Arc};

use hoist_proto::label::PROJECT;
use hoist_store::{RecordIndex, Tables};
use hoist_toolbox::json::digest;

use super::files::{StoredFile, uses};

const DIGEST_LEN: usize = 12;

/// Returns the name of the record with this content.
pub(super) fn stored_name(name: &str, data: &[u8]) -> String {
    format!("{name}.{}", &digest(&data)[..DIGEST_LEN])
}

/// Finds a record by its stored name, or the current version of a project's file.
pub(super) fn named<'a, T: StoredFile>(tables: &'a Tables, name: &str) -> Option<&'a Arc<T>> {
    tables.of::<T>().named(name).or_else(|| CurrentVersions::of(tables).by_name.remove(name))
}

/// Returns the current version of the project's file of which this record is one.
pub(super) fn current<'a, T: StoredFile>(tables: &'a Tables, id: &T::Id) -> Option<&'a Arc<T>> {
    let name = declared_name(&**tables.get::<T>(id)?)?;
    CurrentVersions::of(tables).by_name.remove(name)
}

/// The current version of each of the projects' secrets or configs.
pub(super) struct CurrentVersions<'a, T> {
    by_name: HashMap<&'a str, &'a Arc<T>>,
}

impl<'a, T: StoredFile> CurrentVersions<'a, T> {
    pub(super) fn of(tables: &'a Tables) -> Self {
        // After a rollback, the version in use is not the newest.
        let rank = |file: &T| {
            let (project, id) = (file.labels().get(PROJECT).map_or("", String::as_str), file.id().to_string());
            (tables.services().by(RecordIndex::Project, project).any(|service| uses(service, &id)), file.meta().created)
        };
        let (table, mut by_name) = (tables.of::<T>(), HashMap::<&str, &Arc<T>>::new());
        for file in table.iter() {
            // A record that a user has created under the same name keeps it.
            let Some(name) = declared_name(&**file).filter(|name| table.named(name).is_none()) else { continue };
            if by_name.get(name).is_none_or(|other| rank(file) > rank(other)) {
                by_name.insert(name, file);
            }
        }
        Self { by_name }
    }

    /// Returns a record under the name that clients see.
    pub(super) fn for_clients(&self, file: &Arc<T>) -> Arc<T> {
        let is_current = |name: &&str| self.by_name.get(name).is_some_and(|current| current.id() == file.id());
        let Some(name) = declared_name(&**file).filter(is_current) else { return file.clone() };
        let mut renamed = T::clone(file);
        renamed.set_name(name.to_owned());
        Arc::new(renamed)
    }
}

/// Returns the name that a project's file gives to this record.
pub(super) fn declared_name<T: StoredFile>(file: &T) -> Option<&str> {
    let (name, digest) = file.name().rsplit_once('.').filter(|_| file.labels().contains_key(PROJECT))?;
    (digest.len() == DIGEST_LEN && digest.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(name)
}
