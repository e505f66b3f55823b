//! The `quorum-broadcast` engine: reliable broadcast of items that carry their place.
//!
//! Source: Bracha, Asynchronous Byzantine agreement protocols (1987). The committee's certificate
//! is the first of its three rounds; ECHO and a signed READY follow.
//! In: items, ECHO, READY. Out: the same votes, a [`FinishedRound`] before each emission.
//! Holds: a participant echoes only what its host submitted, which is one chain; two quorums share
//! a correct participant, so all that is emitted anywhere lies on one chain.
//! Elsewhere: payloads, conflicts and the timer (`voting`).
//!
//! No vote is saved. A host keeps to its chain across restarts, and only one item of a place can
//! have a quorum of echoes, so a participant that forgot its votes cannot contradict them.

mod finished;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::finished::FinishedRound;
use self::finished::ready_statement;
use super::voting::{Event, ItemId, Out, Tally, Voting};
use super::{
    Engine, EngineFaultKind, EngineInput, EngineOutput, EnginePlugin, EngineProfile, EngineRoles,
    EngineSetup, Finality, ItemJudge, JournalRecord, MakeError,
};
use crate::crypto::{Digest, SecretKey, Signature, Verifier};
use crate::machine::Time;

/// The registry's entry.
pub(super) static PLUGIN: EnginePlugin = EnginePlugin {
    name: "quorum-broadcast",
    about: "a quorum of all members echoes a block, and a quorum signs that it saw that",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: false,
    },
    finality: |_| Finality::Certificate,
    make: |setup| Ok(Box::new(QuorumBroadcast::new(setup)?)),
};

/// See the module's head.
struct QuorumBroadcast {
    voting: Voting,
    chain: Digest,
    secret: Option<SecretKey>,
    verifier: Verifier,
    echoes: Tally,
    /// Each signature was checked.
    readies: Tally<Signature>,
    /// Rounds that the journal held at the start, and that are not emitted yet.
    recalled: BTreeSet<ItemId>,
}

impl QuorumBroadcast {
    fn new(setup: EngineSetup) -> Result<Self, MakeError> {
        let mut rounds = Vec::new();
        let mut voting = Voting::new(&setup, |record| {
            let round = FinishedRound::from_bytes(record);
            round.map(|round| rounds.push(round)).is_ok()
        })?;
        voting.me = voting.me.filter(|_| setup.secret.is_some());
        let (mut readies, mut recalled) = (Tally::default(), BTreeSet::new());
        for round in rounds.iter().filter(|round| voting.is_open(round.place)) {
            let id = ItemId::new(round.place, round.digest);
            recalled.insert(id);
            for (member, signature) in &round.signatures {
                if let Some(voter) = voting.voter(*member) {
                    readies.add(voter, id, *signature);
                }
            }
        }
        Ok(Self {
            voting,
            chain: setup.chain,
            secret: setup.secret,
            verifier: setup.verifier,
            echoes: Tally::default(),
            readies,
            recalled,
        })
    }

    fn echo(&mut self, id: ItemId, out: &mut Out) {
        if let Some(me) = self.voting.me.filter(|_| self.voting.is_open(id.place)) {
            self.echoes.add(me, id, ());
            self.voting.tell_all(&Vote::first(id, Round::Echo), out);
        }
        self.advance(id, out);
    }

    fn hear(&mut self, from: usize, vote: &Vote, out: &mut Out) {
        self.voting.challenge(from, vote.id, out);
        if self.voting.is_open(vote.id.place) {
            match self.count(from, vote) {
                Ok(()) => self.advance(vote.id, out),
                Err(what) => self.voting.blame(from, what, out),
            }
        } else if vote.is_repeat {
            // The sender waits at a place of which nothing is said here any more.
            self.voting.show_conflict(from, out);
            let emitted = self.voting.emitted();
            if let Some(signature) = self.signature(emitted) {
                let ready = Vote::first(emitted, Round::Ready(signature));
                self.voting.tell(from, &ready, out);
            }
        }
    }

    fn count(&mut self, from: usize, vote: &Vote) -> Result<(), EngineFaultKind> {
        let is_consistent = match vote.round {
            Round::Echo => self.echoes.add(from, vote.id, ()),
            Round::Ready(_) if self.readies.has(from, vote.id) => true,
            Round::Ready(signature) => {
                let key = self.voting.participants[from].key.expect("a voter has one");
                let statement = ready_statement(&self.chain, vote.id);
                if !self.verifier.is_valid(&key, &statement, &signature) {
                    return Err(EngineFaultKind::BadMessage);
                }
                self.readies.add(from, vote.id, signature)
            }
        };
        is_consistent
            .then_some(())
            .ok_or(EngineFaultKind::Equivocation)
    }

    fn advance(&mut self, id: ItemId, out: &mut Out) {
        if !self.voting.is_open(id.place) {
            return;
        }
        let sizes = self.voting.sizes();
        // One correct READY proves a quorum of echoes. So f + 1 are enough, and a READY may stand
        // in for its sender's ECHO.
        if let Some(me) = self.voting.me
            && !self.readies.has(me, id)
            && (self.readies.count(id) > sizes.f
                || self.echoes.count_with(&self.readies, id) >= sizes.q)
            && let Some(signature) = self.signature(id)
            && self.readies.add(me, id, signature)
        {
            self.voting
                .tell_all(&Vote::first(id, Round::Ready(signature)), out);
        }
        if self.readies.count(id) >= sizes.q && self.voting.payload(id).is_some() {
            self.finish(id, out);
        }
    }

    fn finish(&mut self, id: ItemId, out: &mut Out) {
        if !self.recalled.remove(&id) {
            let (members, votes) = (&self.voting.participants, self.readies.votes(id));
            let round = FinishedRound {
                place: id.place,
                digest: id.digest,
                signatures: votes.map(|(by, it)| (members[*by].id, *it)).collect(),
            };
            let (place, bytes) = (id.place, round.to_bytes());
            out.push(EngineOutput::Save(JournalRecord { place, bytes }));
        }
        self.voting.emit(id, out);
        self.echoes.close(id.place);
        self.readies.close(id.place);
    }

    /// Says the newest vote of each round again: what it finishes covers all below.
    fn repeat(&self, out: &mut Out) {
        if let Some(id) = self.voting.open().next() {
            self.voting.tell_all(&Vote::repeat(id, Round::Echo), out);
        }
        if let Some(id) = self.newest_ready()
            && let Some(signature) = self.signature(id)
        {
            self.voting
                .tell_all(&Vote::repeat(id, Round::Ready(signature)), out);
            if self.voting.payload(id).is_none() {
                self.voting.fetch(id, self.readies.voters(id), out);
            }
        }
    }

    fn newest_ready(&self) -> Option<ItemId> {
        let me = self.voting.me?;
        let mut items = self.readies.items();
        items.find(|id| self.voting.is_open(id.place) && self.readies.has(me, *id))
    }

    fn signature(&self, id: ItemId) -> Option<Signature> {
        Some(
            self.secret
                .as_ref()?
                .sign(&ready_statement(&self.chain, id)),
        )
    }
}

impl Engine for QuorumBroadcast {
    fn name(&self) -> &'static str {
        PLUGIN.name
    }

    fn finality(&self) -> Finality {
        Finality::Certificate
    }

    fn handle(&mut self, _: Time, input: EngineInput, out: &mut Out) {
        match self.voting.take(input, out) {
            Some(Event::Submitted(id)) => self.echo(id, out),
            Some(Event::Vote(from, vote)) => self.hear(from, &vote, out),
            Some(Event::Learned) => {
                for id in self.readies.items().collect::<Vec<_>>() {
                    self.advance(id, out);
                }
            }
            Some(Event::Timeout) => self.repeat(out),
            None => return,
        }
        if self.voting.open().next().is_some() || self.newest_ready().is_some() {
            self.voting.arm(out);
        }
    }

    fn ignored(&self) -> u64 {
        self.voting.ignored
    }

    fn judge_by(&mut self, judge: ItemJudge) {
        self.voting.judge = Some(judge);
    }

    fn agrees(&self) -> bool {
        true
    }

    fn profile(&self) -> Option<EngineProfile> {
        Some(EngineProfile {
            needs: "fewer than a third of all members faulty; nothing of time",
            gives: "at most one of two blocks, and none where the echoes split",
            costs: "2 steps, 2n(n-1) messages, a signature of each member",
        })
    }

    fn held_bytes(&self) -> usize {
        self.voting.held_bytes() + self.echoes.held_bytes() + self.readies.held_bytes()
    }
}

#[derive(Serialize, Deserialize)]
struct Vote {
    id: ItemId,
    round: Round,
    /// The sender has waited in vain. Only such a vote is answered, and no answer is one.
    is_repeat: bool,
}

impl Vote {
    fn first(id: ItemId, round: Round) -> Self {
        Self {
            id,
            round,
            is_repeat: false,
        }
    }

    fn repeat(id: ItemId, round: Round) -> Self {
        Self {
            id,
            round,
            is_repeat: true,
        }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Round {
    /// The sender's host holds the item. Nobody passes it on, so the link's word is enough.
    Echo,
    /// The sender knows that a quorum echoed it.
    Ready(Signature),
}

#[cfg(test)]
mod tests;
