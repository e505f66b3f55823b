//! The quorum of signatures that completed a round of `quorum-broadcast`.
//!
//! Anyone who knows the view's participants can verify this record. Its format is described in
//! `src/consensus/README.md`.

use bytes::Bytes;
use consortium_blocks::codec::{self, DecodeError};
use consortium_committee::{MemberId, Sizes};
use consortium_crypto::{Check, Digest, SignBytes, Signature, Verifier};
use serde::{Deserialize, Serialize};

use crate::Participant;
use crate::voting::ItemId;

/// The prefix that distinguishes this record from others in the journal.
const OPENING: &[u8; 16] = b"consort/finished";

/// A quorum of signed READY messages for one block. The `quorum-broadcast` engine writes this
/// record to its journal before it reports the block as final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedRound {
    /// The item's height.
    pub place: u64,
    /// The item's digest.
    pub digest: Digest,
    /// The READY signatures, sorted by member and without duplicates.
    pub signatures: Vec<(MemberId, Signature)>,
}

impl FinishedRound {
    /// Decodes a journal record without verifying its signatures.
    ///
    /// # Errors
    ///
    /// Returns a [`DecodeError`] for any other kind of record.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let Some(rest) = bytes.strip_prefix(OPENING) else {
            let reason = "not a finished round".to_owned();
            return Err(DecodeError::Malformed { reason });
        };
        codec::decode(rest, codec::ENCODED_BYTES_MAX)
    }

    /// Encodes the journal record.
    pub fn to_bytes(&self) -> Bytes {
        [&OPENING[..], &codec::encode(self)].concat().into()
    }

    /// Returns whether a quorum of distinct participants signed. Pass the `chain` and
    /// `participants` from the engine's setup.
    pub fn verify(
        &self,
        chain: &Digest,
        participants: &[Participant],
        verifier: &Verifier,
    ) -> bool {
        if self.signatures.len() < Sizes::of(participants.len().max(1)).q
            || !self.signatures.is_sorted_by(|a, b| a.0 < b.0)
        {
            return false;
        }

        let statement = ready_statement(chain, ItemId::new(self.place, self.digest));
        let check = |(member, signature): &(MemberId, Signature)| {
            let signer = participants
                .iter()
                .find(|participant| participant.id == *member)?;
            Some(Check {
                key: signer.key?,
                statement: statement.clone(),
                signature: *signature,
            })
        };
        let checks: Option<Vec<_>> = self.signatures.iter().map(check).collect();
        checks.is_some_and(|checks| verifier.all_valid(&checks))
    }
}

/// Returns the bytes that a READY signs.
pub(super) fn ready_statement(chain: &Digest, id: ItemId) -> SignBytes {
    let opened = SignBytes::of_engine(super::PLUGIN.name, chain);
    opened.u64(id.place).digest(&id.digest)
}
