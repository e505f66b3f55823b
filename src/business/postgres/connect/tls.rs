//! Configures TLS for database connections: the trusted roots and the client certificate.
//!
//! The behaviour follows "SSL Support" in the libpq manual. In particular, `sslmode=require`
//! verifies the server's certificate only if a root certificate file exists.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use consortium_keyfiles::{pem, trust};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_cert::Certificate;
use x509_cert::der::oid::db::rfc5912 as signed;
use x509_cert::der::{Decode, Encode};

use super::super::halt::Halt;
use super::address::{Address, Tls};

/// Builds the TLS configuration for `address`.
pub(super) fn config(address: &Address) -> Result<ClientConfig, Halt> {
    let provider = consortium_tls::provider();
    let vouching = vouching(address)?;
    let revocations = address.file("sslcrl", ".postgresql/root.crl");
    if vouching.is_some()
        && let Some(path) = revocations
    {
        return Err(Halt::stop(
            format!(
                "certificate revocation lists are not supported, but {} exists",
                path.display()
            ),
            "run this command as a user without that file. To trust only the server's current \
             certificate, give that certificate as sslrootcert",
        ));
    }
    // As in OpenSSL, a chain must end at a self-signed certificate that is valid now.
    let is_root = |der: &CertificateDer<'_>| {
        read(der).is_ok_and(|certificate| {
            let contents = &certificate.tbs_certificate;
            contents.issuer == contents.subject
                && check_validity(&certificate, UnixTime::now()).is_ok()
        })
    };

    let (anchors, intermediates): (Vec<_>, _) =
        vouching.iter().flatten().cloned().partition(is_root);
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(anchors);
    let trust = Trust {
        vouching,
        roots,
        intermediates,
        checks_name: address.tls == Tls::VerifyFull,
        algorithms: provider.signature_verification_algorithms,
    };

    let versions = [("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)].into_iter();
    let versions = versions.filter(|(name, _)| address.allows_tls_version(name));
    let versions: Vec<_> = versions.map(|(_, version)| version).collect();
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&versions)
        .map_err(|_| {
            Halt::stop(
                "neither TLS 1.2 nor TLS 1.3 is allowed",
                "check ssl_min_protocol_version and ssl_max_protocol_version",
            )
        })?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));

    let chain = match address.file("sslcert", ".postgresql/postgresql.crt") {
        Some(chain) if address.get("sslcertmode") != Some("disable") => chain,
        _ => return Ok(builder.with_no_client_auth()),
    };

    let path = address.file("sslkey", ".postgresql/postgresql.key");
    let path = path.ok_or_else(|| {
        unusable(
            &chain,
            "the certificate's private key is missing; set sslkey",
        )
    })?;
    let file = path.metadata().map_err(|why| unusable(&path, why))?;
    let forbidden = if file.uid() == 0 { 0o037 } else { 0o077 };
    if file.mode() & forbidden != 0 {
        return Err(Halt::stop(
            format!("other users have access to the key {}", path.display()),
            "give it the permissions 0600, or 0640 if root owns it",
        ));
    }

    let key = pem::read_file(&path).map_err(|why| unusable(&path, why))?;
    let identity = pem::certified_key(certificates(&chain)?, &key);
    let identity = SingleCertAndKey::from(identity.map_err(|why| unusable(&path, why))?);
    Ok(builder.with_client_cert_resolver(Arc::new(identity)))
}

/// Returns the trusted root certificates, or `None` if any server is accepted.
fn vouching(address: &Address) -> Result<Option<Vec<CertificateDer<'static>>>, Halt> {
    match address.file("sslrootcert", ".postgresql/root.crt") {
        Some(path) if path == Path::new("system") => Ok(Some(trust::system_roots())),
        Some(path) => certificates(&path).map(Some),
        None if address.tls < Tls::VerifyCa => Ok(None),
        None => Err(Halt::stop(
            "no root certificate is configured to verify the database's certificate",
            "add sslrootcert=FILE or sslrootcert=system to the connection string",
        )),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Halt> {
    let file = pem::read_file(path).map_err(|why| unusable(path, why))?;
    pem::certificates(&file).map_err(|why| unusable(path, why))
}

/// Parses a certificate of any X.509 version. `rustls` itself reads only version 3, but the recipe
/// in the PostgreSQL manual can produce version 1.
fn read(certificate: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::from_der(certificate).or(Err(CertificateError::BadEncoding))
}

fn check_validity(certificate: &Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.tbs_certificate.validity;
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        Err(CertificateError::NotValidYet)
    } else if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

fn unusable(path: &Path, why: impl Display) -> Halt {
    let next =
        "sslrootcert, sslcert and sslkey must be PEM files, and the key must not have a passphrase";
    Halt::stop(format!("{}: {why}", path.display()), next)
}

/// Returns the `tls-server-end-point` channel binding (RFC 5929). This is a hash of the
/// certificate, computed with the hash function that the certificate's signature uses.
pub(super) fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let read = Certificate::from_der(certificate).ok()?;
    match read.signature_algorithm.oid {
        signed::SHA_1_WITH_RSA_ENCRYPTION
        | signed::SHA_256_WITH_RSA_ENCRYPTION
        | signed::ECDSA_WITH_SHA_256 => Some(Sha256::digest(certificate).to_vec()),
        signed::SHA_384_WITH_RSA_ENCRYPTION | signed::ECDSA_WITH_SHA_384 => {
            Some(Sha384::digest(certificate).to_vec())
        }
        signed::SHA_512_WITH_RSA_ENCRYPTION | signed::ECDSA_WITH_SHA_512 => {
            Some(Sha512::digest(certificate).to_vec())
        }
        _ => None,
    }
}

#[derive(Debug)]
struct Trust {
    vouching: Option<Vec<CertificateDer<'static>>>,
    roots: RootCertStore,
    intermediates: Vec<CertificateDer<'static>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _stapled: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(vouching) = &self.vouching else {
            return Ok(ServerCertVerified::assertion());
        };

        // A certificate is trusted if it is itself in the root certificate file.
        if vouching.iter().any(|known| known == own) {
            check_validity(&read(own)?, now)?;
        } else if self.roots.is_empty() {
            let reason = "sslrootcert has no valid self-signed certificate. As with psql, an \
                          intermediate CA is not enough, so add its root CA to the file";
            return Err(Error::General(reason.into()));
        } else {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(own)?,
                &self.roots,
                &[chain, &self.intermediates].concat(),
                now,
                algorithms,
            )?;
        }

        if self.checks_name {
            verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(own).is_ok() {
            return crypto::verify_tls12_signature(message, own, signed, &self.algorithms);
        }

        let key = read(own)?.tbs_certificate.subject_public_key_info;
        let key = key.subject_public_key.raw_bytes();
        let schemes = self.algorithms.mapping.iter();
        let schemes = schemes.filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        let is_valid = algorithms.any(|algorithm| {
            algorithm
                .verify_signature(key, message, signed.signature())
                .is_ok()
        });

        if is_valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(own).is_ok() {
            return crypto::verify_tls13_signature(message, own, signed, &self.algorithms);
        }

        let key = read(own)?.tbs_certificate.subject_public_key_info.to_der();
        let key = key.or(Err(CertificateError::BadEncoding))?.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
