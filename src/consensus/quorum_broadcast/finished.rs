//! The signatures that finished a round of `quorum-broadcast`, for anybody to check.
//!
//! Source: `docs/internals/engines.md`. In: a journal record. Out: a verdict.
//! Holds: only a quorum of distinct participants verifies, and only in its own view.
//! Elsewhere: how the signatures are gathered (`quorum_broadcast`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::blocks::codec::{self, DecodeError};
use crate::committee::{MemberId, Sizes};
use crate::consensus::Participant;
use crate::consensus::voting::ItemId;
use crate::crypto::{Check, Digest, SignBytes, Signature, Verifier};

/// What tells such a record from the others in a journal.
const OPENING: &[u8; 16] = b"consort/finished";

/// A quorum of READYs for one item. `quorum-broadcast` journals one before each emission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedRound {
    /// The item's place.
    pub place: u64,
    /// Its digest.
    pub digest: Digest,
    /// In ascending order of members, each once.
    pub signatures: Vec<(MemberId, Signature)>,
}

impl FinishedRound {
    /// Reads a journal record, and checks no signature.
    ///
    /// Errors: [`DecodeError`] for any other record.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let Some(rest) = bytes.strip_prefix(OPENING) else {
            let reason = "not a finished round".to_owned();
            return Err(DecodeError::Malformed { reason });
        };
        codec::decode(rest, codec::ENCODED_BYTES_MAX)
    }

    /// The journal record.
    pub fn to_bytes(&self) -> Bytes {
        [&OPENING[..], &codec::encode(self)].concat().into()
    }

    /// Whether a quorum signed; `chain` and `participants` are those of the engine's setup.
    pub fn verify(
        &self,
        chain: &Digest,
        participants: &[Participant],
        verifier: &Verifier,
    ) -> bool {
        let statement = ready_statement(chain, ItemId::new(self.place, self.digest));
        let check = |(member, signature): &(MemberId, Signature)| {
            Some(Check {
                key: participants.iter().find(|p| p.id == *member)?.key?,
                statement: statement.clone(),
                signature: *signature,
            })
        };
        let checks = || {
            self.signatures
                .iter()
                .map(check)
                .collect::<Option<Vec<_>>>()
        };
        self.signatures.len() >= Sizes::of(participants.len().max(1)).q
            && self.signatures.is_sorted_by(|a, b| a.0 < b.0)
            && checks().is_some_and(|checks| verifier.all_valid(&checks))
    }
}

/// What a READY signs.
pub(super) fn ready_statement(chain: &Digest, id: ItemId) -> SignBytes {
    let opened = SignBytes::of_engine(super::PLUGIN.name, chain);
    opened.u64(id.place).digest(&id.digest)
}
