//! Orders the blocks that carry out view changes and checkpoints, and enters the next view (epoch).
//!
//! The `views` and `checkpoints` modules describe the protocols and hold their state.

use consortium_blocks::{Body, NextKey};
use consortium_committee::{Certificate, Height, MemberId, Taken, ViewId, Voter};
use consortium_crypto::SecretKey;
use consortium_crypto::internal::vouch;
use consortium_fsm::{self as fsm, NormalState, Ordering, Resumed};
use consortium_machine::mutants::Mutant;
use consortium_machine::{Time, To, mutants};

use super::state::with_ordering_rules;
use super::{Consortium, Out};
use crate::blocks::seals::Seals;
use crate::catchup::machine::CatchUp;
use crate::contract::{Applied, Change, Event, Timer};
use crate::forks::Witnessed;
use crate::ledger::{Due, Effect};
use crate::message::Message;
use crate::views::lost_seats::Vacancies;

impl Consortium {
    /// Returns the body of the control block to propose next, if any. Freezing the membership list
    /// or selecting the next committee has priority. A checkpoint comes next, and then the
    /// reconfiguration if the next committee's keys have arrived.
    pub(super) fn control_due(&self) -> Option<Body> {
        if !self.may_propose_control() {
            return None;
        }

        match self.chain.ledger().due() {
            Some(Due::Body(body)) => return Some(body.clone()),
            Some(Due::Draw(freeze)) => {
                return self.handover.drawn(freeze).cloned().map(Body::Assemble);
            }
            None => {}
        }

        if let Some(checkpoint) = self.checkpoints.due(self.ledger(), &self.view) {
            return Some(checkpoint);
        }

        let seats = self.ordering.next_seats()?;
        let body = self.chain.ledger().reconfiguration(seats)?;
        Some(Body::Reconfiguration(body))
    }

    fn may_propose_control(&self) -> bool {
        self.options.makes_keys && !self.handover.has_last() && !self.handover.has_proposed()
    }

    /// Returns whether we expect the leader to propose a control block such as a reconfiguration,
    /// or an empty block that advances a deadline. If so, the progress timer must run.
    pub(super) fn is_control_due(&self) -> bool {
        self.handover.has_proposed()
            || self.is_control_owed()
            || self
                .handover
                .is_stalled(self.ledger(), self.ordering.assembly())
    }

    /// Returns whether [`Consortium::control_due`] would return a body, without building the
    /// reconfiguration.
    fn is_control_owed(&self) -> bool {
        if !self.may_propose_control() {
            return false;
        }

        let ledger = self.chain.ledger();
        match ledger.due() {
            Some(Due::Body(_)) => true,
            Some(Due::Draw(freeze)) => self.handover.drawn(freeze).is_some(),
            None if self.checkpoints.due(ledger, &self.view).is_some() => true,
            None => ledger.may_reconfigure() && self.ordering.next_seats().is_some(),
        }
    }

    /// Returns whether proposing the control block `control` must wait until all blocks below
    /// `height` are applied. This applies to a block that freezes the membership list or selects
    /// the next committee. Such a block is built from the current list, and would have no effect if
    /// an earlier block changed that list.
    pub(super) fn is_early(&self, control: Option<&Body>, height: Height) -> bool {
        let is_of_list = matches!(control, Some(Body::Freeze(_) | Body::Assemble(_)));
        is_of_list && height != self.chain.height().next()
    }

    /// Counts a decided block, and returns whether to complain about the leader. We complain if the
    /// leader keeps omitting a required control block, such as a reconfiguration. A leader might do
    /// that to postpone its own removal.
    ///
    /// We require a reconfiguration only after the deadline for the next committee's keys. Until
    /// then, the leader may still be waiting for a key that has already reached us.
    pub(super) fn omits_control(&mut self, now: Time) -> bool {
        let height = self.chain.height();
        let assembly = self.ordering.assembly();
        let is_over = assembly.is_none_or(|assembly| height >= assembly.patience);
        let is_due = self.is_control_owed() && (self.chain.ledger().due().is_some() || is_over);

        let window = self.options.genesis.parameters.window.into();
        let timeout = self.ordering.timeout();
        self.handover.count_omission(now, is_due, window, timeout)
    }

    /// Starts the consensus protocol, and resumes any view change that a restart interrupted.
    pub(super) fn begin_view(&mut self, now: Time, out: &mut Out) {
        self.command_fsm(now, fsm::Command::Start, out);
        if let Some(last) = self.handover.last_height() {
            self.command_fsm(now, fsm::Command::Reconfigured(last), out);
        } else {
            self.request_keys(now, out);
            self.begin_draw(out);
        }
    }

    /// Advances the view change and the checkpoints for an applied block.
    pub(super) fn on_effect(&mut self, now: Time, applied: &Applied, out: &mut Out) {
        let height = applied.block.header.height;
        self.handover.on_applied(applied);
        if self.leaderless.is_some() {
            self.command_fsm(now, fsm::Command::Decided(height), out);
        }

        match (applied.effect, &applied.block.body) {
            (Some(Effect::Assembled), _) => self.request_keys(now, out),
            (Some(Effect::Frozen), _) => {
                self.command_fsm(now, fsm::Command::Applied(height), out);
                self.begin_draw(out);
            }
            (Some(Effect::Reconfigured), Body::Reconfiguration(_)) => {
                self.pool.unpropose_above(height);
                self.chain.discard_above(height);
                self.command_fsm(now, fsm::Command::Reconfigured(height), out);
            }
            (Some(Effect::Checkpointed), Body::Checkpoint(body)) => {
                if let Some(ours) = self.checkpoints.on_checkpoint(body.taken()) {
                    self.compare_snapshots(now, ours, body.taken(), out);
                }
                self.command_fsm(now, fsm::Command::Applied(height), out);
            }
            _ => self.command_fsm(now, fsm::Command::Applied(height), out),
        }
    }

    /// Starts to collect signature shares for the random beacon, if the ledger is waiting for the
    /// next committee to be drawn.
    fn begin_draw(&mut self, out: &mut Out) {
        let Some(Due::Draw(freeze)) = self.chain.ledger().due() else {
            return;
        };

        self.handover.begin_draw(*freeze);
        self.give_share(out);
        self.handover.arm_keys(out);
    }

    pub(super) fn give_share(&mut self, out: &mut Out) {
        if self.chain.has_halted() {
            return;
        }

        let certified = self.certified();
        if let Some(draw) = self.handover.draw()
            && let Some(voter) = self.ordering.voter()
        {
            draw.give_share(certified, self.chain.ledger(), &self.view, voter, out);
        }
    }

    fn request_keys(&mut self, now: Time, out: &mut Out) {
        let ledger = self.chain.ledger();
        if let Some(assembly) = self.handover.request_keys(ledger, &self.options, out) {
            self.command_fsm(now, fsm::Command::Assembled(assembly), out);
            self.handover.arm_keys(out);
        }
    }

    /// Sends our new key to the committee, now that it is durable.
    pub(super) fn on_own_key(&mut self, now: Time, key: NextKey, out: &mut Out) {
        let is_asked = self
            .ordering
            .assembly()
            .is_some_and(|assembly| assembly.call == key.call);
        if is_asked && !self.handover.is_ending() {
            self.handover.send_own_key(key, out);
            self.on_key(now, &vouch(key), out);
        }
    }

    /// Handles a member's key for the next view. A key that is already in use is ignored, because a
    /// reconfiguration that contained it would be invalid.
    pub(super) fn on_key(&mut self, now: Time, key: &NextKey, out: &mut Out) {
        if self.chain.ledger().register().uses(&key.proof.key) {
            return;
        }
        self.command_fsm(now, fsm::Command::Key(*key), out);
    }

    /// Ends the view if the newly saved certificate is for the view's reconfiguration block.
    pub(super) fn open_next(&mut self, certificate: &Certificate, out: &mut Out) {
        let Some(view) = self.handover.end_view(certificate, self.view.chain()) else {
            return;
        };

        if !mutants::is(Mutant::EndIgnored) {
            self.ordering.retire();
        }
        out.emit(Event::View(view));
    }

    /// Enters the next view, after the driver has erased the old key if required.
    pub(super) fn enter(
        &mut self,
        now: Time,
        id: ViewId,
        secret: Option<Box<SecretKey>>,
        is_fresh: bool,
        out: &mut Out,
    ) {
        let Some((view, listed)) = self.handover.enter(id) else {
            return;
        };

        let (regency, _) = self.ordering.regency();
        out.cancel(Timer::Order(fsm::Timer::Progress(regency)));
        out.cancel(Timer::Order(fsm::Timer::Resend));

        // A halted member does not use its key, and tells the others that it cannot vote.
        let voter = if self.chain.has_halted() {
            drop(secret);
            None
        } else {
            secret.and_then(|secret| Voter::new(&view, *secret))
        };
        let resumed = Resumed {
            voter,
            certificate: None,
            applied: self.chain.height(),
            payloads: Vec::new(),
            decisions: Vec::new(),
            is_fresh,
        };

        self.view = view;
        let ordering_view = with_ordering_rules(&self.view, self.ledger());
        self.ordering = Ordering::new(ordering_view, self.options.ordering(), resumed)
            .led(self.leaderless.is_none());
        if let Some(leaderless) = &mut self.leaderless {
            leaderless.enter(&self.view, &listed);
        }

        self.pacing.restart();
        self.seals = Seals::default();
        self.witnessed = Witnessed::default();
        self.drop_awaited();

        let connected = self.catchup.connected().clone();
        self.peers_ahead.retain(&connected);
        let next = CatchUp::in_view(self.options.me, &self.view, self.ordering.has_voter());
        for member in std::mem::replace(&mut self.catchup, next).suspects() {
            self.catchup.suspect(*member, true);
        }

        self.pool.install(&self.view);
        self.vacancies = Vacancies::default();
        self.count_losses();
        self.checkpoints.enter();
        self.reported_work = fsm::Work::default();

        out.emit(Event::Changed(Change::View(id)));
        self.command_fsm(now, fsm::Command::Start, out);
        if self.chain.has_halted() {
            self.command_fsm(now, fsm::Command::Change(fsm::Role::Failed), out);
        }

        for member in connected {
            self.on_connected(now, member, out);
        }

        self.enter_gate(now, listed, out);
        self.resume(now, out);
        self.dissemination.arm_spread(&self.pool, out);
    }

    /// Returns whether we are on the committee but cannot vote. The short time between two views,
    /// when our old key is already erased, does not count.
    fn is_vacant(&self) -> bool {
        let is_wiped = matches!(self.ordering.normal_state(), NormalState::Wiped {});
        let signs = self.ordering.has_voter() && !is_wiped && !self.chain.has_halted();
        self.seat().is_some() && !signs && !self.handover.is_between()
    }

    /// If we are on the committee but cannot vote, announces this to the given recipients.
    pub(super) fn announce_vacancy(&mut self, to: To<MemberId>, out: &mut Out) {
        if self.is_vacant() {
            out.send(to, Message::Vacant(self.view.id()));
        }
    }

    /// Records a committee member's declaration that it can no longer vote.
    pub(super) fn on_vacant(&mut self, from: MemberId, view: ViewId) {
        let is_its_seat = view == self.view.id() && self.view.seat_of(&from).is_some();
        if is_its_seat && self.vacancies.declare(from) {
            self.count_losses();
        }
    }

    /// Discards a member's declaration that it cannot vote, because it has just voted.
    pub(super) fn on_alive(&mut self, from: &MemberId) {
        if self.vacancies.on_vote(from) {
            self.count_losses();
        }
    }

    pub(super) fn count_losses(&mut self) {
        // A member that could not vote in the old view still cannot until the next one begins.
        let stays_vacant = self.handover.is_between() && self.vacancies.losses().is_vacant;
        let is_vacant = self.is_vacant() || stays_vacant;

        let register = self.chain.ledger().register();
        let connected = self.catchup.connected();
        self.vacancies
            .recount(self.options.me, is_vacant, &self.view, register, connected);
    }

    /// Handles our snapshot becoming durable. Votes for the snapshot, or compares it with the
    /// checkpoint if the other members have already certified one at that height.
    pub(super) fn on_taken(&mut self, now: Time, taken: Taken, out: &mut Out) {
        let voter = self.ordering.voter();
        match self.checkpoints.on_taken(taken) {
            Some(certified) => self.compare_snapshots(now, taken, certified, out),
            None => self.checkpoints.vote(&self.chain, voter, out),
        }
    }

    /// Halts if our snapshot differs from the certified one.
    fn compare_snapshots(&mut self, now: Time, ours: Taken, certified: Taken, out: &mut Out) {
        if ours != certified {
            let why = Change::Diverged {
                ours: Box::new(ours),
                certified: Box::new(certified),
            };
            self.halt(now, why, out);
        }
    }
}
