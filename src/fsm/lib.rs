//! Byzantine consensus within one committee: a pipelined variant of Mod-SMaRt (Sousa and Bessani,
//! 2012), which is closely related to PBFT.
//!
//! The n members of a committee agree on one opaque payload for each height. Up to f = ⌊(n − 1) /
//! 3⌋ members may be Byzantine, and any two quorums of q members share a correct one. Safety does
//! not depend on timing, and liveness assumes partial synchrony. The replica (the `consortium`
//! module) builds, validates and executes the payloads.
//!
//! A *regency* is one leader's term, which PBFT calls a view. In this project, a *view* is an epoch
//! with a fixed committee, and a *seat* is a member's place on that committee.
//!
//! # Normal case
//!
//! 1. The leader broadcasts PROPOSE with a payload.
//! 2. A member that finds the payload valid stores it durably and broadcasts a WRITE vote.
//! 3. A member that has q matching WRITE votes stores them as its *lock* and broadcasts an ACCEPT
//!    vote.
//! 4. The height is decided by q matching ACCEPT votes from one leader term.
//!
//! In a view with *unanimous decisions*, the same WRITE from all n members decides at once, and a
//! member briefly holds back its ACCEPT in the hope of that (`unanimity`).
//!
//! Unlike in the paper, members vote on a window of W heights at once, starting at the first
//! undecided height. The heights are independent instances that may be decided in any order, and
//! the replica executes them in height order. After execution, members sign the block header (a
//! PERSIST vote). A quorum of these votes is a block certificate, which allows the consensus state
//! up to that height to be discarded.
//!
//! # Leader change
//!
//! A member that sees no progress broadcasts STOP. After q STOPs, it enters the next leader term
//! and sends the new leader a STOP-DATA, which reports its locks and decisions. The leader
//! broadcasts n − f of these reports in a SYNC message. From the SYNC, every member computes which
//! payloads must be proposed again.
//!
//! A decided payload is locked by q members. Any n − f reports therefore include one from a correct
//! member that locked it. This is why a decision survives every leader change. A unanimous decision
//! survives because the reports also contain each member's latest WRITE (`sync`).
//!
//! Invariants:
//! - With at most f faulty members, no two different payloads are decided at one height. Tested by
//!   `one_height_holds_in_two_regencies`.
//! - A vote is durable before it is sent, and a WRITE is sent only after its payload is durable. A
//!   decision therefore survives a simultaneous power loss at all members. Enforced by
//!   `save_before`. Tested by `one_height_holds_in_two_regencies`.
//! - A leader that may have lost a PROPOSE, which can be sent before it is durable, proposes
//!   nothing more in its term. Tested by
//!   `a_leader_that_has_lost_a_proposal_resigns_and_keeps_voting`.
//! - A member votes only within the window, which bounds its memory and the size of a STOP-DATA.
//!   Enforced by `is_open`.
//!
//! [`Ordering`] combines three state machines: `normal` (roles and voting), `regency` (leader
//! change) and `view` (collecting the keys of the next committee). Each file starts with its
//! transition table. All votes are signed by `committee::Voter`. `docs/internals/protocol.md`
//! describes the whole protocol.

mod change;
mod collect;
mod core;
mod instance;
mod message;
#[allow(missing_docs, reason = "statig generates the enum of states")]
mod normal;
mod presence;
mod progress_timeout;
mod regency;
mod repair;
mod rollback_check;
mod slow_leader;
mod stops;
mod sync;
mod unanimity;
mod view;
mod voting;

use consortium_blocks::NextKey;
use consortium_blocks::body::NextSeat;
use consortium_blocks::evidence::Evidence;
use consortium_committee::{
    Certificate, Height, Lapse, Regency, Seat, StopData, View, Vote, Voter, VoterRecord,
};
use consortium_crypto::{Digest, Verified};
use consortium_machine::{Input, Machine, Outbox, Span, Time, To};
use statig::blocking::{IntoStateMachineExt as _, StateMachine};

use self::core::Core;
pub use self::instance::PAYLOADS_MAX;
pub use self::message::{Heard, Held, Message, MessageError, Payload, Recall, Status, Stop, Sync};
use self::normal::Normal;
pub use self::normal::State as NormalState;
pub use self::progress_timeout::PaceOptions;
use self::regency::RegencyChange;
use self::rollback_check::Verdict;
pub use self::view::Assembly;
use self::view::ViewGeneration;

/// The timers of the ordering protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The progress timer for a leader term. If nothing is ordered in time, the member asks for a
    /// new leader.
    Progress(Regency),
    /// The retransmission timer. If nothing has happened, the member asks its peers for their
    /// status.
    Resend,
    /// Ends the wait for the WRITEs of all members at this height, so that the member sends ACCEPT.
    Unanimity(Height),
}

/// An input from the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Start the protocol, after the log has been replayed.
    Start,
    /// Propose a payload at the height that [`Ordering::next_height`] returned.
    Propose(Height, Payload),
    /// Whether the payload from an [`Event::Check`] is valid.
    Checked(Height, Digest, bool),
    /// A block certificate is available, and blocks have been applied up to the given height.
    Certified(Certificate, Height),
    /// The current backlog and progress. The replica sends this whenever either may have changed.
    Work(Work),
    /// Reports that the leader of the given term is censoring: it has ordered too many blocks that
    /// omit a pending transaction. This member then asks for a new leader, at most once per term. A
    /// report about an earlier term is ignored.
    ///
    /// Unlike a request after a timeout, this request for a new leader stays active for a while
    /// even if new blocks arrive. That is necessary because a censoring leader still produces
    /// blocks.
    Complain(Regency),
    /// The connection to a committee member went up (`true`) or down (`false`).
    Connected(Seat, bool),
    /// This member's role has changed.
    Change(Role),
    /// The block that announces the next committee was applied.
    Assembled(Assembly),
    /// A verified fresh key for the next view has arrived.
    Key(NextKey),
    /// In a leaderless committee, the engine has decided all heights up to this one.
    Decided(Height),
    /// The block at this height was applied.
    Applied(Height),
    /// The reconfiguration block at this height was applied. It ends the view, and any decisions
    /// above it are void.
    Reconfigured(Height),
}

/// The replica's backlog and progress, which drive the progress timer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Whether the leader has something to propose: either pending transactions, or a control block
    /// such as a checkpoint.
    pub is_due: bool,
    /// The age of the oldest pending work, or 0 if there is none.
    pub oldest: Span,
    /// The number of transactions and control blocks applied since this process started. Only an
    /// increase counts as progress, so a leader cannot keep its role with empty blocks.
    pub ordered: u64,
}

/// A change of role that the replica reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The member has joined the committee, but has not started voting.
    Invited,
    /// The member is no longer on the committee.
    Unseated,
    /// The member has started (`true`) or finished (`false`) taking a snapshot.
    Checkpointing(bool),
    /// The member's state contradicts a certificate, so it must halt.
    Failed,
    /// The member's log was rolled back. It keeps following the chain, but no longer votes.
    Wiped,
}

/// A record for the durable log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A vote, lock or other promise of the voter.
    Voter(VoterRecord),
    /// A payload that we proposed, voted for or saw decided.
    Payload(Height, Payload),
    /// A quorum of ACCEPTs, or the WRITEs of all members. Until a block certificate covers the
    /// height, this is the only way to prove the decision to a committee member that missed it.
    Decision(Certificate),
}

/// An output for the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Validate this payload and respond with [`Command::Checked`], if necessary after fetching the
    /// batches to which it refers.
    Check(Height, Payload),
    /// The height was decided, as the certificate proves. Lower heights may still be undecided.
    Decided(Height, Payload, Certificate),
    /// All heights up to this one are decided.
    Ordered(Height),
    /// A peer has a higher block certificate than ours, so the replica should fetch the missing
    /// blocks.
    Behind(Certificate),
    /// A new leader term was entered. The flag is `true` once the new leader's SYNC message has
    /// been processed, which completes the leader change.
    Regency(Regency, bool),
    /// A committee member violated the protocol. Evidence is included if the violation can be
    /// proved.
    Fault(Seat, Option<Box<Evidence>>),
    /// Two different payloads were decided at this height, so more than f committee members are
    /// faulty.
    Split(Height),
    /// A peer holds a vote of ours that our log lacks. The log was rolled back, so we stop voting.
    Lapsed(Lapse),
}

/// The settings of the ordering protocol, which are fixed for a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The number of heights above the decided prefix that are open for voting (W).
    pub window: u64,
    /// The number of heights that may be proposed above the latest block certificate (E).
    pub ahead_max: u64,
    /// How long to wait without any activity before asking peers for their status.
    pub resend: Span,
    /// The bounds on the progress timeout.
    pub pace: PaceOptions,
}

/// The state that a member recovers from its log.
#[derive(Debug)]
pub struct Resumed {
    /// The voter with its recorded votes and locks, or `None` if the member is not on the
    /// committee.
    pub voter: Option<Voter>,
    /// The latest block certificate of this view.
    pub certificate: Option<Certificate>,
    /// The height of the last applied block.
    pub applied: Height,
    /// The stored payloads above that certificate.
    pub payloads: Vec<(Height, Payload)>,
    /// The stored decisions above that certificate.
    pub decisions: Vec<Certificate>,
    /// Whether this process has just created the consensus key. Such a key has never voted, so the
    /// rollback check is skipped.
    pub is_fresh: bool,
}

/// The ordering protocol of one member in one view.
pub struct Ordering {
    core: Core,
    normal: StateMachine<Normal>,
    regency: StateMachine<RegencyChange>,
    generation: StateMachine<ViewGeneration>,
    /// The latest [`Command::Work`].
    work: Work,
}

impl Ordering {
    /// Creates the protocol for `view` from the recovered state. Send [`Command::Start`] to start
    /// it.
    pub fn new(view: View, options: Options, resumed: Resumed) -> Self {
        let own = resumed.voter.as_ref().map(Voter::seat);
        Self {
            generation: ViewGeneration::new(&view, own).state_machine(),
            regency: RegencyChange::new(&view, &options).state_machine(),
            core: Core::new(view, options, resumed),
            work: Work::default(),
            normal: Normal::default().state_machine(),
        }
    }

    /// Sets whether the committee has a leader. If not, another engine orders the blocks, and this
    /// machine only manages roles, the voter and the view.
    pub fn led(mut self, is_led: bool) -> Self {
        self.core.is_led = is_led;
        self
    }

    /// Returns the name of the `normal` machine's state, such as `leader` or `follower`.
    pub fn state(&self) -> &'static str {
        self.normal_state().name()
    }

    /// Returns the state of the `normal` machine.
    pub fn normal_state(&self) -> NormalState {
        *self.normal.state()
    }

    /// Returns the name of the `regency` machine's state.
    pub fn regency_state(&self) -> &'static str {
        self.regency.state().name()
    }

    /// Returns the current progress timeout.
    pub fn timeout(&self) -> Span {
        self.regency.inner().timeout()
    }

    /// Returns the name of the `view` machine's state and the number of connected committee
    /// members, including this one.
    pub fn view_state(&self) -> (&'static str, usize) {
        (
            self.generation.state().name(),
            self.generation.inner().connected(),
        )
    }

    /// Returns the latest request for fresh keys, if a block that announces the next committee has
    /// been applied.
    pub fn assembly(&self) -> Option<&Assembly> {
        self.generation.inner().assembly()
    }

    /// Returns the number of fresh keys received and the size of the next committee.
    pub fn next_keys(&self) -> (usize, usize) {
        self.generation.inner().keys()
    }

    /// Returns whether this member has a usable consensus key for the view.
    pub fn has_voter(&self) -> bool {
        self.core.voter.is_some()
    }

    /// Returns the next committee and its keys, once there are enough fresh keys to propose the
    /// reconfiguration.
    pub fn next_seats(&self) -> Option<Vec<NextSeat>> {
        let is_ready = self.generation.state().is_ready();
        is_ready.then(|| self.generation.inner().seats())
    }

    /// Drops the voter and its secret key at the end of the view.
    pub fn retire(&mut self) {
        self.core.voter = None;
    }

    /// Returns the current leader term and its leader.
    pub fn regency(&self) -> (Regency, Seat) {
        (self.core.regency, self.core.leader())
    }

    /// Returns whether the leader change that started the current leader term is complete.
    pub fn is_synchronised(&self) -> bool {
        self.core.is_synchronised
    }

    /// Returns whether this member is the leader and may propose.
    pub fn is_leading(&self) -> bool {
        let proposes = matches!(
            self.normal_state(),
            NormalState::Leader {} | NormalState::Checkpointing {}
        );
        proposes && self.core.is_leading()
    }

    /// Returns the lowest height at which this member may propose. The flag is `true` if this
    /// height is a gap that must be filled, even with an empty block. A gap arises when a leader
    /// change requires an old payload to be proposed again at some higher height.
    pub fn next_height(&self) -> Option<(Height, bool)> {
        if self.is_leading() {
            self.core.next_height()
        } else {
            None
        }
    }

    /// Returns whether the last leader change requires a payload from an earlier term to be
    /// proposed again at `height`.
    pub fn is_bound(&self, height: Height) -> bool {
        self.core.bound.contains_key(&height)
    }

    /// Returns whether the last leader change requires the payload with `digest` at `height`.
    pub fn is_bound_to(&self, height: Height, digest: &Digest) -> bool {
        self.core.bound.get(&height) == Some(digest)
    }

    /// Returns whether the WRITEs of all members decide a height in this view.
    pub fn is_unanimous(&self) -> bool {
        self.core.view.is_unanimous()
    }

    /// Returns whether this member has proposed at `height` in the current leader term, even before
    /// a restart.
    pub fn has_proposed(&self, height: Height) -> bool {
        self.core.has_proposed(height)
    }

    /// Returns whether the payload with `digest` is held for `height`.
    pub fn has_payload(&self, height: Height, digest: &Digest) -> bool {
        let instance = self.core.instances.get(&height);
        instance.is_some_and(|instance| instance.payload(digest).is_some())
    }

    /// Returns the height up to which all heights are decided.
    pub fn decided(&self) -> Height {
        self.core.decided
    }

    /// Returns the number of heights for which consensus state is held.
    pub fn open_heights(&self) -> usize {
        self.core.instances.len()
    }

    /// Returns whether any height above the decided prefix is in progress, decided or waiting to be
    /// proposed again after a leader change.
    pub fn has_open(&self) -> bool {
        self.core.has_open()
    }

    /// Returns the voter, if this member has one.
    pub fn voter(&self) -> Option<&Voter> {
        self.core.voter.as_ref()
    }

    /// Returns the voter mutably, so that the replica can sign PERSIST and other statements.
    pub fn voter_mut(&mut self) -> Option<&mut Voter> {
        self.core.voter.as_mut()
    }

    /// Records another committee member's PERSIST vote. After a restart, that member will ask us
    /// for its own votes, to check whether its log has lost any.
    pub fn note(&mut self, vote: &Verified<Vote>) {
        self.core.recall.note(vote);
    }

    /// Returns whether a WRITE or ACCEPT vote would change nothing even if it were valid, because
    /// it only repeats what a quorum has already voted for. The vote need not be verified.
    pub fn is_surplus(&self, vote: &Vote) -> bool {
        self.core.is_surplus(vote)
    }

    /// Returns whether the members that can vote form a quorum, but are too few to change the
    /// leader, which takes n − f. That is possible only if n is a multiple of three.
    pub fn depends_on_leader(&self) -> bool {
        let sizes = self.core.view.sizes();
        let too_few_to_change = sizes.q..sizes.n - sizes.f;
        too_few_to_change.contains(&self.core.presence.able_count())
    }

    /// Returns whether the connection to the leader is down, or the committee is leaderless.
    pub fn has_lost_leader(&self) -> bool {
        !self.core.is_led || self.core.presence.has_lost(self.core.leader())
    }

    /// Returns the decided payloads that are still held, in height order.
    pub fn decisions(&self) -> impl Iterator<Item = (Height, Payload)> {
        self.core.instances.iter().filter_map(|(height, instance)| {
            let digest = instance.decision()?.ballot.digest;
            Some((*height, instance.payload(&digest)?))
        })
    }

    /// Returns the records that recovery still needs, so that they can be rewritten before old log
    /// files are pruned.
    pub fn holdings(&self) -> Vec<Record> {
        self.core.holdings()
    }

    /// Returns the latest block certificate.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.core.base.as_ref()
    }

    /// Returns the number of events that were ignored because they did not apply in the current
    /// state.
    pub fn ignored(&self) -> u64 {
        self.normal.inner().ignored + self.regency.inner().ignored
    }

    /// Passes an event to the `normal` machine, and enables or disables voting to match its state.
    fn normal(&mut self, now: Time, event: &normal::Event, out: &mut Outbox<Self>) {
        let was_failed = matches!(self.normal_state(), NormalState::Failed {});
        let mut scene = self.core.scene(now, out);
        #[cfg(test)]
        let before = self.normal.state().name();
        self.normal.handle_with_context(event, &mut scene);
        #[cfg(test)]
        tests::edges::saw(before, &|| format!("{event:?}"), self.state());
        assert!(
            !was_failed || matches!(self.normal_state(), NormalState::Failed {}),
            "a failed member must not resume"
        );

        let may_vote = self.normal_state().votes();
        if may_vote == self.core.may_vote {
            return;
        }

        self.core.allow(may_vote, now);
        let mut scene = self.core.scene(now, out);
        if may_vote {
            // Send our status, because peers do not count us as able to vote until they have seen
            // it.
            scene.send_status();
        }
        // Proposals and votes that arrived while we could not vote were recorded, but not acted on.
        scene.advance_all();
    }

    /// Passes an event to the `regency` machine.
    fn change(&mut self, now: Time, event: &regency::Event, out: &mut Outbox<Self>) {
        if !self.core.is_led {
            return;
        }

        let mut scene = self.core.scene(now, out);
        let before = scene.core.regency;
        let was_synchronised = scene.core.is_synchronised;

        #[cfg(test)]
        let state = self.regency.state().name();
        self.regency.handle_with_context(event, &mut scene);
        #[cfg(test)]
        tests::edges::saw(state, &|| format!("{event:?}"), self.regency_state());

        // A leader change can turn a follower into the leader, or the leader into a follower.
        if self.core.regency != before || self.core.is_synchronised != was_synchronised {
            self.normal(now, &normal::Event::Settle, out);
        }
    }

    fn on_message(&mut self, now: Time, from: Seat, heard: Heard, out: &mut Outbox<Self>) {
        // Without a leader, another engine orders the blocks, and only the startup messages apply.
        if !self.core.is_led && !matches!(*heard, Message::Status(_) | Message::Recall(_)) {
            return;
        }

        if heard.needs_unanimity() && !self.core.view.is_unanimous() {
            return out.emit(Event::Fault(from, None));
        }

        let may_change = self.normal_state().handles_leader_changes();
        self.remember(from, &heard, out);
        self.core.presence.on_message(from, &heard, now);
        if from == self.core.leader() {
            self.core.leader_heard = now;
        }

        match &*heard {
            Message::Stop(stop) if may_change => {
                self.change(now, &regency::Event::Stop(from, stop.regency), out);
            }
            Message::Resign(stop) if may_change => {
                let regency = self.core.regency;
                let is_leaders = from == self.core.leader() && stop.regency == regency.next();
                self.core.is_vacated |= is_leaders;

                self.change(now, &regency::Event::Stop(from, stop.regency), out);
                if is_leaders {
                    self.change(now, &regency::Event::Complain(regency), out);
                }
            }
            Message::StopData(data, proofs) if may_change => {
                let event = regency::Event::StopData(data.clone(), proofs.clone());
                self.change(now, &event, out);
            }
            Message::Sync(sync) if may_change => {
                self.change(now, &regency::Event::Sync(sync.clone()), out);
            }
            Message::Status(status) => {
                let lags = status.regency < self.core.regency
                    || (status.regency == self.core.regency && !status.is_synchronised);
                self.normal(now, &normal::Event::Heard(from, heard), out);
                if lags && may_change {
                    self.core.scene(now, out).give_sync(from);
                }
            }
            // Our current state ignores leader changes.
            Message::Stop(_) | Message::Resign(_) | Message::StopData(..) | Message::Sync(_) => {}
            Message::Propose(..)
            | Message::Vote(_)
            | Message::Decision(..)
            | Message::Fetch(..)
            | Message::Payload(..) => {
                self.normal(now, &normal::Event::Heard(from, heard), out);
            }
            Message::Recall(Recall::Ask(number)) => {
                self.core.scene(now, out).answer_recall(from, *number)
            }
            Message::Recall(Recall::Held(number, held)) => {
                let verdict = self.core.recalled(from, *number, held);
                self.on_recalled(now, verdict, out);
            }
        }
    }

    /// Records the signed statements in a message, so that their signer can later check whether its
    /// log was rolled back. Reports a fault if a statement lacks its certificates or contradicts an
    /// earlier one.
    fn remember(&mut self, from: Seat, heard: &Message, out: &mut Outbox<Self>) {
        match heard {
            Message::Propose(vote, _) | Message::Vote(vote) => self.core.recall.note(vote),
            Message::StopData(data, proofs) => {
                self.watch_claims(data, out);
                if !sync::is_proved(data, proofs, &self.core.view) {
                    out.emit(Event::Fault(from, None));
                }
            }
            Message::Sync(sync) => {
                for data in &sync.set {
                    self.watch_claims(data, out);
                }

                // A correct committee member validates a SYNC before forwarding it.
                if sync::settle(sync, &self.core.view).is_err() {
                    out.emit(Event::Fault(from, None));
                }
            }
            Message::Stop(_) | Message::Resign(_) | Message::Decision(..) | Message::Fetch(..) => {}
            Message::Payload(..) | Message::Status(_) | Message::Recall(_) => {}
        }
    }

    /// Records a STOP-DATA, and reports its signer if it contradicts an earlier statement.
    fn watch_claims(&mut self, data: &StopData, out: &mut Outbox<Self>) {
        if let Some(evidence) = self.core.recall.note_stop_data(data) {
            out.emit(Event::Fault(data.seat, Some(Box::new(evidence))));
        }
    }

    /// Acts on a peer's response to our startup check for a rolled-back log.
    fn on_recalled(&mut self, now: Time, verdict: Verdict, out: &mut Outbox<Self>) {
        match verdict {
            Verdict::Same => {}
            Verdict::Cleared => {
                self.normal(now, &normal::Event::Settle, out);
                self.change(now, &regency::Event::Cleared, out);
            }
            Verdict::Lapsed(lapse) => {
                self.core.lapse(lapse, out);

                // A member that no longer votes needs no timers.
                self.core.resend_due = None;
                out.cancel(Timer::Resend);
                out.cancel(Timer::Progress(self.core.regency));

                self.normal(now, &normal::Event::Change(Role::Wiped), out);
            }
        }
    }

    fn generate(&mut self, event: &view::Event) {
        let was_over = matches!(self.generation.state(), view::State::Over {});
        #[cfg(test)]
        let before = self.generation.state().name();
        self.generation.handle(event);
        #[cfg(test)]
        tests::edges::saw(before, &|| format!("{event:?}"), self.view_state().0);
        assert!(
            !was_over || matches!(self.generation.state(), view::State::Over {}),
            "a view that is over must not resume"
        );
    }

    /// Handles a change in the connection to the committee member `seat`. `is_up` is true if the
    /// connection is now up.
    fn on_link(&mut self, now: Time, seat: Seat, is_up: bool, out: &mut Outbox<Self>) {
        self.core.presence.on_link(seat, is_up);
        if !is_up {
            self.generate(&view::Event::Disconnected(seat));
            self.core.scene(now, out).end_waits();
            if seat == self.core.leader() {
                self.change(now, &regency::Event::Lost, out);
            }
            return;
        }

        self.generate(&view::Event::Connected(seat));

        // Messages may have been lost while the connection was down, including our startup queries.
        let state = self.normal_state();
        let is_starting = state == NormalState::Synchronising {};
        if state.votes() || is_starting {
            let message = Message::Status(self.core.status(true));
            out.send(To::One(seat), message);
        }

        if is_starting {
            self.core.scene(now, out).ask_recall_of(seat);
        }
    }

    fn command(&mut self, now: Time, command: Command, out: &mut Outbox<Self>) {
        match command {
            Command::Start => {
                self.normal(now, &normal::Event::Start, out);
                self.normal(now, &normal::Event::Recovered, out);
                self.normal(now, &normal::Event::Settle, out);

                if let Some(lapse) = self.core.recall.lapse() {
                    // The rollback was detected before this restart.
                    out.emit(Event::Lapsed(lapse));
                }

                // If we restarted during a leader change, this resumes it.
                self.change(now, &regency::Event::Resend, out);
            }
            Command::Propose(height, payload) => {
                self.normal(now, &normal::Event::Propose(height, payload), out);
            }
            Command::Checked(height, digest, is_valid) => {
                self.normal(now, &normal::Event::Checked(height, digest, is_valid), out);
            }
            Command::Certified(certificate, applied) => {
                if self.core.last == Some(certificate.ballot.height) {
                    self.generate(&view::Event::Certified);
                }
                self.core.scene(now, out).on_certified(certificate, applied);
            }
            Command::Decided(height) => {
                self.core.decided = self.core.decided.max(height);
                self.core.moves += 1;

                // Start the retransmission timer, because PERSIST votes for this height may get
                // lost.
                self.core.scene(now, out).arm_resend();
            }
            Command::Assembled(assembly) => {
                self.generate(&view::Event::Assembled(assembly));
            }
            Command::Key(key) => self.generate(&view::Event::Key(key)),
            Command::Applied(height) => self.generate(&view::Event::Applied(height)),
            Command::Reconfigured(last) => {
                self.generate(&view::Event::Reconfigured);
                self.core.end_at(last);
            }
            Command::Work(work) => {
                let ordered = work.ordered.saturating_sub(self.work.ordered);
                self.work = work;
                if ordered > 0 {
                    let event = regency::Event::Progress(ordered, work.oldest);
                    self.change(now, &event, out);
                }
            }
            Command::Complain(regency) => {
                self.change(now, &regency::Event::Complain(regency), out);
            }
            Command::Connected(seat, is_up) => self.on_link(now, seat, is_up, out),
            Command::Change(role) => self.normal(now, &normal::Event::Change(role), out),
        }
    }
}

impl Machine for Ordering {
    type Peer = Seat;
    type Message = Message;
    type Heard = Heard;
    type Timer = Timer;
    type Command = Command;
    type Record = Record;
    type Event = Event;

    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Outbox<Self>) {
        if self.normal_state() == (NormalState::Failed {}) {
            return; // A failed member ignores all input.
        }

        let decided_before = self.core.decided;
        match input {
            Input::Message { from, message } => self.on_message(now, from, message, out),
            // A member that no longer votes needs no timers.
            Input::Timer(_) if self.normal_state() == (NormalState::Wiped {}) => {}
            Input::Timer(Timer::Progress(regency)) => {
                self.change(now, &regency::Event::Timeout(regency), out);
            }
            Input::Timer(Timer::Resend) => {
                self.core.resend_due = None;
                self.normal(now, &normal::Event::Resend, out);
                self.change(now, &regency::Event::Resend, out);
            }
            Input::Timer(Timer::Unanimity(height)) => {
                self.core.scene(now, out).on_wait_over(height);
            }
            Input::Command(command) => self.command(now, command, out),
        }

        let regency = self.core.regency;
        if self.core.has_resigned() && self.core.may_vote && self.core.asked == regency {
            self.change(now, &regency::Event::Complain(regency), out);
        }

        // Any input can change whether there is outstanding work, so re-evaluate the progress
        // timer.
        self.change(now, &regency::Event::Work(self.work.is_due), out);

        self.core.assert_invariants(decided_before);
        assert_eq!(
            self.core.may_vote,
            self.normal_state().votes(),
            "only a follower or the leader may vote"
        );
        assert!(
            !(self.regency.state().is_changing() && self.core.is_synchronised),
            "a leader change must end when its SYNC is processed"
        );
    }
}

#[cfg(test)]
mod tests;
