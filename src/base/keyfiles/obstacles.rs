//! Explains why our TLS library rejects a certificate that OpenSSL may accept.
//!
//! Nothing here decides whether a peer is trusted. The checks predict or explain the verdict of
//! rustls, so that an operator knows what to request from the certificate authority.

use std::time::SystemTime;

use rustls::pki_types::alg_id::{RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use x509_cert::der::asn1::{ObjectIdentifier, UintRef};
use x509_cert::der::oid::db::{rfc5912 as oid, rfc8410::ID_ED_25519};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::name::GeneralName::{DnsName, IpAddress};
use x509_cert::ext::pkix::{KeyUsage, SubjectAltName};
use x509_cert::{Certificate, Version};

use crate::trust::Anchors;

/// The sizes of the RSA keys with which ring can sign. It verifies larger ones too.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=512;
/// The size of the longest ECDSA signature on the curve P-384.
const P384_SIGNATURE_BYTES_MAX: usize = 104;

/// A property that makes a certificate unusable. Its text follows the words "the certificate".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Obstacle {
    #[error("has a P-521 key, which is not supported; use P-256, P-384, RSA or Ed25519")]
    P521,
    #[error("has an unsupported key; use P-256, P-384, Ed25519, or RSA with 2048 to 4096 bits")]
    Key,
    #[error(
        "or an intermediate one has an unsupported signature, such as ECDSA with SHA-512, or \
         SHA-1; have it signed with SHA-256 or SHA-384"
    )]
    Signature,
    #[error("is signed with RSA-PSS, which needs SHA-2 and a salt as long as the digest")]
    Padding,
    #[error("comes from a CA with an unsupported key, such as P-521 or RSA below 2048 bits")]
    IssuerKey,
    #[error(
        "or an intermediate one is of X.509 version 1; have it issued with extensions such as \
         subjectAltName, which make it version 3"
    )]
    Version,
    #[error("has no subjectAltName with a host, and clients ignore its common name")]
    NoNames,
    #[error("is not meant for a server; it needs the usages serverAuth and digitalSignature")]
    Usage,
    #[error("is marked CA:TRUE, which only a self-signed certificate of a server may be")]
    Authority,
    #[error("depends on a CA certificate that has expired or is not valid yet")]
    IssuerExpired,
    #[error("is invalid ({0})")]
    Other(String),
}

/// Returns the obstacle that made the verification of a peer's certificate fail, if there is one.
pub fn of_error(error: &Error) -> Option<Obstacle> {
    let Error::InvalidCertificate(error) = error else {
        return None;
    };

    if let CertificateError::UnsupportedSignatureAlgorithmContext { .. } = error {
        Some(Obstacle::Signature)
    } else if let CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } = error
    {
        Some(Obstacle::IssuerKey)
    } else if let CertificateError::InvalidPurposeContext { .. } = error {
        Some(Obstacle::Usage)
    } else if cause(error) == Some(&webpki::Error::UnsupportedCertVersion) {
        Some(Obstacle::Version)
    } else {
        None
    }
}

/// Describes an error in a handshake with a server.
pub fn describe(error: &Error) -> String {
    if let Error::General(reason) = error {
        return reason.clone();
    }

    match of_error(error) {
        Some(obstacle) => format!("the server's certificate {obstacle}"),
        None if *error == Error::AlertReceived(rustls::AlertDescription::HandshakeFailure) => {
            format!("{error} (the server may have a P-521 key, which is not supported)")
        }
        None => error.to_string(),
    }
}

pub(crate) fn cause(error: &CertificateError) -> Option<&webpki::Error> {
    let CertificateError::Other(other) = error else {
        return None;
    };
    other.0.downcast_ref()
}

/// Checks that clients would accept `chain` from a server if they trusted its CA. The dates of the
/// server's own certificate are left to the caller.
///
/// # Errors
///
/// Returns the first obstacle.
pub fn check_server(chain: &[CertificateDer<'static>]) -> Result<(), Obstacle> {
    check_algorithms(chain)?;

    let path = issuing_path(chain);
    let unparsable = || Obstacle::Other("it cannot be parsed".into());
    let (der, own) = path.first().ok_or_else(unparsable)?;
    let (top, _) = path.last().ok_or_else(unparsable)?;

    let fields = &own.tbs_certificate;
    let names = fields.get::<SubjectAltName>().ok().flatten();
    let mut names = names.iter().flat_map(|(_, extension)| &extension.0);
    if !names.any(|name| matches!(name, DnsName(_) | IpAddress(_))) {
        return Err(Obstacle::NoNames);
    }

    if let Ok(Some((_, usage))) = fields.get::<KeyUsage>()
        && !(usage.digital_signature() || usage.key_encipherment() || usage.key_agreement())
    {
        return Err(Obstacle::Usage);
    }

    // rustls would report the dates of the server's own certificate, which are left to the caller.
    if !is_valid_now(own) {
        return Ok(());
    }
    if !path
        .iter()
        .all(|(_, certificate)| is_valid_now(certificate))
    {
        return Err(Obstacle::IssuerExpired);
    }

    let has_issuer = path.len() > 1 || is_self_signed(own);
    let anchors = Anchors::of(has_issuer.then(|| (*top).clone()));
    let Err(error) = anchors.verify(der, &chain[1..], UnixTime::now()) else {
        return Ok(());
    };
    if error == CertificateError::UnknownIssuer.into() && !has_issuer {
        return Ok(());
    }

    if let Error::InvalidCertificate(error) = &error
        && cause(error) == Some(&webpki::Error::CaUsedAsEndEntity)
    {
        return Err(Obstacle::Authority);
    }
    Err(of_error(&error).unwrap_or_else(|| Obstacle::Other(error.to_string())))
}

/// Checks that rustls supports the versions and signatures in a server's or a client's `chain`.
///
/// # Errors
///
/// Returns the first obstacle.
pub fn check_algorithms(chain: &[CertificateDer<'static>]) -> Result<(), Obstacle> {
    for (index, (_, certificate)) in issuing_path(chain).iter().enumerate() {
        let is_root = is_self_signed(certificate);
        if certificate.tbs_certificate.version != Version::V3 && (index == 0 || !is_root) {
            return Err(Obstacle::Version);
        }
        if !is_root {
            check_signature(certificate)?;
        }
    }
    Ok(())
}

/// The issuer's certificate may be absent, but the length of its signature reveals its key's size.
fn check_signature(certificate: &Certificate) -> Result<(), Obstacle> {
    let length = certificate.signature.raw_bytes().len();
    let algorithm = certificate.signature_algorithm.to_der().unwrap_or_default();
    let paddings = [RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512];

    let is_key_supported = match certificate.signature_algorithm.oid {
        oid::ID_RSASSA_PSS
            if !paddings
                .iter()
                .any(|padding| algorithm.ends_with(padding.as_ref())) =>
        {
            return Err(Obstacle::Padding);
        }
        oid::ECDSA_WITH_SHA_256 | oid::ECDSA_WITH_SHA_384 => length <= P384_SIGNATURE_BYTES_MAX,
        oid::SHA_256_WITH_RSA_ENCRYPTION
        | oid::SHA_384_WITH_RSA_ENCRYPTION
        | oid::SHA_512_WITH_RSA_ENCRYPTION
        | oid::ID_RSASSA_PSS => length >= *RSA_BYTES.start(),
        ID_ED_25519 => true,
        _ => return Err(Obstacle::Signature),
    };

    if !is_key_supported {
        return Err(Obstacle::IssuerKey);
    }
    Ok(())
}

/// Checks that ring can sign with the kind of key that `certificate` has.
pub(crate) fn check_key(certificate: &Certificate) -> Result<(), Obstacle> {
    let key = &certificate.tbs_certificate.subject_public_key_info;
    let parameters = key.algorithm.parameters.as_ref();
    let curve = parameters.and_then(|parameters| parameters.decode_as::<ObjectIdentifier>().ok());

    let numbers = Vec::<UintRef<'_>>::from_der(key.subject_public_key.raw_bytes());
    let modulus_bytes = numbers
        .ok()
        .and_then(|numbers| Some(numbers.first()?.as_bytes().len()));

    match (key.algorithm.oid, curve) {
        (_, Some(oid::SECP_256_R_1 | oid::SECP_384_R_1)) | (ID_ED_25519, _) => Ok(()),
        (_, Some(oid::SECP_521_R_1)) => Err(Obstacle::P521),
        (oid::RSA_ENCRYPTION, _) if RSA_BYTES.contains(&modulus_bytes.unwrap_or(0)) => Ok(()),
        _ => Err(Obstacle::Key),
    }
}

/// Returns the first certificate of `chain` followed by its issuers, without any unrelated ones.
fn issuing_path<'a>(
    chain: &'a [CertificateDer<'static>],
) -> Vec<(&'a CertificateDer<'static>, Certificate)> {
    let parse = |der: &'a CertificateDer<'static>| Some((der, Certificate::from_der(der).ok()?));
    let path = std::iter::successors(chain.first().and_then(parse), |(_, last)| {
        if is_self_signed(last) {
            return None;
        }

        // A chain may contain both an expired and a renewed certificate of the same issuer.
        let issuer = &last.tbs_certificate.issuer;
        chain
            .iter()
            .filter_map(parse)
            .filter(|(_, candidate)| candidate.tbs_certificate.subject == *issuer)
            .max_by_key(|(_, candidate)| is_valid_now(candidate))
    });

    // Certificates that name each other as issuers would otherwise make the path endless.
    path.take(chain.len()).collect()
}

fn is_self_signed(certificate: &Certificate) -> bool {
    certificate.tbs_certificate.issuer == certificate.tbs_certificate.subject
}

fn is_valid_now(certificate: &Certificate) -> bool {
    let validity = certificate.tbs_certificate.validity;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let period = validity.not_before.to_unix_duration()..=validity.not_after.to_unix_duration();
    period.contains(&now)
}
