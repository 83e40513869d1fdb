//! Registry credentials: Docker's `config.json`, its helpers, and the variable `DOCKER_AUTH_CONFIG`.
//!
//! [`file`] reads and writes the file, and [`helper`] runs the programs that store credentials more securely.

mod file;
mod helper;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Mutex, PoisonError},
};

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE},
};
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Context, failure::Failure, printer::Printer};

pub use file::read as read_config;

/// The key under which Docker Hub's credentials are stored.
pub const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// The variable with credentials for a single run, in the form of `auths`. They take precedence over all others.
const AUTH_CONFIG_ENV: &str = "DOCKER_AUTH_CONFIG";

/// The settings of `config.json` for registries.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CredentialsConfig {
    auths: BTreeMap<String, StoredCredentials>,
    creds_store: Option<String>,
    cred_helpers: BTreeMap<String, String>,
    /// The credentials from [`AUTH_CONFIG_ENV`].
    #[serde(skip)]
    variable: BTreeMap<String, StoredCredentials>,
    /// The whole file, so that its other settings are preserved.
    #[serde(skip)]
    whole: Map<String, Value>,
}

/// The credentials of a registry as they are stored.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct StoredCredentials {
    /// `NAME:PASSWORD` in base64. It takes precedence over the two fields in plain text, which other programs write.
    #[serde(skip_serializing_if = "String::is_empty")]
    auth: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    password: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    identitytoken: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    registrytoken: String,
}

/// The credentials of a registry as they are sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Credentials {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    pub serveraddress: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub identitytoken: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub registrytoken: String,
}

impl Credentials {
    /// Returns the value of the `X-Registry-Auth` header.
    pub fn header(&self) -> String {
        URL_SAFE.encode(serde_json::json!(self).to_string())
    }
}

impl StoredCredentials {
    fn of(credentials: &Credentials) -> Self {
        Self {
            auth: STANDARD.encode(format!("{}:{}", credentials.username, credentials.password)),
            identitytoken: credentials.identitytoken.clone(),
            registrytoken: credentials.registrytoken.clone(),
            ..Self::default()
        }
    }

    fn credentials(&self, registry: &str) -> Result<Option<Credentials>, Failure> {
        let mut found = Credentials {
            username: self.username.clone(),
            password: self.password.clone(),
            serveraddress: registry.to_owned(),
            identitytoken: self.identitytoken.clone(),
            registrytoken: self.registrytoken.clone(),
        };
        if !self.auth.is_empty() {
            let auth = self.auth.trim();
            let decoded = STANDARD.decode(auth).or_else(|_| STANDARD_NO_PAD.decode(auth)).ok();
            let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
            let (username, password) = decoded.as_deref().and_then(|text| text.split_once(':')).ok_or_else(|| {
                Failure::new(format!("the stored credentials for {registry} are damaged")).hint("log in again")
            })?;
            found.username = username.to_owned();
            found.password = password.trim_end_matches('\0').to_owned();
        }
        // A login with a helper leaves an empty entry in the file.
        let empty = [&found.username, &found.identitytoken, &found.registrytoken].iter().all(|text| text.is_empty());
        Ok((!empty).then_some(found))
    }
}

/// Returns a registry's host; older clients have stored whole URLs.
fn host(key: &str) -> &str {
    let key = key.strip_prefix("https://").or_else(|| key.strip_prefix("http://")).unwrap_or(key);
    key.split('/').next().unwrap_or_default()
}

fn entry<'e>(entries: &'e BTreeMap<String, StoredCredentials>, registry: &str) -> Option<&'e StoredCredentials> {
    let similar = || entries.iter().find(|(key, _)| host(key) == host(registry)).map(|(_, entry)| entry);
    entries.get(registry).or_else(similar)
}

impl CredentialsConfig {
    /// Reads `config.json`, which may be missing, and [`AUTH_CONFIG_ENV`].
    pub fn load(dir: &Path) -> Result<Self, Failure> {
        let whole: Map<String, Value> = read_config(dir)?;
        let variable = std::env::var(AUTH_CONFIG_ENV).unwrap_or_default();
        Ok(Self { whole, variable: variable_entries(&variable)?, ..read_config(dir)? })
    }

    /// Writes `config.json`.
    pub fn save(&self, dir: &Path) -> Result<(), Failure> {
        file::write(dir, &format!("{}\n", json::to_string_pretty(&self.whole)?))
    }

    /// Returns the helper that stores a registry's credentials, if there is one.
    pub fn helper(&self, registry: &str) -> Option<&str> {
        self.cred_helpers
            .get(registry)
            .or(self.creds_store.as_ref())
            .map(String::as_str)
            .filter(|name| !name.is_empty())
    }

    /// Returns the credentials for a registry, from its helper if it has one.
    pub fn credentials(&self, registry: &str) -> Result<Option<Credentials>, Failure> {
        if let Some(entry) = entry(&self.variable, registry) {
            return entry.credentials(registry);
        }
        if let Some(helper) = self.helper(registry)
            && let Some(found) = helper::get(helper, registry)?
        {
            return Ok(Some(found));
        }
        entry(&self.auths, registry).map_or(Ok(None), |entry| entry.credentials(registry))
    }

    /// Stores credentials, with the helper or in the file.
    pub fn store(&mut self, registry: &str, credentials: &Credentials) -> Result<(), Failure> {
        let entry = match self.helper(registry) {
            Some(helper) => {
                helper::store(helper, registry, credentials)?;
                StoredCredentials::default()
            }
            None => StoredCredentials::of(credentials),
        };
        self.kept().insert(registry.to_owned(), json::to_value(&entry)?);
        self.auths.insert(registry.to_owned(), entry);
        Ok(())
    }

    /// Removes credentials. Returns whether there were any, and the error if the helper failed.
    pub fn erase(&mut self, registry: &str) -> (bool, Option<Failure>) {
        let doomed: Vec<String> = self.auths.keys().filter(|key| host(key) == host(registry)).cloned().collect();
        for key in &doomed {
            self.auths.remove(key);
            self.kept().remove(key);
        }
        match self.helper(registry).map(|helper| helper::erase(helper, registry)) {
            None | Some(Ok(false)) => (!doomed.is_empty(), None),
            Some(Ok(true)) => (true, None),
            Some(Err(failure)) => (!doomed.is_empty(), Some(failure)),
        }
    }

    /// Returns the file's own `auths`, whose name may be in any case.
    fn kept(&mut self) -> &mut Map<String, Value> {
        let name = self.whole.keys().find(|name| name.eq_ignore_ascii_case("auths")).cloned();
        let kept = self.whole.entry(name.unwrap_or_else(|| "auths".to_owned())).or_insert(Value::Null);
        if !kept.is_object() {
            *kept = Value::Object(Map::new());
        }
        kept.as_object_mut().expect("it was made an object above")
    }
}

/// Returns the credentials from [`AUTH_CONFIG_ENV`].
fn variable_entries(text: &str) -> Result<BTreeMap<String, StoredCredentials>, Failure> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct EnvAuthConfig {
        auths: BTreeMap<String, StoredCredentials>,
    }
    if text.trim().is_empty() {
        return Ok(BTreeMap::new());
    }
    let auths: EnvAuthConfig = hoist_docker::json::parse(text.as_bytes()).map_err(|err| {
        Failure::new(format!("invalid {AUTH_CONFIG_ENV}: {}", err.message))
            .hint(r#"expected {"auths": {"REGISTRY": {"auth": "BASE64"}}}"#)
    })?;
    Ok(auths.auths)
}

/// Returns the registry of an image's name, in the form under which credentials are stored.
pub fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => key_for_host(host),
        _ => DOCKER_HUB_KEY,
    }
}

/// Returns a registry's host in the form under which credentials are stored.
pub fn key_for_host(host: &str) -> &str {
    if matches!(host, "docker.io" | "index.docker.io") { DOCKER_HUB_KEY } else { host }
}

/// Returns the credentials for a registry. If they cannot be read, only prints a warning, as public images need none.
pub fn for_registry(cx: &Context, registry: &str) -> Result<Option<Credentials>, Failure> {
    Ok(CredentialsConfig::load(&cx.config_dir)?.credentials(registry).unwrap_or_else(|failure| {
        warn(cx.printer, registry, &failure);
        None
    }))
}

/// Returns the `X-Registry-Auth` header for an image, if there are credentials.
pub fn header_for(cx: &Context, image: &str) -> Result<Option<String>, Failure> {
    Ok(for_registry(cx, registry_of(image))?.map(|found| found.header()))
}

/// Returns the contents of a `config.json` with the credentials for all registries, for use without their helpers.
pub fn all(cx: &Context) -> Result<String, Failure> {
    let config = CredentialsConfig::load(&cx.config_dir)?;
    let registries: BTreeSet<&String> =
        config.auths.keys().chain(config.cred_helpers.keys()).chain(config.variable.keys()).collect();
    let mut auths = BTreeMap::new();
    for registry in registries {
        let Some(found) = for_registry(cx, registry)? else { continue };
        auths.insert(registry, StoredCredentials::of(&found));
    }
    Ok(serde_json::json!({ "auths": auths }).to_string())
}

/// Prints the reason why there is no login for a registry, only once per command.
fn warn(printer: Printer, registry: &str, failure: &Failure) {
    static WARNED_REGISTRIES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let text = without_login(registry, failure);
    if WARNED_REGISTRIES.lock().unwrap_or_else(PoisonError::into_inner).insert(text.clone()) {
        printer.warn(text);
    }
}

/// Returns the warning for a registry whose credentials cannot be read.
pub fn without_login(registry: &str, failure: &Failure) -> String {
    format!("continuing without a login for {}: {}", host(registry), failure.message)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn registry_is_derived_from_image_name() {
        assert_eq!(registry_of("busybox"), DOCKER_HUB_KEY);
        assert_eq!(registry_of("me/app:1"), DOCKER_HUB_KEY);
        assert_eq!(registry_of("docker.io/library/x"), DOCKER_HUB_KEY);
        assert_eq!(registry_of("localhost:5000/x"), "localhost:5000");
        assert_eq!(registry_of("ghcr.io/a/b"), "ghcr.io");
    }

    fn config(text: &str) -> (tempfile::TempDir, CredentialsConfig) {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("config.json"), text).unwrap();
        let config = CredentialsConfig::load(dir.path()).unwrap();
        (dir, config)
    }

    #[test]
    fn credentials_round_trip_and_other_settings_are_preserved() {
        let (dir, mut config) =
            config(r#"{"psFormat":"{{.ID}}","detachKeys":null,"auths":{"https://old.example/v2/":{"auth":"YTpi"}}}"#);
        let credentials = Credentials {
            username: "u".into(),
            password: "p:w".into(),
            serveraddress: "r:5000".into(),
            ..Default::default()
        };
        config.store("r:5000", &credentials).unwrap();
        config.save(dir.path()).unwrap();
        let mut config = CredentialsConfig::load(dir.path()).unwrap();
        assert_eq!(config.credentials("r:5000").unwrap(), Some(credentials));
        assert_eq!(config.credentials("old.example").unwrap().unwrap().username, "a");
        assert_eq!(config.whole["psFormat"], "{{.ID}}");
        assert_matches!(config.erase("r:5000"), (true, None));
        assert_matches!(config.erase("old.example"), (true, None));
        assert_matches!(config.erase("old.example"), (false, None));
        config.save(dir.path()).unwrap();
        assert!(CredentialsConfig::load(dir.path()).unwrap().auths.is_empty());
    }

    #[test]
    fn config_files_accepted_by_docker_are_loaded() {
        for text in ["", "\n", "null", "{}", r#"{"auths":null,"credHelpers":null,"credsStore":null}"#] {
            assert!(config(text).1.credentials("r").unwrap().is_none(), "{text:?}");
        }
        let (_dir, found) = config(
            r#"{"auths":{"plain":{"username":"u","password":"p"},"token":{"registrytoken":"t"},"bad":{"auth":"%"}}}"#,
        );
        assert_eq!(found.credentials("plain").unwrap().unwrap().password, "p");
        assert_eq!(found.credentials("token").unwrap().unwrap().registrytoken, "t");
        assert!(found.credentials("bad").unwrap_err().message.contains("credentials for bad are damaged"));
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("config.json"), "{} // no").unwrap();
        assert!(CredentialsConfig::load(dir.path()).is_err());
    }

    #[test]
    fn docker_auth_config_overrides_the_config_file() {
        let (_dir, mut config) = config(r#"{"auths":{"r":{"auth":"YTpi"},"s":{"auth":"YTpi"}}}"#);
        config.variable = variable_entries(r#"{"auths":{"https://r/v2/":{"auth":"eDp5"}}}"#).unwrap();
        let name = |registry: &str| config.credentials(registry).unwrap().unwrap().username;
        assert_eq!((name("r"), name("s")), ("x".to_owned(), "a".to_owned()));
        assert!(variable_entries("").unwrap().is_empty());
        assert!(variable_entries("{").unwrap_err().message.starts_with("invalid DOCKER_AUTH_CONFIG: "));
    }
}
