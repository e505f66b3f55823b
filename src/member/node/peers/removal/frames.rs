//! Filters incoming frames before any other code sees them, so that a removed member can only ask
//! for old blocks and hand over its erasable values. This file also defines the two frames that
//! announce and acknowledge a removal.
//!
//! The network's threads fill the [`Mailbox`] and the replica's thread empties it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{Height, MemberId};
use consortium_replica::gate::Say;
use consortium_replica::{Message, Wanted};
use serde::{Deserialize, Serialize};

use super::Removal;
use crate::threads::lock;
use crate::threads::messages::SYNC_REQUESTS_OF_ONE_MAX;
use crate::threads::wakeup::Wakeup;

/// The first bytes of a [`Frame`]. Other messages have their type number in this position, and no
/// type has this number.
const MARK: [u8; 4] = [0xfe; 4];
/// The maximum size of a frame that we decode from a removed member. A request for the largest
/// permitted number of batches is about 8 KiB.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// A frame about a removal: [`MARK`], followed by the encoded value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// Tells the receiver that it was removed.
    Notice(Removal),
    /// The removed member has received every block that it may read, so its connection can be
    /// closed.
    Acknowledgement,
}

impl Frame {
    pub(crate) fn to_bytes(self) -> Bytes {
        [&MARK[..], &codec::encode(&self)].concat().into()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes.strip_prefix(&MARK)?, REQUEST_BYTES_MAX).ok()
    }
}

/// The frames that have arrived since the mailbox was last emptied. Each peer has at most one
/// removal notice, one acknowledgement and [`SYNC_REQUESTS_OF_ONE_MAX`] requests in it. Further
/// requests are dropped.
#[derive(Debug, Default)]
pub(crate) struct Mail {
    /// Peers that say that this member was removed.
    pub(crate) notices: BTreeMap<MemberId, Removal>,
    pub(crate) acknowledged: BTreeSet<MemberId>,
    pub(crate) requests: BTreeMap<MemberId, Vec<Wanted>>,
    /// Former members that are handing over their erasable values.
    pub(crate) handing_over: BTreeSet<MemberId>,
}

#[derive(Debug, Default)]
struct State {
    /// Maps each former member to the height of the block that ended its membership.
    former: BTreeMap<MemberId, Height>,
    mail: Mail,
    /// Whether this member needs no link for its own erasable values if it has been removed.
    has_handed_over: bool,
}

/// Knows who the former members are, and collects their frames.
#[derive(Debug)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    reader: Arc<Wakeup>,
}

impl Mailbox {
    /// Creates an empty mailbox that wakes the reading thread when a frame arrives.
    pub(crate) fn new(reader: Arc<Wakeup>) -> Self {
        Self {
            state: Mutex::default(),
            reader,
        }
    }

    /// Replaces the former members, each given with the block that ended its membership.
    pub(crate) fn set_former(&self, former: BTreeMap<MemberId, Height>) {
        lock(&self.state).former = former;
    }

    /// Returns the block that ended the membership of `member`, if it is a former member.
    pub(crate) fn removed_at(&self, member: &MemberId) -> Option<Height> {
        lock(&self.state).former.get(member).copied()
    }

    /// Records whether this member has no erasable value left that the others may need.
    pub(crate) fn set_handed_over(&self, has_handed_over: bool) {
        lock(&self.state).has_handed_over = has_handed_over;
    }

    /// Returns whether this member may acknowledge its removal, which closes its links.
    pub(crate) fn has_handed_over(&self) -> bool {
        lock(&self.state).has_handed_over
    }

    /// Records that `from` still needs its link, because it is handing over its erasable values.
    pub(crate) fn note_handover(&self, from: MemberId) {
        lock(&self.state).mail.handing_over.insert(from);
    }

    /// Consumes a frame if it comes from a former member or is about a removal. Returns `false`
    /// for all other frames, which the caller passes on.
    pub(crate) fn intercept(&self, from: MemberId, payload: &[u8]) -> bool {
        let is_former = self.removed_at(&from).is_some();
        match Frame::from_bytes(payload) {
            Some(Frame::Notice(removal)) if !is_former => {
                lock(&self.state).mail.notices.insert(from, removal);
            }
            Some(Frame::Acknowledgement) if is_former => {
                lock(&self.state).mail.acknowledged.insert(from);
            }
            Some(Frame::Notice(_) | Frame::Acknowledgement) => return true,
            None if !is_former => return false,
            None => {
                let Some(wanted) = request(payload) else {
                    return true;
                };
                let mut state = lock(&self.state);
                let waiting = state.mail.requests.entry(from).or_default();
                if waiting.len() < SYNC_REQUESTS_OF_ONE_MAX {
                    waiting.push(wanted);
                }
            }
        }

        self.reader.wake();
        true
    }

    /// Empties the mailbox.
    pub(crate) fn take(&self) -> Mail {
        std::mem::take(&mut lock(&self.state).mail)
    }
}

/// Decodes one of the requests that a member needs in order to catch up block by block.
fn request(payload: &[u8]) -> Option<Wanted> {
    let message: Message = codec::decode(payload, REQUEST_BYTES_MAX).ok()?;
    if let Message::Request(from) = message {
        return Some(Wanted::Blocks(from));
    }
    if let Message::Fetch(digests) = message {
        return Some(Wanted::Batches(digests));
    }
    if let Message::Engine(bytes) = message
        && let Some((_, Say::Ask(height))) = Say::from_bytes(&bytes)
    {
        return Some(Wanted::Final(height));
    }
    None
}
