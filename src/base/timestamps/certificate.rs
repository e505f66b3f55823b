//! Reads the name and the expiry of a certificate.
//!
//! Only those fields are decoded, because `x509-cert` rejects some certificates that OpenSSL
//! accepts, such as one with a very long serial number.

use rustls::pki_types::CertificateDer;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Tagged};
use x509_cert::name::Name;
use x509_cert::time::Validity;

use crate::{TokenError, elements, malformed};

/// A certificate whose signature has not been verified.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) subject: String,
    pub(crate) expiry_seconds: u64,
}

impl Certificate {
    pub(crate) fn read(der: CertificateDer<'static>) -> Result<Self, TokenError> {
        let incomplete = || malformed("a certificate lacks a field");
        let parts = Vec::<AnyRef<'_>>::from_der(&der)?;
        let mut fields = elements(parts.first().ok_or_else(incomplete)?.value())?;

        // This drops the optional fields, of which the version precedes those that we need.
        fields.retain(|field| !field.tag().is_context_specific());
        let [_serial, _algorithm, _issuer, validity, subject, ..] = fields[..] else {
            return Err(incomplete());
        };

        let validity: Validity = validity.decode_as()?;
        Ok(Self {
            subject: subject.decode_as::<Name>()?.to_string(),
            expiry_seconds: validity.not_after.to_unix_duration().as_secs(),
            der,
        })
    }
}
