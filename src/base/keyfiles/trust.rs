//! Verifies a server's certificate against the system's roots and the user's files.
//!
//! The checks are those of rustls, except that a server may also present a trusted certificate as
//! its own. The files are read again when they change.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use crate::pem;
use crate::renewed::Renewed;

/// The conventional environment variable for the file of trusted root certificates.
const ROOTS_VARIABLE: &str = "SSL_CERT_FILE";
/// The conventional environment variable for a list of directories with such files.
const ROOT_DIRS_VARIABLE: &str = "SSL_CERT_DIR";
/// The environment variable for a file of roots that are trusted in addition.
pub const EXTRA_ROOTS_VARIABLE: &str = "CONSORTIUM_EXTRA_ROOTS";
/// The directories that change when Debian or Fedora updates its root certificates.
const SYSTEM_DIRS: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/ca-trust/extracted/pem"];

/// Returns the system's root certificates, or those in `SSL_CERT_FILE` if that is set, and the
/// [`extra_roots`].
pub fn system_roots() -> Vec<CertificateDer<'static>> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    roots.extend(extra_roots().unwrap_or_default());
    roots
}

/// Returns the certificates in [`EXTRA_ROOTS_VARIABLE`].
///
/// # Errors
///
/// Returns the reason why that file cannot be used.
pub fn extra_roots() -> Result<Vec<CertificateDer<'static>>, String> {
    let Some(path) = extra_roots_path() else {
        return Ok(Vec::new());
    };
    read_roots(&path)
        .map_err(|reason| format!("{EXTRA_ROOTS_VARIABLE}={}: {reason}", path.display()))
}

fn extra_roots_path() -> Option<PathBuf> {
    let path = std::env::var_os(EXTRA_ROOTS_VARIABLE)?;
    (!path.is_empty()).then(|| path.into())
}

fn read_roots(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let file = pem::read_file(path).map_err(|error| error.to_string())?;
    parse_roots(&file)
}

fn parse_roots(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = pem::certificates(file).map_err(|error| error.to_string())?;
    if found
        .iter()
        .any(|certificate| webpki::anchor_from_trusted_cert(certificate).is_err())
    {
        return Err("the file contains a damaged certificate".to_owned());
    }
    Ok(found)
}

/// Names the sources of the [`system_roots`].
fn system_names() -> Vec<String> {
    let setting = |name: &str| Some(format!("{name}={}", std::env::var_os(name)?.display()));
    let replacements = [ROOTS_VARIABLE, ROOT_DIRS_VARIABLE]
        .into_iter()
        .filter_map(setting);
    let replacements = Vec::from_iter(replacements).join(" and ");

    let mut names = Vec::from_iter(extra_roots_path().and(setting(EXTRA_ROOTS_VARIABLE)));
    if replacements.is_empty() {
        names.push("the system's roots".into());
    } else {
        names.push(format!("{replacements} instead of the system's roots"));
    }
    names
}

/// The trusted certificates from one source.
struct Anchors {
    authorities: RootCertStore,
    /// The certificates that a server may present as its own.
    listed: Vec<CertificateDer<'static>>,
}

impl Anchors {
    fn of(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let listed = Vec::from_iter(certificates);
        let mut authorities = RootCertStore::empty();
        let issuers = listed
            .iter()
            .filter(|certificate| !is_no_authority(certificate));
        authorities.add_parsable_certificates(issuers.cloned());

        Self {
            authorities,
            listed,
        }
    }

    /// Checks everything about a server's certificate except its names.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let all = consortium_tls::provider()
            .signature_verification_algorithms
            .all;
        let verify = |roots: &RootCertStore, intermediates: &[CertificateDer<'_>]| {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)
        };

        if !self.listed.iter().any(|listed| listed == leaf) {
            return verify(&self.authorities, intermediates);
        }

        // A listed certificate needs no issuer, and may be marked as an authority, as those from
        // `openssl req -x509` are. rustls reports both only after it has checked the dates.
        match verify(&RootCertStore::empty(), &[]) {
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Ok(()),
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(other)))
                if other.0.downcast_ref::<webpki::Error>()
                    == Some(&webpki::Error::CaUsedAsEndEntity) =>
            {
                Ok(())
            }
            verified => verified,
        }
    }
}

/// Checks a server's own certificate as a client would that trusts it, except for its names.
///
/// # Errors
///
/// Returns the verdict of rustls.
pub fn check_own(leaf: &CertificateDer<'static>, now: UnixTime) -> Result<(), rustls::Error> {
    Anchors::of([leaf.clone()]).verify(leaf, &[], now)
}

/// Returns whether `certificate` is marked `CA:FALSE`. rustls does not check this for a trust
/// anchor, so one member could otherwise sign a certificate for the name of another.
///
/// Searching for the extension's encoding also finds it where a strict parser fails. A false match
/// can only make a certificate less trusted.
fn is_no_authority(certificate: &CertificateDer<'_>) -> bool {
    const BASIC_CONSTRAINTS: &[u8] = b"\x06\x03\x55\x1d\x13";
    const CRITICAL: &[u8] = b"\x01\x01\xff";
    // DER omits a field that has its default value, but some tools write `FALSE` anyway.
    const NOT_A_CA: [&[u8]; 2] = [b"\x04\x02\x30\x00", b"\x04\x05\x30\x03\x01\x01\x00"];

    memchr::memmem::find_iter(certificate, BASIC_CONSTRAINTS)
        .map(|start| &certificate[start + BASIC_CONSTRAINTS.len()..])
        .map(|rest| rest.strip_prefix(CRITICAL).unwrap_or(rest))
        .any(|value| NOT_A_CA.iter().any(|form| value.starts_with(form)))
}

/// A rule that decides whether a certificate belongs to the server that a client wants to reach.
pub trait ServerCheck: fmt::Debug + Send + Sync + 'static {
    /// Names the trusted certificates, for an error message.
    fn describe(&self) -> String;

    /// Checks the certificates that the server called `name` presented.
    ///
    /// # Errors
    ///
    /// Fails if the server must not be trusted.
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error>;
}

/// The sources of trusted certificates. The default trusts no server.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    sources: Vec<Arc<Renewed<Anchors>>>,
    names: Vec<String>,
}

impl Trust {
    /// Trusts the certificates in the content of a file.
    ///
    /// # Errors
    ///
    /// Returns the reason why `content` cannot be used.
    pub fn from_pem(content: &[u8]) -> Result<Self, String> {
        let roots = parse_roots(content)?;
        let Ok(source) = Renewed::new(Vec::new(), move || Ok::<_, !>(Anchors::of(roots.clone())));
        Ok(Self {
            sources: vec![Arc::new(source)],
            names: vec!["the given certificates".to_owned()],
        })
    }

    /// Trusts the [`system_roots`].
    pub fn system() -> Self {
        let mut paths = Vec::from(SYSTEM_DIRS.map(PathBuf::from));
        paths.extend(std::env::var_os(ROOTS_VARIABLE).map(PathBuf::from));
        if let Some(dirs) = std::env::var_os(ROOT_DIRS_VARIABLE) {
            paths.extend(std::env::split_paths(&dirs));
        }
        paths.extend(extra_roots_path());
        let Ok(source) = Renewed::new(paths, || Ok::<_, !>(Anchors::of(system_roots())));
        Self {
            sources: vec![Arc::new(source)],
            names: system_names(),
        }
    }

    /// Also trusts the certificates in a file.
    ///
    /// # Errors
    ///
    /// Returns the reason why the file cannot be used.
    pub fn add_file(&mut self, path: &Path) -> Result<(), String> {
        let file = path.to_owned();
        let source = Renewed::new(vec![file.clone()], move || {
            read_roots(&file).map(Anchors::of)
        })?;

        self.sources.push(Arc::new(source));
        self.names.insert(0, path.display().to_string());
        Ok(())
    }
}

impl ServerCheck for Trust {
    fn describe(&self) -> String {
        self.names.join(" and ")
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let unknown = rustls::Error::from(CertificateError::UnknownIssuer);
        let mut failure = unknown.clone();
        for source in &self.sources {
            match source.get().verify(leaf, intermediates, now) {
                Ok(()) => return verify_server_name(&ParsedCertificate::try_from(leaf)?, name),
                Err(error) if error == unknown => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

/// Returns a TLS configuration that applies `check` to servers, and presents `identity` on request.
pub fn client_config(
    check: impl ServerCheck,
    identity: Option<Arc<Renewed<CertifiedKey>>>,
) -> ClientConfig {
    let provider = consortium_tls::provider();
    let verifier = Verifier {
        check: Box::new(check),
        algorithms: provider.signature_verification_algorithms,
    };

    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("the ring crypto provider should support TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };

    // A resumed session would keep using certificates that have since been replaced.
    config.resumption = Resumption::disabled();
    config
}

#[derive(Debug)]
struct Verifier {
    check: Box<dyn ServerCheck>,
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
        self.check.check(leaf, intermediates, name, now)?;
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
