//! The root certificates that the client trusts for `https://` addresses.
//!
//! TLS only protects the connection. What a response proves about the ledger depends on the genesis
//! file alone (see `rules`).

use std::borrow::Cow;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consortium_blocks::saved_text;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use super::ClientError;
use super::error::bad_file;

/// The first bytes of a DER certificate: an ASN.1 sequence with a two-byte length.
const DER: &[u8] = &[0x30, 0x82];

/// The certificate authorities that are trusted for a member's address or its reverse proxy.
#[derive(Clone)]
pub struct Roots {
    trusted: RootCertStore,
    /// The certificates that a server may present as its own: those from the user's files, and
    /// those of the system that are not authorities.
    listed: Vec<CertificateDer<'static>>,
    /// The certificate file of a member on this machine, see [`Roots::pinned`].
    pinned: Option<PathBuf>,
}

impl Roots {
    /// Returns the system's root certificates, or those in `SSL_CERT_FILE` if that is set.
    pub fn system() -> Self {
        let mut roots = Self::none();
        let found = rustls_native_certs::load_native_certs();
        let (servers, authorities) = found.certs.into_iter().partition(is_no_authority);
        roots.listed = servers;
        roots.trusted.add_parsable_certificates(authorities);
        roots
    }

    /// Returns only the certificates in a file, such as a member's self-signed certificate.
    ///
    /// # Errors
    ///
    /// Fails like [`Roots::and_file`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, ClientError> {
        Self::none().and_file(path.as_ref())
    }

    /// Trusts exactly the first certificate in the file of a member on this machine, whatever its
    /// names and dates. The file is read again if the member presents another certificate, because
    /// a renewal must not stop a command that runs for months.
    #[doc(hidden)]
    pub fn pinned(path: &Path) -> Result<Self, ClientError> {
        let mut listed = read_certificates(path)?;
        listed.truncate(1);
        Ok(Self {
            listed,
            pinned: Some(path.to_owned()),
            ..Self::none()
        })
    }

    /// Returns an empty set, for addresses without TLS.
    pub(super) fn none() -> Self {
        Self {
            trusted: RootCertStore::empty(),
            listed: Vec::new(),
            pinned: None,
        }
    }

    /// Adds the certificates in a file, for example those of a private certificate authority. The
    /// file may contain any number of certificates in PEM, or one in DER as Windows exports it. A
    /// certificate that is marked `CA:FALSE` is trusted only for the server that presents it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Home`] if the file cannot be read or contains no valid certificate.
    pub fn and_file(mut self, path: &Path) -> Result<Self, ClientError> {
        for certificate in read_certificates(path)? {
            if !is_no_authority(&certificate) {
                let added = self.trusted.add(certificate.clone());
                added.map_err(|error| bad_file(path, error))?;
            }
            self.listed.push(certificate);
        }
        Ok(self)
    }

    /// Returns whether these roots are for a member on this machine.
    pub(super) fn is_pinned(&self) -> bool {
        self.pinned.is_some()
    }

    /// Returns a TLS configuration that trusts these roots, and presents `identity` on request.
    pub(super) fn config(self, identity: Option<Arc<CertifiedKey>>) -> ClientConfig {
        let provider = ring::default_provider();
        let verifier = Verifier {
            roots: self,
            algorithms: provider.signature_verification_algorithms,
        };
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("the ring crypto provider should support TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        match identity {
            Some(it) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(it))),
            None => config.with_no_client_auth(),
        }
    }
}

/// Returns whether `certificate` is marked `CA:FALSE`. rustls does not check this for a trust
/// anchor, so one member could otherwise sign a certificate for the name of another.
///
/// Searching for the extension's encoding spares every client an X.509 parser. A false match can
/// only make a certificate less trusted.
fn is_no_authority(certificate: &CertificateDer<'_>) -> bool {
    const BASIC_CONSTRAINTS: &[u8] = b"\x06\x03\x55\x1d\x13";
    const CRITICAL: &[u8] = b"\x01\x01\xff";
    // DER omits a field that has its default value, but some tools write `FALSE` anyway.
    const NOT_A_CA: [&[u8]; 2] = [b"\x04\x02\x30\x00", b"\x04\x05\x30\x03\x01\x01\x00"];
    (0..certificate.len())
        .filter_map(|start| certificate[start..].strip_prefix(BASIC_CONSTRAINTS))
        .map(|rest| rest.strip_prefix(CRITICAL).unwrap_or(rest))
        .any(|value| NOT_A_CA.iter().any(|form| value.starts_with(form)))
}

/// Returns the certificates in a file, of which there is at least one.
pub(super) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    let bytes = std::fs::read(path).map_err(|error| bad_file(path, error))?;
    if bytes.starts_with(DER) {
        return Ok(vec![CertificateDer::from(bytes)]);
    }
    // The text between the certificates may be in any encoding.
    let text = saved_text(&bytes).map_or(bytes, String::into_bytes);
    let found: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(&text).collect();
    // The parser's errors can quote the file, which may also contain a private key.
    let found = found.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| bad_file(path, "the file contains no certificate in PEM format"))
}

/// The checks of rustls, with two additions: a pinned certificate, and a trusted certificate that
/// the server presents as its own.
#[derive(Debug)]
struct Verifier {
    roots: Roots,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_listed = self.roots.listed.iter().any(|listed| listed == leaf);
        if let Some(path) = &self.roots.pinned {
            if is_listed || read_certificates(path).is_ok_and(|renewed| renewed[0] == *leaf) {
                return Ok(ServerCertVerified::assertion());
            }
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        let mut trusted = Cow::Borrowed(&self.roots.trusted);
        if is_listed {
            trusted.to_mut().add(leaf.clone())?;
        }
        let (leaf, trusted) = (ParsedCertificate::try_from(leaf)?, &*trusted);
        let all = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&leaf, trusted, intermediates, now, all) {
            // `openssl req -x509` marks a self-signed certificate as an authority. rustls rejects
            // that for a server, after it has checked the dates, but our other clients accept it.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) if is_listed => {}
            verified => verified?,
        }
        verify_server_name(&leaf, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl fmt::Debug for Roots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} certificates", self.trusted.len())
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    #[test]
    fn a_members_certificate_vouches_only_for_itself() {
        let key = KeyPair::generate().expect("a key");
        let params = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::ExplicitNoCa;
            params
        };
        let mut expired = params("old.example");
        expired.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let expired = expired.self_signed(&key).expect("signed");
        let bob = params("bob.example").self_signed(&key).expect("signed");
        let issuer = Issuer::new(params("bob.example"), &key);
        let forged = params("alice.example").signed_by(&key, &issuer);
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("members.pem");
        std::fs::write(&path, bob.pem() + &expired.pem()).expect("written");
        let verifier = Verifier {
            roots: Roots::from_file(&path).expect("two certificates"),
            algorithms: ring::default_provider().signature_verification_algorithms,
        };
        for (leaf, name, is_valid) in [
            (&bob, "bob.example", true),
            (&bob, "alice.example", false),
            (&expired, "old.example", false),
            (&forged.expect("signed"), "alice.example", false),
        ] {
            let server = ServerName::try_from(name).expect("a name");
            let (chain, now) = ([bob.der().clone()], UnixTime::now());
            let verified = verifier.verify_server_cert(leaf.der(), &chain, &server, &[], now);
            assert_eq!(verified.is_ok(), is_valid, "{name}: {verified:?}");
        }
    }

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
