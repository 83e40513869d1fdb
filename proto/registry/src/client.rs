//! Keeps the registries that are in use, and finds repositories there and at mirrors.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError, RwLock};

use hoist_proto::spec::RegistryCredentials;
use http::Method;
use tokio::sync::Mutex;

use crate::auth::Authenticator;
use crate::credentials::stored_credentials;
use crate::endpoint::RegistryEndpoint;
use crate::error::Error;
use crate::exchange::BlobExchange;
use crate::mirrors;
use crate::options::{ImagePeer, RegistryOptions};
use crate::reference::Reference;
use crate::repository::Repository;
use crate::retry::RetryCounter;
use crate::scope;
use crate::site::{RegistrySession, RequestPurpose};

/// All registries that were contacted; requests to the same one share its connections.
pub struct RegistryPool {
    options: RwLock<Arc<RegistryOptions>>,
    endpoints: Mutex<HashMap<String, Arc<RegistryEndpoint>>>,
    pub exchange: Arc<BlobExchange>,
    /// The socket of the cluster's own registry, under its domain. It needs neither a name server nor a login.
    own: RwLock<Option<ImagePeer>>,
}

impl RegistryPool {
    pub fn new(options: RegistryOptions) -> RegistryPool {
        RegistryPool {
            options: RwLock::new(Arc::new(options)),
            endpoints: Mutex::new(HashMap::new()),
            exchange: Arc::default(),
            own: RwLock::default(),
        }
    }

    pub fn own_registry(&self) -> Option<ImagePeer> {
        self.own.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set_own_registry(&self, registry: Option<ImagePeer>) {
        *self.own.write().unwrap_or_else(PoisonError::into_inner) = registry;
    }

    /// Returns an endpoint for a host that is not a registry, with the settings for registries.
    pub fn host(&self, host: &str) -> Result<RegistryEndpoint, Error> {
        RegistryEndpoint::for_domain(host, &self.options())
    }

    /// Returns a counter of attempts with the usual limits.
    pub fn attempts(&self) -> RetryCounter {
        let options = self.options();
        RetryCounter::new(&options.retry, options.max_attempts.max(1))
    }

    /// Returns a repository to pull from or (with `push`) to push to.
    pub async fn repository(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
        push: bool,
    ) -> Result<Repository, Error> {
        let options = self.options();
        let domain = reference.domain();
        if let Some(own) = self.own_registry().filter(|own| own.name == domain) {
            let mut endpoint = RegistryEndpoint::for_peer(&own, &options)?;
            endpoint.name = own.name;
            let site = RegistrySession::new(Arc::new(endpoint), Authenticator::new(None, Vec::new()), false);
            return Ok(Repository::new(reference, vec![site], options, self.exchange.clone()));
        }

        let auth = match (auth, &options.auth_file) {
            (Some(auth), _) => Some(auth),
            (None, Some(file)) => stored_credentials(file, domain).await?,
            (None, None) => None,
        };
        let scopes = || vec![scope::repository(reference.path(), if push { "pull,push" } else { "pull" })];
        let mut sites = Vec::new();
        for mirror in mirrors::of_registry(&options, domain).into_iter().filter(|_| !push) {
            let endpoint = self.endpoint(mirror, || RegistryEndpoint::for_mirror(mirror, &options)).await?;
            // A mirror must not receive the registry's credentials.
            let login = mirrors::login(&options, &endpoint.name).await;
            sites.push(RegistrySession::new(endpoint, Authenticator::new(login, scopes()), true));
        }
        let endpoint = self.endpoint_of(domain).await?;
        sites.push(RegistrySession::new(endpoint, Authenticator::new(auth, scopes()), false));
        Ok(Repository::new(reference, sites, options, self.exchange.clone()))
    }

    /// Returns a repository that other nodes of the cluster serve, and then (unless `peers_only`) its registry.
    pub async fn repository_with_peers(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
        peers: &[ImagePeer],
        peers_only: bool,
    ) -> Result<Repository, Error> {
        let options = self.options();
        let mut sites = Vec::new();
        for peer in peers {
            let endpoint = Arc::new(RegistryEndpoint::for_peer(peer, &options)?);
            sites.push(RegistrySession::new(endpoint, Authenticator::new(None, Vec::new()), true));
        }
        if peers_only {
            return Ok(Repository::new(reference, sites, options, self.exchange.clone()));
        }
        let mut repository = self.repository(reference, auth, false).await?;
        repository.prepend_sites(sites);
        Ok(repository)
    }

    pub(crate) fn options(&self) -> Arc<RegistryOptions> {
        self.options.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the mirrors and the insecure registries; operations that have begun are not affected.
    pub async fn set(
        &self,
        mirrors: Vec<String>,
        mirrors_by_registry: BTreeMap<String, Vec<String>>,
        insecure: Vec<String>,
    ) {
        let mut endpoints = self.endpoints.lock().await;
        let new = RegistryOptions {
            mirrors,
            mirrors_by_registry,
            insecure_registries: insecure,
            ..(*self.options()).clone()
        };
        *self.options.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(new);
        endpoints.clear();
    }

    async fn endpoint(
        &self,
        key: &str,
        make: impl FnOnce() -> Result<RegistryEndpoint, Error>,
    ) -> Result<Arc<RegistryEndpoint>, Error> {
        let mut endpoints = self.endpoints.lock().await;
        if let Some(endpoint) = endpoints.get(key) {
            return Ok(Arc::clone(endpoint));
        }
        let endpoint = Arc::new(make()?);
        endpoints.insert(key.to_owned(), Arc::clone(&endpoint));
        Ok(endpoint)
    }

    pub(crate) async fn endpoint_of(&self, domain: &str) -> Result<Arc<RegistryEndpoint>, Error> {
        let options = self.options();
        let addresses = super::endpoint::insecure_addresses(domain, &options).await;
        if addresses.is_empty() {
            return self.endpoint(domain, || RegistryEndpoint::for_domain(domain, &options)).await;
        }
        let key = format!("{domain} at {addresses:?}");
        self.endpoint(&key, || RegistryEndpoint::for_insecure_addresses(domain, &addresses, &options)).await
    }

    /// Checks credentials against a registry, as `login` does. Returns a refresh token that can be stored instead of
    /// the password, if the registry issues one.
    pub async fn check(&self, domain: &str, auth: RegistryCredentials) -> Result<Option<String>, Error> {
        let endpoint = self.endpoint_of(domain).await?;
        let site = RegistrySession::new(endpoint, Authenticator::for_login(auth), false);
        site.send_checked(&site.call(Method::GET, "/v2/"), (RequestPurpose::Login, domain), &()).await?;
        Ok(site.authenticator.refresh_token())
    }
}
