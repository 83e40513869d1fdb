//! Reads and writes the files of contexts.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use hoist_link::access::AccessToken;
use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{client::TlsFiles, failure::Failure};

/// The context that always exists and has no files: the daemon from the environment, or this machine's.
pub const DEFAULT_CONTEXT: &str = "default";

/// The contents of `meta.json`. Unknown fields are preserved.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContextMeta {
    pub name: String,
    pub metadata: ContextDescription,
    pub endpoints: BTreeMap<String, ContextEndpoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContextDescription {
    #[serde(rename = "Description", skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(flatten)]
    pub rest: serde_json::Map<String, serde_json::Value>,
}

/// The address of a context's daemon.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContextEndpoint {
    #[serde(rename = "Host")]
    pub host: String,
    #[serde(rename = "SkipTLSVerify")]
    pub skip_tls_verify: bool,
}

impl ContextMeta {
    /// Returns the endpoint of the context's daemon.
    pub fn docker(&self) -> ContextEndpoint {
        self.endpoints.get("docker").cloned().unwrap_or_default()
    }
}

/// All contexts of a user.
#[derive(Debug, Clone)]
pub struct ContextStore {
    root: PathBuf,
}

impl ContextStore {
    pub fn in_config_dir(config_dir: &Path) -> Self {
        Self { root: config_dir.join("contexts") }
    }

    fn meta_dir(&self, name: &str) -> PathBuf {
        self.root.join("meta").join(key(name))
    }

    /// Returns the directory of a context's certificates.
    pub fn tls_dir(&self, name: &str) -> PathBuf {
        self.root.join("tls").join(key(name)).join("docker")
    }

    /// Returns the certificates of a context, if it has any.
    pub fn tls(&self, name: &str) -> Option<TlsFiles> {
        let dir = self.tls_dir(name);
        dir.is_dir().then(|| TlsFiles::in_dir(&dir))
    }

    fn token_path(&self, name: &str) -> PathBuf {
        self.tls_dir(name).with_file_name("hoist").join("token")
    }

    /// Returns the token of a context, if it has one.
    pub fn token(&self, name: &str) -> Result<Option<AccessToken>, Failure> {
        let path = self.token_path(name);
        let text = match fs_err::read_to_string(&path) {
            Ok(text) => text,
            Err(err) if err.kind() == ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err.into()),
        };

        let damaged = |err| Failure::new(format!("{}: {err}", path.display()));
        text.parse().map(Some).map_err(|err| damaged(err).hint(format!("store it again: hoist context login {name}")))
    }

    /// Stores the token of a context. New certificates remove it, as they do the old ones.
    pub fn set_token(&self, name: &str, token: &AccessToken) -> Result<(), Failure> {
        write(&self.token_path(name), format!("{token}\n").as_bytes())
    }

    /// Returns a context by its name.
    pub fn get(&self, name: &str) -> Result<ContextMeta, Failure> {
        let path = self.meta_dir(name).join("meta.json");
        match fs_err::read_to_string(&path) {
            Ok(text) => json::from_str(&text).map_err(|err| Failure::new(format!("{}: {err}", path.display()))),
            Err(err) if err.kind() == ErrorKind::NotFound => {
                let names: Vec<String> = self.list()?.into_iter().map(|meta| meta.name).collect();
                let mut failure = Failure::new(format!("context {name:?} does not exist"));
                if let Some(hint) = hoist_toolbox::suggest::did_you_mean(&hoist_toolbox::suggest::nearest(
                    name,
                    names.iter().map(String::as_str),
                )) {
                    failure = failure.hint(hint);
                }
                Err(failure)
            }
            Err(err) => Err(err.into()),
        }
    }

    /// Returns the directories of a context for `inspect`.
    pub fn storage_paths(&self, name: &str) -> serde_json::Value {
        let tls = self.tls_dir(name);
        serde_json::json!({ "MetadataPath": self.meta_dir(name), "TLSPath": tls.parent() })
    }

    pub fn has(&self, name: &str) -> bool {
        self.meta_dir(name).join("meta.json").is_file()
    }

    /// Returns all contexts except the default one, sorted by name.
    pub fn list(&self) -> Result<Vec<ContextMeta>, Failure> {
        let entries = match fs_err::read_dir(self.root.join("meta")) {
            Ok(entries) => entries,
            Err(err) if err.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(err) => return Err(err.into()),
        };
        let mut found = Vec::new();
        for entry in entries {
            let path = entry?.path().join("meta.json");
            // A directory without this file is being created or removed.
            let Ok(text) = fs_err::read_to_string(&path) else { continue };
            let meta: ContextMeta =
                json::from_str(&text).map_err(|err| Failure::new(format!("{}: {err}", path.display())))?;
            found.push(meta);
        }
        found.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(found)
    }

    /// Writes a context and its certificates, which are given by file name; `None` keeps the existing ones.
    pub fn put(&self, meta: &ContextMeta, tls: Option<&[(&str, Vec<u8>)]>) -> Result<(), Failure> {
        if let Some(files) = tls {
            let dir = self.tls_dir(&meta.name);
            remove(dir.parent().unwrap_or(&dir))?;
            for (name, bytes) in files {
                write(&dir.join(name), bytes)?;
            }
        }
        write(&self.meta_dir(&meta.name).join("meta.json"), &serde_json::to_vec(meta)?)
    }

    /// Removes a context with its certificates.
    pub fn remove(&self, name: &str) -> Result<(), Failure> {
        remove(&self.meta_dir(name))?;
        remove(&self.root.join("tls").join(key(name)))
    }

    /// Returns the name that was last selected with `use`.
    pub fn current(&self) -> Result<String, Failure> {
        match fs_err::read_to_string(self.root.join("hoist-current")) {
            Ok(name) if !name.trim().is_empty() => Ok(name.trim().to_owned()),
            Ok(_) => Ok(DEFAULT_CONTEXT.to_owned()),
            Err(err) if matches!(err.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                Ok(DEFAULT_CONTEXT.to_owned())
            }
            Err(err) => Err(err.into()),
        }
    }

    /// Stores the name of the context to use from now on.
    pub fn set_current(&self, name: &str) -> Result<(), Failure> {
        write(&self.root.join("hoist-current"), format!("{name}\n").as_bytes())
    }
}

/// Returns the name of a context's directory. It is a hash, so that contexts can have any name.
fn key(name: &str) -> String {
    hoist_toolbox::hex(&Sha256::digest(name.as_bytes()))
}

fn remove(dir: &Path) -> Result<(), Failure> {
    match fs_err::remove_dir_all(dir) {
        Err(err) if err.kind() != ErrorKind::NotFound => Err(err.into()),
        _ => Ok(()),
    }
}

/// Writes a file atomically, readable only by its owner, as some files are keys.
fn write(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    fs_err::create_dir_all(path.parent().unwrap_or(path))?;
    Ok(AtomicWrite::PRIVATE.write(path, bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_are_stored_in_docker_format() {
        let dir = tempfile::tempdir().unwrap();
        let store = ContextStore::in_config_dir(dir.path());
        assert_eq!(store.current().unwrap(), DEFAULT_CONTEXT);
        let endpoint = ContextEndpoint { host: "tcp://a:2376".into(), skip_tls_verify: false };
        let meta = ContextMeta {
            name: "far".into(),
            endpoints: [("docker".into(), endpoint)].into(),
            ..ContextMeta::default()
        };
        store.put(&meta, Some(&[("ca.pem", b"x".to_vec())])).unwrap();
        // sha256 of "far"
        let name = key("far");
        let text = std::fs::read_to_string(dir.path().join(format!("contexts/meta/{name}/meta.json"))).unwrap();
        assert_eq!(
            text,
            r#"{"Name":"far","Metadata":{},"Endpoints":{"docker":{"Host":"tcp://a:2376","SkipTLSVerify":false}}}"#
        );
        assert_eq!(store.list().unwrap(), std::slice::from_ref(&meta));
        assert!(store.tls("far").unwrap().ca.is_file());
        assert!(store.get("fa").unwrap_err().hints[0].contains("far"));
        store.remove("far").unwrap();
        assert!(!store.has("far") && store.tls("far").is_none());
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::ContextMeta>("context");
    }
}
