//! Builds and validates checkpoint bodies.
//!
//! A checkpoint body contains a quorum of CHECKPOINT votes for one snapshot. Those signatures alone
//! make it valid, so a member can vote for the proposal without having the snapshot.
//! `consortium::ledger` checks later whether the snapshot is the one that the checkpoint schedule
//! requires.

use consortium_committee::{CheckpointVote, Seat, Taken, View};
use consortium_crypto::{Check, Signature, Verified};

use super::body::Checkpoint;

/// The reason why a checkpoint body is invalid. The leader that proposed it is faulty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// Fewer than a quorum of committee members signed.
    #[error("the checkpoint has {have} votes, but a quorum is {need}")]
    NoQuorum {
        /// The number of distinct signers.
        have: usize,
        /// The quorum size.
        need: usize,
    },
    /// The number of signatures differs from the number of signers.
    #[error("the checkpoint lists {signers} signers but has {votes} votes")]
    Malformed {
        /// The number of signers in the signer bitmap.
        signers: usize,
        /// The number of signatures.
        votes: usize,
    },
    /// A signer is not on the view's committee, or has no consensus key.
    #[error("the signer at committee index {seat} has no key in this view")]
    NoSeat {
        /// The signer's index in the committee.
        seat: Seat,
    },
    /// The reserved field for a threshold signature is set.
    #[error("a checkpoint's reserved field for a threshold signature must be empty")]
    Compact,
}

impl Checkpoint {
    /// Builds a checkpoint body from verified votes, or returns `None` if they come from fewer than
    /// a quorum of the committee of `view`.
    ///
    /// All votes must be for the same snapshot.
    pub fn assemble<'a>(
        view: &View,
        votes: impl IntoIterator<Item = &'a Verified<CheckpointVote>>,
    ) -> Option<Self> {
        let mut votes: Vec<&CheckpointVote> = votes.into_iter().map(|vote| &**vote).collect();
        votes.sort_by_key(|vote| vote.seat);
        votes.dedup_by_key(|vote| vote.seat);
        votes.truncate(view.sizes().q);

        let taken = votes.first()?.taken;
        assert!(
            votes.iter().all(|vote| vote.taken == taken),
            "all votes of a checkpoint must be for the same snapshot"
        );
        if votes.len() < view.sizes().q {
            return None;
        }

        Some(Self {
            height: taken.height,
            header: taken.header,
            manifest: taken.manifest,
            state: taken.state,
            bytes: taken.bytes,
            segments: taken.segments,
            signers: votes.iter().map(|vote| vote.seat).collect(),
            votes: votes.iter().map(|vote| vote.signature).collect(),
            compact: None,
        })
    }

    /// Returns the description of the snapshot that the votes sign.
    pub fn taken(&self) -> Taken {
        Taken {
            height: self.height,
            header: self.header,
            manifest: self.manifest,
            state: self.state,
            bytes: self.bytes,
            segments: self.segments,
        }
    }

    /// Checks the structure of the body and returns the signatures that the caller must verify.
    ///
    /// # Errors
    ///
    /// Fails unless a quorum of the committee signed, with exactly one vote per signer. Also fails
    /// if the reserved field `compact` is set.
    pub fn checks(&self, view: &View) -> Result<Vec<Check>, CheckpointError> {
        let signers = self.signers.count();
        let votes = self.votes.len();
        if signers != votes {
            return Err(CheckpointError::Malformed { signers, votes });
        }

        if self.compact.is_some() {
            return Err(CheckpointError::Compact);
        }

        let need = view.sizes().q;
        if signers < need {
            return Err(CheckpointError::NoQuorum {
                have: signers,
                need,
            });
        }

        let taken = self.taken();
        let votes = self.signers.iter().zip(&self.votes);
        let check = |(seat, signature): (Seat, &Signature)| {
            let vote = CheckpointVote {
                view: view.id(),
                taken,
                seat,
                signature: *signature,
            };
            vote.check(view).ok_or(CheckpointError::NoSeat { seat })
        };
        votes.map(check).collect()
    }
}
