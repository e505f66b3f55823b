//! Detects at startup that our log has been rolled back, for example by a restore from a backup.
//!
//! A member that has forgotten its votes could equivocate without knowing it. Before it votes, it
//! therefore asks the other committee members to send back the statements (such as votes) that it
//! signed earlier. Votes are durable before they are sent, so a statement that the log cannot
//! account for (`committee::Memory`) proves a rollback. The exception is a PROPOSE in a view
//! whose leaders send it early.
//!
//! The statements carry our own signature, so a faulty member cannot forge a rollback and can only
//! omit statements. The check is not complete: it finds a rollback only if a responding member
//! presents a lost statement.
//!
//! Invariants:
//! - We sign no new vote or STOP-DATA until a quorum, including us, has responded. A newly created
//!   key is exempt. Asserted in `save_before`. Asserted in `install`.
//! - After a rollback is detected, we do not vote again in this view, even after a restart. Tested
//!   by `a_log_that_was_rolled_back_signs_nothing_any_more`. Asserted in `assert_invariants`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::evidence::{Evidence, forgets};
use consortium_committee::{
    Height, Kind, Lapse, Memory, Promised, Seat, StopData, Vote, Voter, VoterRecord,
};
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Outbox, Span, Time};

use super::core::{Core, Scene};
use super::instance::Instance;
use super::message::{HELD_VOTES_MAX, Held, Message, Recall as Said};

/// The state of our own rollback check. It also keeps other members' signed statements, so that we
/// can answer their checks.
#[derive(Debug)]
pub(super) struct Recall {
    /// The contents of our log at startup, or `None` if we are not on the committee.
    memory: Option<Memory>,
    /// The id of our rollback check request. It is taken from the clock, so that responses to a
    /// request from before a restart do not count.
    number: u64,
    answered: BTreeSet<Seat>,
    is_fresh: bool,
    /// The evidence of a rollback, if one was detected.
    lapse: Option<Lapse>,
    /// The latest vote of each kind from each committee member. We keep it even after discarding
    /// the consensus state of its height, so that we can show it to a signer that checks whether
    /// its log was rolled back.
    newest: BTreeMap<(Seat, Kind), Vote>,
    /// The latest STOP-DATA from each committee member.
    stop_data: BTreeMap<Seat, StopData>,
    /// When we last responded to each committee member, for rate limiting.
    told: BTreeMap<Seat, Time>,
}

/// The effect of a response on our rollback check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The response neither completes the check nor reveals a new rollback.
    Same,
    /// A quorum has now responded. Each response lists statements that we signed earlier, and our
    /// log is consistent with all of them.
    Cleared,
    /// Our log was rolled back.
    Lapsed(Lapse),
}

impl Recall {
    /// Prepares the rollback check from the voting state that was recovered from our log. The check
    /// is skipped if `is_fresh` is true, because a newly created key has signed nothing.
    pub(super) fn new(voter: Option<&Voter>, certified: Height, is_fresh: bool) -> Self {
        Self {
            is_fresh,
            memory: voter.map(|voter| Memory::of(voter, certified)),
            number: 0,
            answered: BTreeSet::new(),
            lapse: voter.and_then(Voter::lapse),
            newest: BTreeMap::new(),
            stop_data: BTreeMap::new(),
            told: BTreeMap::new(),
        }
    }

    /// Returns the evidence of a rollback, if one was detected.
    pub(super) fn lapse(&self) -> Option<Lapse> {
        self.lapse
    }

    /// Remembers a vote, so that we can show it to its signer when that member checks whether its
    /// log was rolled back.
    pub(super) fn note(&mut self, vote: &Vote) {
        let place = |vote: &Vote| (vote.ballot.height, vote.ballot.regency);
        let held = self
            .newest
            .entry((vote.seat, vote.ballot.kind))
            .or_insert(*vote);
        if place(vote) > place(held) {
            *held = *vote;
        }
    }

    /// Remembers a STOP-DATA message, so that we can show it to its signer when that member checks
    /// whether its log was rolled back. Returns evidence of a fault if the message contradicts the
    /// member's earlier STOP-DATA or ACCEPT.
    pub(super) fn note_stop_data(&mut self, data: &StopData) -> Option<Evidence> {
        let held = self.stop_data.get(&data.seat);
        let accept = self.newest.get(&(data.seat, Kind::Accept));
        let evidence = if let Some(held) = held
            && held.regency == data.regency
            && held != data
        {
            Some(Evidence::Claims(held.clone(), data.clone()))
        } else if let Some(accept) = accept
            && forgets(accept, data)
        {
            Some(Evidence::Amnesia(*accept, data.clone()))
        } else {
            None
        };

        if held.is_none_or(|held| held.regency < data.regency) {
            self.stop_data.insert(data.seat, data.clone());
        }
        evidence
    }
}

impl Core {
    /// Returns whether the rollback check has passed or is not needed.
    pub(super) fn is_cleared(&self) -> bool {
        let is_answered = self.recall.answered.len() + 1 >= self.view.sizes().q;
        is_answered || self.recall.is_fresh || mutants::is(Mutant::NoQuestion)
    }

    /// Collects the statements that the member `seat` signed, preferring the highest heights. They
    /// come from running consensus instances, from certificates and from that member's latest
    /// votes.
    fn held_of(&self, seat: Seat) -> Held {
        let locks = self.voter.iter().flat_map(Voter::promises);
        let locks = locks.filter_map(|(_, promise)| promise.lock.as_ref());
        let decisions = self.instances.values().filter_map(Instance::decision);
        let certificates = self.base.iter().chain(locks).chain(decisions);
        let certified = certificates.filter_map(|certificate| certificate.vote_of(seat));

        let proposals = self.instances.values().filter_map(Instance::proposal);
        let proposals = proposals.filter(|vote| vote.seat == seat).copied();
        let open = self
            .instances
            .values()
            .flat_map(|instance| instance.votes_of(seat));
        let newest = self
            .recall
            .newest
            .range((seat, Kind::Propose)..=(seat, Kind::Persist));
        let newest = newest.map(|(_, vote)| *vote);

        // The map removes duplicates and sorts the votes by height.
        let mut votes: BTreeMap<(Height, Kind, Digest), Vote> = BTreeMap::new();
        for vote in certified.chain(proposals).chain(open).chain(newest) {
            let ballot = vote.ballot;
            votes.insert((ballot.height, ballot.kind, ballot.digest), vote);
        }

        Held {
            votes: votes.into_values().rev().take(HELD_VOTES_MAX).collect(),
            stop_data: self.recall.stop_data.get(&seat).cloned(),
        }
    }

    /// Searches a peer's response (`held`) for a statement that has our signature but is not
    /// consistent with our log, and returns the first one.
    fn unknown_of(&self, held: &Held) -> Option<Promised> {
        let voter = self.voter.as_ref()?;
        let own = voter.seat();

        // A late response may include votes that we cast after the rollback check passed. In that
        // case, compare the response with our current voting state. Against the state from startup,
        // those votes would look like evidence of a rollback.
        let current;
        let memory = if self.is_cleared() {
            current = Memory::of(voter, self.certified());
            &current
        } else {
            self.recall.memory.as_ref()?
        };

        // Only our own signature proves anything about our log, and only if the vote was durable
        // before it was sent.
        let was_durable =
            |vote: &&Vote| vote.ballot.kind != Kind::Propose || !self.proposes_early();
        let votes = held.votes.iter().filter(|vote| vote.seat == own);
        let mut votes = votes.filter(was_durable);
        if let Some(vote) = votes.find(|vote| !memory.knows(vote)) {
            return Some(Promised::Vote(vote.ballot));
        }
        if let Some(data) = &held.stop_data
            && data.seat == own
            && !memory.knows_stop_data(data)
        {
            return Some(Promised::StopData(data.regency));
        }
        None
    }

    /// Processes a peer's response to our rollback check. The response lists statements that we
    /// signed earlier. If our log cannot account for one of them, the log was rolled back.
    pub(super) fn recalled(&mut self, holder: Seat, number: u64, held: &Held) -> Verdict {
        let is_ours = number == self.recall.number && number > 0;
        if !is_ours || self.recall.lapse.is_some() {
            return Verdict::Same;
        }

        if let Some(promise) = self.unknown_of(held) {
            let lapse = Lapse { holder, promise };
            self.recall.lapse = Some(lapse);
            return Verdict::Lapsed(lapse);
        }

        let was_cleared = self.is_cleared();
        self.recall.answered.insert(holder);
        if self.is_cleared() && !was_cleared {
            Verdict::Cleared
        } else {
            Verdict::Same
        }
    }

    /// Durably records that our log was rolled back, and discards our voting state so that we stop
    /// voting.
    pub(super) fn lapse(&mut self, lapse: Lapse, out: &mut Outbox<super::Ordering>) {
        let record = VoterRecord::Lapsed(lapse);
        out.save(super::Record::Voter(record));

        self.voter = None;
        self.recall.memory = None;
        out.emit(super::Event::Lapsed(lapse));
    }
}

impl Scene<'_> {
    /// Sends our rollback check request to every committee member that has not responded to it.
    pub(super) fn ask_recall(&mut self) {
        for index in 0..self.core.view.sizes().n {
            let seat = Seat(u16::try_from(index).expect("a committee index must fit in a u16"));
            self.ask_recall_of(seat);
        }
    }

    /// Sends our rollback check request to the member `seat`, unless it has responded or the check
    /// has passed.
    pub(super) fn ask_recall_of(&mut self, seat: Seat) {
        let Some(own) = self.core.seat() else {
            return;
        };
        if self.core.is_cleared() {
            return;
        }

        // The number 0 means that no request has been sent yet.
        if self.core.recall.number == 0 {
            self.core.recall.number = self.now.0.max(1);
        }

        if seat != own && !self.core.recall.answered.contains(&seat) {
            self.send_to(seat, Message::Recall(Said::Ask(self.core.recall.number)));
        }
    }

    /// Responds to another committee member's rollback check. This is rate-limited, because the
    /// response can be large.
    pub(super) fn answer_recall(&mut self, seat: Seat, number: u64) {
        let every = Span(self.core.options.resend.0 / 4);
        let last = self.core.recall.told.get(&seat);
        if last.is_some_and(|last| self.now - *last < every) {
            return;
        }

        self.core.recall.told.insert(seat, self.now);
        let held = self.core.held_of(seat);
        self.send_to(seat, Message::Recall(Said::Held(number, held)));
    }
}
