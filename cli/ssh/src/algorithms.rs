//! The host keys, and what the server offers to clients.

use std::time::Duration;

use hoist_proto::spec::SessionHostKey;
use russh::{
    MethodKind, cipher, kex,
    keys::{
        PrivateKey,
        ssh_key::private::{EcdsaKeypair, Ed25519Keypair},
    },
    server::Config,
};

const NIST_EXCHANGES: [kex::Name; 3] = [kex::ECDH_SHA2_NISTP256, kex::ECDH_SHA2_NISTP384, kex::ECDH_SHA2_NISTP521];
/// The login that runs the server has authenticated the user, so each of these succeeds. Many libraries never try `none`.
const METHODS: &[MethodKind] = &[MethodKind::None, MethodKind::PublicKey, MethodKind::Password];

pub(crate) fn server_config(host_key: &SessionHostKey) -> Config {
    let mut config = Config::default();
    config.methods = METHODS.into();
    config.auth_rejection_time = Duration::ZERO;
    config.inactivity_timeout = None;

    config.keys.push(Ed25519Keypair::from_seed(&host_key.seed).into());
    config.keys.extend(nist_key(host_key));

    config.preferred.kex.to_mut().extend(NIST_EXCHANGES);
    config.preferred.cipher.to_mut().push(cipher::AES_128_GCM);
    config
}

/// Returns the key for clients that only know NIST's curves. One seed in four billion is not a valid one.
fn nist_key(host_key: &SessionHostKey) -> Option<PrivateKey> {
    let secret = p256::SecretKey::from_slice(&host_key.seed).ok()?;
    Some(EcdsaKeypair::NistP256 { public: secret.public_key().into(), private: secret.into() }.into())
}
