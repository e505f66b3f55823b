//! The membership state that exists only on version 2 ledgers: the names of members and clients,
//! and the ballots on application operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use super::names::Names;
use super::quotas::Quotas;
use super::rows::Fields;
use super::times_and_limits::TimesAndLimits;
use super::{BALLOT_BLOCKS_MAX, Register};

/// The names and application ballots of a version 2 ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Roster {
    /// There can be thousands of names, so they are shared until one of them changes.
    pub(super) names: Arc<Names>,
    pub(super) ballots: BTreeMap<Digest, ApplicationBallot>,
    pub(super) quotas: Quotas,
    /// The name in each open ballot on a named invitation. It is not hashed, because the id of the
    /// ballot covers it.
    pub(super) invitations: BTreeMap<Digest, String>,
    pub(super) times_and_limits: TimesAndLimits,
}

impl Roster {
    pub(super) fn names_mut(&mut self) -> &mut Names {
        Arc::make_mut(&mut self.names)
    }

    pub(super) fn times_and_limits_mut(&mut self) -> &mut TimesAndLimits {
        self.times_and_limits.is_used = true;
        &mut self.times_and_limits
    }

    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        self.names.hash_into(out);

        out.number(self.ballots.len() as u64);
        // Hash each ballot's id but not its operation, because the id is already the digest of that
        // operation.
        for (id, ballot) in &self.ballots {
            out.raw(id.as_bytes()).number(ballot.opened.0);
            out.number(ballot.by.into());
            out.voters(&ballot.approvals).voters(&ballot.rejections);
        }

        if !self.quotas.is_empty() {
            self.quotas.hash_into(out);
        }
        if self.times_and_limits.is_used {
            self.times_and_limits.hash_into(out);
        }
    }
}

/// An open ballot on an application operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ApplicationBallot {
    /// The operation that the application executes if the ballot passes. For a ballot on shares or
    /// on a partner, it is the encoded [`Act`](super::Act), which the ledger executes.
    pub operation: Bytes,
    /// The height at which the ballot was opened.
    pub opened: Height,
    /// The serial number of the member that proposed the operation.
    pub by: u32,
    /// The serial numbers of the members that voted in favour.
    pub approvals: BTreeSet<u32>,
    /// The serial numbers of the members that voted against.
    pub rejections: BTreeSet<u32>,
}

impl ApplicationBallot {
    /// Returns whether the ballot has expired at `height`, below format 4. For any format, see
    /// [`Register::has_expired`].
    pub fn is_over(&self, height: Height) -> bool {
        self.opened.plus(BALLOT_BLOCKS_MAX) < height
    }
}

impl Register {
    /// Returns whether the ledger supports the operations in [`Act`](super::Act), such as naming
    /// clients. That requires a version 2 genesis document.
    pub fn knows_acts(&self) -> bool {
        self.roster.is_some()
    }

    /// Iterates over the application ballots and their ids. Expired ballots are included until
    /// another ballot is opened.
    pub fn application_ballots(&self) -> impl Iterator<Item = (&Digest, &ApplicationBallot)> {
        self.roster.iter().flat_map(|roster| &roster.ballots)
    }

    /// Returns the members that approved `ballot` and those that rejected it, omitting any that no
    /// longer have a vote.
    pub fn votes_on(&self, ballot: &ApplicationBallot) -> (Vec<MemberId>, Vec<MemberId>) {
        let approvals = self.of_numbers(&ballot.approvals);
        (approvals, self.of_numbers(&ballot.rejections))
    }
}
