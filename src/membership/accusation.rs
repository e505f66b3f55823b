//! The signed statement that a member is unresponsive, which overlays make and the register counts.

use consortium_committee::MemberId;
use consortium_crypto::{Digest, PublicKey, SignBytes, Signature, Tag, Verifier};
use serde::{Deserialize, Serialize};

/// A member's signed statement that another member did not respond. The signature does not include
/// an overlay's name, so the statement is valid whichever overlay produced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accusation {
    /// The member that signed the statement.
    pub accuser: MemberId,
    /// The member that did not respond.
    pub accused: MemberId,
    /// The highest incarnation number (as in SWIM) that the accuser had seen from the accused
    /// member. The accused refutes the accusation by signing a higher number.
    pub incarnation: u64,
    /// The signature by the accuser's identity key.
    pub signature: Signature,
}

impl Accusation {
    /// Returns whether `key` is the accuser's identity key and signed this accusation for `chain`.
    pub fn holds(&self, chain: &Digest, key: &PublicKey, verifier: Verifier) -> bool {
        let statement = accusation_statement(chain, &self.accuser, &self.accused, self.incarnation);
        MemberId::of(key) == self.accuser && verifier.is_valid(key, &statement, &self.signature)
    }
}

/// The byte that marks a signed statement as an accusation. In the signed bytes it follows the
/// signer's id. Envelopes put their kind (0 to 2) at the same position, so an accusation cannot
/// be mistaken for an envelope.
const ACCUSES: u8 = 3;

/// Returns the bytes that `accuser` signs to accuse `accused` at the incarnation number `at`.
pub fn accusation_statement(
    chain: &Digest,
    accuser: &MemberId,
    accused: &MemberId,
    at: u64,
) -> SignBytes {
    SignBytes::new(Tag::Overlay, chain)
        .digest(&accuser.0)
        .u8(ACCUSES)
        .digest(&accused.0)
        .u64(at)
}
