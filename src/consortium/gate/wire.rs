//! What hosts of a group engine say to each other, and what each notes for its next start.
//!
//! Source: `docs/reference/formats.md`. In and out: the bytes of [`Message::Engine`].
//! Holds: a frame names its view. Elsewhere: what is believed (`tally`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::blocks::{Header, codec};
use crate::committee::{Certificate, Height, ViewId};
use crate::consortium::forks::BlockId;
use crate::consortium::message::{Message, VOTES_BYTES_MAX};

/// What one host says to another. Only the link vouches for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Say {
    /// From engine to engine.
    Engine(Bytes),
    /// A certificate that may not be final, and the headers from its block downwards.
    Offer(Certificate, Vec<Header>),
    /// The newest block that the sender durably knows to be emitted.
    Agreed(BlockId),
    /// Which block is final at this height?
    Ask(Height),
    /// This one.
    Final(BlockId),
}

impl Say {
    /// As it is said in `view`.
    pub(crate) fn in_view(self, view: ViewId) -> Message {
        Message::Engine(codec::encode(&(view, self)).into())
    }

    /// None for bytes that no correct member sends.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<(ViewId, Self)> {
        codec::decode(bytes, VOTES_BYTES_MAX).ok()
    }
}

/// What a host must not forget.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Note {
    /// It gave this to its engine.
    Submitted(Certificate),
    /// It says [`Say::Agreed`] of this.
    Agreed(Certificate),
    /// The view is dead.
    Fork([Certificate; 2]),
}
