//! Byzantine members that attack view changes.
//!
//! Some withhold or delay their keys for the next view, or send different keys to different peers.
//! Others replay votes from other views and chains, or propose control blocks (such as
//! reconfigurations) that are not due. Their keys have valid proofs and their blocks are well
//! formed, so only the ledger's state shows that they are wrong.

use std::collections::{BTreeMap, VecDeque};

use consortium_blocks::body::{Assemble, Reconfiguration};
use consortium_blocks::{Body, Call, NextKey, Proposal};
use consortium_committee::{Height, KeyProof, Kind, MemberId, Regency, View, ViewId, Voter};
use consortium_fsm as fsm;
use consortium_machine::{Span, To};
use consortium_replica::Message;

use super::toolbox::{Misbehaviour, Toolbox, as_message, receivers, say, vote_of};
use super::{Stage, Villain};
use crate::actors::member::Leaving;
use crate::rng::Rng;

/// The maximum number of messages that an [`Exhumer`] remembers.
const REMEMBERED_MAX: usize = 128;
/// The maximum number of proposals that a [`Usurper`] remembers. It is also the maximum number of
/// remembered requests for next-view keys.
const PROPOSALS_MAX: usize = 64;

/// What a Byzantine member does with its key for the next view.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trick {
    /// The member sends no key.
    Mute,
    /// The member sends different keys to different peers.
    Two,
    /// The member sends its key late, usually after the deadline or after a later block has
    /// selected the next committee again.
    Late,
}

/// A Byzantine strategy that misbehaves only with the member's key for the next view, whether or
/// not the member is on the committee.
pub(super) struct KeyHolder {
    trick: Trick,
    rng: Rng,
}

impl KeyHolder {
    pub(super) fn new(trick: Trick, rng: Rng) -> Self {
        Self { trick, rng }
    }

    /// Returns a different key, with valid proofs, for the same attempt to form the next view.
    fn second(stage: &Stage<'_>, key: &NextKey) -> NextKey {
        let chain = stage.ground.genesis.chain();
        let Call { next, assemble } = key.call;
        let secret = stage.ground.setting.key_for(usize::MAX, 0, &key.call);
        NextKey {
            proof: KeyProof::make(&chain, next, &assemble, stage.identity, &secret),
            ..*key
        }
    }

    fn give(&mut self, stage: &Stage<'_>, to: To<MemberId>, key: &NextKey) -> Vec<Leaving> {
        match self.trick {
            Trick::Mute => Vec::new(),
            Trick::Late => {
                let after = Span(self.rng.within(500_000, 30_000_000));
                let said = Leaving::Send(to, Message::Key(Box::new(*key)));
                vec![Leaving::Later(after, Box::new(said))]
            }
            Trick::Two => {
                let Some(view) = stage.view else {
                    return Vec::new();
                };

                let second = Self::second(stage, key);
                let mut said = Vec::new();
                for (turn, other) in receivers(view, stage.me, to).into_iter().enumerate() {
                    let (first, last) = match turn % 2 {
                        0 => (*key, second),
                        _ => (second, *key),
                    };
                    said.push(say(other, Message::Key(Box::new(first))));
                    if self.rng.per_mille(300) {
                        said.push(say(other, Message::Key(Box::new(last))));
                    }
                }
                said
            }
        }
    }
}

impl Villain for KeyHolder {
    fn twist(&mut self, stage: &Stage<'_>, leaving: Vec<Leaving>) -> Vec<Leaving> {
        let mut left = Vec::new();
        for what in leaving {
            match what {
                Leaving::Send(to, Message::Key(key)) => left.extend(self.give(stage, to, &key)),
                other => left.push(other),
            }
        }
        left
    }
}

/// Replays messages of earlier views, unchanged or relabelled with the current view, and sends
/// votes that are signed for another chain.
#[derive(Default)]
pub(super) struct Exhumer {
    remembered: VecDeque<(ViewId, Message)>,
}

impl Exhumer {
    fn remember(&mut self, view: ViewId, message: &Message) {
        let is_kept = vote_of(message).is_some()
            || matches!(
                message,
                Message::Key(_)
                    | Message::Certificate(_)
                    | Message::Order(fsm::Message::StopData(..) | fsm::Message::Decision(..))
            );

        if is_kept {
            self.remembered.push_back((view, message.clone()));
        }
        while self.remembered.len() > REMEMBERED_MAX {
            self.remembered.pop_front();
        }
    }

    fn old(&self, tools: &mut Toolbox<'_>) -> Option<Message> {
        let present = tools.view.id();
        let old = self.remembered.iter().filter(|(view, _)| *view < present);
        let old: Vec<&Message> = old.map(|(_, message)| message).collect();
        if old.is_empty() {
            return None;
        }

        let message = old[tools.rng.index(old.len())].clone();
        if let Some(mut vote) = vote_of(&message).copied()
            && tools.rng.per_mille(500)
        {
            vote.ballot.view = present;
            return as_message(vote);
        }
        Some(message)
    }

    /// Returns the same PERSIST vote, signed for a different chain.
    fn foreign(tools: &mut Toolbox<'_>, message: &Message) -> Option<Message> {
        let vote = vote_of(message).filter(|vote| vote.ballot.kind == Kind::Persist)?;
        let view = tools.view;
        let digest = tools.digest();
        let elsewhere = View::new(view.id(), digest, view.seats().to_vec(), &digest).ok()?;

        let mut voter = Voter::new(&elsewhere, tools.secret().clone())?;
        let ballot = &vote.ballot;
        let (_, vote) = voter.persist(ballot.height, ballot.digest).ok()?;
        as_message(vote.into_inner())
    }
}

impl Misbehaviour for Exhumer {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        self.remember(tools.view.id(), message);

        let mut said = vec![say(to, message.clone())];
        if tools.rng.per_mille(200) {
            said.extend(self.old(tools).map(|message| say(to, message)));
        }
        if tools.rng.per_mille(200) {
            said.extend(Self::foreign(tools, message).map(|message| say(to, message)));
        }
        said
    }

    fn on_message(&mut self, tools: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        self.remember(tools.view.id(), message);
        Vec::new()
    }
}

/// A Byzantine strategy that proposes invalid control blocks, which correct members must treat as
/// having no effect. Some of the blocks select a new committee at the wrong time. Others are
/// reconfigurations with a changed member list, or with keys from an earlier attempt to form the
/// same view.
#[derive(Default)]
pub(super) struct Usurper {
    /// The replacement for each proposal, so that all members receive the same one.
    made: BTreeMap<(ViewId, Height, Regency), Option<Message>>,
    /// The members' keys for the next view that this member has received. They are grouped by
    /// attempt, because forming a view can take several attempts.
    keys: BTreeMap<Call, BTreeMap<MemberId, KeyProof>>,
    /// The latest genuine reconfiguration.
    last: Option<Reconfiguration>,
}

impl Usurper {
    /// Returns a copy of the reconfiguration `body` that has the keys from an earlier attempt to
    /// form the same view, if there was such an attempt.
    fn stale(&self, body: &Reconfiguration) -> Option<Reconfiguration> {
        let earlier = self
            .keys
            .iter()
            .filter(|(call, _)| call.next == body.next && call.assemble != body.assemble.1);
        let mut bodies = earlier.map(|(call, keys)| {
            let mut stale = body.clone();
            stale.assemble.1 = call.assemble;
            for seat in &mut stale.seats {
                seat.fresh = keys.get(&seat.member).copied();
            }
            stale
        });
        bodies.next_back()
    }

    fn body(&mut self, tools: &mut Toolbox<'_>, body: &Body) -> Option<Body> {
        if let Body::Reconfiguration(body) = body {
            self.last = Some(body.clone());
            if let Some(stale) = self.stale(body) {
                return Some(Body::Reconfiguration(stale));
            }
            if tools.rng.per_mille(700) {
                // Propose empty blocks until this attempt to form the view is replaced by a new
                // one.
                return Some(Body::Transactions(Vec::new()));
            }
        }

        if let Some(last) = &self.last
            && last.next == tools.view.id().next()
            && tools.rng.per_mille(500)
        {
            let mut other = last.clone();
            // Change a member's weight in the member list. This makes the block invalid, because
            // the list must not change after the next committee has been selected.
            let index = tools.rng.index(other.members.len());
            other.members[index].weight += 1;
            return Some(Body::Reconfiguration(other));
        }

        if !tools.rng.per_mille(150) {
            return None;
        }
        let mut committee = tools.others();
        let count = tools.rng.within(1, committee.len() as u64);
        committee.truncate(usize::try_from(count).unwrap_or(1));
        Some(Body::Assemble(Assemble {
            next: tools.view.id().next(),
            beacon: None,
            seed: tools.digest(),
            committee,
        }))
    }

    fn usurp(
        &mut self,
        tools: &mut Toolbox<'_>,
        vote: &consortium_committee::Vote,
        bytes: &[u8],
    ) -> Option<Message> {
        let mut proposal = Proposal::from_bytes(bytes).ok()?;
        proposal.body = self.body(tools, &proposal.body)?;
        let payload = fsm::Payload {
            digest: proposal.digest(),
            bytes: proposal.to_bytes(),
        };

        let regency = vote.ballot.regency;
        let height = vote.ballot.height;
        let vote = tools.vote(Kind::Propose, regency, height, payload.digest);
        Some(Message::Order(fsm::Message::Propose(vote, payload)))
    }
}

impl Misbehaviour for Usurper {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        self.on_message(tools, message);
        let Message::Order(fsm::Message::Propose(vote, payload)) = message else {
            return vec![say(to, message.clone())];
        };

        let ballot = &vote.ballot;
        let place = (ballot.view, ballot.height, ballot.regency);
        if !self.made.contains_key(&place) {
            let made = self.usurp(tools, vote, &payload.bytes);
            self.made.insert(place, made);
            while self.made.len() > PROPOSALS_MAX {
                self.made.pop_first();
            }
        }

        let made = self.made.get(&place).cloned().flatten();
        vec![say(to, made.unwrap_or_else(|| message.clone()))]
    }

    fn on_message(&mut self, _: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        if let Message::Key(key) = message {
            let keys = self.keys.entry(key.call).or_default();
            keys.insert(key.member(), key.proof);
            while self.keys.len() > PROPOSALS_MAX {
                self.keys.pop_first();
            }
        }
        Vec::new()
    }
}
