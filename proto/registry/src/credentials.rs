//! Stored credentials: Docker's `config.json` (`auths`, `credHelpers`, `credsStore`) and its helper programs.

use std::collections::HashMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hoist_oci::or_default;
use hoist_proto::spec::RegistryCredentials;
use hoist_toolbox::credential_helper::{self, StoredLogin};
use hoist_toolbox::json;
use serde::Deserialize;

use crate::error::Error;

/// The key under which all clients store credentials for docker.io.
const DOCKER_HUB_AUTH_KEY: &str = "https://index.docker.io/v1/";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DockerAuthFile {
    #[serde(deserialize_with = "or_default")]
    auths: HashMap<String, AuthEntry>,
    #[serde(deserialize_with = "or_default")]
    cred_helpers: HashMap<String, String>,
    creds_store: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AuthEntry {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
    registrytoken: String,
}

/// Finds the credentials for a registry in a file such as `~/.docker/config.json`, and asks helper programs if the
/// file names any. `Ok(None)` if there is no such file, or if it has no entry for this registry.
#[hoist_toolbox::boxed]
pub async fn stored_credentials(path: &Path, domain: &str) -> Result<Option<RegistryCredentials>, Error> {
    let bytes = match fs_err::tokio::read(path).await {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(Error::io("read", path, e)),
    };
    // Docker treats an empty file as one without settings.
    if bytes.trim_ascii().is_empty() {
        return Ok(None);
    }
    let config: DockerAuthFile =
        json::from_slice(&bytes).map_err(|source| Error::Malformed { what: path.display().to_string(), source })?;
    let server = if domain == crate::reference::DEFAULT_DOMAIN { DOCKER_HUB_AUTH_KEY } else { domain };
    if let Some(helper) = config.cred_helpers.get(domain).or_else(|| config.cred_helpers.get(server)) {
        return ask_helper(helper, server).await;
    }
    if let Some(helper) = config.creds_store.as_deref().filter(|h| !h.is_empty())
        && let Some(auth) = ask_helper(helper, server).await?
    {
        return Ok(Some(auth));
    }
    let exact = config.auths.get(server);
    let entry = exact.or_else(|| config.auths.iter().find(|(key, _)| host_of(key) == domain).map(|(_, entry)| entry));
    entry.map_or(Ok(None), |entry| decode(entry, path, domain))
}

/// Returns the host of a key. Keys may be complete addresses: `https://host:5000/v2/` is for `host:5000`.
fn host_of(key: &str) -> &str {
    let key = key.strip_prefix("https://").or_else(|| key.strip_prefix("http://")).unwrap_or(key);
    key.split('/').next().unwrap_or(key)
}

fn decode(entry: &AuthEntry, path: &Path, domain: &str) -> Result<Option<RegistryCredentials>, Error> {
    let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let (mut username, mut password) = (entry.username.clone(), entry.password.clone());
    if !entry.auth.is_empty() {
        let bad = |why: &str| {
            Error::invalid(path.display().to_string(), format!("the entry for {domain} has an auth field that {why}"))
        };
        let bytes = STANDARD
            .decode(&entry.auth)
            .or_else(|_| STANDARD_NO_PAD.decode(&entry.auth))
            .map_err(|_| bad("is not base64"))?;
        let text = String::from_utf8(bytes).map_err(|_| bad("is not text"))?;
        let (user, pass) = text.split_once(':').ok_or_else(|| bad("has no colon"))?;
        username = user.to_owned();
        password = pass.trim_end_matches('\0').to_owned();
    }
    let auth = RegistryCredentials {
        username,
        password,
        identity_token: some(&entry.identitytoken),
        registry_token: some(&entry.registrytoken),
    };
    // `docker login` with a helper leaves empty entries behind.
    Ok(Some(auth).filter(|a| *a != RegistryCredentials::default()))
}

/// Runs `docker-credential-<name> get`.
async fn ask_helper(name: &str, server: &str) -> Result<Option<RegistryCredentials>, Error> {
    let helper = name.to_owned();
    let server = server.to_owned();
    let login = hoist_toolbox::blocking(move || credential_helper::get(&helper, &server))
        .await
        .map_err(|error| Error::CredentialHelper { helper: name.to_owned(), message: error.to_string() })?;

    let empty = RegistryCredentials::default();
    Ok(login.map(|login| match login {
        StoredLogin::Password { username, password } => RegistryCredentials { username, password, ..empty },
        StoredLogin::IdentityToken(token) => RegistryCredentials { identity_token: Some(token), ..empty },
    }))
}
