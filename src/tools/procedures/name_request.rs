//! The line with which a key requests its name as a client.
//!
//! Its form is `KEY:SIGNATURE`. An application may add another colon and a part of its own.

use consortium_crypto::{PublicKey, Signature};
use consortium_membership::register::NameRequest;

/// The reason why a text is not a name request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("the text does not begin with a public key")]
    NoKey,
    #[error("the key is not followed by its holder's signature")]
    NoSignature,
}

pub fn line(name_request: &NameRequest) -> String {
    format!(
        "{}:{}",
        name_request.key,
        hex::encode(name_request.signature.0)
    )
}

/// Returns the name request in `line`, and the application's part if it has one. It verifies
/// nothing.
pub fn parse(line: &str) -> Result<(NameRequest, Option<&str>), ParseError> {
    let mut fields = line.splitn(3, ':');
    let key = fields.next().and_then(|key| key.parse::<PublicKey>().ok());
    let key = key.ok_or(ParseError::NoKey)?;
    let signature = fields.next().and_then(|text| hex::decode(text).ok());
    let signature = signature.and_then(|bytes| bytes.try_into().ok().map(Signature));
    let signature = signature.ok_or(ParseError::NoSignature)?;

    Ok((NameRequest { key, signature }, fields.next()))
}
