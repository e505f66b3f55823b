//! The server's TLS configuration, and what it reads from certificates.
//!
//! TLS 1.2 and 1.3 are accepted. A client certificate is optional in the handshake, because the
//! same port serves health checks and callers with tokens.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use consortium_keyfiles::pem::{self, PemError};
use consortium_keyfiles::trust;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;
use x509_cert::Certificate;
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::der::{Decode, Tag, Tagged};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::grant::Identity;
use super::show_time;

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

/// The reason why a certificate, its key or the clients' CA cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The certificate is missing from its file, or is malformed.
    #[error("it does not contain a valid certificate in PEM format ({reason})")]
    Certificate {
        /// The parser's error.
        reason: String,
    },
    /// The certificate has expired.
    #[error("the certificate expired at {}", show_time(*at))]
    Expired {
        /// The end of its validity.
        at: SystemTime,
    },
    /// The certificate is not valid yet.
    #[error("the certificate is not valid before {}", show_time(*at))]
    Early {
        /// The start of its validity.
        at: SystemTime,
    },
    /// The key is missing from its file, or is encrypted.
    #[error("it does not contain an unencrypted RSA, ECDSA or Ed25519 private key in PEM format")]
    Key,
    /// The key belongs to another certificate.
    #[error("the private key does not match the certificate")]
    Mismatch,
    /// The clients' CA is missing from its file, or is malformed.
    #[error("it does not contain valid CA certificates in PEM format ({reason})")]
    ClientCa {
        /// The parser's error.
        reason: String,
    },
    /// The key is of a kind that is not supported.
    #[error("{reason}")]
    UnsupportedKey {
        /// The obstacle.
        reason: String,
    },
    /// Clients would reject the certificate even if they trusted its CA.
    #[error("the certificate {reason}")]
    Rejected {
        /// The obstacle.
        reason: String,
    },
}

/// The names and the validity of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// Its DNS names, in lower case.
    pub names: Vec<String>,
    /// Its IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The end of its validity.
    pub expires: SystemTime,
    starts: SystemTime,
    /// The common name of its subject, in lower case.
    common_name: Option<String>,
    /// The reason why clients would reject it from a server.
    obstacle: Option<String>,
}

impl CertificateInfo {
    fn parse(der: &[u8]) -> Result<Self, x509_cert::der::Error> {
        let certificate = Certificate::from_der(der)?.tbs_certificate;

        let mut names = Vec::new();
        let mut addresses = Vec::new();
        let alternatives = certificate.get::<SubjectAltName>()?;
        for name in alternatives.into_iter().flat_map(|(_, names)| names.0) {
            if let GeneralName::DnsName(name) = name {
                names.push(name.as_str().to_ascii_lowercase());
            } else if let GeneralName::IpAddress(address) = name {
                let bytes = address.as_bytes();
                addresses.extend(<[u8; 4]>::try_from(bytes).ok().map(IpAddr::from));
                addresses.extend(<[u8; 16]>::try_from(bytes).ok().map(IpAddr::from));
            }
        }

        let text_tags = [Tag::Utf8String, Tag::PrintableString, Tag::Ia5String];
        let mut subject = certificate.subject.0.iter().flat_map(|part| part.0.iter());
        let common = subject.find(|attribute| {
            attribute.oid == COMMON_NAME && text_tags.contains(&attribute.value.tag())
        });
        let common = common.and_then(|attribute| str::from_utf8(attribute.value.value()).ok());

        let validity = certificate.validity;
        Ok(Self {
            names,
            addresses,
            expires: SystemTime::UNIX_EPOCH + validity.not_after.to_unix_duration(),
            starts: SystemTime::UNIX_EPOCH + validity.not_before.to_unix_duration(),
            common_name: common.map(str::to_ascii_lowercase),
            obstacle: None,
        })
    }

    /// Returns the reason why clients would reject `der` while it is valid, if there is one.
    fn find_obstacle(&self, der: &CertificateDer<'static>) -> Option<String> {
        if self.names.is_empty() && self.addresses.is_empty() {
            let reason = "has no subjectAltName with a host, and clients ignore its common name";
            return Some(reason.into());
        }

        let start = self
            .starts
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let error = trust::check_own(der, UnixTime::since_unix_epoch(start)).err()?;
        Some(format!("would be rejected by clients ({error})"))
    }

    /// Returns the time from which the certificate is due for renewal.
    pub fn renewal_time(&self) -> SystemTime {
        super::expiry::renewal_time(Some(self.starts), self.expires)
    }

    /// Checks that clients that trust its CA would accept the certificate now.
    ///
    /// # Errors
    ///
    /// Fails like [`CertificateInfo::check_time`], or with [`TlsError::Rejected`].
    pub fn check(&self) -> Result<(), TlsError> {
        self.check_time()?;
        match &self.obstacle {
            Some(obstacle) => Err(TlsError::Rejected {
                reason: obstacle.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Checks the certificate's validity against the clock.
    ///
    /// # Errors
    ///
    /// Fails if the certificate has expired or is not valid yet.
    pub fn check_time(&self) -> Result<(), TlsError> {
        let now = SystemTime::now();
        if self.expires < now {
            return Err(TlsError::Expired { at: self.expires });
        }
        if self.starts > now {
            return Err(TlsError::Early { at: self.starts });
        }
        Ok(())
    }

    /// Returns whether one of the DNS names matches `host`. A wildcard stands for one label.
    pub(super) fn covers(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        self.names.iter().any(|name| match name.strip_prefix("*.") {
            Some(rest) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(rest)),
            None => name.eq_ignore_ascii_case(host),
        })
    }
}

/// A certificate chain that a client presented in a successful handshake.
#[derive(Debug)]
pub(in crate::server) struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    identities: Vec<Identity>,
    /// Its details, if it was already due for renewal when it was presented.
    pub(super) overdue: Option<CertificateInfo>,
    expires: SystemTime,
}

impl ClientCertificate {
    /// Returns `None` if the chain is empty or its first certificate cannot be parsed.
    pub(in crate::server) fn new(chain: &[CertificateDer<'static>]) -> Option<Self> {
        let info = CertificateInfo::parse(chain.first()?).ok()?;
        let overdue = (info.renewal_time() <= SystemTime::now()).then(|| info.clone());
        let names = info.names.into_iter().chain(info.common_name);

        Some(Self {
            chain: chain.to_vec(),
            identities: names.map(Identity::Certificate).collect(),
            overdue,
            expires: info.expires,
        })
    }

    /// Returns its DNS names, followed by its common name.
    pub(super) fn identities(&self) -> &[Identity] {
        &self.identities
    }

    pub(super) fn expires(&self) -> SystemTime {
        self.expires
    }
}

/// A checked certificate with its key, and the CA that issues client certificates.
pub struct Tls {
    acceptor: TlsAcceptor,
    /// The server's own certificate.
    pub(super) leaf: Vec<u8>,
    clients: Arc<dyn ClientCertVerifier>,
    info: CertificateInfo,
}

impl Tls {
    /// Builds the configuration from the contents of PEM files. `chain` starts with the server's
    /// own certificate.
    ///
    /// # Errors
    ///
    /// Fails if a file is malformed or the key does not match. The certificate may have expired.
    pub fn from_pem(chain: &[u8], key: &[u8], client_ca: Option<&[u8]>) -> Result<Self, TlsError> {
        let malformed = |reason| TlsError::Certificate { reason };
        let chain = certificates(chain).map_err(malformed)?;
        let info = CertificateInfo::parse(&chain[0]);
        let mut info = info.map_err(|why| malformed(why.to_string()))?;
        info.obstacle = info.find_obstacle(&chain[0]);
        let leaf = chain[0].to_vec();

        let identity = pem::certified_key(chain, key).map_err(|error| {
            if error == PemError::Mismatch {
                TlsError::Mismatch
            } else if error == PemError::NoKey {
                TlsError::Key
            } else {
                let reason = error.to_string();
                TlsError::UnsupportedKey { reason }
            }
        })?;

        let provider = Arc::new(consortium_tls::server_provider());
        let clients = match client_ca {
            Some(pem) => client_verifier(pem).map_err(|reason| TlsError::ClientCa { reason })?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .with_client_cert_verifier(Arc::clone(&clients))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];

        Ok(Self {
            acceptor: Arc::new(config).into(),
            leaf,
            clients,
            info,
        })
    }

    /// Returns the names and the validity of the server's certificate.
    pub fn info(&self) -> &CertificateInfo {
        &self.info
    }

    /// Returns the SHA-256 digest of the server's certificate.
    pub fn fingerprint(&self) -> consortium_crypto::Digest {
        consortium_crypto::sha256(&[&self.leaf])
    }

    /// Returns what performs the handshakes.
    pub fn acceptor(&self) -> &TlsAcceptor {
        &self.acceptor
    }

    /// Returns whether `certificate` would be accepted in a handshake now.
    pub(super) fn trusts(&self, certificate: &ClientCertificate) -> bool {
        let Some((own, issuers)) = certificate.chain.split_first() else {
            return false;
        };

        let verify = || {
            self.clients
                .verify_client_cert(own, issuers, UnixTime::now())
        };
        self.clients.offer_client_auth() && verify().is_ok()
    }
}

/// Returns the certificates in `pem`, of which there is at least one.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    pem::certificates(pem).map_err(|error| {
        if error == PemError::NoCertificate {
            "the BEGIN CERTIFICATE section is missing, damaged or incomplete".into()
        } else {
            error.to_string()
        }
    })
}

fn client_verifier(pem: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate).map_err(|why| why.to_string())?;
    }

    let provider = Arc::new(consortium_tls::provider());
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    let built = builder.allow_unauthenticated().build();
    built.map_err(|why| why.to_string())
}
