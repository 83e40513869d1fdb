//! Credentials for registries, looked up when a build meets a registry.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hoist_proto::spec::Credentials;
use tokio::sync::OnceCell;

use crate::BuildError;

/// A source of credentials for registries.
pub trait Keychain: Send + Sync {
    /// Returns the credentials for a registry (`docker.io`, `host:port`), or `None` to be anonymous there.
    fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<Credentials>, BuildError>>;
}

/// Other names under which clients know Docker Hub.
const HUB: [&str; 3] = ["index.docker.io", "https://index.docker.io/v1/", "registry-1.docker.io"];

impl Keychain for BTreeMap<String, Credentials> {
    fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<Credentials>, BuildError>> {
        let aliases = if registry == "docker.io" { HUB.as_slice() } else { &[] };
        let found = self.get(&registry).or_else(|| aliases.iter().find_map(|name| self.get(*name)));
        std::future::ready(Ok(found.cloned())).boxed()
    }
}

type Answer = Arc<OnceCell<Option<Credentials>>>;

/// A build's credentials: each registry is looked up once, until [`Logins::forget`]. Clones share the results.
#[derive(Clone, Default)]
pub struct Logins {
    /// Without one, the build is anonymous everywhere.
    keychain: Option<Arc<dyn Keychain>>,
    known: Arc<Mutex<HashMap<String, Answer>>>,
}

impl Logins {
    /// Creates logins that ask the keychain on demand.
    pub fn new(keychain: impl Keychain + 'static) -> Self {
        Self { keychain: Some(Arc::new(keychain)), known: Arc::default() }
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, Answer>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the credentials for a registry.
    ///
    /// # Errors
    /// The keychain's.
    #[hoist_toolbox::boxed]
    pub async fn of(&self, registry: &str) -> Result<Option<Credentials>, BuildError> {
        let Some(keychain) = &self.keychain else { return Ok(None) };
        let answer = Arc::clone(self.known().entry(registry.to_owned()).or_default());
        answer.get_or_try_init(|| keychain.credentials(registry.to_owned())).await.cloned()
    }

    /// Forgets what was looked up. Called before a push: passwords of cloud registries may expire within minutes, and
    /// a build can take longer.
    pub fn forget(&self) {
        self.known().clear();
    }
}

impl From<BTreeMap<String, Credentials>> for Logins {
    fn from(fixed: BTreeMap<String, Credentials>) -> Self {
        Self::new(fixed)
    }
}

impl fmt::Debug for Logins {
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
    struct Counting(AtomicU32);

    impl Keychain for Counting {
        fn credentials(&self, registry: String) -> BoxFuture<'_, Result<Option<Credentials>, BuildError>> {
            let password = format!("{registry} {}", self.0.fetch_add(1, Ordering::Relaxed));
            std::future::ready(Ok(Some(Credentials { password, ..Credentials::default() }))).boxed()
        }
    }

    #[tokio::test]
    async fn a_registry_is_looked_up_once_until_it_is_forgotten() {
        let logins = Logins::new(Counting::default());
        let password = async |registry: &str| logins.of(registry).await.unwrap().unwrap().password;
        assert_eq!(
            (password("a").await, password("a").await, password("b").await),
            ("a 0".into(), "a 0".into(), "b 1".into())
        );
        logins.clone().forget();
        assert_eq!(password("a").await, "a 2");
    }

    #[tokio::test]
    async fn docker_hub_has_several_names() {
        let fixed = BTreeMap::from([("https://index.docker.io/v1/".to_owned(), Credentials::default())]);
        let logins = Logins::from(fixed);
        assert!(logins.of("docker.io").await.unwrap().is_some());
        assert!(logins.of("example.org").await.unwrap().is_none());
        assert!(Logins::default().of("docker.io").await.unwrap().is_none());
    }
}
