//! A vote whose signature has not been verified yet, because the replica may not need it.

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_committee::{Ballot, Kind, MemberId, Vote};
use consortium_fsm as fsm;
use consortium_replica::{Consortium, Message};

/// An upper bound on the size of a frame that contains one vote.
const VOTE_BYTES_MAX: usize = 192;

/// A WRITE, ACCEPT or PERSIST vote as a peer sent it. It can reach the replica only as a frame that
/// passes the usual checks.
pub(crate) struct UnverifiedVote {
    from: MemberId,
    claim: Vote,
    frame: Bytes,
}

impl UnverifiedVote {
    /// Returns `None` if `frame` is not a vote.
    pub(crate) fn parse(from: MemberId, frame: &Bytes) -> Option<Self> {
        let message = codec::decode(frame, VOTE_BYTES_MAX).ok()?;
        let (Message::Order(fsm::Message::Vote(claim)) | Message::Persist(claim)) = message else {
            return None;
        };

        let is_persist = matches!(message, Message::Persist(_));
        if is_persist != (claim.ballot.kind == Kind::Persist) {
            return None;
        }

        let frame = frame.clone();
        Some(Self { from, claim, frame })
    }

    /// Returns the member on whose connection the vote arrived.
    pub(crate) fn from(&self) -> MemberId {
        self.from
    }

    /// Returns what the vote claims to be for.
    pub(crate) fn ballot(&self) -> &Ballot {
        &self.claim.ballot
    }

    /// See [`Consortium::is_surplus`].
    pub(crate) fn is_surplus(&self, replica: &Consortium) -> bool {
        replica.is_surplus(&self.from, &self.claim)
    }

    /// Returns the sender and the frame, for verification.
    pub(crate) fn into_frame(self) -> (MemberId, Bytes) {
        (self.from, self.frame)
    }
}
