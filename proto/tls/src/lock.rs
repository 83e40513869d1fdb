//! Files that can only be opened with the unlock key.

use chacha20poly1305::{
    KeyInit, XChaCha20Poly1305, XNonce,
    aead::{Aead, Payload},
};

use crate::UnlockKey;

/// The first bytes of a locked file.
const LOCKED_FILE_MAGIC: &[u8] = b"hoist-locked-1\n";
const NONCE_LEN: usize = 24;

impl UnlockKey {
    /// Returns whether the contents of a file are locked.
    pub fn is_locked(bytes: &[u8]) -> bool {
        bytes.starts_with(LOCKED_FILE_MAGIC)
    }

    /// Encrypts the contents of the file with this name.
    pub fn lock(&self, name: &str, bytes: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = crate::base36::random();
        let payload = Payload { msg: bytes, aad: name.as_bytes() };
        let sealed = XChaCha20Poly1305::new((&self.0).into())
            .encrypt(&XNonce::from(nonce), payload)
            .expect("the cipher's limit is 256 GiB, more than fits in memory");
        [LOCKED_FILE_MAGIC, &nonce, &sealed].concat()
    }

    /// Decrypts the contents of the file with this name; `None` if they were locked with another key, or changed.
    pub fn unlock(&self, name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = bytes.strip_prefix(LOCKED_FILE_MAGIC)?.split_first_chunk::<NONCE_LEN>()?;
        let payload = Payload { msg: sealed, aad: name.as_bytes() };
        XChaCha20Poly1305::new((&self.0).into()).decrypt(&XNonce::from(*nonce), payload).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlock_requires_same_key_and_file_name() {
        let key = UnlockKey::random();
        let locked = key.lock("node.key", b"secret");
        assert!(UnlockKey::is_locked(&locked) && !UnlockKey::is_locked(b"secret"));
        assert!(!locked.windows(6).any(|part| part == b"secret"));
        assert_eq!(key.unlock("node.key", &locked).as_deref(), Some(&b"secret"[..]));
        assert_eq!(key.unlock("key", &locked), None);
        assert_eq!(UnlockKey::random().unlock("node.key", &locked), None);
        assert_eq!(key.unlock("node.key", &locked[..locked.len() - 1]), None);
    }
}
