//! The `quorum-broadcast` engine: Bracha's reliable broadcast (1987) of the committee's blocks.
//!
//! The committee's certificate replaces Bracha's first round. Each participant then takes three
//! steps:
//!
//! 1. It sends ECHO for each item (certified block) that its own replica submits.
//! 2. It sends a signed READY after a quorum of ECHOs or f + 1 READYs.
//! 3. After a quorum of READYs, it outputs the item and journals those READYs as a
//!    [`FinishedRound`].
//!
//! A correct replica submits blocks of only one chain, and any two quorums share a correct
//! participant. All output blocks therefore lie on one chain.
//!
//! Individual votes are not journalled, because a participant that forgets its votes still cannot
//! contradict them. Its replica stays on the same chain after a restart, and only one item at each
//! height can have a quorum of ECHOs.

mod finished;

use std::collections::BTreeSet;

use consortium_crypto::{Digest, SecretKey, Signature, Verifier};
use consortium_machine::Time;
use serde::{Deserialize, Serialize};

pub use self::finished::FinishedRound;
use self::finished::ready_statement;
use super::voting::{Event, ItemId, Out, Tally, Voting};
use super::{
    Engine, EngineFaultKind, EngineInput, EngineOutput, EnginePlugin, EngineProfile, EngineRoles,
    EngineSetup, Finality, ItemJudge, JournalRecord, MakeError,
};

/// This engine's entry in the registry.
pub(super) static PLUGIN: EnginePlugin = EnginePlugin {
    name: "quorum-broadcast",
    about: "Bracha's reliable broadcast: a quorum of members echoes a block, then a quorum signs",
    roles: EngineRoles {
        gates_group: true,
        orders_committee: false,
    },
    finality: |_| Finality::Certificate,
    make: |setup| Ok(Box::new(QuorumBroadcast::new(setup)?)),
};

/// The state of the `quorum-broadcast` engine.
struct QuorumBroadcast {
    voting: Voting,
    chain: Digest,
    secret: Option<SecretKey>,
    verifier: Verifier,
    echoes: Tally,
    /// READYs whose signatures have been verified.
    readies: Tally<Signature>,
    /// The items whose READY quorums were loaded from the journal after a restart. An item stays
    /// here until the engine has reported it as final again.
    recalled: BTreeSet<ItemId>,
}

impl QuorumBroadcast {
    fn new(setup: EngineSetup) -> Result<Self, MakeError> {
        let mut rounds = Vec::new();
        let mut voting = Voting::new(&setup, |record| {
            let Ok(round) = FinishedRound::from_bytes(record) else {
                return false;
            };
            rounds.push(round);
            true
        })?;
        if setup.secret.is_none() {
            voting.me = None;
        }

        let mut readies = Tally::default();
        let mut recalled = BTreeSet::new();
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
        if let Some(me) = self.voting.me
            && self.voting.is_open(id.place)
        {
            self.echoes.add(me, id, ());
            self.voting.send_to_all(&Vote::first(id, Round::Echo), out);
        }
        self.advance(id, out);
    }

    fn on_vote(&mut self, from: usize, vote: &Vote, out: &mut Out) {
        self.voting.challenge(from, vote.id, out);
        if self.voting.is_open(vote.id.place) {
            match self.count(from, vote) {
                Ok(()) => self.advance(vote.id, out),
                Err(what) => self.voting.blame(from, what, out),
            }
        } else if vote.is_repeat {
            // The sender is stuck at a height that we have already decided, so send it our latest
            // result.
            self.voting.show_conflict(from, out);
            let emitted = self.voting.emitted();
            if let Some(signature) = self.signature(emitted) {
                let ready = Vote::first(emitted, Round::Ready(signature));
                self.voting.send_to(from, &ready, out);
            }
        }
    }

    fn count(&mut self, from: usize, vote: &Vote) -> Result<(), EngineFaultKind> {
        let is_consistent = match vote.round {
            Round::Echo => self.echoes.add(from, vote.id, ()),
            Round::Ready(_) if self.readies.has(from, vote.id) => true,
            Round::Ready(signature) => {
                let key = self.voting.participants[from]
                    .key
                    .expect("a participant that votes must have a key");
                let statement = ready_statement(&self.chain, vote.id);
                if !self.verifier.is_valid(&key, &statement, &signature) {
                    return Err(EngineFaultKind::BadMessage);
                }
                self.readies.add(from, vote.id, signature)
            }
        };

        if !is_consistent {
            return Err(EngineFaultKind::Equivocation);
        }
        Ok(())
    }

    fn advance(&mut self, id: ItemId, out: &mut Out) {
        if !self.voting.is_open(id.place) {
            return;
        }

        let sizes = self.voting.sizes();
        // One READY from a correct participant proves that a quorum echoed. So f + 1 READYs are
        // enough, and a READY also counts as its sender's ECHO.
        if let Some(me) = self.voting.me
            && !self.readies.has(me, id)
            && (self.readies.count(id) > sizes.f
                || self.echoes.count_with(&self.readies, id) >= sizes.q)
            && let Some(signature) = self.signature(id)
            && self.readies.add(me, id, signature)
        {
            self.voting
                .send_to_all(&Vote::first(id, Round::Ready(signature)), out);
        }

        if self.readies.count(id) >= sizes.q && self.voting.payload(id).is_some() {
            self.finish(id, out);
        }
    }

    fn finish(&mut self, id: ItemId, out: &mut Out) {
        if !self.recalled.remove(&id) {
            let members = &self.voting.participants;
            let votes = self.readies.votes(id);
            let round = FinishedRound {
                place: id.place,
                digest: id.digest,
                signatures: votes
                    .map(|(by, signature)| (members[*by].id, *signature))
                    .collect(),
            };
            out.push(EngineOutput::Save(JournalRecord {
                place: id.place,
                bytes: round.to_bytes(),
            }));
        }

        self.voting.emit(id, out);
        self.echoes.close(id.place);
        self.readies.close(id.place);
    }

    /// Retransmits our newest ECHO and READY. Older ones are unnecessary, because finalizing a
    /// block also finalizes all lower heights.
    fn repeat(&self, out: &mut Out) {
        if let Some(id) = self.voting.open().next() {
            self.voting.send_to_all(&Vote::repeat(id, Round::Echo), out);
        }

        if let Some(id) = self.newest_ready()
            && let Some(signature) = self.signature(id)
        {
            self.voting
                .send_to_all(&Vote::repeat(id, Round::Ready(signature)), out);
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
        let secret = self.secret.as_ref()?;
        Some(secret.sign(&ready_statement(&self.chain, id)))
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
        match self.voting.preprocess(input, out) {
            Some(Event::Submitted(id)) => self.echo(id, out),
            Some(Event::Vote(from, vote)) => self.on_vote(from, &vote, out),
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
            needs: "fewer than a third of all members faulty; no bound on delays",
            gives: "at a fork, at most one block is final, and none if the echoes split",
            costs: "2 steps, 2n(n-1) messages, one signature per member",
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
    /// Whether this message is a retransmission. Only retransmissions get a reply. A reply never
    /// sets this flag, so two members cannot reply to each other forever.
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
    /// The sender's replica has submitted the item. ECHOs are never relayed, so they need no
    /// signature.
    Echo,
    /// The sender knows that a quorum echoed the item.
    Ready(Signature),
}

#[cfg(test)]
mod tests;
