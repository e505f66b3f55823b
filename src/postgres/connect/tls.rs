//! Configures TLS for database connections: the trusted roots and the client certificate.
//!
//! The behaviour follows "SSL Support" in the libpq manual. In particular, `sslmode=require`
//! verifies the server's certificate only if a root certificate file exists.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5912 as signed;

use super::super::halt::Halt;
use super::address::{Address, Tls};

/// Builds the TLS configuration for `address`.
pub(super) fn config(address: &Address) -> Result<ClientConfig, Halt> {
    let provider = ring::default_provider();
    let vouching = vouching(address)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(vouching.iter().flatten().cloned());
    let trust = Trust {
        vouching,
        roots,
        checks_name: address.tls == Tls::VerifyFull,
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("the ring provider must support the default TLS versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let Some(chain) = address.file("sslcert", ".postgresql/postgresql.crt") else {
        return Ok(builder.with_no_client_auth());
    };
    let path = address.file("sslkey", ".postgresql/postgresql.key");
    let path = path.ok_or_else(|| {
        unusable(
            &chain,
            "the certificate's private key is missing; set sslkey",
        )
    })?;
    let key = PrivateKeyDer::from_pem_file(&path).map_err(|why| unusable(&path, why))?;
    let config = builder.with_client_auth_cert(certificates(&chain)?, key);
    config.map_err(|why| unusable(&path, why))
}

/// Returns the trusted root certificates, or `None` if any server is accepted.
fn vouching(address: &Address) -> Result<Option<Vec<CertificateDer<'static>>>, Halt> {
    match address.file("sslrootcert", ".postgresql/root.crt") {
        Some(path) if path == Path::new("system") => {
            Ok(Some(rustls_native_certs::load_native_certs().certs))
        }
        Some(path) => certificates(&path).map(Some),
        None if address.tls < Tls::VerifyCa => Ok(None),
        None => Err(Halt::stop(
            "no root certificate is configured to verify the database's certificate",
            "add sslrootcert=FILE or sslrootcert=system to the connection string",
        )),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Halt> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<_, _>>);
    let found: Vec<_> = found.map_err(|why| unusable(path, why))?;
    if found.is_empty() {
        Err(unusable(path, "the file contains no certificate"))
    } else {
        Ok(found)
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
    let read = x509_cert::Certificate::from_der(certificate).ok()?;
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
        let parsed = ParsedCertificate::try_from(own)?;
        // A self-signed certificate is trusted if it is itself in the root certificate file.
        if !vouching.iter().any(|known| known == own) {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                chain,
                now,
                algorithms,
            )?;
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, own, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, own, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
