//! Byzantine members that drop, delay or replay messages, or withhold the batches that they
//! propose.

use std::collections::VecDeque;

use consortium_blocks::{BatchRef, Body, Proposal};
use consortium_committee::{Kind, MemberId};
use consortium_fsm as fsm;
use consortium_machine::Span;
use consortium_replica::Message;

use super::toolbox::{Half, Misbehaviour, Toolbox, say};
use crate::actors::member::Leaving;
use crate::rng::Rng;

/// The number of messages that a [`Replayer`] remembers.
const REMEMBERED_MAX: usize = 256;

/// Sends nothing.
pub(super) struct Silent;

impl Misbehaviour for Silent {
    fn twist(&mut self, _: &mut Toolbox<'_>, _: MemberId, _: &Message) -> Vec<Leaving> {
        Vec::new()
    }
}

/// Sends to only half of the other members.
pub(super) struct Selective(Half);

impl Selective {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self(Half::new(rng))
    }
}

impl Misbehaviour for Selective {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        if !self.0.has(tools.view, to) {
            return Vec::new();
        }
        vec![say(to, message.clone())]
    }
}

/// Delays every message by up to a limit that is drawn once.
pub(super) struct Delayer {
    most_us: u64,
}

impl Delayer {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let most_us = [50_000, 500_000, 5_000_000][rng.index(3)];
        Self { most_us }
    }
}

impl Misbehaviour for Delayer {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let after = Span(tools.rng.within(self.most_us / 2, self.most_us));
        vec![Leaving::Later(after, Box::new(say(to, message.clone())))]
    }
}

/// Replays old messages, both its own and those of other members.
#[derive(Default)]
pub(super) struct Replayer {
    past: VecDeque<Message>,
}

impl Replayer {
    fn remember(&mut self, tools: &mut Toolbox<'_>, message: &Message) {
        if !tools.rng.per_mille(200) {
            return;
        }

        if self.past.len() == REMEMBERED_MAX {
            let index = tools.rng.index(REMEMBERED_MAX);
            self.past.swap_remove_back(index);
        }
        self.past.push_back(message.clone());
    }
}

impl Misbehaviour for Replayer {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        self.remember(tools, message);

        let mut said = vec![say(to, message.clone())];
        if tools.rng.per_mille(300) && !self.past.is_empty() {
            let old = self.past[tools.rng.index(self.past.len())].clone();
            let to = tools.other();
            said.push(say(to, old));
        }
        said
    }

    fn on_message(&mut self, tools: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        self.remember(tools, message);
        Vec::new()
    }
}

/// Proposes batches that do not exist, and never sends batches or blocks.
pub(super) struct Withholder;

impl Misbehaviour for Withholder {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        match message {
            Message::Batch(_) | Message::Extent(_) => Vec::new(),
            Message::Order(fsm::Message::Propose(vote, payload)) if vote.seat == tools.seat() => {
                let Ok(mut proposal) = Proposal::from_bytes(&payload.bytes) else {
                    return vec![say(to, message.clone())];
                };
                if let Body::Transactions(batches) = &mut proposal.body {
                    // Derive the digest of the nonexistent batch from the proposal, so that all
                    // members receive the same digest.
                    let name = payload.digest;
                    batches.push(BatchRef::Named(name));
                }

                let payload = fsm::Payload {
                    digest: proposal.digest(),
                    bytes: proposal.to_bytes(),
                };
                let vote = tools.revote(vote, payload.digest);
                vec![say(
                    to,
                    Message::Order(fsm::Message::Propose(vote, payload)),
                )]
            }
            // The member's own WRITE vote is for the unaltered proposal, so do not send it.
            Message::Order(fsm::Message::Vote(vote))
                if matches!(vote.ballot.kind, Kind::Write)
                    && tools.view.leader(vote.ballot.regency) == tools.seat() =>
            {
                Vec::new()
            }
            other => vec![say(to, other.clone())],
        }
    }
}
