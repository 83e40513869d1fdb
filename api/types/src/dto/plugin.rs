//! Plugins.

use serde::{Deserialize, Serialize};

/// `Plugin`, with only the fields that lists show.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plugin {
    pub id: String,
    pub name: String,
    pub enabled: bool,
    pub plugin_reference: String,
    pub config: PluginConfig,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PluginConfig {
    pub description: String,
}
