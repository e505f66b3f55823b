//! What a log shows of the agreement of the whole membership.
//!
//! In: records of engines, the views. Out: finished rounds that hold, the finality.
//! Holds: a round counts with a quorum of the members that its view lists.
//! Elsewhere: what a round signs (`consensus`); what other records say only their engine knows.

use bytes::Bytes;

use super::views::Views;
use super::walk::Walk;
use crate::blocks::{Chance, Genesis};
use crate::committee::Height;
use crate::consensus::{EngineChoice, Finality, FinishedRound};
use crate::consortium::gate::{engine_chain, participants};
use crate::consortium::journal::{Entry, Owner};
use crate::crypto::Verifier;
use crate::storage::Position;

/// What was seen of the whole membership.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupSeen {
    /// How many members the newest view lists.
    pub(crate) members: usize,
    /// Records of `quorum-broadcast` whose signatures hold.
    pub(crate) finished_rounds: u64,
}

impl GroupSeen {
    pub(super) fn new(views: &Views, finished_rounds: u64) -> Self {
        let members = views.listed(views.present().id()).len();
        Self {
            members,
            finished_rounds,
        }
    }

    /// What the finality of the ledger of `genesis` is called.
    pub(super) fn finality(&self, genesis: &Genesis) -> &'static str {
        let choice = EngineChoice::parse(&genesis.parameters.group_engine);
        match choice.and_then(|choice| choice.finality(self.members)) {
            Ok(Finality::Probabilistic { .. }) => Chance::FINALITY,
            Ok(Finality::Certificate) | Err(_) => "certificate",
        }
    }
}

impl Walk<'_> {
    /// The finished round in an engine's record, if it is one and holds.
    pub(super) fn finished_round(
        &mut self,
        record: &Bytes,
        position: Position,
    ) -> Option<FinishedRound> {
        let entry = Entry::from_bytes(record).filter(|entry| entry.owner == Owner::Group)?;
        let round = FinishedRound::from_bytes(&entry.bytes).ok()?;
        let height = Height(round.place);
        if self.views.get(entry.view).is_none() {
            // It may be the first record of a newcomer, behind a snapshot.
            self.rebase(self.last.0.height.next().next());
        }
        let chain = engine_chain(self.context.founders.chain(), entry.view);
        let listed = participants(self.views.listed(entry.view).iter().copied());
        let stored = self.votes.header(height);
        let what = if !round.verify(&chain, &listed, &Verifier::ed25519()) {
            "a finished round that no quorum of the members signed"
        } else if stored.is_some_and(|(_, digest)| digest != round.digest) {
            "the members finished a round for another block than the stored one"
        } else {
            return Some(round);
        };
        self.findings.at(position, height, what);
        None
    }
}
