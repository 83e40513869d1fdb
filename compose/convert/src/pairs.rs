//! Converts the mappings of a compose file.

use std::collections::BTreeMap;

use hoist_compose::model;

pub(super) fn pairs(map: &model::Map<String>) -> BTreeMap<String, String> {
    map.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}
