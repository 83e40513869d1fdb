//! What a name means in a command about backups.

use std::collections::BTreeSet;

use hoist_proto::spec::{BackupPart, WrittenData};

use crate::control::ControlError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Subject {
    /// By [`BackupPart::name`].
    Data(String),
    Service(String),
    Project(String),
}

impl Subject {
    /// Looks a name up among some data: as that of data, of a service, of a project, and of a service in its file.
    pub(super) fn find(name: &str, parts: &[&BackupPart]) -> Result<Option<Self>, ControlError> {
        let is_source = |part: &BackupPart| {
            WrittenData { kind: part.kind, ..WrittenData::named_volume(&part.source) }.is_named(name)
        };
        let data = parts.iter().filter(|part| part.name() == name || is_source(part)).map(|part| part.name());
        if let Some(data) = only_one(name, data.collect())? {
            return Ok(Some(Self::Data(data)));
        }

        let project = Self::Project(name.to_owned());
        if !parts.iter().any(|part| part.belongs_to(name)) && parts.iter().any(|part| project.covers(part)) {
            return Ok(Some(project));
        }
        Ok(find_service(name, parts)?.map(Self::Service))
    }

    pub(super) fn covers(&self, part: &BackupPart) -> bool {
        match self {
            Self::Data(name) => part.name() == *name,
            Self::Service(name) => part.belongs_to(name),
            Self::Project(name) => part.owners.iter().any(|owner| owner.project.as_ref() == Some(name)),
        }
    }
}

/// Returns the full name of a service that has some of this data.
fn find_service(name: &str, parts: &[&BackupPart]) -> Result<Option<String>, ControlError> {
    if parts.iter().any(|part| part.belongs_to(name)) {
        return Ok(Some(name.to_owned()));
    }

    let in_files = parts.iter().flat_map(|part| &part.owners).filter_map(|owner| {
        let full = hoist_convert::service_name(owner.project.as_ref()?, name);
        (full == owner.replica.service_name).then_some(full)
    });
    only_one(name, in_files.collect())
}

fn only_one(name: &str, mut meanings: BTreeSet<String>) -> Result<Option<String>, ControlError> {
    if meanings.len() > 1 {
        return Err(ControlError::Refused(format!("{name} is ambiguous; name one of {}", list(meanings))));
    }
    Ok(meanings.pop_first())
}

/// Joins names for a message, sorted and each once.
pub(super) fn list(names: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
}
