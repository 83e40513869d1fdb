//! TLS settings: the machine's trusted authorities, those for a single registry, and client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_err as fs;
use hoist_toolbox::tls::{AcceptAnyCertificate, CA_BUNDLE_PATHS, TrustedCertificates};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::error::Error;

/// The files for a registry in a `certs.d` directory.
#[derive(Debug, Default)]
pub(crate) struct RegistryCertFiles {
    authorities: Vec<PathBuf>,
    clients: Vec<(PathBuf, PathBuf)>,
}

impl RegistryCertFiles {
    /// Finds the files in `<dir>/<host[:port]>/`: as in Docker, `*.crt` are authorities, and `*.cert` with `*.key` are
    /// client certificates.
    pub(crate) fn find(dirs: &[PathBuf], host: &str) -> RegistryCertFiles {
        let mut found = RegistryCertFiles::default();
        for dir in dirs {
            let Ok(entries) = fs::read_dir(dir.join(host)) else { continue };
            let mut paths: Vec<PathBuf> = entries.flatten().map(|e| e.path()).collect();
            paths.sort();
            for path in paths {
                match path.extension().and_then(|e| e.to_str()) {
                    Some("crt") => found.authorities.push(path),
                    Some("cert") => found.clients.push((path.clone(), path.with_extension("key"))),
                    _ => {}
                }
            }
        }
        found
    }
}

/// Returns the TLS settings for a registry. With `unchecked`, any certificate is accepted.
pub(crate) fn config(files: &RegistryCertFiles, unchecked: bool) -> Result<ClientConfig, Error> {
    let provider = hoist_toolbox::tls::crypto_provider();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|e| Error::invalid("TLS settings", e.to_string()))?;
    let builder = if unchecked {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)))
    } else {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(authorities(files, provider)?))
    };
    match files.clients.first() {
        None => Ok(builder.with_no_client_auth()),
        Some((cert, key)) => {
            let chain = certificates(cert)?;
            let key_der = PrivateKeyDer::from_pem_file(key)
                .map_err(|e| Error::invalid(format!("client key {}", key.display()), e.to_string()))?;
            builder
                .with_client_auth_cert(chain, key_der)
                .map_err(|e| Error::invalid(format!("client certificate {}", cert.display()), e.to_string()))
        }
    }
}

fn authorities(files: &RegistryCertFiles, provider: Arc<CryptoProvider>) -> Result<TrustedCertificates, Error> {
    let mut store = TrustedCertificates::new(provider);
    let bundle = std::env::var_os("SSL_CERT_FILE")
        .map(PathBuf::from)
        .or_else(|| CA_BUNDLE_PATHS.iter().map(PathBuf::from).find(|p| p.exists()));
    if let Some(bundle) = bundle {
        store.add_bundle(certificates(&bundle)?);
    }
    for path in &files.authorities {
        for certificate in certificates(path)? {
            store
                .add(certificate)
                .map_err(|e| Error::invalid(format!("certificate authority {}", path.display()), e.to_string()))?;
        }
    }
    Ok(store)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = fs::read(path).map_err(|e| Error::io("read", path, e))?;
    CertificateDer::pem_slice_iter(&bytes)
        .collect::<Result<_, _>>()
        .map_err(|e| Error::invalid(format!("certificate file {}", path.display()), e.to_string()))
}
