//! Verifies the log records of the group engine. This is the protocol by which all members,
//! including those outside the committee, agree that a block is final.
//!
//! With the `quorum-broadcast` engine, the record of a finished round must be signed by a quorum of
//! all members in that round's view. The records of other engines are opaque, and are not checked.

use bytes::Bytes;
use consortium_blocks::{Chance, Genesis};
use consortium_committee::Height;
use consortium_consensus::{EngineChoice, Finality, FinishedRound};
use consortium_crypto::Verifier;
use consortium_replica::gate::{engine_chain, participants};
use consortium_replica::journal::{Entry, Owner};
use consortium_storage::Position;

use super::views::Views;
use super::walk::Walk;

/// What the verification found about the group engine, the protocol by which all members agree that
/// a block is final.
#[derive(Clone, Copy, Debug)]
pub struct GroupSeen {
    /// The number of members in the newest view, including those outside the committee.
    pub members: usize,
    /// The number of finished `quorum-broadcast` rounds with valid signatures.
    pub finished_rounds: u64,
}

impl GroupSeen {
    pub(super) fn new(views: &Views, finished_rounds: u64) -> Self {
        let members = views.listed(views.present().id()).len();
        Self {
            members,
            finished_rounds,
        }
    }

    /// Returns the name of the kind of finality that the ledger's group engine provides.
    pub(super) fn finality(&self, genesis: &Genesis) -> &'static str {
        let choice = EngineChoice::parse(&genesis.parameters.group_engine);
        match choice.and_then(|choice| choice.finality(self.members)) {
            Ok(Finality::Probabilistic { .. }) => Chance::FINALITY,
            Ok(Finality::Certificate) | Err(_) => "certificate",
        }
    }
}

impl Walk<'_> {
    /// Returns the finished `quorum-broadcast` round that `record` contains, or `None` if it
    /// contains something else or the round is invalid.
    pub(super) fn finished_round(
        &mut self,
        record: &Bytes,
        position: Position,
    ) -> Option<FinishedRound> {
        let entry = Entry::from_bytes(record).filter(|entry| entry.owner == Owner::Group)?;
        let round = FinishedRound::from_bytes(&entry.bytes).ok()?;
        let height = Height(round.place);

        if self.views.get(entry.view).is_none() {
            // We do not know this record's view. A new member may have written the record just
            // after fetching a snapshot, so try to continue from that snapshot.
            self.rebase(self.last.header.height.next().next());
        }

        let chain = engine_chain(self.context.founders.chain(), entry.view);
        let listed = participants(self.views.listed(entry.view).iter().copied());
        let stored = self.votes.header(height);
        let what = if !round.verify(&chain, &listed, &Verifier::ed25519()) {
            "the stored proof that a consensus round finished is not signed by a quorum of members"
        } else if stored.is_some_and(|(_, digest)| digest != round.digest) {
            "the consensus round decided a block that differs from the block stored at this height"
        } else {
            return Some(round);
        };

        self.findings.at(position, height, what);
        None
    }
}
