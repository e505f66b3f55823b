//! Decodes certificates and private keys with the PEM reader of rustls.
//!
//! No error quotes its input, as the library's do, because any of these files may contain a key.

use std::fs::File;
use std::io;
use std::path::Path;

use consortium_util::text_file;
use rustls::InconsistentKeys;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

/// The reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PemError {
    /// There is no certificate, or it is damaged.
    #[error("the file contains no certificate in PEM format")]
    NoCertificate,
    /// The reader would skip a certificate, as happens if files are joined carelessly.
    #[error(
        "each BEGIN CERTIFICATE must be on a line of its own, without a space or mark before it"
    )]
    Misplaced,
    /// There is no private key, or it is damaged or encrypted.
    #[error("the file contains no unencrypted private key in PEM format")]
    NoKey,
    /// The TLS library cannot sign with the key.
    #[error(
        "the private key must be Ed25519, RSA with 2048 to 4096 bits, or P-256 or P-384 with its \
         public part, which `openssl ec` adds"
    )]
    Unsupported,
    /// The key belongs to another certificate.
    #[error("the private key does not match the certificate")]
    Mismatch,
}

/// Reads a file for [`certificates`] or [`certified_key`].
///
/// # Errors
///
/// Fails if the file cannot be read or is too large.
pub fn read_file(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    text_file::read_undecoded(File::open(path)?, text_file::BYTES_MAX)
}

/// Returns all certificates in a file, of which there is at least one.
///
/// # Errors
///
/// Fails if the file has no certificate, or a damaged section.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = decode(file);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let found = found.map_err(|_| PemError::NoCertificate)?;

    if found.len() < text.matches("-----BEGIN CERTIFICATE-----").count() {
        return Err(PemError::Misplaced);
    }
    if found.is_empty() {
        return Err(PemError::NoCertificate);
    }
    Ok(found)
}

/// Combines `chain` with the private key of its first certificate.
///
/// # Errors
///
/// Fails if the file has no supported key, or the key belongs to another certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key_file: &[u8],
) -> Result<CertifiedKey, PemError> {
    let secret = PrivateKeyDer::from_pem_slice(decode(key_file).as_bytes());
    let secret = secret.map_err(|_| PemError::NoKey)?;
    let key = consortium_tls::provider()
        .key_provider
        .load_private_key(secret);
    let pair = CertifiedKey::new(chain, key.map_err(|_| PemError::Unsupported)?);

    // Other errors concern the certificate, which is for the peer to judge. For example, rustls
    // cannot parse one of version 1, but PostgreSQL accepts it.
    if pair.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
        return Err(PemError::Mismatch);
    }
    Ok(pair)
}

/// Invalid bytes are replaced, because the comments between the sections may be in any encoding.
fn decode(file: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(encoding_rs::UTF_8.decode(file).0.into_owned())
}
