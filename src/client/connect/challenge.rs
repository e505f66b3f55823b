//! The fields that a current read adds to a request for a proof, and to its response.

use consortium_committee::SEATS_MAX;
use consortium_crypto::Digest;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::member_api::parse_proved;
use crate::AskError;
use crate::error::malformed;

/// Asks a member to attest that its answer includes every header that it has signed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Challenge {
    pub(crate) nonce: Digest,
    /// Whether the member should also collect the attestations of the other members.
    pub(crate) asks_relay: bool,
}

impl Challenge {
    /// Returns the parameters to append to a query string.
    pub(super) fn parameters(&self) -> String {
        let relay = if self.asks_relay { "&relay=true" } else { "" };
        format!("&current=true&nonce={}{relay}", self.nonce)
    }
}

/// An answer with the attestations that came with it, which have not been verified.
#[derive(Debug)]
pub struct Attested<T> {
    /// The answer itself.
    pub answer: T,
    pub(crate) attestations: Vec<String>,
    /// For an absent key, the ordered tree's pages in hex, which have not been verified either.
    pub(crate) record_map: Option<String>,
}

#[derive(Deserialize)]
struct AddedFields {
    #[serde(default)]
    attestations: Vec<String>,
    record_map: Option<String>,
}

impl<T> Attested<T> {
    pub(crate) fn without_attestations(answer: T) -> Self {
        Self {
            answer,
            attestations: Vec::new(),
            record_map: None,
        }
    }

    /// Replaces the answer with the result of `convert`, and keeps the attestations.
    pub fn try_map<U>(
        self,
        convert: impl FnOnce(T) -> Result<U, AskError>,
    ) -> Result<Attested<U>, AskError> {
        Ok(Attested {
            answer: convert(self.answer)?,
            attestations: self.attestations,
            record_map: self.record_map,
        })
    }
}

impl<T: DeserializeOwned> Attested<T> {
    /// Decodes the response to a challenge.
    pub(super) fn parse(status: u16, body: &[u8]) -> Result<Self, AskError> {
        let answer = parse_proved(status, body)?;
        let AddedFields {
            mut attestations,
            record_map,
        } = serde_json::from_slice(body).map_err(malformed)?;
        attestations.truncate(SEATS_MAX);

        Ok(Self {
            answer,
            attestations,
            record_map,
        })
    }
}
