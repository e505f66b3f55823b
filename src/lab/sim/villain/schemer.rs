//! A Byzantine strategy that combines several lies in order to exploit the isolation of a member
//! during a leader change (see `faults::ambush`).
//!
//! The shortest counterexamples that the model checker found for faulty ordering rules each need
//! more than one lie. This strategy supports every proposal that another member votes for, claims
//! locks that do not exist, and leads with an old SYNC. It behaves correctly in half of the leader
//! terms, because a committee with one isolated member could otherwise never make progress.

use std::collections::BTreeMap;

use consortium_committee::{
    Certificate, Claim, ClaimKind, Height, Kind, Lock, MemberId, Regency, Seat, StopData, Vote,
};
use consortium_fsm as fsm;
use consortium_replica::Message;

use super::toolbox::{Misbehaviour, Toolbox, rival_of, say};
use crate::actors::member::Leaving;

/// The number of alternative proposals that the Byzantine member remembers.
const SECONDS_MAX: usize = 64;

/// The Byzantine member's behaviour in one leader term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    /// The member behaves correctly.
    Truth,
    /// The member claims locks that do not exist. As the leader, it starts its term by replaying
    /// the opening message (SYNC) of an earlier term.
    Invent,
    /// The member claims no locks. As the leader, it starts its term from the leader-change reports
    /// (STOP-DATA) that contain the fewest locks.
    Forget,
}

/// The state of this strategy.
#[derive(Default)]
pub(super) struct Schemer {
    /// For each height, a valid alternative to the first proposal that this member saw at that
    /// height.
    seconds: BTreeMap<Height, fsm::Payload>,
    /// The first SYNC (the message that starts a leader term) that the member received. Replaying
    /// it in a later term hides all locks that were taken since.
    sync: Option<fsm::Sync>,
    /// The latest leader-change report (STOP-DATA) from each other committee member.
    claims: BTreeMap<Seat, (StopData, Vec<Certificate>)>,
    /// The behaviour that the member chose for the most recent leader term.
    plan: Option<(Regency, Plan)>,
}

impl Schemer {
    fn plan(&mut self, tools: &mut Toolbox<'_>, regency: Regency) -> Plan {
        if let Some((planned_for, plan)) = self.plan
            && planned_for == regency
        {
            return plan;
        }

        let plans = [Plan::Truth, Plan::Truth, Plan::Invent, Plan::Forget];
        let plan = plans[tools.rng.index(4)];
        self.plan = Some((regency, plan));
        plan
    }

    fn lies(&mut self, tools: &mut Toolbox<'_>, regency: Regency) -> bool {
        self.plan(tools, regency) != Plan::Truth
    }

    /// Returns an alternative proposal for `height`, which is the same on every call.
    fn second(&mut self, height: Height, payload: &fsm::Payload) -> Option<fsm::Payload> {
        if let Some(known) = self.seconds.get(&height) {
            return Some(known.clone());
        }

        let second = rival_of(payload)?;
        self.seconds.insert(height, second.clone());
        if self.seconds.len() > SECONDS_MAX {
            self.seconds.pop_first();
        }
        Some(second)
    }

    /// Returns a false leader-change report (STOP-DATA). The report either claims no locks, or
    /// claims that the member locked each of its alternative proposals in the previous leader term.
    fn lie(&self, tools: &Toolbox<'_>, plan: Plan, data: &StopData) -> Option<StopData> {
        let regency = Regency(data.regency.0.checked_sub(1)?);
        let above = self.seconds.range(data.base.next()..);
        let claims = above.map(|(height, second)| Claim {
            height: *height,
            kind: ClaimKind::Locked,
            lock: Lock {
                regency,
                digest: second.digest,
            },
        });
        let claims = match plan {
            Plan::Invent => claims.collect(),
            Plan::Forget | Plan::Truth => Vec::new(),
        };

        let base = (data.base, data.base_digest);
        tools.stop_data(data.regency, base, data.timeout_us, claims)
    }

    /// Returns a message that starts a leader term (SYNC) and reports as few locks as possible. It
    /// combines an empty leader-change report (STOP-DATA) from this member with the shortest
    /// reports from the others.
    fn least(&self, tools: &Toolbox<'_>, sync: &fsm::Sync) -> Option<fsm::Sync> {
        let own = sync.set.iter().find(|data| data.seat == tools.seat())?;
        let own = self.lie(tools, Plan::Forget, own)?;

        let others = self.claims.values();
        let mut others: Vec<_> = others
            .filter(|(data, _)| data.regency == sync.regency)
            .collect();
        others.sort_by_key(|(data, _)| data.claims.len());
        others.truncate(sync.set.len() - 1);

        let mut set: Vec<StopData> = others.iter().map(|(data, _)| data.clone()).collect();
        set.push(own);
        set.sort_by_key(|data| data.seat);
        let proofs = others.iter().flat_map(|(_, proofs)| proofs);
        Some(fsm::Sync {
            set,
            proofs: sync.proofs.iter().chain(proofs).cloned().collect(),
            ..sync.clone()
        })
    }

    /// Returns the SYNC to send instead of `sync`, if any.
    fn lead(&self, tools: &Toolbox<'_>, plan: Plan, sync: &fsm::Sync) -> Option<fsm::Sync> {
        match plan {
            Plan::Truth => None,
            Plan::Forget => self.least(tools, sync),
            Plan::Invent => self.sync.clone().map(|old| fsm::Sync {
                regency: sync.regency,
                ..old
            }),
        }
    }

    /// Returns a false replacement for one of the member's own messages, or `None` if the message
    /// is to be sent unchanged.
    fn falsify(&mut self, tools: &mut Toolbox<'_>, message: &Message) -> Option<fsm::Message> {
        let Message::Order(order) = message else {
            return None;
        };
        match order {
            fsm::Message::StopData(data, proofs) if self.lies(tools, data.regency) => {
                let plan = self.plan(tools, data.regency);
                let lied = self.lie(tools, plan, data)?;
                Some(fsm::Message::StopData(lied, proofs.clone()))
            }
            fsm::Message::Sync(sync) if tools.view.leader(sync.regency) == tools.seat() => {
                let plan = self.plan(tools, sync.regency);
                self.lead(tools, plan, sync).map(fsm::Message::Sync)
            }
            fsm::Message::Propose(vote, payload)
                if vote.seat == tools.seat() && self.lies(tools, vote.ballot.regency) =>
            {
                let second = self.second(vote.ballot.height, payload)?;
                let vote = tools.revote(vote, second.digest);
                Some(fsm::Message::Propose(vote, second))
            }
            _ => None,
        }
    }

    /// Sends the signer of `vote` a WRITE and an ACCEPT for the same proposal.
    fn back(tools: &Toolbox<'_>, vote: &Vote) -> Vec<Leaving> {
        let ballot = vote.ballot;
        let Some(seat) = tools.view.seats().get(vote.seat.index()) else {
            return Vec::new();
        };

        let votes = [Kind::Write, Kind::Accept]
            .map(|kind| tools.vote(kind, ballot.regency, ballot.height, ballot.digest));
        let messages = votes.map(|vote| Message::Order(fsm::Message::Vote(vote)));
        messages.map(|message| say(seat.member, message)).into()
    }
}

impl Misbehaviour for Schemer {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        if let Message::Order(fsm::Message::Vote(vote)) = message
            && self.lies(tools, vote.ballot.regency)
        {
            // Drop the replica's vote, because `on_message` sends this member's votes instead.
            return Vec::new();
        }

        let falsified = self.falsify(tools, message).map(Message::Order);
        vec![say(to, falsified.unwrap_or_else(|| message.clone()))]
    }

    fn on_message(&mut self, tools: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        match message {
            Message::Order(fsm::Message::Propose(vote, payload)) => {
                self.second(vote.ballot.height, payload);
                Vec::new()
            }
            Message::Order(fsm::Message::Sync(sync)) => {
                self.sync.get_or_insert_with(|| sync.clone());
                Vec::new()
            }
            Message::Order(fsm::Message::StopData(data, proofs)) => {
                let claims = (data.clone(), proofs.clone());
                self.claims.insert(data.seat, claims);
                Vec::new()
            }
            Message::Order(fsm::Message::Vote(vote))
                if vote.ballot.kind == Kind::Write && self.lies(tools, vote.ballot.regency) =>
            {
                Self::back(tools, vote)
            }
            Message::Order(fsm::Message::Fetch(height, digest)) => {
                let held = self.seconds.get(height);
                let Some(second) = held.filter(|second| second.digest == *digest) else {
                    return Vec::new();
                };
                let message = Message::Order(fsm::Message::Payload(*height, second.clone()));
                let others = tools.others().into_iter();
                others.map(|other| say(other, message.clone())).collect()
            }
            _ => Vec::new(),
        }
    }
}
