//! A node's own key and certificate, on disk and in use.

use std::{
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

use crate::{LinkError, NodeIdentity, NodeKey, TrustedRoot, tls};

/// A node's key, its certificate with the intermediate ones, and the roots that it trusts.
pub struct NodeCredentials {
    key: NodeKey,
    /// The node's own certificate, followed by the intermediate certificates.
    chain: Vec<CertificateDer<'static>>,
    roots: Vec<TrustedRoot>,
    identity: NodeIdentity,
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
}

impl std::fmt::Debug for NodeCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("identity", &self.identity).finish_non_exhaustive()
    }
}

const NODE_KEY_FILE: &str = "node.key";
const CERT_CHAIN_FILE: &str = "node.crt";
const ROOT_CA_FILE: &str = "ca.crt";

/// New roots and a new certificate may arrive at the same time.
static SAVING: Mutex<()> = Mutex::new(());

/// Reads the certificates in a PEM text.
fn certificates(text: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, LinkError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|err| LinkError::malformed(what, err))?;
    if all.is_empty() {
        return Err(LinkError::malformed(what, "it contains no certificate"));
    }
    Ok(all)
}

impl NodeCredentials {
    /// Creates credentials from PEM.
    ///
    /// # Errors
    /// Fails if the key or a certificate is malformed, or if they do not match.
    pub fn new(key: NodeKey, chain: &str, roots: &str) -> Result<Self, LinkError> {
        let chain = certificates(chain, "certificate")?;
        let identity = NodeIdentity::of(&chain[0])?;
        let roots: Vec<TrustedRoot> =
            certificates(roots, "root certificate")?.iter().map(TrustedRoot::from_der).collect::<Result<_, _>>()?;
        let private =
            || PrivateKeyDer::from_pem_slice(key.pem().as_bytes()).map_err(|err| LinkError::malformed("key", err));
        let server = tls::server(&roots, &chain, private()?)?;
        let client = tls::client(&roots, &chain, private()?)?;
        Ok(Self { key, chain, roots, identity, server, client })
    }

    /// Reads credentials from `dir`; `None` when there are none. `open` turns the contents of the key's file into PEM.
    ///
    /// # Errors
    /// Fails if the credentials exist but cannot be used.
    pub fn load<E: std::error::Error>(
        dir: &Path,
        open: impl FnOnce(Vec<u8>) -> Result<Vec<u8>, E>,
    ) -> Result<Option<Self>, LinkError> {
        complete_interrupted_save(dir)?;

        let wrong = |name: &str, reason: String| LinkError::Credentials { path: dir.join(name), reason };
        let key = match fs_err::read(dir.join(NODE_KEY_FILE)) {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err.into()),
        };
        let mode = fs_err::metadata(dir.join(NODE_KEY_FILE))?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(wrong(
                NODE_KEY_FILE,
                format!("other users can read it (mode {mode:o}): change its mode to 600"),
            ));
        }
        let key = open(key).map_err(|err| wrong(NODE_KEY_FILE, err.to_string()))?;
        let key =
            NodeKey::from_pem(&String::from_utf8_lossy(&key)).map_err(|err| wrong(NODE_KEY_FILE, err.to_string()))?;

        let read = |name: &str| {
            let text = std::fs::read_to_string(dir.join(name)).map_err(|err| wrong(name, err.to_string()))?;
            certificates(&text, "certificate").map(|_| text).map_err(|err| wrong(name, err.to_string()))
        };
        let credentials = Self::new(key, &read(CERT_CHAIN_FILE)?, &read(ROOT_CA_FILE)?);
        credentials.map(Some).map_err(|err| wrong(CERT_CHAIN_FILE, hoist_toolbox::chain(&err)))
    }

    /// Writes the credentials to `dir`. The key passes through `seal`, and only its owner can read the file.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn save(&self, dir: &Path, seal: impl FnOnce(Vec<u8>) -> Vec<u8>) -> Result<(), LinkError> {
        let _alone = SAVING.lock().unwrap_or_else(PoisonError::into_inner);
        fs_err::create_dir_all(dir)?;
        fs_err::set_permissions(dir, std::fs::Permissions::from_mode(0o700))?;
        // All three files are completely on disk before the first one replaces its predecessor.
        let key = seal(self.key.pem().into_bytes());
        let staged = [
            stage(&dir.join(ROOT_CA_FILE), self.roots_pem().as_bytes(), 0o644)?,
            stage(&dir.join(CERT_CHAIN_FILE), self.chain_pem().as_bytes(), 0o644)?,
            stage(&dir.join(NODE_KEY_FILE), &key, 0o600)?,
        ];
        fs_err::File::open(dir)?.sync_all()?;
        for (staged, name) in staged.iter().zip([ROOT_CA_FILE, CERT_CHAIN_FILE, NODE_KEY_FILE]) {
            fs_err::rename(staged, dir.join(name))?;
        }
        fs_err::File::open(dir)?.sync_all()?;
        Ok(())
    }

    /// Returns the node's identity from its certificate.
    pub fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    /// Returns the roots that the node trusts.
    pub fn roots(&self) -> &[TrustedRoot] {
        &self.roots
    }

    /// Returns the roots in PEM.
    pub fn roots_pem(&self) -> String {
        self.roots.iter().map(TrustedRoot::pem).collect()
    }

    /// Returns the certificate and the intermediate ones, in PEM.
    pub fn chain_pem(&self) -> String {
        self.chain.iter().map(|der| crate::authority::pem(der)).collect()
    }

    /// Returns the same key and certificate with other roots.
    ///
    /// # Errors
    /// Fails if the roots are malformed.
    pub fn with_roots(&self, roots: &str) -> Result<Self, LinkError> {
        Self::new(NodeKey::from_pem(&self.key.pem())?, &self.chain_pem(), roots)
    }
}

/// The key is staged last and renamed last. So if only it is left, the certificate in place is already its own.
fn complete_interrupted_save(dir: &Path) -> Result<(), LinkError> {
    let staged = |name: &str| dir.join(format!("{name}.new"));
    if staged(NODE_KEY_FILE).exists() && !staged(CERT_CHAIN_FILE).exists() {
        tracing::warn!("completing a change of the node's certificate that was interrupted");
        fs_err::rename(staged(NODE_KEY_FILE), dir.join(NODE_KEY_FILE))?;
        fs_err::File::open(dir)?.sync_all()?;
    }
    Ok(())
}

/// Writes a file next to the one that it will replace.
fn stage(path: &Path, bytes: &[u8], mode: u32) -> Result<PathBuf, LinkError> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".new");
    let fresh = PathBuf::from(fresh);
    let mut options = fs_err::OpenOptions::new();
    options.write(true).create(true).truncate(true);
    fs_err::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.open(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    Ok(fresh)
}
