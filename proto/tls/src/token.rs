//! The strings that users copy from one machine to another: join tokens and unlock keys.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};

use crate::{LinkError, base36};

const JOIN_TOKEN_PREFIX: &str = "SWMTKN-1";
pub(crate) const FINGERPRINT_LEN: usize = 50;
pub(crate) const SECRET_LEN: usize = 25;

/// Lets a node join: the fingerprint of the cluster's root, and a secret that determines the role.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// [`crate::TrustedRoot::fingerprint`] of the root.
    pub fingerprint: String,
    pub secret: String,
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{JOIN_TOKEN_PREFIX}-{}-{}", self.fingerprint, self.secret)
    }
}

// Tokens end up in logs; their secrets must not.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{JOIN_TOKEN_PREFIX}-{}-…", self.fingerprint)
    }
}

impl FromStr for JoinToken {
    type Err = LinkError;

    fn from_str(text: &str) -> Result<Self, LinkError> {
        let rest =
            text.strip_prefix(JOIN_TOKEN_PREFIX).and_then(|rest| rest.strip_prefix('-')).ok_or(LinkError::Token)?;
        let (fingerprint, secret) = rest.split_once('-').ok_or(LinkError::Token)?;
        if !base36::is_valid(fingerprint, FINGERPRINT_LEN) || !base36::is_valid(secret, SECRET_LEN) {
            return Err(LinkError::Token);
        }
        Ok(Self { fingerprint: fingerprint.to_owned(), secret: secret.to_owned() })
    }
}

/// Encodes the fingerprint for tokens.
pub(crate) fn fingerprint(digest: &[u8]) -> String {
    base36::encode(digest, FINGERPRINT_LEN)
}

const KEY_PREFIX: &str = "SWMKEY-1-";
/// The key that opens a locked manager: 32 random bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey(pub [u8; 32]);

impl UnlockKey {
    /// Generates a new key.
    pub fn random() -> Self {
        Self(base36::random())
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SWMKEY-1-…")
    }
}

impl fmt::Display for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{KEY_PREFIX}{}", STANDARD_NO_PAD.encode(self.0))
    }
}

impl FromStr for UnlockKey {
    type Err = LinkError;

    fn from_str(text: &str) -> Result<Self, LinkError> {
        let digits = text.trim().strip_prefix(KEY_PREFIX).ok_or(LinkError::UnlockKey)?;
        let bytes = STANDARD_NO_PAD.decode(digits).map_err(|_| LinkError::UnlockKey)?;
        bytes.try_into().map(Self).map_err(|_| LinkError::UnlockKey)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_round_trips_through_string() {
        let token = JoinToken { fingerprint: fingerprint(&[7; 32]), secret: base36::secret() };
        assert_eq!(token.to_string().parse::<JoinToken>().unwrap(), token);
        for wrong in ["", "SWMTKN-1-", "SWMTKN-2-a-b", &token.to_string()[1..], &format!("{token}x")] {
            assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
        }
        assert!(!format!("{token:?}").contains(&token.secret));
    }

    #[test]
    fn unlock_key_round_trips_through_string() {
        for key in [UnlockKey::random(), UnlockKey([0; 32]), UnlockKey([255; 32])] {
            assert_eq!(key.to_string().parse::<UnlockKey>().unwrap(), key);
        }
        assert!("SWMKEY-1-short".parse::<UnlockKey>().is_err());
    }
}
