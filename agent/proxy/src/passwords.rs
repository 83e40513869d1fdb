//! Decides whether a request's client knows a password.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_proto::spec::{SecretText, is_bcrypt, parse_passwords};
use http::{HeaderMap, header};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::{limits::ClientUsage, lock::lock};

/// Hashes are slow on purpose, so guessing must not take the processors from other requests.
static HASHING: Semaphore = Semaphore::const_new(1);

/// The users of a secret of `basic_auth`.
#[derive(Debug, Default)]
pub(crate) struct Passwords {
    users: BTreeMap<String, String>,
    /// The digest of the password with which each user has last been admitted.
    verified: Mutex<HashMap<String, [u8; 32]>>,
}

impl Passwords {
    /// A secret that is invalid admits nobody.
    pub fn new(secret: &SecretText) -> Self {
        Self { users: parse_passwords(&secret.0).unwrap_or_default(), ..Self::default() }
    }

    pub async fn admit(&self, headers: &HeaderMap, client: &ClientUsage) -> bool {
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

        let _clients_turn = client.hashing.lock().await;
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
