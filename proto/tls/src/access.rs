//! Users' tokens, and the TLS with which a client that has only a token recognizes the cluster.

use std::{fmt, str::FromStr, sync::Arc};

use hoist_proto::{clock::Timestamp, id::TokenId};
use rustls::{ClientConfig, sign::CertifiedKey};
use sha2::{Digest, Sha256};

use crate::{
    LinkError, TrustedRoot, base36,
    site::{self, SiteCertificate},
    tls,
    token::{FINGERPRINT_LEN, SECRET_LEN},
};

/// The name that such a client asks for, whatever the address. Others get a certificate as for routes.
pub const ENDPOINT_NAME: &str = "endpoint.hoist.invalid";

/// All that a client needs: where the cluster is, how to recognize it, and the proof of a user's name.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessToken {
    pub fingerprint: String,
    pub id: TokenId,
    secret: String,
    /// `HOST:PORT`, if the rules had one.
    pub endpoint: Option<String>,
}

/// A text that is not a token. It is not quoted, as it may be most of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the token is incomplete or not one of Hoist's: expected the whole line that \"hoist token create\" has printed"
)]
pub struct MalformedToken;

impl AccessToken {
    pub const PREFIX: &str = "HOISTTKN-1-";

    /// Makes a token for the cluster with this authority.
    ///
    /// # Errors
    /// Fails if the authority is damaged.
    pub fn random(authority: &str, endpoint: Option<String>) -> Result<Self, LinkError> {
        let fingerprint = TrustedRoot::from_pem(authority)?.fingerprint();
        Ok(Self { fingerprint, id: TokenId::random(), secret: base36::secret(), endpoint })
    }

    /// Returns what the managers store in place of the secret.
    pub fn secret_hash(&self) -> String {
        hoist_toolbox::hex(&Sha256::digest(&self.secret))
    }

    /// Returns the configuration that accepts only the token's cluster.
    ///
    /// # Errors
    /// Fails if the provider does not support TLS 1.3, which this one does.
    pub fn client_config(&self) -> Result<Arc<ClientConfig>, LinkError> {
        tls::pinned_client_config(&self.fingerprint, b"http/1.1")
    }
}

impl fmt::Display for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}-{}", Self::PREFIX, self.fingerprint, self.id, self.secret)?;
        self.endpoint.iter().try_for_each(|endpoint| write!(f, "@{endpoint}"))
    }
}

impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessToken").field("id", &self.id).finish_non_exhaustive()
    }
}

impl FromStr for AccessToken {
    type Err = MalformedToken;

    fn from_str(text: &str) -> Result<Self, MalformedToken> {
        let text = text.trim_start_matches('\u{feff}').trim().strip_prefix(Self::PREFIX).ok_or(MalformedToken)?;
        let (proof, endpoint) = text.split_once('@').map_or((text, None), |(proof, endpoint)| (proof, Some(endpoint)));
        let [fingerprint, id, secret] = proof.split('-').collect::<Vec<_>>()[..] else { return Err(MalformedToken) };

        let has_port = |endpoint: &str| endpoint.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_whole = base36::is_valid(fingerprint, FINGERPRINT_LEN) && base36::is_valid(secret, SECRET_LEN);
        if !is_whole || !endpoint.is_none_or(has_port) {
            return Err(MalformedToken);
        }

        Ok(Self {
            fingerprint: fingerprint.to_owned(),
            id: id.parse().map_err(|_| MalformedToken)?,
            secret: secret.to_owned(),
            endpoint: endpoint.map(str::to_owned),
        })
    }
}

/// Returns a client's text up to where a token begins. A user may have typed one in place of a name.
pub fn without_token(text: &str) -> &str {
    text.split(AccessToken::PREFIX).next().unwrap_or_default()
}

/// Issues the certificate for [`ENDPOINT_NAME`]. Its chain has the authority's, which clients compare with their token.
///
/// # Errors
/// Fails if the authority is damaged.
pub fn endpoint_certificate(authority: &str, now: Timestamp) -> Result<Arc<CertifiedKey>, LinkError> {
    let chain = site::issue(authority, ENDPOINT_NAME, now)? + site::public_part(authority);
    Ok(SiteCertificate::from_pem(chain.as_bytes())?.key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_a_file_and_hides_its_secret() {
        let authority = site::new_authority("test", Timestamp::now()).unwrap();
        for endpoint in [None, Some("my-host:2378".to_owned()), Some("[::1]:2378".to_owned())] {
            let token = AccessToken::random(&authority, endpoint).unwrap();

            assert_eq!(format!("\u{feff}{token}\r\n").parse(), Ok(token.clone()));
            assert!(!format!("{token:?}").contains(&token.secret));
            for wrong in [&token.to_string()[..100], &token.to_string()[1..], &format!("{token}x"), ""] {
                assert_eq!(wrong.parse::<AccessToken>(), Err(MalformedToken), "{wrong}");
            }
        }
    }
}
