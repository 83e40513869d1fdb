//! Registry credentials, looked up when a build first contacts a registry.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hoist_proto::spec::RegistryCredentials;
use tokio::sync::OnceCell;

use crate::BuildError;

/// A source of credentials for registries.
pub trait Keychain: Send + Sync {
    /// Returns the credentials for a registry (`docker.io`, `host:port`), or `None` to be anonymous there.
    fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<RegistryCredentials>, BuildError>>;
}

/// Other names under which clients know Docker Hub.
const DOCKER_HUB_ALIASES: [&str; 3] = ["index.docker.io", "https://index.docker.io/v1/", "registry-1.docker.io"];

impl Keychain for BTreeMap<String, RegistryCredentials> {
    fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<RegistryCredentials>, BuildError>> {
        let aliases = if registry == "docker.io" { DOCKER_HUB_ALIASES.as_slice() } else { &[] };
        let found = self.get(&registry).or_else(|| aliases.iter().find_map(|name| self.get(*name)));
        std::future::ready(Ok(found.cloned())).boxed()
    }
}

type CachedCredentials = Arc<OnceCell<Option<RegistryCredentials>>>;

/// A build's credentials: each registry is looked up once, until [`RegistryLogins::clear_cache`]. Clones share the results.
#[derive(Clone, Default)]
pub struct RegistryLogins {
    /// Without a keychain, the build accesses all registries anonymously.
    keychain: Option<Arc<dyn Keychain>>,
    known: Arc<Mutex<HashMap<String, CachedCredentials>>>,
}

impl RegistryLogins {
    /// Creates logins that ask the keychain on demand.
    pub fn new(keychain: impl Keychain + 'static) -> Self {
        Self { keychain: Some(Arc::new(keychain)), known: Arc::default() }
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, CachedCredentials>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the credentials for a registry.
    ///
    /// # Errors
    /// If the keychain lookup fails.
    #[hoist_toolbox::boxed]
    pub async fn for_registry(&self, registry: &str) -> Result<Option<RegistryCredentials>, BuildError> {
        let Some(keychain) = &self.keychain else { return Ok(None) };
        let answer = Arc::clone(self.known().entry(registry.to_owned()).or_default());
        answer.get_or_try_init(|| keychain.credentials(registry.to_owned())).await.cloned()
    }

    /// Clears the cached credentials. Called before a push: passwords of cloud registries may expire within minutes,
    /// and a build can take longer.
    pub fn clear_cache(&self) {
        self.known().clear();
    }
}

impl From<BTreeMap<String, RegistryCredentials>> for RegistryLogins {
    fn from(fixed: BTreeMap<String, RegistryCredentials>) -> Self {
        Self::new(fixed)
    }
}

impl fmt::Debug for RegistryLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Logins").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Returns a different password each time.
    #[derive(Default)]
    struct CountingKeychain(AtomicU32);

    impl Keychain for CountingKeychain {
        fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<RegistryCredentials>, BuildError>> {
            let password = format!("{registry} {}", self.0.fetch_add(1, Ordering::Relaxed));
            std::future::ready(Ok(Some(RegistryCredentials { password, ..RegistryCredentials::default() }))).boxed()
        }
    }

    #[tokio::test]
    async fn credentials_are_cached_per_registry_until_cleared() {
        let logins = RegistryLogins::new(CountingKeychain::default());
        let password = async |registry: &str| logins.for_registry(registry).await.unwrap().unwrap().password;
        assert_eq!(
            (password("a").await, password("a").await, password("b").await),
            ("a 0".into(), "a 0".into(), "b 1".into())
        );
        logins.clone().clear_cache();
        assert_eq!(password("a").await, "a 2");
    }

    #[tokio::test]
    async fn docker_hub_credentials_are_found_under_an_alias() {
        let fixed = BTreeMap::from([("https://index.docker.io/v1/".to_owned(), RegistryCredentials::default())]);
        let logins = RegistryLogins::from(fixed);
        assert!(logins.for_registry("docker.io").await.unwrap().is_some());
        assert!(logins.for_registry("example.org").await.unwrap().is_none());
        assert!(RegistryLogins::default().for_registry("docker.io").await.unwrap().is_none());
    }
}
