//! The role of a member, which determines whether it votes and proposes.
//!
//! A starting member replays its log and then *synchronises*. It waits until a quorum, including
//! itself, has reported its status and answered our check that our log was not rolled back, for
//! example by a restore from a backup. It then becomes a follower or the leader, and this machine
//! dispatches consensus messages to `voting` and `repair`.
//!
//! Invariants:
//! - Only the states `follower`, `leader` and `checkpointing` send WRITE and ACCEPT. Asserted in
//!   `save_before`.
//! - `failed` is final. Tested by
//!   `every_pair_of_the_normal_machine_has_an_outcome_and_its_picture_is_true`. Asserted in
//!   `normal`.
//! - An event that does not apply in the current state is ignored and counted. Enforced by
//!   `running`.
//!
//! A test checks that this table lists exactly the transitions that change the state:
//!
//! ```text
//! initial       --start-->     recovering
//! recovering    --recovered--> synchronising
//! synchronising --heard-->     follower       a quorum, including us, has reported its status
//! synchronising --heard-->     leader         the same, and we lead the installed regency
//! synchronising --settle-->    follower       the rollback check or a leader change completed
//! synchronising --settle-->    leader
//! synchronising --heard-->     observer       we have no seat
//! synchronising --settle-->    observer
//! synchronising --change-->    observer       we lost our seat
//! observer      --change-->    joining        we were given a seat
//! joining       --settle-->    synchronising
//! joining       --change-->    observer       we lost our seat
//! follower      --settle-->    leader         a SYNC started our regency
//! leader        --settle-->    follower       another regency was installed
//! follower      --change-->    checkpointing  a snapshot started
//! leader        --change-->    checkpointing
//! checkpointing --change-->    follower       the snapshot finished
//! checkpointing --change-->    leader
//! follower      --change-->    observer       we lost our seat
//! leader        --change-->    observer
//! checkpointing --change-->    observer
//! initial       --change-->    failed         our state contradicts a certificate (any state)
//! recovering    --change-->    failed
//! synchronising --change-->    failed
//! observer      --change-->    failed
//! joining       --change-->    failed
//! follower      --change-->    failed
//! leader        --change-->    failed
//! checkpointing --change-->    failed
//! wiped         --change-->    failed
//! synchronising --heard-->     wiped          a rollback was detected before this restart
//! synchronising --settle-->    wiped
//! initial       --change-->    wiped          a rollback has just been detected (any state)
//! recovering    --change-->    wiped
//! synchronising --change-->    wiped
//! observer      --change-->    wiped
//! joining       --change-->    wiped
//! follower      --change-->    wiped
//! leader        --change-->    wiped
//! checkpointing --change-->    wiped
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "in statig, `_ => Super` passes an event to the superstate"
)]

use std::collections::BTreeMap;

use consortium_committee::{Height, Kind, Seat};
use consortium_crypto::Digest;
use consortium_crypto::internal::vouch;
use consortium_machine::{Span, Time};
use statig::prelude::*;

use super::Role;
use super::core::Scene;
use super::message::{Heard, Message, Payload, Status};

/// While synchronising, a member repeats its questions to at most this many others per resend
/// period, on average. If all members of a large committee start together, more questions would
/// take the processor time that they need for connecting to each other.
const QUESTIONS_PER_PERIOD: usize = 16;

/// An input to the `normal` machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The log has been read.
    Start,
    /// The log has been applied.
    Recovered,
    /// Re-evaluate the role, because the check for a rolled-back log completed or the leader
    /// changed.
    Settle,
    /// A verified message from a committee member.
    Heard(Seat, Heard),
    /// The replica asks us to propose this payload at this height.
    Propose(Height, Payload),
    /// The replica has validated the payload with this height and digest. The flag is true if the
    /// payload is valid.
    Checked(Height, Digest, bool),
    /// The resend timer fired.
    Resend,
    /// The replica reports a change of role.
    Change(Role),
}

/// The data of the `normal` machine that is common to all states.
#[derive(Debug, Default)]
pub(super) struct Normal {
    /// The number of events that did not apply in their state.
    pub(super) ignored: u64,
    /// When we last retransmitted messages to each committee member. Used to limit how often we
    /// retransmit.
    answered: BTreeMap<Seat, Time>,
    /// The value of the activity counter `Core::moves` when the resend timer was started.
    moves_seen: u64,
    /// The value of `Core::moves` when we last queried a committee member that was ahead of us.
    asked_at: Option<u64>,
    /// The number of consecutive resend periods without activity.
    silent: u32,
    /// The number of resend periods since we last repeated our questions while synchronising.
    waited: usize,
}

#[state_machine(
    initial = "State::initial()",
    state(derive(Debug, Clone, Copy, PartialEq, Eq)),
    superstate(derive(Debug))
)]
impl Normal {
    #[state(superstate = "running")]
    fn initial(event: &Event) -> Outcome<State> {
        match event {
            Event::Start => Transition(State::recovering()),
            _ => Super,
        }
    }

    /// Applies our own log, and ignores peers in the meantime.
    #[state(superstate = "running")]
    fn recovering(event: &Event) -> Outcome<State> {
        match event {
            Event::Recovered => Transition(State::synchronising()),
            _ => Super,
        }
    }

    /// Waits until a quorum, including us, has sent its status and has responded to our rollback
    /// check. That check detects whether our log has lost votes, for example after a restore from a
    /// backup.
    #[state(superstate = "running", entry_action = "ask")]
    fn synchronising(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Heard(seat, heard) => {
                if let Message::Status(status) = &**heard {
                    context.core.heard.insert(*seat, *status);
                    return self.role(context);
                }

                // We cannot vote yet, but we record the message so that its sender need not
                // retransmit it later.
                self.on_message(*seat, heard.clone(), context);
                Handled
            }
            Event::Checked(height, digest, true) => {
                context.on_valid(*height, digest);
                Handled
            }
            Event::Checked(_, _, false) => Handled,
            Event::Settle => self.role(context),
            Event::Change(Role::Unseated) => Transition(State::observer()),
            Event::Resend => {
                let periods = context.core.view.sizes().n.div_ceil(QUESTIONS_PER_PERIOD);
                self.waited = (self.waited + 1) % periods;
                if self.waited == 0 {
                    context.ask_all();
                    context.ask_recall();
                }

                context.arm_resend();
                Handled
            }
            _ => Super,
        }
    }

    /// The member is not on the committee, and follows the certified blocks that the replica
    /// fetches.
    #[state(superstate = "running")]
    fn observer(event: &Event) -> Outcome<State> {
        match event {
            Event::Change(Role::Invited) => Transition(State::joining()),
            Event::Settle => Handled,
            _ => Super,
        }
    }

    /// The member has joined the committee, but has not started to synchronise.
    #[state(superstate = "running")]
    fn joining(event: &Event) -> Outcome<State> {
        match event {
            Event::Settle => Transition(State::synchronising()),
            Event::Change(Role::Unseated) => Transition(State::observer()),
            _ => Super,
        }
    }

    #[state(superstate = "voting")]
    fn follower(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Settle if context.core.is_leading() => Transition(State::leader()),
            Event::Change(Role::Checkpointing(true)) => Transition(State::checkpointing()),
            _ => Super,
        }
    }

    #[state(superstate = "voting")]
    fn leader(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Propose(height, payload) => {
                context.propose(*height, payload.clone());
                context.arm_resend();
                Handled
            }
            Event::Settle if !context.core.is_leading() => Transition(State::follower()),
            Event::Change(Role::Checkpointing(true)) => Transition(State::checkpointing()),
            _ => Super,
        }
    }

    /// Keeps voting and proposing while a snapshot is taken.
    #[state(superstate = "voting")]
    fn checkpointing(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Propose(height, payload) => {
                context.propose(*height, payload.clone());
                Handled
            }
            Event::Change(Role::Checkpointing(false)) if context.core.is_leading() => {
                Transition(State::leader())
            }
            Event::Change(Role::Checkpointing(false)) => Transition(State::follower()),
            _ => Super,
        }
    }

    /// The member has halted, because its state contradicts a certificate. An operator must repair
    /// the member.
    #[state]
    fn failed(&mut self) -> Outcome<State> {
        self.ignored += 1;
        Handled
    }

    /// Follows certified blocks without voting, because our log was rolled back.
    #[state(superstate = "running")]
    fn wiped(event: &Event) -> Outcome<State> {
        match event {
            Event::Settle => Handled,
            _ => Super,
        }
    }

    #[superstate(superstate = "running")]
    fn voting(&mut self, context: &mut Scene<'_>, event: &Event) -> Outcome<State> {
        match event {
            Event::Heard(seat, heard) => {
                self.on_message(*seat, heard.clone(), context);
                Handled
            }
            Event::Checked(height, digest, true) => {
                context.on_valid(*height, digest);
                Handled
            }
            // We simply never send WRITE for an invalid payload.
            Event::Checked(_, _, false) => Handled,
            Event::Resend => {
                self.resend(context);
                Handled
            }
            Event::Settle => Handled,
            Event::Change(Role::Unseated) => Transition(State::observer()),
            _ => Super,
        }
    }

    #[superstate]
    fn running(&mut self, event: &Event) -> Outcome<State> {
        match event {
            Event::Change(Role::Failed) => Transition(State::failed()),
            Event::Change(Role::Wiped) => Transition(State::wiped()),
            _ => {
                self.ignored += 1;
                Handled
            }
        }
    }

    #[action]
    fn ask(context: &mut Scene<'_>) {
        if context.core.seat().is_none() {
            return; // Only committee members synchronise.
        }

        context.resume_votes();
        context.ask_all();
        context.ask_recall();
        context.arm_resend();
    }

    /// Chooses between leader and follower once a quorum has responded at startup. Until then,
    /// stays in the state `synchronising`.
    fn role(&mut self, context: &mut Scene<'_>) -> Outcome<State> {
        let Some(own) = context.core.seat() else {
            return match context.core.recall.lapse() {
                Some(_) => Transition(State::wiped()),
                None => Transition(State::observer()),
            };
        };

        // We count ourselves towards the quorum.
        let others = context.core.heard.keys().filter(|seat| **seat != own);
        let has_quorum = others.count() + 1 >= context.core.view.sizes().q;
        if !has_quorum || !context.core.is_cleared() {
            return Handled;
        }

        if context.core.is_leading() {
            Transition(State::leader())
        } else {
            Transition(State::follower())
        }
    }

    /// Dispatches a normal-case message.
    fn on_message(&mut self, from: Seat, heard: Heard, context: &mut Scene<'_>) {
        if let Message::Propose(vote, _) | Message::Vote(vote) = &*heard {
            context.note_regency(from, vote.ballot.regency);
        }

        match &*heard {
            Message::Propose(vote, payload) => {
                context.on_propose(vouch(*vote), payload.clone());
            }
            Message::Vote(vote) => {
                let vote = vouch(*vote);
                match vote.ballot.kind {
                    Kind::Write => context.on_write(vote),
                    Kind::Accept => context.on_accept(vote),
                    Kind::Propose | Kind::Persist => self.ignored += 1,
                }
            }
            Message::Decision(certificate, payload) => {
                context.on_decision(certificate.clone(), payload);
            }
            Message::Fetch(height, digest) => context.on_fetch(from, *height, digest),
            Message::Payload(height, payload) => context.on_payload(*height, payload),
            Message::Status(status) => self.on_status(from, status, context),
            Message::Stop(_) | Message::Resign(_) | Message::StopData(..) | Message::Sync(_) => {
                self.ignored += 1;
            }
            Message::Recall(_) => self.ignored += 1, // `Ordering` handles these in any state.
        }

        // An idle member's resend timer has a long period. We are now waiting for messages that may
        // get lost, so we switch to the short one.
        if context.core.is_unsettled() && self.moves_seen == 0 {
            self.moves_seen = context.core.moves;
            context.arm_resend();
        }
    }

    /// Handles a peer's status. Sends the peer the messages that it is missing, and queries the
    /// peer if it is ahead of us.
    fn on_status(&mut self, from: Seat, status: &Status, context: &mut Scene<'_>) {
        context.core.heard.insert(from, *status);

        if status.is_question {
            let own = context.core.status(false);
            context.send_to(from, Message::Status(own));
        }

        if status.is_question || context.core.is_unheard_by(from, status) {
            // Rate-limit each committee member, because a small request can cause a large response.
            let every = Span(context.core.options.resend.0 / 4);
            let last = self.answered.get(&from).copied().unwrap_or_default();
            if last == Time(0) || context.now - last >= every {
                self.answered.insert(from, context.now);
                context.answer(from, status);
            }
        }

        // If a committee member is ahead of us, ask it for its status, but do not ask again until
        // there is new activity or the resend timer fires. Without this limit, each response would
        // again show that the member is ahead, and we would keep asking forever.
        let is_ahead = status.decided > context.core.decided && !context.core.has_open();
        if is_ahead && self.asked_at != Some(context.core.moves) {
            self.asked_at = Some(context.core.moves);
            let question = context.core.status(true);
            context.send_to(from, Message::Status(question));
        }
    }

    /// Handles the resend timer. If nothing has happened since it was started, messages may have
    /// been lost, so all committee members are queried.
    fn resend(&mut self, context: &mut Scene<'_>) {
        self.asked_at = None;
        let is_stuck = self.moves_seen == context.core.moves;
        self.silent = if is_stuck {
            self.silent.saturating_add(1)
        } else {
            0
        };

        // A request for a payload that we must propose again may have been lost.
        context.propose_bound();

        // Back off while nothing happens: query after 1, 2, 4 and 8 periods, and then every 16.
        if is_stuck && (self.silent.is_power_of_two() || self.silent.is_multiple_of(16)) {
            context.ask_all();
        }

        self.moves_seen = context.core.moves;
        if context.core.is_unsettled() {
            context.arm_resend();
        } else {
            // Even when idle, announce our status, so that a committee member that missed the last
            // decision finds out.
            self.moves_seen = 0;
            self.silent = 0;
            context.send_status();
            context.arm_rest();
        }
    }
}

impl State {
    /// Returns whether a member in this state votes.
    pub fn votes(&self) -> bool {
        matches!(
            self,
            State::Follower {} | State::Leader {} | State::Checkpointing {}
        )
    }

    /// Returns whether a member in this state processes the leader-change messages STOP, STOP-DATA
    /// and SYNC.
    pub(super) fn handles_leader_changes(&self) -> bool {
        !matches!(
            self,
            State::Initial {} | State::Recovering {} | State::Failed {} | State::Wiped {}
        )
    }

    /// Returns the name of the state, as shown in `status`.
    pub fn name(&self) -> &'static str {
        match self {
            State::Initial {} => "initial",
            State::Recovering {} => "recovering",
            State::Synchronising {} => "synchronising",
            State::Observer {} => "observer",
            State::Joining {} => "joining",
            State::Follower {} => "follower",
            State::Leader {} => "leader",
            State::Checkpointing {} => "checkpointing",
            State::Failed {} => "failed",
            State::Wiped {} => "wiped",
        }
    }
}
