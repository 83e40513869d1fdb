//! An image's configuration: OCI's config.md with Docker's additional fields.

use std::collections::BTreeMap;

use hoist_proto::spec::Healthcheck;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::digest::Digest;
use crate::go_json::{GoType, RawJson};
use crate::platform::Platform;
use crate::{health, or_default};

/// The configuration blob of an image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ImageConfig {
    /// The image's creation time, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// The CPU architecture, with Go's names.
    #[serde(default, deserialize_with = "or_default")]
    pub architecture: String,
    /// The CPU variant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    /// The operating system.
    #[serde(default, deserialize_with = "or_default")]
    pub os: String,
    /// The version of the operating system; Windows only.
    #[serde(default, rename = "os.version", skip_serializing_if = "Option::is_none")]
    pub os_version: Option<String>,
    /// Default settings for containers of the image.
    #[serde(default, deserialize_with = "or_default")]
    pub config: ContainerConfig,
    /// The layers, oldest first, as digests of their uncompressed archives.
    #[serde(default, deserialize_with = "or_default")]
    pub rootfs: RootFs,
    /// The step that has created each layer, oldest first.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<History>,
    /// All other fields of the blob (`docker_version`, `container_config`, …).
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// The settings with which a container of the image starts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerConfig {
    /// User, and group after a colon, by name or number.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Ports such as `80/tcp` that the program listens on.
    #[serde(deserialize_with = "keys", serialize_with = "as_object", skip_serializing_if = "Vec::is_empty")]
    pub exposed_ports: Vec<String>,
    /// `NAME=value` lines.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// The program; the arguments of [`ContainerConfig::cmd`] follow it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// The default command, or the default arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<Vec<String>>,
    /// Paths for which a volume is created.
    #[serde(deserialize_with = "keys", serialize_with = "as_object", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The working directory; empty means `/`.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The signal that asks the program to stop, by name or number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// Seconds between the stop signal and SIGKILL (a Docker extension).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    /// The health check (a Docker extension).
    #[serde(with = "health", skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// Instructions for images that are built on this one (a Docker extension).
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    /// The shell for the shell forms of `RUN`, `CMD` and `ENTRYPOINT` (a Docker extension).
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
    /// Whether the arguments are already escaped; Windows only (a Docker extension).
    #[serde(deserialize_with = "or_default", skip_serializing_if = "std::ops::Not::not")]
    pub args_escaped: bool,
    /// All other fields (`Hostname`, `Tty`, …).
    #[serde(flatten)]
    pub extra: Map<String, Value>,
}

/// The layers of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootFs {
    /// Always `layers`.
    #[serde(rename = "type", default)]
    pub kind: String,
    /// Digests of the uncompressed layer archives, oldest first.
    #[serde(default, deserialize_with = "or_default")]
    pub diff_ids: Vec<Digest>,
}

impl Default for RootFs {
    fn default() -> RootFs {
        RootFs { kind: "layers".into(), diff_ids: Vec::new() }
    }
}

/// One step in the creation of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// The time of the step, RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// The command of the step.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// The author.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// A comment on the step.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub comment: String,
    /// Whether the step has not created a layer.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "std::ops::Not::not")]
    pub empty_layer: bool,
}

const IMAGE_FIELDS: &[(&str, GoType)] = &[
    ("created", GoType::Scalar),
    ("author", GoType::Scalar),
    ("architecture", GoType::Scalar),
    ("variant", GoType::Scalar),
    ("os", GoType::Scalar),
    ("os.version", GoType::Scalar),
    ("config", GoType::Struct(CONTAINER_FIELDS)),
    ("rootfs", GoType::Struct(&[("type", GoType::Scalar), ("diff_ids", GoType::Strings)])),
    ("history", GoType::Structs(HISTORY_FIELDS)),
];
const CONTAINER_FIELDS: &[(&str, GoType)] = &[
    ("User", GoType::Scalar),
    ("WorkingDir", GoType::Scalar),
    ("StopSignal", GoType::Scalar),
    ("StopTimeout", GoType::Scalar),
    ("ArgsEscaped", GoType::Scalar),
    ("ExposedPorts", GoType::Map),
    ("Volumes", GoType::Map),
    ("Labels", GoType::Map),
    ("Env", GoType::Strings),
    ("OnBuild", GoType::Strings),
    ("Entrypoint", GoType::Command),
    ("Cmd", GoType::Command),
    ("Shell", GoType::Command),
    ("Healthcheck", GoType::Struct(HEALTH_FIELDS)),
];
const HEALTH_FIELDS: &[(&str, GoType)] = &[
    ("Test", GoType::Strings),
    ("Interval", GoType::Scalar),
    ("Timeout", GoType::Scalar),
    ("StartPeriod", GoType::Scalar),
    ("StartInterval", GoType::Scalar),
    ("Retries", GoType::Scalar),
];
const HISTORY_FIELDS: &[(&str, GoType)] = &[
    ("created", GoType::Scalar),
    ("created_by", GoType::Scalar),
    ("author", GoType::Scalar),
    ("comment", GoType::Scalar),
    ("empty_layer", GoType::Scalar),
];

/// Follows Go's rules. Otherwise an image with `"user"` would run as root here, and as that user elsewhere.
impl<'de> Deserialize<'de> for ImageConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// Uses the derived function, which expects exact names.
        #[derive(Deserialize)]
        #[serde(transparent)]
        struct Exact(#[serde(with = "ImageConfig")] ImageConfig);

        let value = RawJson::deserialize(deserializer)?.decode(&GoType::Struct(IMAGE_FIELDS), Value::Null);
        hoist_toolbox::json::from_value(&value).map(|Exact(config)| config).map_err(serde::de::Error::custom)
    }
}

impl Serialize for ImageConfig {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ImageConfig::serialize(self, serializer)
    }
}

impl ImageConfig {
    /// Returns the platform that the configuration names.
    pub fn platform(&self) -> Platform {
        Platform {
            os: self.os.clone(),
            architecture: self.architecture.clone(),
            variant: self.variant.clone(),
            os_version: self.os_version.clone(),
            os_features: None,
        }
        .normalised()
    }

    /// Returns the creation time, if the image contains a valid one.
    pub fn created_at(&self) -> Option<jiff::Timestamp> {
        self.created.as_deref()?.parse().ok()
    }
}

/// Reads a set, which is written as an object with empty values.
fn keys<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let map = Option::<Map<String, Value>>::deserialize(deserializer)?.unwrap_or_default();
    Ok(map.into_iter().map(|(key, _)| key).collect())
}

fn as_object<S: serde::Serializer>(keys: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(keys.iter().map(|key| (key, Map::new())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_image_config_round_trips() {
        let text = r#"{"architecture":"amd64","os":"linux","docker_version":"20.10","created":"2024-01-02T03:04:05.678Z",
            "config":{"Hostname":"","User":"","Env":["PATH=/bin"],"Cmd":["sh"],"Image":"","Volumes":null,"Entrypoint":null,
            "OnBuild":null,"Labels":null,"ExposedPorts":{"80/tcp":{},"443/tcp":{}},"Healthcheck":{"Test":["CMD","true"],"Interval":5000000000}},
            "rootfs":{"type":"layers","diff_ids":[]},"history":[{"created_by":"x","empty_layer":true}]}"#;
        let config: ImageConfig = serde_json::from_str(text).unwrap();
        assert_eq!(config.config.exposed_ports, ["80/tcp", "443/tcp"]);
        assert_eq!(config.config.cmd.as_deref(), Some(&["sh".to_owned()][..]));
        assert_eq!(config.config.entrypoint, None);
        assert!(config.created_at().is_some());
        let check = config.config.healthcheck.as_ref().unwrap();
        assert_eq!((check.interval, check.retries), (Some(std::time::Duration::from_secs(5)), None));
        let again: ImageConfig = serde_json::from_str(&serde_json::to_string(&config).unwrap()).unwrap();
        assert_eq!(again, config);
        assert_eq!(again.extra["docker_version"], "20.10");
    }

    #[test]
    fn image_config_is_decoded_by_go_rules() {
        let parse = |text: &str| hoist_toolbox::json::from_str::<ImageConfig>(text);
        for (text, same) in [
            (
                r#"{"OS":"linux","Config":{"user":"1","CMD":["a"]}}"#,
                r#"{"os":"linux","config":{"User":"1","Cmd":["a"]}}"#,
            ),
            (r#"{"config":{"User":"1","u\u017fer":"2","USER":null}}"#, r#"{"config":{"User":"2"}}"#),
            (r#"{"config":{"Cmd":["a"],"Cmd":"b c","Env":["A"],"env":null}}"#, r#"{"config":{"Cmd":["b c"]}}"#),
            (
                r#"{"config":{"User":"1","Labels":{"a":null}},"config":{"labels":{"A":"x"}}}"#,
                r#"{"config":{"User":"1","Labels":{"a":"","A":"x"}}}"#,
            ),
            (
                r#"{"config":{"healthcheck":{"test":["NONE"],"Interval":null},"Volumes":{"/v":null}}}"#,
                r#"{"config":{"Healthcheck":{"Test":["NONE"]},"Volumes":{"/v":{}}}}"#,
            ),
            (r#"{"History":[null,{"Empty_Layer":true}]}"#, r#"{"history":[{},{"empty_layer":true}]}"#),
        ] {
            assert_eq!(parse(text).unwrap(), parse(same).unwrap(), "{text}");
        }
        assert_eq!(parse(r#"{"config":{"user":"65534"}}"#).unwrap().config.user, "65534");
        let error = parse(r#"{"config":{"user":1}}"#).unwrap_err().to_string();
        assert!(error.starts_with("config.User: invalid type"), "{error}");
    }
}
