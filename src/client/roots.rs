//! The root certificates that the client trusts for `https://` addresses.
//!
//! TLS only protects the connection. What a response proves about the ledger depends on the genesis
//! file alone (see `rules`).

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use consortium_blocks::saved_text;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use rustls::{ClientConfig, RootCertStore};

use super::ClientError;

/// The first bytes of a DER certificate: an ASN.1 sequence with a two-byte length.
const DER: &[u8] = &[0x30, 0x82];

/// The certificate authorities that are trusted for a member's address or its reverse proxy.
#[derive(Clone)]
pub struct Roots {
    trusted: RootCertStore,
}

impl Roots {
    /// Returns the system's root certificates, or those in `SSL_CERT_FILE` if that is set.
    pub fn system() -> Self {
        let mut roots = Self::none();
        let found = rustls_native_certs::load_native_certs();
        roots.trusted.add_parsable_certificates(found.certs);
        roots
    }

    /// Returns an empty set, for addresses without TLS.
    pub(super) fn none() -> Self {
        let trusted = RootCertStore::empty();
        Self { trusted }
    }

    /// Adds the certificates in a file, for example those of a private certificate authority. The
    /// file may contain any number of certificates in PEM, or one in DER as Windows exports it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the file cannot be read or contains no valid certificate.
    pub fn and_file(mut self, path: &Path) -> Result<Self, ClientError> {
        let bad = |reason: String| ClientError::Home {
            path: path.into(),
            reason,
        };
        let bytes = std::fs::read(path).map_err(|error| bad(error.to_string()))?;
        let found = if bytes.starts_with(DER) {
            vec![CertificateDer::from(bytes)]
        } else {
            // The text between the certificates may be in any encoding.
            let text = saved_text(&bytes).map_or(bytes, String::into_bytes);
            let found = CertificateDer::pem_slice_iter(&text);
            let found: Result<Vec<_>, pem::Error> = found.collect();
            found.map_err(|error| bad(error.to_string()))?
        };
        if found.is_empty() {
            return Err(bad("the file contains no certificate in PEM format".into()));
        }
        for certificate in found {
            let added = self.trusted.add(certificate);
            added.map_err(|error| bad(error.to_string()))?;
        }
        Ok(self)
    }

    /// Returns a TLS configuration that trusts these roots.
    pub(super) fn config(&self) -> ClientConfig {
        ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the ring crypto provider should support TLS 1.3")
            .with_root_certificates(self.trusted.clone())
            .with_no_client_auth()
    }
}

impl fmt::Debug for Roots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} certificates", self.trusted.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_taken_however_they_were_saved() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("ca");
        let text = include_str!("../../tests/system/http/ca.pem");
        let der = CertificateDer::from_pem_slice(text.as_bytes()).expect("PEM");
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
        let wide = [0xff, 0xfe].into_iter().chain(wide).collect();
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for bytes in [text.into(), marked.into_bytes(), wide, der.to_vec()] {
            std::fs::write(&path, &bytes).expect("written");
            let roots = Roots::none().and_file(&path).expect("a certificate");
            assert_eq!(roots.trusted.len(), 1, "{:?}", &bytes[..8]);
        }
        std::fs::write(&path, "no certificate").expect("written");
        let refused = Roots::none().and_file(&path).expect_err("none is there");
        assert!(refused.to_string().contains("no certificate in PEM format"));
    }
}
