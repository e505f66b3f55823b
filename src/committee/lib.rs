//! Committees, quorums, votes and certificates.
//!
//! A [`View`] is a period with a fixed committee and fixed consensus keys, which other systems call
//! an epoch. Each committee member has a [`Seat`]. Within a view, leaders take turns, and each turn
//! is a [`Regency`].
//!
//! A committee of n seats tolerates f = ⌊(n − 1) / 3⌋ Byzantine seats, and a quorum is q = ⌈(n +
//! f + 1) / 2⌉ seats ([`Sizes`]). These numbers count every seat, even one without a key. A
//! [`Certificate`] contains q signatures over one [`Ballot`].
//!
//! [`Voter`] is the only code that signs votes, and it enforces the local safety rules. In a large
//! ledger, the committee is a random sample of the members ([`Candidates`], [`Risk`]).

mod attest;
mod ballot;
mod certificate;
mod draw;
mod ids;
mod memory;
mod promises;
mod ring;
mod risk;
mod sizes;
mod view;
mod voter;

pub use attest::{AnchorVote, CheckpointVote, Nonce, Taken};
pub use ballot::{Ballot, Kind, Vote};
pub use certificate::{Certificate, CertificateError, SeatSet};
pub use draw::{Candidate, Candidates, DrawError, MEMBERS_MAX, POSITIONS_MAX, WEIGHT_MAX};
pub use ids::{Height, MemberId, Regency, Seat, ViewId};
pub use memory::{Lapse, Memory, Promised};
pub use promises::{Promise, Promises};
pub use ring::{position, positions, ring_order};
pub use risk::{Chance, EVERYONE_BELOW, Odds, Risk, RiskError, Sample};
pub use sizes::Sizes;
pub use view::{KeyProof, Opening, SEATS_MAX, SeatKey, View, ViewError};
pub use voter::{CLAIMS_MAX, Claim, ClaimKind, Lock, Refused, StopData, Voter, VoterRecord};

#[cfg(test)]
mod tests;
