//! Secrets and configs for the Engine API.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::{
    id::{ConfigId, SecretId, ServiceId},
    label::PROJECT,
    spec::{Config, DriverChoice, FileContent, RecordMeta, Secret, Service},
};
use hoist_store::{Record, StoreError, Tables};

use super::file_versions::{self, CurrentVersions};
use super::{ControlApi, ControlError, RegistryAuthFrom, services};
use crate::marks::REPLACED_LABEL;
use crate::routes::{self, RouteFiles};

/// Maximum length of a secret's or config's name, in bytes.
const MAX_NAME_BYTES: usize = 64;
/// Maximum size of a secret, in bytes.
const MAX_SECRET_BYTES: usize = 500 << 10;
/// Maximum size of a config, in bytes.
const MAX_CONFIG_BYTES: usize = 1000 << 10;

/// Changes to a secret or config, whose content is fixed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileChange {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// The content; `None` if the caller did not send it again.
    pub data: Option<Vec<u8>>,
}

/// Common interface of secrets and configs.
pub trait StoredFile: Record {
    const WORD: &'static str;
    const LARGEST: usize;
    /// Whether the content may be empty.
    const MAY_BE_EMPTY: bool;

    fn make(name: String, labels: BTreeMap<String, String>, data: Vec<u8>, templating: Option<DriverChoice>) -> Self;
    fn name(&self) -> &str;
    fn set_name(&mut self, name: String);
    fn labels(&self) -> &BTreeMap<String, String>;
    fn labels_mut(&mut self) -> &mut BTreeMap<String, String>;
    fn data(&self) -> &[u8];
    fn templating(&self) -> Option<&DriverChoice>;
}

macro_rules! stored_file {
    ($type:ty, $id:ty, $word:literal, $largest:expr, $empty:literal) => {
        impl StoredFile for $type {
            const WORD: &'static str = $word;
            const LARGEST: usize = $largest;
            const MAY_BE_EMPTY: bool = $empty;

            fn make(
                name: String,
                labels: BTreeMap<String, String>,
                data: Vec<u8>,
                templating: Option<DriverChoice>,
            ) -> Self {
                Self { id: <$id>::random(), meta: RecordMeta::default(), name, labels, data, templating }
            }
            fn name(&self) -> &str {
                &self.name
            }
            fn set_name(&mut self, name: String) {
                self.name = name;
            }
            fn labels(&self) -> &BTreeMap<String, String> {
                &self.labels
            }
            fn labels_mut(&mut self) -> &mut BTreeMap<String, String> {
                &mut self.labels
            }
            fn data(&self) -> &[u8] {
                &self.data
            }
            fn templating(&self) -> Option<&DriverChoice> {
                self.templating.as_ref()
            }
        }
    };
}

stored_file!(Secret, SecretId, "secret", MAX_SECRET_BYTES, false);
stored_file!(Config, ConfigId, "config", MAX_CONFIG_BYTES, true);

impl ControlApi {
    /// Returns all secrets or configs, sorted by name.
    pub fn files<T: StoredFile>(&self) -> Vec<Arc<T>> {
        let mut files: Vec<Arc<T>> = self.inner.store.view(|tables| {
            let versions = CurrentVersions::of(tables);
            tables.of::<T>().iter().map(|file| versions.for_clients(file)).collect()
        });
        files.sort_by(|a, b| a.name().cmp(b.name()));
        files
    }

    /// Returns one secret or config, found by its id, its name, or the beginning of its id.
    pub fn file<T: StoredFile>(&self, name: &str) -> Result<Arc<T>, ControlError>
    where
        T::Id: std::str::FromStr,
    {
        self.inner.store.view(|tables| Ok(CurrentVersions::of(tables).for_clients(find::<T>(tables, name)?)))
    }

    /// Creates a secret or config.
    pub async fn create_file<T: StoredFile>(
        &self,
        name: String,
        labels: BTreeMap<String, String>,
        data: Vec<u8>,
        templating: Option<DriverChoice>,
    ) -> Result<T::Id, ControlError> {
        services::check_name(&name, MAX_NAME_BYTES, T::WORD)?;
        check_size::<T>(&data)?;
        check_templating(templating.as_ref())?;
        let record = T::make(name.clone(), labels, data, templating);
        let id = record.id().clone();
        self.inner
            .store
            .update(|tx| {
                tx.put(record).map_err(|error| match error {
                    StoreError::NameTaken { .. } => ControlError::Conflict(format!(
                        "name conflicts with an existing object: {} {name} already exists",
                        T::WORD
                    )),
                    other => other.into(),
                })
            })
            .await?;
        Ok(id)
    }

    /// Changes the labels; content and name are fixed.
    pub async fn update_file<T: StoredFile>(
        &self,
        name: &str,
        version: u64,
        change: FileChange,
    ) -> Result<(), ControlError>
    where
        T::Id: std::str::FromStr,
    {
        self.inner
            .store
            .update(|tx| {
                let stored = find::<T>(tx, name)?;
                let (mut file, shown) = (T::clone(stored), CurrentVersions::of(tx).for_clients(stored));
                let same_name = ["", file.name(), shown.name()].contains(&change.name.as_str());
                let same_data = change.data.as_deref().is_none_or(|data| data == file.data());
                if !same_name || !same_data {
                    return Err(ControlError::Refused("only updates to Labels are allowed".into()));
                }
                if file.meta().version != version {
                    return Err(ControlError::OutOfSequence { name: file.name().to_owned() });
                }
                *file.labels_mut() = change.labels;
                Ok(tx.put(file)?)
            })
            .await
    }

    /// Replaces the content of the named secret or config. The same write switches the services that use it to the new
    /// record, and they replace their tasks according to their update settings.
    ///
    /// Returns the new record's id and the affected services.
    pub async fn rotate_file<T: StoredFile>(
        &self,
        name: &str,
        data: Vec<u8>,
    ) -> Result<(T::Id, Vec<ServiceId>), ControlError>
    where
        T::Id: std::str::FromStr,
    {
        check_size::<T>(&data)?;
        self.inner
            .store
            .update(|tx| {
                let old = find::<T>(tx, name)?.clone();
                if old.labels().contains_key(REPLACED_LABEL) || old.labels().contains_key(PROJECT) {
                    return Err(ControlError::Refused(format!(
                        "{} {} cannot be changed on its own: {}",
                        T::WORD,
                        old.name(),
                        if old.labels().contains_key(PROJECT) {
                            "change it in its compose project, and run up"
                        } else {
                            "it was already replaced by another one"
                        }
                    )));
                }
                let name = old.name().to_owned();
                tx.modify::<T>(old.id(), |file| {
                    // The new record takes the name; the old content stays for rollbacks, as long as anything can need
                    // it.
                    let id = file.id().to_string();
                    file.set_name(format!("{name}.{}", &id[..12]));
                    file.labels_mut().insert(REPLACED_LABEL.into(), name.clone());
                })?;
                let new = T::make(name, old.labels().clone(), data, old.templating().cloned());
                let (old_id, new_id) = (old.id().to_string(), new.id().clone());
                tx.put(new)?;
                let users: Vec<Service> = tx
                    .services()
                    .iter()
                    .filter(|service| services::is_visible_to_clients(service) && uses(service, &old_id))
                    .map(|service| (**service).clone())
                    .collect();
                let ids = users.iter().map(|service| service.id.clone()).collect();
                for service in users {
                    let mut spec = service.spec.clone();
                    for file in &mut spec.task.container.files {
                        if matches!(&file.content, FileContent::Stored(id) if *id == old_id) {
                            file.content = FileContent::Stored(new_id.to_string());
                        }
                    }
                    for route in &mut spec.routes {
                        route.change_files(|id| {
                            if *id == old_id {
                                *id = new_id.to_string();
                            }
                        });
                    }
                    routes::check(RouteFiles::stored(tx), &[&spec])
                        .map_err(|refusal| ControlError::Refused(refusal.to_string()))?;
                    let changed = services::changed(tx, &service, spec, RegistryAuthFrom::Spec)?;
                    tx.put(changed)?;
                }
                Ok((new_id, ids))
            })
            .await
    }

    /// Removes a secret or config that no service uses.
    pub async fn remove_file<T: StoredFile>(&self, name: &str) -> Result<Arc<T>, ControlError>
    where
        T::Id: std::str::FromStr,
    {
        self.inner
            .store
            .update(|tx| {
                let file = CurrentVersions::of(tx).for_clients(find::<T>(tx, name)?);
                let id = file.id().to_string();
                let users: Vec<String> = tx
                    .services()
                    .iter()
                    .filter(|service| services::is_visible_to_clients(service) && uses(service, &id))
                    .map(|service| service.spec.name.clone())
                    .collect();
                if !users.is_empty() {
                    let (word, noun) = (T::WORD, if users.len() == 1 { "service" } else { "services" });
                    return Err(ControlError::Refused(format!(
                        "{word} '{}' is in use by the following {noun}: {}",
                        file.name(),
                        users.join(", ")
                    )));
                }
                tx.remove::<T>(file.id())?;
                Ok(file)
            })
            .await
    }
}

/// Returns whether a service uses this secret or config.
pub(super) fn uses(service: &Service, id: &str) -> bool {
    let mut files = service.spec.task.container.files.iter();
    files.any(|file| matches!(&file.content, FileContent::Stored(used) if used == id))
        || service.spec.route_files().any(|used| used == id)
}

fn check_size<T: StoredFile>(data: &[u8]) -> Result<(), ControlError> {
    let fits = data.len() <= T::LARGEST && (T::MAY_BE_EMPTY || !data.is_empty());
    if fits {
        return Ok(());
    }
    let (word, least) = (T::WORD, if T::MAY_BE_EMPTY { 0 } else { 1 });
    Err(ControlError::Refused(format!(
        "{word} data must be between {least} and {} bytes, but has {}",
        T::LARGEST,
        data.len()
    )))
}

fn check_templating(driver: Option<&DriverChoice>) -> Result<(), ControlError> {
    match driver {
        Some(driver) if driver.name != "golang" => {
            Err(ControlError::Refused(format!("unknown template driver {:?}: expected golang", driver.name)))
        }
        _ => Ok(()),
    }
}

fn find<'a, T: StoredFile>(tables: &'a Tables, name: &str) -> Result<&'a Arc<T>, ControlError>
where
    T::Id: std::str::FromStr,
{
    let table = tables.of::<T>();
    let by_id = name.parse::<T::Id>().ok().and_then(|id| table.get(&id));
    if let Some(file) = by_id.or_else(|| file_versions::named(tables, name)) {
        return Ok(file);
    }
    let mut found = table.iter().filter(|file| !name.is_empty() && file.id().to_string().starts_with(name));
    match (found.next(), found.next()) {
        (Some(file), None) => Ok(file),
        (Some(_), Some(_)) => Err(ControlError::Ambiguous { kind: T::WORD, name: name.to_owned() }),
        _ => Err(ControlError::NoSuchFile { kind: T::WORD, name: name.to_owned() }),
    }
}
