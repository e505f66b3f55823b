//! Decodes an authority's response, and checks everything that does not depend on trust.
//!
//! The types of `cms` and `x509-tsp` reject some responses that real authorities send: a time with
//! a fraction of a second, and a certificate that is included twice. We therefore split the two
//! structures concerned into their fields, and let the libraries decode those.

use cms::content_info::ContentInfo;
use cms::signed_data::EncapsulatedContentInfo;
use ring::digest::{SHA256, digest};
use x509_cert::der::asn1::{AnyRef, GeneralizedTime, ObjectIdentifier, OctetStringRef};
use x509_cert::der::oid::db::rfc5911::ID_SIGNED_DATA;
use x509_cert::der::oid::db::rfc5912::ID_SHA_256;
use x509_cert::der::{Decode, Encode, Tag, TagNumber, Tagged};
use x509_tsp::{Accuracy, MessageImprint, TspVersion};

use crate::signer::Signer;
use crate::{TokenError, elements, malformed, openssl};

/// The largest response that is accepted. One with three RSA certificates has about 6 KiB.
pub const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The content type of a time stamp, `id-ct-TSTInfo`.
pub(crate) const TST_INFO: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");

/// The status `grantedWithMods`. Only it and `granted`, which is 0, come with a token.
const GRANTED_WITH_MODS: u8 = 1;

/// The number of digits in `YYYYMMDDhhmmss`.
const TIME_DIGITS: usize = 14;

/// A time stamp for known data, from an authority that has not been verified yet.
#[derive(Clone, Debug)]
pub struct Token {
    pub(crate) response: Vec<u8>,
    pub(crate) nonce: Option<Vec<u8>>,
    pub(crate) signer: Signer,
    time_seconds: u64,
    accuracy_seconds: u64,
}

impl Token {
    /// Decodes a `TimeStampResp`, which must stamp the SHA-256 digest of `data`, and verifies its
    /// signature.
    ///
    /// # Errors
    ///
    /// Fails if the response is a rejection, is damaged, or belongs to other data.
    pub fn read(response: &[u8], data: &[u8]) -> Result<Self, TokenError> {
        let token = Self::decode(response, data)?;
        openssl::verify_signature(&token)?;
        Ok(token)
    }

    /// Returns whether [`Token::read`] would get as far as the signature. This starts no process.
    pub fn is_well_formed(response: &[u8], data: &[u8]) -> bool {
        Self::decode(response, data).is_ok()
    }

    fn decode(response: &[u8], data: &[u8]) -> Result<Self, TokenError> {
        if response.len() > RESPONSE_BYTES_MAX {
            return Err(malformed("it is too long"));
        }

        let envelope = granted(response)?;
        if envelope.content_type != ID_SIGNED_DATA {
            return Err(malformed("the token is not signed data"));
        }
        let signed = elements(envelope.content.value())?;
        let [_version, _digests, content, optional @ .., signers] = &signed[..] else {
            return Err(malformed("the signed data lacks a field"));
        };

        let content: EncapsulatedContentInfo = content.decode_as()?;
        let info = match &content.econtent {
            Some(info) if content.econtent_type == TST_INFO => info,
            Some(_) | None => return Err(malformed("the signed data is not a time stamp")),
        };
        let info = info.decode_as::<OctetStringRef<'_>>()?.as_bytes();
        let signer = Signer::read(*signers, certificates(optional)?)?;

        let fields = Vec::<AnyRef<'_>>::from_der(info)?;
        let [version, _policy, imprint, _serial, time, optional @ ..] = &fields[..] else {
            return Err(malformed("the time stamp lacks a field"));
        };
        let TspVersion::V1 = version.decode_as()?;

        let imprint: MessageImprint = imprint.decode_as()?;
        let hashed = imprint.hashed_message.as_bytes();
        if imprint.hash_algorithm.oid != ID_SHA_256 || hashed != digest(&SHA256, data).as_ref() {
            return Err(TokenError::Mismatch);
        }

        let field = |tag| optional.iter().find(|field| field.tag() == tag);
        let accuracy = field(Tag::Sequence).map(|field| field.decode_as());
        Ok(Self {
            response: response.to_vec(),
            nonce: field(Tag::Integer).map(|nonce| nonce.value().to_vec()),
            signer,
            time_seconds: whole_seconds(*time)?,
            accuracy_seconds: accuracy.transpose()?.map_or(0, rounded_up),
        })
    }

    /// Returns the authority's response unchanged, as `openssl ts -verify` reads it.
    pub fn response(&self) -> &[u8] {
        &self.response
    }

    /// Returns the time in the token, in whole seconds since the Unix epoch.
    pub fn time_seconds(&self) -> u64 {
        self.time_seconds
    }

    /// Returns the latest time at which the token can have been made. It allows for the omitted
    /// fraction of a second, and for the inaccuracy that the authority admits.
    pub fn latest_seconds(&self) -> u64 {
        (self.time_seconds + 1).saturating_add(self.accuracy_seconds)
    }

    /// Returns the subject of the signer's certificate. It may contain any characters.
    pub fn authority(&self) -> &str {
        &self.signer.certificate.subject
    }
}

/// Returns the token in a response, or the authority's reason for issuing none.
pub(crate) fn granted(response: &[u8]) -> Result<ContentInfo, TokenError> {
    let fields = Vec::<AnyRef<'_>>::from_der(response)?;
    let (status, rest) = fields.split_first().ok_or(malformed("it is empty"))?;
    let details = elements(status.value())?;
    let status = details.first().ok_or(malformed("it has no status"))?;
    let status: u8 = status.decode_as()?;

    if status > GRANTED_WITH_MODS {
        let lines = details.iter().find(|field| field.tag() == Tag::Sequence);
        let lines = elements(lines.map_or(&[][..], |lines| lines.value()))?;
        let text = lines.first().map_or(&[][..], |line| line.value());
        let text = String::from_utf8_lossy(text).into_owned();
        return Err(TokenError::Rejected { status, text });
    }

    let [token] = rest else {
        return Err(malformed("it does not have exactly one token"));
    };
    Ok(token.decode_as()?)
}

/// Returns the X.509 certificates among the optional fields of the signed data.
fn certificates(optional: &[AnyRef<'_>]) -> Result<Vec<Vec<u8>>, TokenError> {
    let tag = TagNumber::N0.context_specific(true);
    let Some(set) = optional.iter().find(|field| field.tag() == tag) else {
        return Ok(Vec::new());
    };

    // The other tags belong to attribute certificates, which some authorities add.
    let mut certificates = Vec::new();
    for certificate in elements(set.value())? {
        if certificate.tag() == Tag::Sequence {
            certificates.push(certificate.to_der()?);
        }
    }
    Ok(certificates)
}

/// Decodes a time of the form `YYYYMMDDhhmmss[.fraction]Z`, and drops the fraction.
fn whole_seconds(time: AnyRef<'_>) -> Result<u64, TokenError> {
    let whole = match time.value().split_at_checked(TIME_DIGITS) {
        Some((whole, b"Z")) => whole,
        Some((whole, [b'.', digits @ .., b'Z'])) if digits.iter().all(u8::is_ascii_digit) => whole,
        Some(_) | None => return Err(malformed("its time is not in UTC")),
    };

    let whole = [whole, b"Z"].concat();
    let time: GeneralizedTime = AnyRef::new(time.tag(), &whole)?.decode_as()?;
    Ok(time.to_unix_duration().as_secs())
}

fn rounded_up(accuracy: Accuracy) -> u64 {
    let has_fraction = accuracy.millis.is_some() || accuracy.micros.is_some();
    let seconds = accuracy.seconds.unwrap_or(0);
    seconds.saturating_add(has_fraction.into())
}
