//! Finds the mirrors of a registry, and their own logins.

use std::time::Duration;

use hoist_proto::spec::RegistryCredentials;

use crate::credentials::stored_credentials;
use crate::options::RegistryOptions;
use crate::reference::DEFAULT_DOMAIN;

/// A credential helper may wait for a user, whom a daemon does not have.
const LOGIN_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the addresses to try before a registry, in order.
pub(crate) fn of_registry<'a>(options: &'a RegistryOptions, domain: &str) -> Vec<&'a String> {
    let own = options.mirrors_by_registry.get(domain).into_iter().flatten();
    own.chain(options.mirrors.iter().filter(|_| domain == DEFAULT_DOMAIN)).collect()
}

/// Returns the login that is stored for a mirror's host. One that cannot be read must not fail the pull.
pub(crate) async fn login(options: &RegistryOptions, host: &str) -> Option<RegistryCredentials> {
    let file = options.mirror_auth_file.as_ref().or(options.auth_file.as_ref())?;
    let error = match tokio::time::timeout(LOGIN_LOOKUP_TIMEOUT, stored_credentials(file, host)).await {
        Ok(Ok(login)) => return login,
        Ok(Err(error)) => hoist_toolbox::chain(&error),
        Err(_) => "the credential helper does not answer".to_owned(),
    };

    tracing::warn!(mirror = host, error, "cannot read the login of the mirror, so it is used without one");
    None
}

/// Appends a path that begins with `/v2/` to a base address. Some caches have their prefix after `/v2`, not before it.
pub(crate) fn join(base: &str, path: &str) -> String {
    let has_api_root = base.split('/').skip(3).any(|segment| segment == "v2");
    let path = path.strip_prefix("/v2").filter(|_| has_api_root).unwrap_or(path);
    format!("{base}{path}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_of_a_mirror_stands_before_or_after_the_api_root() {
        assert_eq!(join("https://cache/ghcr", "/v2/a/tags/list"), "https://cache/ghcr/v2/a/tags/list");
        assert_eq!(join("https://cache/v2/ghcr", "/v2/a/tags/list"), "https://cache/v2/ghcr/a/tags/list");
        assert_eq!(join("https://v2", "/v2/"), "https://v2/v2/");
    }
}
