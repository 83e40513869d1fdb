//! Credentials in the programs that store them: `docker-credential-NAME`.

use hoist_toolbox::credential_helper::{self, HelperError, StoredLogin};

use super::Credentials;
use crate::failure::Failure;

/// Returns the credentials that a helper has for a registry.
pub fn get(helper: &str, registry: &str) -> Result<Option<Credentials>, Failure> {
    let login = credential_helper::get(helper, registry).map_err(|error| failure(&error))?;
    let empty = Credentials { serveraddress: registry.to_owned(), ..Credentials::default() };

    Ok(login.map(|login| match login {
        StoredLogin::Password { username, password } => Credentials { username, password, ..empty },
        StoredLogin::IdentityToken(identitytoken) => Credentials { identitytoken, ..empty },
    }))
}

/// Stores credentials with a helper.
pub fn store(helper: &str, registry: &str, credentials: &Credentials) -> Result<(), Failure> {
    let login = match credentials.identitytoken.as_str() {
        "" => StoredLogin::Password { username: credentials.username.clone(), password: credentials.password.clone() },
        token => StoredLogin::IdentityToken(token.to_owned()),
    };
    credential_helper::store(helper, registry, &login).map_err(|error| failure(&error))
}

/// Removes a registry's credentials from a helper; returns whether there were any.
pub fn erase(helper: &str, registry: &str) -> Result<bool, Failure> {
    credential_helper::erase(helper, registry).map_err(|error| failure(&error))
}

fn failure(error: &HelperError) -> Failure {
    let failure = Failure::new(error.to_string());
    match error {
        HelperError::Start { .. } => failure.hint("this credential helper is set in config.json and must be in PATH"),
        _ => failure,
    }
}
