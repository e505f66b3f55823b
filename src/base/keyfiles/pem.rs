//! Decodes certificates and private keys in the forms in which common tools save them.
//!
//! No error quotes its input, because any of these files may contain a private key.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use consortium_util::{saved_text, text_file};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivateSec1KeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_cert::Certificate;
use x509_cert::der::asn1::{AnyRef, BitString};
use x509_cert::der::{Decode, Encode, Tag, TagNumber};
use zeroize::Zeroizing;

use crate::obstacles::{self, Obstacle};

/// The reason why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PemError {
    /// There is no certificate, or it is damaged.
    #[error("the file contains no certificate in PEM format")]
    NoCertificate,
    /// There is no private key, or it is damaged or encrypted.
    #[error("the file contains no unencrypted private key in PEM format")]
    NoKey,
    /// The file has another format, which the user must convert.
    #[error("the file is {format}; convert it with `{command}`")]
    Format {
        /// The name of the format.
        format: &'static str,
        /// The command that converts it.
        command: &'static str,
    },
    /// The key belongs to another certificate.
    #[error("the private key does not match the certificate")]
    Mismatch,
    /// The TLS library does not support the key.
    #[error("the certificate {0}")]
    Unsupported(Obstacle),
}

/// Reads a file for [`certificates`] or [`certified_key`], which decode it if it is text.
///
/// # Errors
///
/// Fails if the file cannot be read or is too large.
pub fn read_file(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    text_file::read_undecoded(File::open(path)?, text_file::BYTES_MAX)
}

/// Returns the certificates in a PEM or DER file, of which there is at least one.
///
/// # Errors
///
/// Fails if the file has no certificate, or a damaged section.
pub fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    // A certificate is a sequence that starts with another sequence.
    if let [0x30, 0x82, _, _, 0x30, ..] = file {
        return Ok(vec![file.to_vec().into()]);
    }

    let found: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(plain_text(file).as_bytes()).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) | Err(_) => Err(other_format(file).unwrap_or(PemError::NoCertificate)),
    }
}

/// Combines `chain` with the private key of its first certificate, from a PEM or DER file.
///
/// # Errors
///
/// Fails if the file has no supported key, or the key belongs to another certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key_file: &[u8],
) -> Result<CertifiedKey, PemError> {
    let secret = Zeroizing::new(private_key(key_file)?);
    let provider = consortium_tls::provider();
    if let Ok(pair) = CertifiedKey::from_der(chain.clone(), secret.clone_key(), &provider) {
        return Ok(pair);
    }

    // rustls cannot compare a key with a certificate of version 1, but it can present one.
    let own = chain
        .first()
        .and_then(|der| Certificate::from_der(der).ok());
    let own = own.ok_or(PemError::NoCertificate)?;
    obstacles::check_key(&own).map_err(PemError::Unsupported)?;

    let public = own.tbs_certificate.subject_public_key_info;
    let key = any_supported_type(&secret).ok();
    let key = key.or_else(|| with_public_part(&secret, &public.subject_public_key));
    let key = key.ok_or(PemError::Mismatch)?;
    if key.public_key().map(|der| der.to_vec()) != public.to_der().ok() {
        return Err(PemError::Mismatch);
    }

    Ok(CertifiedKey::new(chain, key))
}

fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, PemError> {
    let from_text = PrivateKeyDer::from_pem_slice(plain_text(file).as_bytes()).ok();
    let key = from_text.or_else(|| Some(PrivateKeyDer::try_from(file).ok()?.clone_key()));
    let key = key.filter(|key| AnyRef::from_der(key.secret_der()).is_ok());
    key.ok_or_else(|| other_format(file).unwrap_or(PemError::NoKey))
}

/// Loads an ECDSA key that lacks its optional public part (RFC 5915), as keys from Java do. ring
/// requires that part, and checks that it belongs to the private one.
fn with_public_part(key: &PrivateKeyDer<'_>, public: &BitString) -> Option<Arc<dyn SigningKey>> {
    let mut fields = Vec::<AnyRef<'_>>::from_der(key.secret_der()).ok()?;
    if let PrivateKeyDer::Pkcs8(_) = key {
        fields = Vec::from_der(fields.get(2)?.value()).ok()?;
    }

    let tag: Tag = TagNumber::N1.context_specific(true);
    let public = public.to_der().ok()?;
    let version = *fields.first()?;
    let secret = *fields.get(1)?;
    let complete = vec![version, secret, AnyRef::new(tag, &public).ok()?];

    let complete = Zeroizing::new(complete.to_der().ok()?);
    any_supported_type(&PrivateSec1KeyDer::from(&complete[..]).into()).ok()
}

/// Returns the lines of a file without indentation and byte order marks. A chain that was joined
/// from several files may have a mark before each certificate, or lack the line break there.
fn plain_text(file: &[u8]) -> Zeroizing<String> {
    // The comments between the sections may be in any encoding.
    let text = saved_text(file).unwrap_or_else(|_| String::from_utf8_lossy(file).into_owned());
    let text = Zeroizing::new(text);
    let text = Zeroizing::new(text.replace("----------BEGIN ", "-----\n-----BEGIN "));
    let lines: Vec<_> = text.split(['\n', '\u{feff}']).map(str::trim).collect();
    Zeroizing::new(lines.join("\n"))
}

/// Recognises the other formats in which certificates and keys are delivered.
fn other_format(file: &[u8]) -> Option<PemError> {
    let has_section = |name| plain_text(file).contains(&format!("-----BEGIN {name}-----"));
    let (format, command) = match file {
        [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => (
            "a PKCS #12 key store",
            "openssl pkcs12 -nodes -in FILE -out FILE.pem",
        ),
        [0xfe, 0xed, 0xfe, 0xed, ..] => (
            "a Java key store",
            "keytool -importkeystore -srckeystore FILE -destkeystore FILE.p12",
        ),
        [0x30, 0x82, _, _, 6, ..] => (
            "a PKCS #7 bundle",
            "openssl pkcs7 -print_certs -inform DER -in FILE -out FILE.pem",
        ),
        _ if has_section("PKCS7") => (
            "a PKCS #7 bundle",
            "openssl pkcs7 -print_certs -in FILE -out FILE.pem",
        ),
        _ if has_section("TRUSTED CERTIFICATE") => (
            "a certificate with OpenSSL's trust settings",
            "openssl x509 -in FILE -out FILE.pem",
        ),
        _ => return None,
    };
    Some(PemError::Format { format, command })
}
