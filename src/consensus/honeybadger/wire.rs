//! The engine's wire format: a fixed-size header followed by a body, in at most
//! [`MESSAGE_BYTES_MAX`] bytes.

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::CONTRIBUTION_BYTES_MAX;
use super::backing::Backing;
use super::keys::KeyMessage;
use super::outcome::Names;

/// Small messages and journal entries are batched until they reach this size.
pub(super) const BUNDLE_BYTES: usize = 64 << 10;
/// The maximum message size: an almost full bundle of hbbft messages, one more message of the
/// largest size, and their framing.
pub(super) const MESSAGE_BYTES_MAX: usize = CONTRIBUTION_BYTES_MAX + 2 * BUNDLE_BYTES;
/// The assumed overhead of one hbbft message or journal entry, in a bundle or in memory.
pub(super) const FRAME_BYTES: usize = 64;
const HEAD_BYTES: usize = 17;

/// Identifies one run of the agreement protocol. Agreements run in ascending order of this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Slot {
    /// The height of the last agreed block, plus one.
    pub(super) place: u64,
    /// Whether this is the second attempt at this height. A second attempt runs if the
    /// contributions agreed in the first could not be decrypted.
    pub(super) is_retry: bool,
}

impl Slot {
    /// The initial agreement, which selects the dealers whose contributions form the threshold
    /// keys.
    pub(super) const KEYS: Self = Self::at(0);

    pub(super) const fn at(place: u64) -> Self {
        let is_retry = false;
        Self { place, is_retry }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    /// A prefix of the id that identifies the chain and view (epoch). The receiver uses it to
    /// discard messages that were sent in another view.
    pub(super) chain: [u8; 8],
    pub(super) slot: Slot,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Body {
    /// A certified block, with the sender's signed statement that this block is on its own chain.
    Backs(Backing),
    /// A bundle of hbbft messages.
    Says(Vec<Bytes>),
    /// The sender has durably stored the outcome with these contributions.
    Done(Names),
    /// The sender has moved past this agreement and no longer has its outcome.
    Past,
    /// The sender is still working on this agreement and requests data.
    Ask(Want),
    /// One contribution of the outcome.
    Part(Bytes),
    /// A key generation message.
    Keys(KeyMessage),
}

/// The data that a lagging participant requests. A receiver that has finished the agreement also
/// responds with `Done` or `Past`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Want {
    /// Requests the blocks that the receiver has signed. The requester needs them because it has
    /// nothing to propose yet.
    Backings,
    /// Requests all hbbft messages that the receiver has produced for the requester in this
    /// agreement. The number is how many of them the requester already has. If it has them all,
    /// nothing is resent.
    Messages(usize),
    Parts,
}

pub(super) fn encode(chain: &Digest, slot: Slot, body: &Body) -> Bytes {
    let chain = std::array::from_fn(|at| chain.0[at]);
    let bytes = codec::encode(&(Head { chain, slot }, body));
    assert!(
        bytes.len() <= MESSAGE_BYTES_MAX,
        "an encoded message must not exceed MESSAGE_BYTES_MAX"
    );
    bytes.into()
}

/// Decodes a message's header, and returns it with the undecoded body.
pub(super) fn split(message: &[u8]) -> Option<(Head, &[u8])> {
    let (head, body) = message.split_at_checked(HEAD_BYTES)?;
    Some((decode(head)?, body))
}

pub(super) fn decode<'a, T: Serialize + Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    codec::decode(bytes, MESSAGE_BYTES_MAX).ok()
}

pub(super) fn bytes_of(value: &impl Serialize) -> Bytes {
    codec::encode(value).into()
}

/// Batches `messages` into as few bodies as the size limit allows.
pub(super) fn bundles(mut messages: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Body> {
    std::iter::from_fn(move || {
        let mut bundle = Vec::new();
        let mut bytes = 0;
        while bytes < BUNDLE_BYTES
            && let Some(message) = messages.next()
        {
            bytes += message.len() + FRAME_BYTES;
            bundle.push(message);
        }

        (!bundle.is_empty()).then_some(Body::Says(bundle))
    })
}
