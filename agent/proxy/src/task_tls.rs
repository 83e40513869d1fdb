//! TLS towards tasks.

use std::sync::Arc;

use hoist_toolbox::tls::{AcceptAnyCertificate, TrustedCertificates};
use rustls::{
    ClientConfig, Error,
    client::danger::ServerCertVerifier,
    pki_types::{CertificateDer, pem::PemObject},
};

/// `authorities` is the secret of `verify`, if the route has that key. An empty one trusts nobody.
pub(crate) fn config(authorities: Option<&str>, is_http2: bool) -> Result<Arc<ClientConfig>, Error> {
    let provider = hoist_toolbox::tls::crypto_provider();
    let verifier: Arc<dyn ServerCertVerifier> = match authorities {
        // Images that insist on TLS mostly make up a certificate. The task is known by its address, as with plain HTTP.
        None => Arc::new(AcceptAnyCertificate(provider.clone())),
        Some(pem) => {
            let mut trusted = TrustedCertificates::new(provider.clone());
            trusted.add_bundle(CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect());
            Arc::new(trusted)
        }
    };

    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![if is_http2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
    Ok(Arc::new(config))
}
