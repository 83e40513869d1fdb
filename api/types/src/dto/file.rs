//! Secrets and configs, which have the same shape.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::service::{ObjectVersion, SwarmDriver};

/// `Secret`, `Config`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretOrConfig {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub updated_at: String,
    pub spec: SecretOrConfigSpec,
}

/// `SecretSpec`, `ConfigSpec`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretOrConfigSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// The content in base64. The data of a secret is never returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// The driver, which only secrets have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<SwarmDriver>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<SwarmDriver>,
}

/// The response to `POST /secrets/create` and `POST /configs/create`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretOrConfigCreated {
    #[serde(rename = "ID")]
    pub id: String,
}

/// The body of `POST /hoist/v1/secrets/{id}/rotate` and `POST /hoist/v1/configs/{id}/rotate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RotateRequestBody {
    /// The new content in base64.
    pub data: String,
}

/// The response: the new secret or config, and the services that now use it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RotateResponseBody {
    #[serde(rename = "ID")]
    pub id: String,
    pub services: Vec<String>,
}
