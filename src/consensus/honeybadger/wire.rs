//! What participants say to each other: a head of fixed length, then a body.
//!
//! In: bytes of anybody. Out: values, and back. Holds: no message is above [`MESSAGE_BYTES_MAX`].
//! Elsewhere: the messages of hbbft inside (`topic`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::CONTRIBUTION_BYTES_MAX;
use super::backing::Backing;
use super::keys::KeyMessage;
use super::outcome::Names;
use crate::blocks::codec;
use crate::crypto::Digest;

/// Pieces are gathered into a message or a record until they have so many bytes.
pub(super) const BUNDLE_BYTES: usize = 64 << 10;
/// A bundle that is not yet full, the longest piece, and room for their frames.
pub(super) const MESSAGE_BYTES_MAX: usize = CONTRIBUTION_BYTES_MAX + 2 * BUNDLE_BYTES;
/// What a piece is taken to cost beside its own bytes, in a bundle or in memory.
pub(super) const FRAME_BYTES: usize = 64;
const HEAD_BYTES: usize = 17;

/// One agreement. They follow each other in the order of this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Slot {
    /// One above the emission before it.
    pub(super) place: u64,
    /// The first attempt at this place agreed on something that cannot be decrypted.
    pub(super) is_retry: bool,
}

impl Slot {
    /// Agrees on the dealers of the keys.
    pub(super) const KEYS: Self = Self::at(0);

    pub(super) const fn at(place: u64) -> Self {
        let is_retry = false;
        Self { place, is_retry }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    /// The start of the chain's name: keeps out what a correct member said in another view.
    pub(super) chain: [u8; 8],
    pub(super) slot: Slot,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Body {
    /// What the host of a gate submitted.
    Backs(Backing),
    /// Messages of hbbft.
    Says(Vec<Bytes>),
    /// The sender durably holds the outcome of these contributions.
    Done(Names),
    /// The sender is beyond the slot, and does not hold its outcome.
    Past,
    /// The sender still has the slot open.
    Ask(Want),
    /// One contribution of the outcome.
    Part(Bytes),
    /// A step in making keys.
    Keys(KeyMessage),
}

/// What is asked for, beside `Done` or `Past`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Want {
    /// The asker has nothing to propose yet.
    Backings,
    /// All that was said to the asker, unless it was just so many messages.
    Messages(usize),
    Parts,
}

pub(super) fn encode(chain: &Digest, slot: Slot, body: &Body) -> Bytes {
    let chain = std::array::from_fn(|at| chain.0[at]);
    let bytes = codec::encode(&(Head { chain, slot }, body));
    assert!(bytes.len() <= MESSAGE_BYTES_MAX, "pieces are bounded");
    bytes.into()
}

/// The head of a message and the bytes of its body.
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

/// `messages` in few bodies.
pub(super) fn bundles(mut messages: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Body> {
    std::iter::from_fn(move || {
        let (mut bundle, mut bytes) = (Vec::new(), 0);
        while bytes < BUNDLE_BYTES
            && let Some(message) = messages.next()
        {
            bytes += message.len() + FRAME_BYTES;
            bundle.push(message);
        }
        (!bundle.is_empty()).then_some(Body::Says(bundle))
    })
}
