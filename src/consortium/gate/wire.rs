//! The messages between the members' finality gates, which travel in [`Message::Engine`], and the
//! records that a gate saves for a restart.
//!
//! The encodings are in `src/consortium/FORMATS.md`.

use bytes::Bytes;
use consortium_blocks::{Header, codec};
use consortium_committee::{Certificate, Height, ViewId};
use serde::{Deserialize, Serialize};

use crate::forks::BlockId;
use crate::message::{Message, VOTES_BYTES_MAX};

/// A message of the finality protocol, sent from one member's gate to another's. It is not signed,
/// so only the connection authenticates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Say {
    /// An opaque message of the consensus engine that all members run (the group engine).
    Engine(Bytes),
    /// A certificate that may not be final yet, with the headers from its block downwards.
    Offer(Certificate, Vec<Header>),
    /// The newest block that the sender has durably recorded as agreed.
    Agreed(BlockId),
    /// Asks which block is final at this height.
    Ask(Height),
    /// Responds to [`Say::Ask`] with the final block.
    Final(BlockId),
}

impl Say {
    /// Encodes the message together with the `view` that it belongs to.
    pub(crate) fn in_view(self, view: ViewId) -> Message {
        Message::Engine(codec::encode(&(view, self)).into())
    }

    /// Decodes a message and its view. Returns `None` if it is malformed.
    pub fn from_bytes(bytes: &[u8]) -> Option<(ViewId, Self)> {
        codec::decode(bytes, VOTES_BYTES_MAX).ok()
    }
}

/// A record that the finality gate must remember across a restart.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Note {
    /// We submitted this certificate to the engine.
    Submitted(Certificate),
    /// We announced this certificate's block with [`Say::Agreed`].
    Agreed(Certificate),
    /// These conflicting certificates prove a fork.
    Fork([Certificate; 2]),
}
