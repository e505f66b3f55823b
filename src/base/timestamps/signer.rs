//! Finds the certificate that a token names as its signer's (RFC 5652 and RFC 5816).
//!
//! The signature covers a set of attributes. One has the digest of the time stamp, and another has
//! the digest of the signer's certificate, so that no other certificate of the same key can be
//! substituted.

use cms::signed_data::SignerInfo;
use ring::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512, digest};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::oid::db::rfc5280::ID_KP_TIME_STAMPING;
use x509_cert::der::oid::db::rfc5911::ID_CONTENT_TYPE;
use x509_cert::der::oid::db::rfc5912::{ID_SHA_256, ID_SHA_384, ID_SHA_512};
use x509_cert::der::{Any, Decode, Tag, Tagged};
use x509_cert::ext::pkix::ExtendedKeyUsage;
use x509_cert::spki::AlgorithmIdentifierRef;

use crate::certificate::Certificate;
use crate::token::TST_INFO;
use crate::{TokenError, elements, malformed};

/// The attribute that names the signer's certificate by its SHA-1 digest.
const SIGNING_CERTIFICATE: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.12");
/// The attribute that names it by another digest, which is SHA-256 by default.
const SIGNING_CERTIFICATE_V2: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.47");

/// The authority that a token names.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Signer {
    pub(crate) certificate: Certificate,
    /// The certificates in the token from which a chain to a root may be built.
    pub(crate) included: Vec<Certificate>,
}

impl Signer {
    /// Decodes the only signer in the set `signers`, without verifying its signature.
    pub(crate) fn read(signers: AnyRef<'_>, included: Vec<Vec<u8>>) -> Result<Self, TokenError> {
        let [encoded] = elements(signers.value())?[..] else {
            return Err(malformed("the token does not have exactly one signer"));
        };
        let info: SignerInfo = encoded.decode_as()?;

        // OpenSSL would also accept SHA-1.
        hash_function(info.digest_alg.oid)?;
        if required(&info, ID_CONTENT_TYPE)?.value() != TST_INFO.as_bytes() {
            return Err(TokenError::Signature);
        }

        // Certificates are not signed with the token, so a damaged one counts as absent.
        let included = included
            .into_iter()
            .map(|der| Certificate::read(der.into()));
        let mut included = Vec::from_iter(included.flatten());
        let certificate = named_certificate(&info, &included)?.clone();
        let usage = key_usage(&certificate)?;
        if usage != Some((true, ExtendedKeyUsage(vec![ID_KP_TIME_STAMPING]))) {
            return Err(TokenError::Usage);
        }

        // OpenSSL would let an issuer that is restricted to TLS vouch for an authority.
        included.retain(|certificate| match key_usage(certificate) {
            Ok(Some((_, usage))) => usage.0.contains(&ID_KP_TIME_STAMPING),
            Ok(None) | Err(_) => true,
        });
        Ok(Self {
            certificate,
            included,
        })
    }
}

/// Returns the extended key usage of a certificate, and whether it is critical.
fn key_usage(certificate: &Certificate) -> Result<Option<(bool, ExtendedKeyUsage)>, TokenError> {
    let fields = x509_cert::Certificate::from_der(&certificate.der)?.tbs_certificate;
    Ok(fields.get()?)
}

fn hash_function(oid: ObjectIdentifier) -> Result<&'static Algorithm, TokenError> {
    match oid {
        ID_SHA_256 => Ok(&SHA256),
        ID_SHA_384 => Ok(&SHA384),
        ID_SHA_512 => Ok(&SHA512),
        _ => Err(malformed(format!(
            "it uses the digest {oid} instead of SHA-256, SHA-384 or SHA-512"
        ))),
    }
}

/// Returns the value of a signed attribute, if there is exactly one.
fn attribute(info: &SignerInfo, oid: ObjectIdentifier) -> Option<&Any> {
    let attributes = info.signed_attrs.as_ref()?.iter();
    let mut values = attributes
        .filter(|attribute| attribute.oid == oid)
        .flat_map(|attribute| attribute.values.iter());

    match (values.next(), values.next()) {
        (Some(value), None) => Some(value),
        _ => None,
    }
}

fn required(info: &SignerInfo, oid: ObjectIdentifier) -> Result<&Any, TokenError> {
    attribute(info, oid).ok_or_else(|| malformed(format!("it lacks the signed attribute {oid}")))
}

/// Returns the certificate that the signed attributes name first.
fn named_certificate<'a>(
    info: &SignerInfo,
    included: &'a [Certificate],
) -> Result<&'a Certificate, TokenError> {
    let (binding, default) = match attribute(info, SIGNING_CERTIFICATE_V2) {
        Some(binding) => (binding, &SHA256),
        None => (
            required(info, SIGNING_CERTIFICATE)?,
            &SHA1_FOR_LEGACY_USE_ONLY,
        ),
    };

    let unnamed = || malformed("it does not name its signer's certificate");
    let list = *elements(binding.value())?.first().ok_or_else(unnamed)?;
    let id = *elements(list.value())?.first().ok_or_else(unnamed)?;
    let (function, hash) = match elements(id.value())?[..] {
        [hash, ..] if hash.tag() == Tag::OctetString => (default, hash),
        [algorithm, hash, ..] => {
            let algorithm: AlgorithmIdentifierRef<'_> = algorithm.decode_as()?;
            (hash_function(algorithm.oid)?, hash)
        }
        _ => return Err(unnamed()),
    };

    let mut candidates = included.iter();
    let named =
        candidates.find(|candidate| digest(function, &candidate.der).as_ref() == hash.value());
    named.ok_or(TokenError::NoCertificate)
}
