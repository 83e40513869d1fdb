//! Volumes, secrets, configs and models of a project.

use serde::{Deserialize, Serialize};

use super::{ExtensionFields, Map, is_default};

/// A volume of the project (07-volumes.md).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    /// The volume's real name: `<project>_<key>` unless given.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The driver; `local` if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The driver's options.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub driver_opts: Map<String>,
    /// Whether the volume already exists and is not managed by the project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub external: bool,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub labels: Map<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// A secret of the project (09-secrets.md).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Secret {
    /// The real name: `<project>_<key>` unless given.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The file that holds the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The variable that holds the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The value of `environment`, which the loader fills in for the deployment. `config` never prints it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Whether the secret already exists and is not managed by the project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub external: bool,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub labels: Map<String>,
    /// The driver that provides the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The driver's options.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub driver_opts: Map<String>,
    /// The driver that expands the value as a template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template_driver: Option<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// A config of the project (08-configs.md).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Config {
    /// The real name: `<project>_<key>` unless given.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The file that holds the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The variable that holds the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The value itself, or that of `environment` filled in by the loader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Whether the config already exists and is not managed by the project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub external: bool,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub labels: Map<String>,
    /// The driver that expands the value as a template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template_driver: Option<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// An AI model of the project (models.md).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Model {
    /// The real name: the key unless given.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The OCI artifact that contains the model.
    #[serde(default)]
    pub model: String,
    /// The size of the context, in tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context_size: Option<i64>,
    /// Flags of the inference engine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runtime_flags: Vec<String>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}
