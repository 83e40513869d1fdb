//! Decides who a request's client is, and whether it knows a password.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Mutex,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_proto::spec::{SecretText, is_bcrypt, parse_passwords};
use http::{HeaderMap, header};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::{headers::X_FORWARDED_FOR, lock::lock};

/// Hashes are slow on purpose, so guessing must not take the processors from other requests.
static HASHING: Semaphore = Semaphore::const_new(1);

/// Returns the client's address: the last one on the way that is not a trusted proxy. `None` if a proxy has not said.
pub(crate) fn client_address(peer: IpAddr, headers: &HeaderMap, trusts: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let values = headers.get_all(X_FORWARDED_FOR).iter().rev();
    let mut hops = values.flat_map(|value| value.to_str().unwrap_or_default().rsplit(','));
    let mut client = peer;
    while let Some(hop) = hops.next().filter(|_| trusts(client)) {
        client = hop.trim().parse::<IpAddr>().ok()?.to_canonical();
    }
    Some(client)
}

/// The users of a secret of `basic_auth`.
#[derive(Debug, Default)]
pub(crate) struct Passwords {
    users: BTreeMap<String, String>,
    /// The digest of the password with which each user has last been admitted.
    verified: Mutex<HashMap<String, [u8; 32]>>,
}

impl Passwords {
    /// A secret that is missing or invalid admits nobody.
    pub fn new(secret: Option<&SecretText>) -> Self {
        Self { users: secret.and_then(|secret| parse_passwords(&secret.0).ok()).unwrap_or_default(), ..Self::default() }
    }

    pub async fn admit(&self, headers: &HeaderMap) -> bool {
        let Some((user, password)) = credentials(headers) else { return false };
        let Some(stored) = self.users.get(&user).cloned() else { return false };
        // The time that it takes to compare digests says nothing about the password.
        let digest: [u8; 32] = Sha256::digest(&password).into();
        if !is_bcrypt(&stored) {
            return digest == <[u8; 32]>::from(Sha256::digest(&stored));
        }
        if lock(&self.verified).get(&user) == Some(&digest) {
            return true;
        }
        let turn = HASHING.acquire().await;
        let verified = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            bcrypt::verify(password, &stored)
        })
        .await;
        let is_valid = matches!(verified, Ok(Ok(true)));
        if is_valid {
            lock(&self.verified).insert(user, digest);
        }
        is_valid
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let client = |peer: &str, forwarded: &str| {
            let headers = HeaderMap::from_iter([(X_FORWARDED_FOR, forwarded.parse().unwrap())]);
            client_address(peer.parse().unwrap(), &headers, |hop| hop.to_string().starts_with("10."))
                .map(|client| client.to_string())
        };
        assert_eq!(client("192.0.2.1", "198.51.100.1").unwrap(), "192.0.2.1");
        assert_eq!(client("10.0.0.1", "10.0.0.9, 198.51.100.1, 10.0.0.2").unwrap(), "198.51.100.1");
        assert_eq!(client("10.0.0.1", "unknown"), None);
    }
}
