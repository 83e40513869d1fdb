//! Looks up the ids of secrets and configs.

use std::collections::BTreeMap;

use hoist_docker::dto::service::{ConfigReference, SecretReference};

use super::parse;
use crate::spec::SpecError;

/// The existing secrets and configs, with the ids by name.
#[derive(Debug, Clone, Default)]
pub struct SecretAndConfigIds {
    pub secrets: BTreeMap<String, String>,
    pub configs: BTreeMap<String, String>,
}

impl SecretAndConfigIds {
    pub fn secret(&self, flag: &'static str, text: &str) -> Result<SecretReference, SpecError> {
        let (name, file) = parse::file(flag, text)?;
        let found = find(&self.secrets, &name);
        let (name, id) = found.ok_or(SpecError::NotFound { flag, kind: "secret", name })?;
        Ok(SecretReference { file: Some(file), secret_id: id.clone(), secret_name: name.clone() })
    }

    pub fn config(&self, flag: &'static str, text: &str) -> Result<ConfigReference, SpecError> {
        let (name, file) = parse::file(flag, text)?;
        let found = find(&self.configs, &name);
        let (name, id) = found.ok_or(SpecError::NotFound { flag, kind: "config", name })?;
        Ok(ConfigReference { file: Some(file), runtime: None, config_id: id.clone(), config_name: name.clone() })
    }
}

/// The minimum length of an abbreviated id.
const MIN_ID_PREFIX_LEN: usize = 12;

/// Returns whether a flag refers to this secret or config, by name or by id, which can be abbreviated as in `ls`.
pub(super) fn matches_name_or_id(name: &str, id: &str, given: &str) -> bool {
    name == given || id == given || (given.len() >= MIN_ID_PREFIX_LEN && id.starts_with(given))
}

fn find<'a>(files: &'a BTreeMap<String, String>, given: &str) -> Option<(&'a String, &'a String)> {
    files.get_key_value(given).or_else(|| files.iter().find(|(name, id)| matches_name_or_id(name, id, given)))
}
