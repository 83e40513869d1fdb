//! The certificates that a user has chosen to trust.

use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, pem::PemObject};

use crate::LinkError;

/// Checks a text in PEM.
///
/// # Errors
/// Fails if it has no certificate, or an invalid one.
pub fn check_certificates(pem: &[u8]) -> Result<(), LinkError> {
    let invalid = |why: &dyn std::fmt::Display| LinkError::malformed("certificate", why);

    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        roots.add(certificate.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))?;
    }
    if roots.is_empty() { Err(invalid(&"expected at least one certificate in PEM")) } else { Ok(()) }
}
