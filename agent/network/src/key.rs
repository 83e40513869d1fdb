//! The keys of machines for encrypted networks, and the addresses derived from them.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use boringtun::x25519;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A machine's public key (Curve25519), in base64 as in WireGuard's tools.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeKey([u8; 32]);

/// The error for a text that is not a public key.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a public key: expected 32 bytes in base64")]
pub struct InvalidKeyError(String);

impl NodeKey {
    pub(crate) fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub(crate) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the machine's address within the tunnel. It is derived from the key, so it need not be assigned, and no
    /// other machine can use it.
    pub(crate) fn tunnel_address(&self) -> Ipv6Addr {
        let hash = Sha256::digest(self.0);
        let mut address = [0xfd; 16];
        address[1..].copy_from_slice(&hash[..15]);
        address.into()
    }
}

impl FromStr for NodeKey {
    type Err = InvalidKeyError;

    fn from_str(text: &str) -> Result<Self, InvalidKeyError> {
        let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| InvalidKeyError(text.to_owned()))
    }
}

impl TryFrom<String> for NodeKey {
    type Error = InvalidKeyError;

    fn try_from(text: String) -> Result<Self, InvalidKeyError> {
        text.parse()
    }
}

impl From<NodeKey> for String {
    fn from(key: NodeKey) -> Self {
        key.to_string()
    }
}

impl fmt::Display for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeKey({self})")
    }
}

/// This machine's own key. It is only stored in the memory of the daemon and the kernel.
#[derive(Clone)]
pub(crate) struct PrivateKey(x25519::StaticSecret);

impl PrivateKey {
    pub(crate) fn random() -> Self {
        Self(hoist_toolbox::random::<32>().into())
    }

    pub(crate) fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes.into())
    }

    pub(crate) fn public(&self) -> NodeKey {
        NodeKey(x25519::PublicKey::from(&self.0).to_bytes())
    }

    pub(crate) fn secret(&self) -> &x25519::StaticSecret {
        &self.0
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_key_format_matches_wireguard() {
        // The output of `wg pubkey` for a private key of 32 bytes with the value 1.
        let key = PrivateKey::from_bytes([1; 32]).public();
        assert_eq!(key.to_string(), "pOCSkrZRwni5dyxWn1+puxPZBrRqtoyd+dwrRAn4ogk=");
        assert_eq!(key.to_string().parse::<NodeKey>().unwrap(), key);
    }

    #[test]
    fn invalid_public_key_is_rejected() {
        for bad in ["", "x", "aGVsbG8=", "////"] {
            assert!(bad.parse::<NodeKey>().is_err(), "{bad}");
        }
    }

    #[test]
    fn tunnel_address_is_derived_from_key() {
        let (one, two) = (PrivateKey::random().public(), PrivateKey::random().public());
        assert_eq!(one.tunnel_address(), one.tunnel_address());
        assert_ne!(one.tunnel_address(), two.tunnel_address());
        assert_eq!(one.tunnel_address().octets()[0], 0xfd);
    }
}
