//! Tells a response to one of our requests for a batch from a request to order that batch again.
//!
//! Both arrive as the same message. A member that lacks a batch may ask several others, and the
//! later responses can arrive after it has applied the block. If the batch had a `Busy`
//! transaction, it would be ordered again although no client has retried, and the requests for that
//! block could cause the same again.

use consortium_committee::MemberId;
use consortium_crypto::Digest;

use super::recent_digests::RecentDigests;

/// The most batches and members that are remembered. Forgetting one costs at most a further copy.
const BATCHES_MAX: usize = 1024;
const MEMBERS_MAX: usize = 8;

/// Why a member has sent us a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    Unasked,
    Response,
    /// The block for which we have asked has been applied meanwhile.
    LateResponse,
}

#[derive(Clone, Debug, Default)]
struct Asked {
    /// The member of each request that has had no response.
    members: Vec<MemberId>,
    is_applied: bool,
}

/// Our recent requests for batches.
#[derive(Clone, Debug, Default)]
pub(super) struct Fetches(RecentDigests<Asked>);

impl Fetches {
    pub(super) fn on_request(&mut self, member: MemberId, digest: &Digest) {
        self.0.insert(*digest, Asked::default(), BATCHES_MAX);
        let Some(asked) = self.0.get_mut(digest) else {
            return;
        };

        asked.is_applied = false;
        if asked.members.len() < MEMBERS_MAX {
            asked.members.push(member);
        }
    }

    pub(super) fn on_applied(&mut self, digest: &Digest) {
        if let Some(asked) = self.0.get_mut(digest) {
            asked.is_applied = true;
        }
    }

    /// Counts a copy from `member` as its response, if one is due. If the real response was lost,
    /// this hides one retry, which its sender then retransmits.
    pub(super) fn on_arrival(&mut self, member: MemberId, digest: &Digest) -> Arrival {
        let Some(asked) = self.0.get_mut(digest) else {
            return Arrival::Unasked;
        };
        let Some(index) = asked.members.iter().position(|asked| *asked == member) else {
            return Arrival::Unasked;
        };

        asked.members.swap_remove(index);
        if asked.is_applied {
            Arrival::LateResponse
        } else {
            Arrival::Response
        }
    }
}
