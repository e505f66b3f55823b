//! The state that is shared by the state machines for normal operation (`normal`) and leader
//! changes (`regency`). It includes the vote signer, the current leader term and the consensus
//! instances in progress.
//!
//! Invariants:
//! - The leader term (regency) never decreases. Asserted in `enter`.
//! - The *decided prefix*, the heights that are decided without a gap, only grows. The one
//!   exception is the end of a view, which voids any decisions after the view's last block.
//!   Asserted in `assert_invariants`.
//! - A proposal or vote from a peer is counted only at the first W heights after the decided
//!   prefix, where W is the window size. We therefore never vote further ahead. Enforced by
//!   `is_open`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::evidence::Evidence;
use consortium_committee::{
    Certificate, Height, Kind, Promise, Regency, Seat, View, Vote, Voter, VoterRecord,
};
use consortium_crypto::Digest;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Outbox, Span, Time, To};

use super::instance::Instance;
use super::message::{Message, Payload, Status, Sync};
use super::presence::Presence;
use super::rollback_check::Recall;
use super::unanimity::Patience;
use super::{Event, Options, Ordering, Record, Resumed};

/// The shared consensus state of one member.
#[derive(Debug)]
pub(super) struct Core {
    pub(super) view: View,
    pub(super) voter: Option<Voter>,
    pub(super) options: Options,
    /// Whether the committee has a leader. If not, another engine does the ordering.
    pub(super) is_led: bool,
    /// The current leader term.
    pub(super) regency: Regency,
    /// Whether we have processed the SYNC (the new leader's new-view message) of the current leader
    /// term. Term 0 needs none.
    pub(super) is_synchronised: bool,
    /// The SYNC message that started the current leader term, kept for members that missed it.
    pub(super) sync: Option<Sync>,
    /// The leader term that we are requesting with STOP, or the current term if we want no leader
    /// change.
    pub(super) asked: Regency,
    /// The latest block certificate, which covers all heights up to its own.
    pub(super) base: Option<Certificate>,
    /// The height up to which all heights are decided.
    pub(super) decided: Height,
    pub(super) instances: BTreeMap<Height, Instance>,
    /// The committee members that we have seen voting in a later leader term than ours. Each is
    /// mapped to the highest such term.
    pub(super) later_terms: BTreeMap<Seat, Regency>,
    /// Limits how often we forward the message that starts a leader term (SYNC). For each committee
    /// member, this stores the term of the last SYNC that we sent it and the time of sending.
    pub(super) sync_given: BTreeMap<Seat, (Regency, Time)>,
    /// The height of the reconfiguration block that ends the view, once it has been applied.
    pub(super) last: Option<Height>,
    /// The payloads that the last leader change requires to be proposed again, as a digest for each
    /// height.
    pub(super) bound: BTreeMap<Height, Digest>,
    /// The bound heights whose payload only has reported WRITEs, and no lock or decision. A single
    /// correct member may be the only one that has validated and stored such a payload.
    pub(super) witnessed: BTreeSet<Height>,
    /// The last leader term in which we have proposed since our start.
    pub(super) proposed_in: Option<Regency>,
    /// The leader term that we must give up, because we may have lost a PROPOSE in our restart.
    resigned_from: Option<Regency>,
    /// Whether the current leader has resigned, or has been passed over because it was absent when
    /// its predecessor resigned. The end of such a term does not show that the timeout is too
    /// short.
    pub(super) is_vacated: bool,
    /// Whether waiting for the WRITEs of all members has recently paid.
    pub(super) patience: Patience,
    /// The latest status from each committee member.
    pub(super) heard: BTreeMap<Seat, Status>,
    /// The time of the last message from the leader.
    pub(super) leader_heard: Time,
    /// Which committee members are known to be able to vote.
    pub(super) presence: Presence,
    /// Whether the `normal` machine is in a voting state.
    pub(super) may_vote: bool,
    /// The longest time that a height took to decide since progress was last reported.
    pub(super) slowest: Option<Span>,
    /// A counter that increases with protocol activity. If it is unchanged when the resend timer
    /// fires, nothing has happened in the meantime.
    pub(super) moves: u64,
    /// The deadline of the resend timer, if it is running.
    pub(super) resend_due: Option<Time>,
    /// The state of our startup check for a rolled-back log. It also stores the votes that other
    /// members have sent us. When one of those members restarts, it asks us for its own votes, to
    /// find out whether its log has lost any.
    pub(super) recall: Recall,
}

/// The context for handling one input: the shared state, the time and the outbox.
pub(super) struct Scene<'a> {
    pub(super) core: &'a mut Core,
    pub(super) now: Time,
    pub(super) out: &'a mut Outbox<Ordering>,
}

impl Core {
    pub(super) fn new(view: View, options: Options, resumed: Resumed) -> Self {
        let regency = resumed.voter.as_ref().map_or(Regency(0), Voter::installed);
        let certified = match &resumed.certificate {
            Some(certificate) => certificate.ballot.height,
            None => view.opening().height,
        };

        let mut core = Self {
            presence: Presence::new(view.sizes().q),
            view,
            recall: Recall::new(resumed.voter.as_ref(), certified, resumed.is_fresh),
            // A member whose log was rolled back must not vote again in this view.
            voter: resumed.voter.filter(|voter| voter.lapse().is_none()),
            options,
            is_led: true,
            regency,
            // The SYNC is not stored durably, so after a restart we must obtain it again.
            is_synchronised: regency == Regency(0),
            sync: None,
            asked: regency,
            base: resumed.certificate,
            decided: resumed.applied,
            instances: BTreeMap::new(),
            later_terms: BTreeMap::new(),
            sync_given: BTreeMap::new(),
            last: None,
            bound: BTreeMap::new(),
            witnessed: BTreeSet::new(),
            proposed_in: None,
            resigned_from: None,
            is_vacated: false,
            patience: Patience::default(),
            heard: BTreeMap::new(),
            leader_heard: Time(0),
            may_vote: false,
            resend_due: None,
            slowest: None,
            moves: 0,
        };

        // The first PROPOSE of a term is durable before it is sent, so the log shows whether there
        // can have been others.
        let has_led = core.voter.as_ref().is_some_and(Voter::may_have_proposed);
        let must_resign = has_led && core.proposes_early() && core.seat() == Some(core.leader());
        if must_resign && !mutants::is(Mutant::NoResignation) {
            core.resigned_from = Some(regency);
        }

        core.resume(resumed.payloads, &resumed.decisions);
        core
    }

    /// Returns the records that we would need after a restart: our votes and locks, the payloads
    /// and the decisions.
    pub(super) fn holdings(&self) -> Vec<Record> {
        let promises = self.voter.iter().flat_map(Voter::records);
        // If our log was rolled back, keep the record of the rollback, so that voting stays
        // disabled after a restart. The vote signer would normally supply this record. We add it
        // here because we dropped the signer when we detected the rollback.
        let lapse = self.recall.lapse().map(VoterRecord::Lapsed);
        let mut records: Vec<Record> = promises.chain(lapse).map(Record::Voter).collect();

        for (height, instance) in &self.instances {
            let payloads = instance.payloads();
            records.extend(payloads.map(|payload| Record::Payload(*height, payload)));
            records.extend(instance.decision().cloned().map(Record::Decision));
        }
        records
    }

    /// Restores the payloads and decisions for heights that are not yet both applied and certified.
    fn resume(&mut self, payloads: Vec<(Height, Payload)>, decisions: &[Certificate]) {
        let closed = self.certified().min(self.decided);

        for (height, payload) in payloads.into_iter().filter(|(height, _)| *height > closed) {
            // A height may have payloads from many leader terms. Never evict a written, locked or
            // decided one.
            let mut kept = self.kept(height);
            let decided = decisions.iter().map(|decision| &decision.ballot);
            let decided = decided.filter(|ballot| ballot.height == height);
            kept.extend(decided.map(|ballot| ballot.digest));

            let instance = self.instance(height);
            instance.add_payload(&payload, &kept);
            // A payload is stored only if it was validated or decided.
            instance.mark_valid(&payload.digest);
        }

        // A decision counts only together with its payload, because the block cannot be applied
        // without it.
        for decision in decisions
            .iter()
            .filter(|decision| decision.ballot.height > closed)
        {
            let instance = self.instance(decision.ballot.height);
            if instance.payload(&decision.ballot.digest).is_some() {
                instance.decide(decision);
            }
        }

        while self.is_decided(self.decided.next()) {
            self.decided = self.decided.next();
        }
    }

    pub(super) fn scene<'a>(&'a mut self, now: Time, out: &'a mut Outbox<Ordering>) -> Scene<'a> {
        let core = self;
        Scene { core, now, out }
    }

    /// Checks the invariants after an input. `decided_before` is the previous decided height.
    pub(super) fn assert_invariants(&self, decided_before: Height) {
        assert!(
            self.decided >= decided_before || self.last == Some(self.decided),
            "the decided prefix may shrink only to the view's last block"
        );
        assert!(
            self.asked >= self.regency,
            "we must not ask for an old term"
        );
        assert!(
            self.is_synchronised || self.bound.is_empty(),
            "only the current term's SYNC may bind a height"
        );
        assert!(
            self.recall.lapse().is_none() || self.voter.is_none(),
            "a member whose log was rolled back must not keep its voter"
        );

        if let Some(voter) = &self.voter
            && !mutants::is(Mutant::LockLowered)
        {
            assert_eq!(voter.installed(), self.regency, "the term must be durable");
        }
    }

    /// Enables or disables voting.
    pub(super) fn allow(&mut self, may_vote: bool, now: Time) {
        self.may_vote = may_vote;
        if let Some(own) = self.seat() {
            self.presence.count(own, may_vote, now);
        }
    }

    /// Returns our index in the committee, if we have a voting key.
    pub(super) fn seat(&self) -> Option<Seat> {
        self.voter.as_ref().map(Voter::seat)
    }

    /// Returns the leader of the current leader term.
    pub(super) fn leader(&self) -> Seat {
        self.view.leader(self.regency)
    }

    /// Returns whether we are the leader, the leader change that started our term is complete, and
    /// we have not resigned.
    pub(super) fn is_leading(&self) -> bool {
        let is_leader = self.seat() == Some(self.leader()) && !self.has_resigned();
        self.is_led && self.is_synchronised && is_leader
    }

    /// Returns whether the leaders of this view send a PROPOSE before it is durable. A leader must
    /// then be replaced if it restarts, so every quorum must be able to change the leader.
    pub(super) fn proposes_early(&self) -> bool {
        let sizes = self.view.sizes();
        self.view.is_unanimous() && sizes.n > 1 && sizes.q == sizes.n - sizes.f
    }

    /// Returns whether the current leader term is ours, but we may not propose in it any more.
    pub(super) fn has_resigned(&self) -> bool {
        self.resigned_from == Some(self.regency)
    }

    /// Returns whether the current leader term ends by a hand-over, and not by a timeout.
    pub(super) fn is_handing_over(&self) -> bool {
        self.is_vacated || self.has_resigned()
    }

    /// Returns the height of the latest block certificate, or of the block that started the view.
    pub(super) fn certified(&self) -> Height {
        self.base
            .as_ref()
            .map_or(self.view.opening().height, |base| base.ballot.height)
    }

    /// Returns the highest height on which we may vote. It is at most `window` above the decided
    /// prefix. It is also at most `ahead_max + window` above the latest block certificate, so that
    /// all our locks fit in one report to a new leader.
    pub(super) fn top(&self) -> Height {
        let window = self.options.window;
        let reach = self
            .certified()
            .plus(self.options.ahead_max.saturating_add(window));
        let last = self.last.unwrap_or(Height(u64::MAX));
        self.decided.plus(window).min(reach).min(last)
    }

    /// Stores the digests that a leader change requires to be proposed again, except those above
    /// the end of the view.
    pub(super) fn bind(&mut self, mut bound: BTreeMap<Height, Digest>) {
        if let Some(last) = self.last {
            drop(bound.split_off(&last.next()));
        }
        self.bound = bound;
    }

    /// Ends the view at its applied reconfiguration block (height `last`), discarding later state.
    pub(super) fn end_at(&mut self, last: Height) {
        assert!(
            last > self.view.opening().height,
            "a view must contain at least one block"
        );

        self.last = Some(last);
        self.decided = last;
        drop(self.instances.split_off(&last.next()));
        drop(self.bound.split_off(&last.next()));
    }

    /// Returns whether `height` is within the voting window.
    pub(super) fn is_open(&self, height: Height) -> bool {
        height > self.decided && (height <= self.top() || mutants::is(Mutant::NoWindow))
    }

    /// Returns whether more decisions are expected. This looks at the heights from the first
    /// undecided one upwards. It returns true if one of them is being voted on, is already decided,
    /// or must be proposed again after a leader change.
    pub(super) fn has_open(&self) -> bool {
        let next = self.decided.next();
        if self.bound.range(next..).next().is_some() {
            return true;
        }

        let join = self.view.sizes().f + 1;
        self.instances
            .range(next..)
            .any(|(_, instance)| instance.is_open(join) || instance.decision().is_some())
    }

    /// Returns whether the committee member `seat` is in our leader term but has not voted at the
    /// next undecided height. That member may have missed every message for the height, so it would
    /// not know that it should ask for them.
    pub(super) fn is_unheard_by(&self, seat: Seat, status: &Status) -> bool {
        let next = self.instances.get(&self.decided.next());
        let is_silent = next.is_some_and(|instance| instance.votes_of(seat).next().is_none());
        let is_in_our_term = status.regency == self.regency && status.is_synchronised;
        is_silent && is_in_our_term && status.decided <= self.decided
    }

    /// See [`Ordering::is_surplus`].
    pub(super) fn is_surplus(&self, vote: &Vote) -> bool {
        let ballot = &vote.ballot;
        // Any vote would tell us of a later leader term, or that its signer is able to vote again.
        if ballot.regency != self.regency || !self.presence.is_able(vote.seat) {
            return false;
        }

        let instance = self.instances.get(&ballot.height);
        if ballot.height <= self.decided {
            if ballot.kind == Kind::Accept && self.unaccepted_decision(ballot.height).is_some() {
                return false; // We must answer it with our own.
            }

            // At a decided height, only a vote for another digest needs a closer look.
            let decision = instance.and_then(Instance::decision);
            return decision.is_none_or(|decision| decision.ballot.digest == ballot.digest);
        }

        if self.expects_unanimity() {
            return false; // Even a WRITE beyond the quorum can decide the height.
        }

        // A WRITE that matches our lock adds nothing to the quorum that we have. But if its signer
        // has voted here before, it could still be evidence of equivocation.
        let lock = self
            .promise(ballot.height)
            .and_then(|promise| promise.lock.as_ref());
        let is_first = |instance: &Instance| instance.votes_of(vote.seat).next().is_none();
        lock.is_some_and(|lock| lock.ballot == *ballot) && instance.is_some_and(is_first)
    }

    /// Returns whether we may be missing a message: a vote, a block certificate, a STOP or a SYNC.
    pub(super) fn is_unsettled(&self) -> bool {
        let is_changing = !self.is_synchronised || self.asked > self.regency;
        let is_late = is_changing || self.is_regency_over();
        self.has_open() || self.decided > self.certified() || is_late
    }

    /// Returns whether f + 1 committee members report a longer decided prefix than ours. One of
    /// them is correct, so we are lagging and should not blame the leader.
    pub(super) fn is_behind(&self) -> bool {
        let ahead = self
            .heard
            .iter()
            .filter(|(seat, status)| Some(**seat) != self.seat() && status.decided > self.decided);
        ahead.count() > self.view.sizes().f
    }

    /// Returns whether the last leader change allows the payload with `digest` at `height`.
    pub(super) fn allows(&self, height: Height, digest: &Digest) -> bool {
        self.bound.get(&height).is_none_or(|bound| bound == digest)
    }

    /// Returns the votes that we have signed at `height`.
    pub(super) fn promise(&self, height: Height) -> Option<&Promise> {
        self.voter.as_ref()?.promise(height)
    }

    /// Returns whether f + 1 committee members vote in a later leader term. One of them is correct,
    /// so we have missed a leader change.
    fn is_regency_over(&self) -> bool {
        let above = self
            .later_terms
            .values()
            .filter(|heard| **heard > self.regency);
        above.count() > self.view.sizes().f
    }

    /// Returns the digests whose payloads must not be evicted at `height`, because they are
    /// proposed, written, locked, decided or required by the last leader change. A later leader
    /// change can require the payload of our latest WRITE, and we may be its only correct holder.
    pub(super) fn kept(&self, height: Height) -> Vec<Digest> {
        let promise = self.promise(height);
        let written = promise.and_then(|promise| Some(promise.written?.digest));
        let locked = promise.and_then(|promise| Some(promise.lock.as_ref()?.ballot.digest));
        let instance = self.instances.get(&height);
        let decided = instance.and_then(|instance| Some(instance.decision()?.ballot.digest));
        let proposed = instance.and_then(|instance| Some(instance.proposed()?.digest));
        let bound = self.bound.get(&height).copied();

        [written, locked, decided, proposed, bound]
            .into_iter()
            .flatten()
            .collect()
    }

    pub(super) fn is_decided(&self, height: Height) -> bool {
        self.instances
            .get(&height)
            .is_some_and(|instance| instance.decision().is_some())
    }

    /// Returns whether we have proposed at `height` in the current leader term, even before a
    /// restart.
    pub(super) fn has_proposed(&self, height: Height) -> bool {
        let promise = self.promise(height);
        let proposed = promise.and_then(|promise| promise.proposed);
        proposed.is_some_and(|lock| lock.regency == self.regency)
    }

    /// Returns the lowest height at which we may propose a new payload. The flag says whether the
    /// last leader change requires a payload at some higher height.
    pub(super) fn next_height(&self) -> Option<(Height, bool)> {
        if !self.is_leading() {
            return None;
        }

        // A proposal must carry a block certificate that is at most `ahead_max` heights below it.
        // This keeps ordering from running far ahead of execution.
        let most = self
            .top()
            .min(self.certified().plus(self.options.ahead_max));

        let mut height = self.decided.next();
        while height <= most {
            let is_taken = self.has_proposed(height) || self.is_decided(height);
            if !is_taken && !self.bound.contains_key(&height) {
                let is_waited_for = self.bound.keys().any(|bound| *bound > height);
                return Some((height, is_waited_for));
            }
            height = height.next();
        }
        None
    }

    /// Returns our status. If `is_question` is set, the receiver responds with its own.
    pub(super) fn status(&self, is_question: bool) -> Status {
        Status {
            view: self.view.id(),
            regency: self.regency,
            is_synchronised: self.is_synchronised,
            decided: self.decided,
            certified: self.certified(),
            is_question,
        }
    }

    /// Switches to the leader term `regency`. This discards the WRITE votes counted so far and the
    /// payload requirements of the previous leader change.
    pub(super) fn enter(&mut self, regency: Regency, is_synchronised: bool) {
        assert!(
            regency >= self.regency,
            "the leader term must never decrease"
        );

        self.regency = regency;
        self.is_synchronised = is_synchronised;
        self.sync = None;
        self.slowest = None;
        self.bound.clear();
        self.witnessed.clear();
        self.is_vacated = false;
        self.moves += 1;

        for instance in self.instances.values_mut() {
            instance.enter_regency();
        }
    }

    pub(super) fn instance(&mut self, height: Height) -> &mut Instance {
        self.instances.entry(height).or_default()
    }
}

impl Scene<'_> {
    pub(super) fn send(&mut self, message: Message) {
        self.out.send(To::Committee, message);
    }

    pub(super) fn send_to(&mut self, seat: Seat, message: Message) {
        self.out.send(To::One(seat), message);
    }

    pub(super) fn save(&mut self, records: Vec<VoterRecord>) {
        for record in records {
            self.out.save(Record::Voter(record));
        }
    }

    pub(super) fn fault(&mut self, seat: Seat, votes: Option<Box<(Vote, Vote)>>) {
        let evidence = votes.map(|votes| Box::new(Evidence::Votes(votes.0, votes.1)));
        self.out.emit(Event::Fault(seat, evidence));
    }
}
