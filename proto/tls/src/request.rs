//! A node's key, which never leaves the node.

use rcgen::{CertificateParams, KeyPair};

use crate::LinkError;

/// A private key.
pub struct NodeKey(pub(crate) KeyPair);

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeKey")
    }
}

impl NodeKey {
    /// Generates a key on the curve P-256.
    ///
    /// # Errors
    /// Fails if the system provides no randomness.
    pub fn generate() -> Result<Self, LinkError> {
        KeyPair::generate().map(Self).map_err(|source| LinkError::Make { what: "key", source })
    }

    /// Reads a key from PEM.
    ///
    /// # Errors
    /// Fails if the text is not a key.
    pub fn from_pem(pem: &str) -> Result<Self, LinkError> {
        KeyPair::from_pem(pem).map(Self).map_err(|err| LinkError::malformed("key", err))
    }

    /// Returns the key as PKCS #8, in PEM.
    pub fn pem(&self) -> String {
        self.0.serialize_pem()
    }

    /// Returns a request for a certificate, in DER. The issuer decides who the certificate is for.
    ///
    /// # Errors
    /// Fails if the request cannot be signed.
    pub fn request(&self) -> Result<Vec<u8>, LinkError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let request = params
            .serialize_request(&self.0)
            .map_err(|source| LinkError::Make { what: "certificate request", source })?;
        Ok(request.der().to_vec())
    }
}
