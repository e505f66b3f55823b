//! A frame between members, with the properties that determine its cost.
//!
//! It is encoded, decoded and checked as in `node`, but only once for all receivers.

use consortium_committee::MemberId;
use consortium_crypto::{Check, Digest};
use consortium_fsm as fsm;
use consortium_replica::{FrameChecker, Heard, Message};

use super::costs::Purpose;

/// A frame in transit.
pub(super) struct Frame {
    pub(super) from: MemberId,
    pub(super) heard: Heard,
    pub(super) bytes: usize,
    pub(super) purpose: Purpose,
    /// Identifies the signatures in the frame, except those that the gossip overlay verifies
    /// itself.
    pub(super) signatures: Vec<Digest>,
}

impl Frame {
    pub(super) fn new(checker: &FrameChecker, from: MemberId, message: &Message) -> Self {
        let bytes = message.to_bytes();
        let opened = checker.open(&from, &bytes);
        let opened = opened.expect("a frame from a correct member must be valid");
        let signatures = opened.checks().iter().map(Check::name).collect();
        let heard = checker.judge(vec![opened]).remove(0);

        Self {
            from,
            heard: heard.expect("a correct member's signatures must be valid"),
            bytes: bytes.len(),
            purpose: purpose(message),
            signatures,
        }
    }
}

fn purpose(message: &Message) -> Purpose {
    match message {
        Message::Order(fsm::Message::Propose(..)) => Purpose::Proposal,
        Message::Order(fsm::Message::Vote(_)) | Message::Persist(_) => Purpose::Vote,
        Message::Batch(_) => Purpose::Batch,
        Message::Held(_) => Purpose::Acknowledgement,
        Message::Overlay(_) => Purpose::Overlay,
        Message::Order(_) | Message::Fetch(_) | Message::Request(_) => Purpose::Other,
        Message::Extent(_) | Message::Certificate(_) | Message::Engine(_) => Purpose::Other,
        Message::Key(_) | Message::Beacon(..) | Message::Vacant(_) => Purpose::Other,
        Message::Snapshot(_) | Message::Bootstrap(_) | Message::TimeLimit(_) => Purpose::Other,
        Message::Pruned(_) | Message::Shorter(_) | Message::Committee(..) => Purpose::Other,
    }
}
