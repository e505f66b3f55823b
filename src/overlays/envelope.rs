//! Signed overlay messages.
//!
//! Overlay messages are relayed by other members, so their author, the *origin*, signs each one
//! with its identity key. An envelope's signature covers the overlay name, chain id, origin, kind,
//! counter and content digest, which prevents its reuse in any other context. Decoding enforces a
//! size limit. Callers check membership and duplicates.

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::MemberId;
use consortium_crypto::{
    Digest, PublicKey, SecretKey, SignBytes, Signature, Tag, Verifier, sha256,
};
use consortium_membership::{Accusation, accusation_statement};
use serde::{Deserialize, Serialize};

use super::{OverlaySetup, UserEvent};

/// The maximum size of a broadcast's content. A larger broadcast is dropped by its sender, and
/// receivers reject it.
pub const CONTENT_BYTES_MAX: usize = 512 << 10;

/// The maximum size of an encoded overlay message.
pub const ENVELOPE_BYTES_MAX: usize = CONTENT_BYTES_MAX + 256;

/// Identifies a broadcast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct BroadcastId {
    pub(super) origin: MemberId,
    pub(super) counter: u64,
}

/// The kind of an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// A broadcast.
    Payload,
    /// An offer: the sender has the broadcasts whose ids the message lists.
    Have,
    /// A request: the sender is missing the broadcasts whose ids the message lists.
    Want,
}

/// A message signed by the member that created it, so that others can relay it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Envelope {
    /// The member that created and signed the message.
    pub(super) origin: MemberId,
    /// Determines how `content` is interpreted.
    pub(super) kind: Kind,
    /// A sequence number that increases with every broadcast by the message's author.
    pub(super) counter: u64,
    /// The broadcast's content, or an encoded list of broadcast ids, each an author and a counter.
    pub(super) content: Bytes,
    /// The author's signature, made with its identity key.
    pub(super) signature: Signature,
}

// In the signed bytes, one byte after the signer's id says what kind of statement it is. Envelopes
// use 0 to 2, and accusations use 3.

/// The byte that marks a signed statement as one made by [`Seal::sign_statement`].
const SAYS: u8 = 4;
/// The byte that marks a signed statement as an operator's request to send a user event.
const ORDERS: u8 = 5;

impl UserEvent {
    /// Signs a request that asks a member to broadcast this event. `identity` is that member's own
    /// identity key. Without this signature, anyone who can reach the member's HTTP API could send
    /// events in its name.
    pub fn order(&self, chain: &Digest, identity: &SecretKey) -> Signature {
        identity.sign(&self.ordering(chain, &identity.public()))
    }

    /// Returns whether the signature `order` is a request by the identity `key` to send this event.
    pub fn is_ordered(&self, chain: &Digest, key: &PublicKey, order: &Signature) -> bool {
        Verifier::ed25519().is_valid(key, &self.ordering(chain, key), order)
    }

    fn ordering(&self, chain: &Digest, key: &PublicKey) -> SignBytes {
        SignBytes::new(Tag::Overlay, chain)
            .digest(&MemberId::of(key).0)
            .u8(ORDERS)
            .u64(self.time_us())
            .bytes(self.name().as_bytes())
            .bytes(self.text().as_bytes())
    }
}

/// Signs and verifies the messages of one overlay on one chain.
#[derive(Clone, Debug)]
pub(super) struct Seal {
    /// Included in signatures, so that messages of one overlay are invalid on another.
    overlay: &'static str,
    chain: Digest,
    me: MemberId,
    identity: SecretKey,
    verifier: Verifier,
}

impl Seal {
    /// Creates the signer for the overlay named `overlay`.
    pub(super) fn new(overlay: &'static str, setup: &OverlaySetup) -> Self {
        Self {
            overlay,
            chain: setup.chain,
            me: MemberId::of(&setup.identity.public()),
            identity: setup.identity.clone(),
            verifier: setup.verifier,
        }
    }

    /// Returns this member's id.
    pub(super) fn me(&self) -> MemberId {
        self.me
    }

    fn statement(&self, origin: &MemberId, kind: Kind, counter: u64, content: &[u8]) -> SignBytes {
        let kind = match kind {
            Kind::Payload => 0,
            Kind::Have => 1,
            Kind::Want => 2,
        };
        SignBytes::new(Tag::Overlay, &self.chain)
            .digest(&origin.0)
            .u8(kind)
            .u64(counter)
            .digest(&sha256(&[content]))
            .bytes(self.overlay.as_bytes())
    }

    /// Signs `content` and wraps it in an envelope.
    pub(super) fn close(&self, kind: Kind, counter: u64, content: Bytes) -> Envelope {
        let statement = self.statement(&self.me, kind, counter, &content);
        Envelope {
            origin: self.me,
            kind,
            counter,
            content,
            signature: self.identity.sign(&statement),
        }
    }

    /// Returns whether the envelope's signature is valid for `key`.
    pub(super) fn holds(&self, envelope: &Envelope, key: &PublicKey) -> bool {
        let statement = self.statement(
            &envelope.origin,
            envelope.kind,
            envelope.counter,
            &envelope.content,
        );
        self.verifier.is_valid(key, &statement, &envelope.signature)
    }

    /// Signs a statement whose format the overlay defines. If the overlay has several kinds of
    /// statement, it must encode `bytes` so that they cannot be confused.
    pub(super) fn sign_statement(&self, bytes: &[u8]) -> Signature {
        self.identity.sign(&self.statement_bytes(&self.me, bytes))
    }

    /// Verifies a signature that member `who` made with [`Seal::sign_statement`].
    pub(super) fn is_signed_by(
        &self,
        who: &MemberId,
        key: &PublicKey,
        bytes: &[u8],
        signature: &Signature,
    ) -> bool {
        let statement = self.statement_bytes(who, bytes);
        self.verifier.is_valid(key, &statement, signature)
    }

    fn statement_bytes(&self, who: &MemberId, bytes: &[u8]) -> SignBytes {
        SignBytes::new(Tag::Overlay, &self.chain)
            .digest(&who.0)
            .u8(SAYS)
            .bytes(self.overlay.as_bytes())
            .bytes(bytes)
    }

    /// Signs an accusation that a member did not respond at the given incarnation number.
    pub(super) fn accuse(&self, accused: MemberId, incarnation: u64) -> Accusation {
        let statement = accusation_statement(&self.chain, &self.me, &accused, incarnation);
        Accusation {
            accuser: self.me,
            accused,
            incarnation,
            signature: self.identity.sign(&statement),
        }
    }

    /// Verifies an accusation. `key` is the accuser's identity key according to the membership
    /// list.
    pub(super) fn has_accused(&self, accusation: &Accusation, key: &PublicKey) -> bool {
        let statement = accusation_statement(
            &self.chain,
            &accusation.accuser,
            &accusation.accused,
            accusation.incarnation,
        );
        self.verifier
            .is_valid(key, &statement, &accusation.signature)
    }
}

impl Envelope {
    pub(super) fn id(&self) -> BroadcastId {
        BroadcastId {
            origin: self.origin,
            counter: self.counter,
        }
    }

    /// Encodes the envelope for sending.
    pub(super) fn to_bytes(&self) -> Bytes {
        Bytes::from(codec::encode(self))
    }

    /// Decodes an envelope without verifying its signature. Returns `None` if it is malformed.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes, ENVELOPE_BYTES_MAX).ok()
    }
}

/// Decodes the broadcast ids in an offer or request. Returns `None` unless there are between 1 and
/// `most` ids.
pub(super) fn names_of(content: &[u8], most: usize) -> Option<Vec<BroadcastId>> {
    let names: Vec<BroadcastId> = codec::decode(content, 8 + 40 * most).ok()?;
    (!names.is_empty()).then_some(names)
}
