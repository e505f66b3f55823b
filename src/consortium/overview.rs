//! A read-only summary of the replica's state, for status reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_committee::{Height, MemberId, Regency};
use consortium_consensus::Finality;

use crate::LostSeats;
use crate::contract::FaultKind;
use crate::ledger::{Consents, Snapshots};

/// The state of a replica, as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overview {
    /// This member's role: `leader`, `follower` or `observer`.
    pub role: &'static str,
    /// The current state of the state machine that handles normal operation. Leader changes and
    /// view changes have their own state machines.
    pub state: &'static str,
    /// The current state of the state machine for leader changes.
    pub regency_state: &'static str,
    /// The last applied height.
    pub height: Height,
    /// The newest height that is both certified and applied.
    pub certified: Height,
    /// The number of the current view.
    pub view: u64,
    /// The number of the current leader term (regency).
    pub regency: Regency,
    /// The leader of the current term, or `None` if the committee is leaderless.
    pub leader: Option<MemberId>,
    /// The current state of the state machine that changes to the next view and its committee.
    pub view_state: &'static str,
    /// The number of connected committee members, including this member if it is on the committee.
    pub connected: usize,
    /// How many consensus keys for the next view have arrived, and how many were requested.
    pub keys: (usize, usize),
    /// Which committee members can no longer vote, and how many of the others are reachable.
    pub losses: LostSeats,
    /// The number of observed faults of each kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The transactions that wait to be ordered.
    pub pool: PoolOverview,
    /// The snapshot schedule.
    pub snapshots: Snapshots,
    /// The finality guarantee for blocks in this view. It depends on the protocol by which the
    /// members make a block final (the group engine).
    pub finality: Finality,
    /// The number of members that take part in the finality protocol (the group engine).
    pub participants: usize,
    /// The consents to an upgrade that this process has seen.
    pub consents: Arc<Consents>,
    /// The next committee, if one has been selected. It must consent to an upgrade too.
    pub announced: Vec<MemberId>,
    /// How many rounds of votes the decisions have taken.
    pub rounds: RoundCounts,
}

/// Counts since this process started, which show how often a round of votes is saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundCounts {
    /// The heights that consensus has decided. Fetched blocks are not included.
    pub decisions: u64,
    /// The heights that the WRITEs of all members have decided.
    pub unanimous: u64,
    /// The ACCEPT votes that this member has signed.
    pub accepts: u64,
}

/// The contents of the pool, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolOverview {
    /// Whether this member is waiting for something to be ordered.
    pub has_work: bool,
    /// The number of transactions in the pool, both in batches and queued for one.
    pub transactions: usize,
    /// The total size of those transactions.
    pub bytes: usize,
}
