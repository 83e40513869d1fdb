//! Stores manifest lists in `manifests/LIST/MANIFEST`, next to `config.json`. The format is that of Docker's command
//! line, so that each program can use the other's lists.

use std::{collections::BTreeMap, io::ErrorKind, path::PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_cli_base::failure::Failure;
use hoist_oci::{AnyManifest, Descriptor, Index, Manifest, media_type};
use hoist_registry::{Reference, RemoteManifest};
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The directory of all lists.
pub struct ManifestListStore(PathBuf);

/// An image of a list.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoredManifest {
    #[serde(rename = "Ref")]
    pub name: String,
    pub descriptor: Descriptor,
    /// The exact bytes of the manifest, in base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    raw: String,
    /// The same manifest in readable form, under the name of its format.
    #[serde(default, rename = "SchemaV2Manifest", skip_serializing_if = "Option::is_none")]
    docker: Option<Value>,
    #[serde(default, rename = "OCIManifest", skip_serializing_if = "Option::is_none")]
    oci: Option<Value>,
}

impl StoredManifest {
    pub fn new(name: &Reference, found: RemoteManifest) -> Result<Self, Failure> {
        let value = Some(json::from_slice(&found.bytes)?);
        let (docker, oci) = match found.descriptor.media_type.as_str() {
            media_type::DOCKER_MANIFEST => (value, None),
            _ => (None, value),
        };
        Ok(Self {
            name: name.to_string(),
            descriptor: found.descriptor,
            raw: STANDARD.encode(&found.bytes),
            docker,
            oci,
        })
    }

    pub fn reference(&self) -> Result<Reference, Failure> {
        Reference::parse(&self.name).map_err(|err| Failure::new(format!("{}: {err}", self.name)))
    }

    /// Returns the exact bytes of the manifest, after checking their digest.
    pub fn bytes(&self) -> Result<Vec<u8>, Failure> {
        let damaged = || {
            Failure::new(format!("the stored manifest for {} is damaged", self.name))
                .hint("delete the manifest list and create it again")
        };
        let bytes = STANDARD.decode(&self.raw).map_err(|_| damaged())?;
        if hoist_oci::Digest::of(&bytes) == self.descriptor.digest { Ok(bytes) } else { Err(damaged()) }
    }

    /// Returns the parsed manifest.
    pub fn manifest(&self) -> Result<Manifest, Failure> {
        match AnyManifest::parse(&self.bytes()?, Some(&self.descriptor.media_type)) {
            Ok(AnyManifest::Image(manifest)) => Ok(*manifest),
            Ok(AnyManifest::Index(_)) => Err(Failure::new(format!("{} is a manifest list", self.name))),
            Err(err) => Err(Failure::new(format!("{}: {err}", self.name))),
        }
    }
}

impl ManifestListStore {
    pub fn of(config_dir: &std::path::Path) -> Self {
        Self(config_dir.join("manifests"))
    }

    fn dir(&self, list: &Reference) -> PathBuf {
        self.0.join(file_name(list))
    }

    /// Returns the images of a list by name, or `None` if the list does not exist.
    pub fn list(&self, list: &Reference) -> Result<Option<Vec<StoredManifest>>, Failure> {
        let entries = match fs_err::read_dir(self.dir(list)) {
            Ok(entries) => entries,
            Err(err) if err.kind() == ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err.into()),
        };
        let mut paths = Vec::new();
        for entry in entries {
            let entry = entry?;
            // Files whose names begin with a dot are incomplete.
            if !entry.file_name().to_string_lossy().starts_with('.') {
                paths.push(entry.path());
            }
        }
        paths.sort();
        paths.iter().map(|path| read(path)).collect::<Result<_, _>>().map(Some)
    }

    /// Returns an image of a list.
    pub fn get(&self, list: &Reference, name: &Reference) -> Result<Option<StoredManifest>, Failure> {
        let path = self.dir(list).join(file_name(name));
        if path.exists() { read(&path).map(Some) } else { Ok(None) }
    }

    /// Adds an image to a list, or replaces it.
    pub fn save(&self, list: &Reference, name: &Reference, kept: &StoredManifest) -> Result<(), Failure> {
        let dir = self.dir(list);
        fs_err::create_dir_all(&dir)?;
        Ok(AtomicWrite::PUBLIC.durable(false).write(&dir.join(file_name(name)), &serde_json::to_vec(kept)?)?)
    }

    /// Removes a list; returns whether it existed.
    pub fn remove(&self, list: &Reference) -> Result<bool, Failure> {
        match fs_err::remove_dir_all(self.dir(list)) {
            Ok(()) => Ok(true),
            Err(err) if err.kind() == ErrorKind::NotFound => Ok(false),
            Err(err) => Err(err.into()),
        }
    }
}

fn read(path: &std::path::Path) -> Result<StoredManifest, Failure> {
    let text = fs_err::read(path)?;
    json::from_slice(&text).map_err(|err| Failure::new(format!("{}: {err}", path.display())))
}

/// Returns the file name for a reference, using the same scheme as Docker.
fn file_name(reference: &Reference) -> String {
    reference.to_string().replace(':', "-").replace('/', "_")
}

/// Returns the list for a registry: an OCI index if the first image is in OCI's format, and Docker's manifest list
/// otherwise.
pub fn index(images: &[StoredManifest]) -> Index {
    let oci = images.first().is_some_and(|image| image.descriptor.media_type == media_type::OCI_MANIFEST);
    let kind = if oci { media_type::OCI_INDEX } else { media_type::DOCKER_LIST };
    Index {
        schema_version: 2,
        media_type: Some(kind.to_owned()),
        manifests: images.iter().map(|image| image.descriptor.clone()).collect(),
        annotations: BTreeMap::new(),
    }
}

/// Formats JSON with this indentation. A parsed value keeps the order of its keys.
pub fn indented(value: &impl Serialize, indent: &'static str) -> Result<String, Failure> {
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(indent.as_bytes());
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut out, formatter))?;
    Ok(String::from_utf8(out).unwrap_or_default())
}
