//! Exports and imports contexts as archives in Docker's format: `meta.json`, `tls/docker/*` and a token.

use std::io::{Cursor, Read};

use hoist_toolbox::json;

use super::{ContextMeta, ContextStore};
use crate::failure::Failure;

/// The maximum size of a file in a context.
const MAX_CONTEXT_FILE_BYTES: u64 = 1 << 20;
/// The certificates and key that a context can have.
const TLS_FILE_NAMES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];
const TOKEN_PATH: &str = "tls/hoist/token";

impl ContextStore {
    /// Returns a context as an archive.
    pub fn export(&self, name: &str) -> Result<Vec<u8>, Failure> {
        let meta = self.get(name)?;
        let mut tar = tar::Builder::new(Vec::new());
        let mut add = |path: &str, bytes: &[u8]| {
            let mut header = tar::Header::new_ustar();
            header.set_mode(0o644);
            header.set_size(bytes.len() as u64);
            tar.append_data(&mut header, path, bytes)
        };
        add("meta.json", &serde_json::to_vec(&meta)?)?;
        let dir = self.tls_dir(name);
        for file in TLS_FILE_NAMES.into_iter().filter(|file| dir.join(file).is_file()) {
            add(&format!("tls/docker/{file}"), &fs_err::read(dir.join(file))?)?;
        }
        if let Some(token) = self.token(name)? {
            add(TOKEN_PATH, token.to_string().as_bytes())?;
        }
        Ok(tar.into_inner()?)
    }

    /// Imports a context from an archive under the given name.
    pub fn import(&self, name: &str, archive: &[u8]) -> Result<(), Failure> {
        let mut meta: Option<ContextMeta> = None;
        let mut files = Vec::new();
        let mut token = None;
        let mut tar = tar::Archive::new(Cursor::new(archive));
        for entry in tar.entries()? {
            let mut entry = entry?;
            let path = entry.path()?.to_string_lossy().into_owned();
            if entry.size() > MAX_CONTEXT_FILE_BYTES {
                return Err(Failure::new(format!("{path} in the context archive is too large")));
            }
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            if path == "meta.json" {
                meta = Some(json::from_slice(&bytes)?);
            } else if let Some(file) = TLS_FILE_NAMES.into_iter().find(|file| path == format!("tls/docker/{file}")) {
                files.push((file, bytes));
            } else if path == TOKEN_PATH {
                token = Some(
                    String::from_utf8_lossy(&bytes).parse().map_err(|err| Failure::new(format!("{path}: {err}")))?,
                );
            } else if path.starts_with("tls/kubernetes/") {
                // Older releases of Docker also exported an endpoint for Kubernetes, which nothing uses.
            } else if !path.ends_with('/') && !entry.header().entry_type().is_dir() {
                return Err(Failure::new(format!("unexpected file {path} in the context archive")));
            }
        }
        let mut meta = meta.ok_or_else(|| Failure::new("not a context archive: meta.json is missing"))?;
        name.clone_into(&mut meta.name);
        self.put(&meta, Some(&files))?;
        token.map_or(Ok(()), |token| self.set_token(name, &token))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contexts::ContextEndpoint;

    #[test]
    fn export_and_import_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let store = ContextStore::in_config_dir(dir.path());
        let endpoint = ContextEndpoint { host: "tcp://a:2376".into(), skip_tls_verify: false };
        let meta = ContextMeta {
            name: "far".into(),
            endpoints: [("docker".into(), endpoint)].into(),
            ..ContextMeta::default()
        };
        store.put(&meta, Some(&[("ca.pem", b"authority".to_vec())])).unwrap();
        let archive = store.export("far").unwrap();
        store.import("near", &archive).unwrap();
        assert_eq!(store.get("near").unwrap().docker().host, "tcp://a:2376");
        assert_eq!(std::fs::read(store.tls_dir("near").join("ca.pem")).unwrap(), b"authority");
        assert!(store.import("x", b"nothing").is_err());

        // Docker also writes the directories, without a slash at the end.
        let mut directory = tar::Header::new_ustar();
        directory.set_entry_type(tar::EntryType::Directory);
        directory.set_path("tls").unwrap();
        directory.set_size(0);
        directory.set_cksum();
        store.import("docker", &[directory.as_bytes(), &archive[..]].concat()).unwrap();
        assert_eq!(std::fs::read(store.tls_dir("docker").join("ca.pem")).unwrap(), b"authority");
    }
}
