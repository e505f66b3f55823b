//! What only the register of a ledger of version 2 holds: names, and ballots on operations of the
//! application.
//!
//! In: nothing by itself. Out: open ballots, its part of the digest. Holds: a ledger of version 1
//! has none of it. Elsewhere: what changes it (`draft`, `names`), where it is stored (`rows`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::names::Names;
use super::rows::Fields;
use super::{BALLOT_BLOCKS_MAX, Register};
use crate::committee::{Height, MemberId};
use crate::crypto::Digest;

/// The register's part of version 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Roster {
    pub(super) names: Names,
    pub(super) ballots: BTreeMap<Digest, ApplicationBallot>,
}

impl Roster {
    pub(super) fn hash_into(&self, out: &mut Fields<'_>) {
        self.names.hash_into(out);
        out.number(self.ballots.len() as u64);
        // An id is the digest of the operation.
        for (id, ballot) in &self.ballots {
            out.raw(id.as_bytes()).number(ballot.opened.0);
            out.number(ballot.by.into());
            for side in [&ballot.approvals, &ballot.rejections] {
                out.number(side.len() as u64);
                for number in side {
                    out.number((*number).into());
                }
            }
        }
    }
}

/// An open ballot on an operation of the application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ApplicationBallot {
    /// What the application would execute.
    pub operation: Bytes,
    /// When it was opened.
    pub opened: Height,
    /// The number of the member that moved it.
    pub by: u32,
    /// Numbers of the members who approved it.
    pub approvals: BTreeSet<u32>,
    /// Numbers of the members who rejected it.
    pub rejections: BTreeSet<u32>,
}

impl ApplicationBallot {
    /// Whether it is over at `height`.
    pub fn is_over(&self, height: Height) -> bool {
        self.opened.plus(BALLOT_BLOCKS_MAX) < height
    }
}

impl Register {
    /// Whether the ledger knows [`Act`](super::Act)s: its genesis document is of version 2.
    pub fn knows_acts(&self) -> bool {
        self.roster.is_some()
    }

    /// Ballots on operations of the application by what names them; those that are over stay until
    /// the next one opens.
    pub fn application_ballots(&self) -> impl Iterator<Item = (&Digest, &ApplicationBallot)> {
        self.roster.iter().flat_map(|roster| &roster.ballots)
    }

    /// The members who have a vote and approved `ballot`, and those who rejected it.
    pub fn votes_on(&self, ballot: &ApplicationBallot) -> (Vec<MemberId>, Vec<MemberId>) {
        let approvals = self.of_numbers(&ballot.approvals);
        (approvals, self.of_numbers(&ballot.rejections))
    }
}
