//! The line with which a key consents to its name as a client.
//!
//! Its form is `KEY:SIGNATURE`. An application may add another colon and a part of its own.

use consortium_crypto::{PublicKey, Signature};
use consortium_membership::register::Consent;

/// The reason why a text is not a consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("the text does not begin with a public key")]
    NoKey,
    #[error("the key is not followed by its holder's signature")]
    NoSignature,
}

pub fn line(consent: &Consent) -> String {
    format!("{}:{}", consent.key, hex::encode(consent.signature.0))
}

/// Returns the consent in `line`, and the application's part if it has one. It verifies nothing.
pub fn parse(line: &str) -> Result<(Consent, Option<&str>), ParseError> {
    let mut fields = line.splitn(3, ':');
    let key = fields.next().and_then(|key| key.parse::<PublicKey>().ok());
    let key = key.ok_or(ParseError::NoKey)?;
    let signature = fields.next().and_then(|text| hex::decode(text).ok());
    let signature = signature.and_then(|bytes| bytes.try_into().ok().map(Signature));
    let signature = signature.ok_or(ParseError::NoSignature)?;

    Ok((Consent { key, signature }, fields.next()))
}
