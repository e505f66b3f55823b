//! Requests and verifies the time stamps of RFC 3161.
//!
//! A time-stamping authority signs the digest of some data together with the current time. The
//! result, a [`Token`], shows that the data existed by then. Anyone can act as an authority, so a
//! token proves something only once [`Roots::verify`] has accepted it. This crate uses no network.

mod certificate;
mod openssl;
mod request;
mod roots;
mod signer;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod token;

use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{self, Reader, SliceReader};

pub use self::request::Request;
pub use self::roots::{Roots, Trusted};
pub use self::token::{RESPONSE_BYTES_MAX, Token};

/// The reason why a time stamp cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The bytes are not a response of RFC 3161.
    #[error("it is not a valid RFC 3161 response: {what}")]
    Malformed {
        /// A description of the defect.
        what: String,
    },
    /// The authority has declined to issue a token.
    #[error("the authority has rejected the request with status {status}: {text:?}")]
    Rejected {
        /// The `PKIStatus` of the response.
        status: u8,
        /// The authority's explanation, which may be empty.
        text: String,
    },
    /// The token belongs to other data, or to another request.
    #[error("the token is for other data or for another request")]
    Mismatch,
    /// The token has been changed since it was signed.
    #[error("the token's signature is invalid")]
    Signature,
    /// The token does not include the certificate that it names as its signer's.
    #[error("the token lacks the certificate of its signer")]
    NoCertificate,
    /// The signer's certificate lacks the critical and exclusive key usage `timeStamping`.
    #[error("the signer's certificate is not meant for time stamps")]
    Usage,
    /// No valid chain of certificates leads from the signer to a trusted root.
    #[error("its authority is not trusted: {why}")]
    Untrusted {
        /// The reason why the chain was rejected.
        why: String,
    },
    /// OpenSSL cannot be run.
    #[error("time stamps are verified by the program `openssl`, which has failed: {why}")]
    NeedsOpenssl {
        /// The error from the operating system.
        why: String,
    },
}

impl From<der::Error> for TokenError {
    fn from(error: der::Error) -> Self {
        malformed(error)
    }
}

fn malformed(what: impl ToString) -> TokenError {
    let what = what.to_string();
    TokenError::Malformed { what }
}

/// Splits the contents of a sequence or set into its elements, in their original order.
fn elements(contents: &[u8]) -> der::Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(contents)?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.decode()?);
    }
    Ok(elements)
}
