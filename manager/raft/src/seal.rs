//! Encrypts records on the disk, and binds each to its location.

use std::{
    io::{ErrorKind, Read},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use chacha20poly1305::{
    KeyInit, XChaCha20Poly1305, XNonce,
    aead::{Aead, Payload},
};
use hoist_toolbox::AtomicWrite;

use crate::LogKeyError;

const KEY_BYTES: usize = 32;
const NONCE_BYTES: usize = 24;

/// Encrypts and decrypts records with one key.
pub(crate) struct RecordCipher {
    cipher: XChaCha20Poly1305,
}

/// A record that was not encrypted with this key for this location, or was modified since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordDecryptError;

impl RecordCipher {
    pub(crate) fn new(key: &[u8; KEY_BYTES]) -> Self {
        Self { cipher: XChaCha20Poly1305::new(key.into()) }
    }

    /// Reads the key file. Creates it only if `log`, which it protects, does not exist either.
    pub(crate) fn open(path: &Path, log: &Path) -> Result<Self, LogKeyError> {
        let mut file = match fs_err::File::open(path) {
            Ok(file) => file,
            Err(err) if err.kind() == ErrorKind::NotFound => {
                if log.exists() {
                    return Err(LogKeyError::Missing { key: path.to_owned(), log: log.to_owned() });
                }
                return Self::create(path);
            }
            Err(err) => return Err(err.into()),
        };
        let mode = file.metadata()?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(LogKeyError::Exposed { path: path.to_owned(), mode });
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let key = <[u8; KEY_BYTES]>::try_from(bytes.as_slice()).map_err(|_| LogKeyError::Length {
            path: path.to_owned(),
            found: bytes.len(),
            wanted: KEY_BYTES,
        })?;
        Ok(Self::new(&key))
    }

    fn create(path: &Path) -> Result<Self, LogKeyError> {
        let key = hoist_toolbox::random();
        AtomicWrite::PRIVATE.write(path, &key)?;
        Ok(Self::new(&key))
    }

    /// Encrypts a record for the location `place`.
    pub(crate) fn seal(&self, place: &str, record: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_BYTES] = hoist_toolbox::random();
        let payload = Payload { msg: record, aad: place.as_bytes() };
        let sealed = self
            .cipher
            .encrypt(&XNonce::from(nonce), payload)
            .expect("records are smaller than the cipher's limit of 256 GiB");
        let mut bytes = Vec::with_capacity(NONCE_BYTES + sealed.len());
        bytes.extend_from_slice(&nonce);
        bytes.extend_from_slice(&sealed);
        bytes
    }

    /// Decrypts the record at the location `place`.
    pub(crate) fn unseal(&self, place: &str, bytes: &[u8]) -> Result<Vec<u8>, RecordDecryptError> {
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_BYTES>().ok_or(RecordDecryptError)?;
        let payload = Payload { msg: sealed, aad: place.as_bytes() };
        self.cipher.decrypt(&XNonce::from(*nonce), payload).map_err(|_| RecordDecryptError)
    }
}

/// Makes changes to the directory of `path` durable.
pub(crate) fn sync_parent(path: &Path) -> std::io::Result<()> {
    match path.parent() {
        Some(parent) => fs_err::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_decrypts_only_with_the_same_key_and_location() {
        let seal = RecordCipher::new(&[1; 32]);
        let bytes = seal.seal("entry 5", b"secret");
        assert!(!bytes.windows(6).any(|w| w == b"secret"));
        assert_eq!(seal.unseal("entry 5", &bytes), Ok(b"secret".to_vec()));
        assert_eq!(seal.unseal("entry 6", &bytes), Err(RecordDecryptError));
        assert_eq!(RecordCipher::new(&[2; 32]).unseal("entry 5", &bytes), Err(RecordDecryptError));
        assert_eq!(seal.unseal("entry 5", &bytes[..bytes.len() - 1]), Err(RecordDecryptError));
        assert_eq!(seal.unseal("entry 5", &[]), Err(RecordDecryptError));
    }

    #[test]
    fn the_key_file_is_private_and_is_checked() {
        let dir = tempfile::tempdir().unwrap();
        let (key, log) = (dir.path().join("key"), dir.path().join("log"));
        let bytes = RecordCipher::open(&key, &log).unwrap().seal("x", b"y");
        assert_eq!(fs_err::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(RecordCipher::open(&key, &log).unwrap().unseal("x", &bytes), Ok(b"y".to_vec()));

        fs_err::set_permissions(&key, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(RecordCipher::open(&key, &log), Err(LogKeyError::Exposed { mode: 0o644, .. })));
        fs_err::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
        fs_err::write(&key, b"short").unwrap();
        assert!(matches!(RecordCipher::open(&key, &log), Err(LogKeyError::Length { found: 5, .. })));
        fs_err::remove_file(&key).unwrap();
        fs_err::write(&log, b"").unwrap();
        assert!(matches!(RecordCipher::open(&key, &log), Err(LogKeyError::Missing { .. })));
    }
}
