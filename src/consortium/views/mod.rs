//! The replica's part of a view change: ordering its control blocks, exchanging keys and entering
//! the next view.
//!
//! A view change uses three *control blocks*. The first freezes the membership list, the second
//! selects the next committee, and the third (the *reconfiguration* block) installs that committee.
//! The ledger determines which one is needed next, and the `fsm::view` module collects the new
//! committee's keys.
//!
//! Deadlines are counted in blocks, so an idle leader proposes empty blocks while a deadline is
//! running. Members complain about a leader that keeps omitting a required control block.
//!
//! Invariants:
//! - We do not vote in a view before the certificate that opened it is durable.
//! - The old view ends at the reconfiguration block. It does not vote on, apply or certify higher
//!   blocks. If batches were already proposed at higher heights, they return to the pool.

pub(super) mod committee_draw;
mod elsewhere;
pub(super) mod lost_seats;

use consortium_blocks::body::Reconfiguration;
use consortium_blocks::{Body, Call, NextKey};
use consortium_committee::{Certificate, Height, Opening, View, ViewId, Voter};
use consortium_crypto::SecretKey;
use consortium_crypto::internal::vouch;
use consortium_fsm::{self as fsm, Assembly, Ordering, Resumed};
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Span, Time, To};

use self::elsewhere::Elsewhere;
use super::blocks::certify::Seals;
use super::catchup::machine::CatchUp;
use super::contract::{Applied, Change, Event, Timer};
use super::forks::Witnessed;
use super::ledger::{Announced, Due, Effect};
use super::log_replay::identities;
use super::message::Message;
use super::replica::{Consortium, Out};

/// The timer interval during a view change. We retransmit our key for the next view at most once
/// per interval. An idle leader proposes one empty block per interval while it waits for keys.
const KEYS_EVERY: Span = Span::from_ms(250);

/// How many [`KEYS_EVERY`] ticks may pass without a block during a view change before we expect the
/// leader to propose one, even if it is empty.
const WAITS_MAX: u32 = 8;
/// How many ordinary blocks a leader may order while a control block, such as a reconfiguration, is
/// due. After that, we complain. Blocks within one consensus window after the control block became
/// due are not counted.
const OWED_MAX: u64 = 8;

/// Counts the blocks that the current leader has ordered although a control block, such as a
/// reconfiguration, was required.
#[derive(Debug, Default)]
struct Passed {
    /// The number of consecutive blocks during which a control block has been required.
    run: u64,
    /// How many ordinary blocks this leader has ordered during its term while a control block, such
    /// as a reconfiguration, was due. Each time one becomes due, the next consensus window of
    /// blocks is not counted, because those blocks may have been proposed earlier.
    owed: u64,
    since: Option<Time>,
}

/// The state of the change to the next view.
#[derive(Debug, Default)]
pub(crate) struct Handover {
    /// Our consensus key for the next view, once we have been selected for its committee.
    own: Option<NextKey>,
    /// The height of a control block that we have proposed and that is not applied yet. The flag
    /// says whether it is the reconfiguration that ends the view.
    proposed: Option<(Height, bool)>,
    passed: Passed,
    /// The number of [`KEYS_EVERY`] ticks since the last block.
    waits: u32,
    /// Whether the leader may propose an empty block to advance a view change deadline, which is
    /// counted in blocks.
    lets_pass: bool,
    is_armed: bool,
    /// The view's reconfiguration block, once it is applied.
    last: Option<(Opening, Box<Reconfiguration>)>,
    /// The next view, while we wait for the driver's response to [`Event::View`].
    next: Option<Box<View>>,
    /// The certificate that opened the current view, for members that lag.
    opened: Option<Certificate>,
    /// The rate limits for responses to members in other views.
    pub(super) elsewhere: Elsewhere,
}

impl Handover {
    /// Creates the view change state at the start of a view. `opened` is the certificate that
    /// started the view. `last` is the reconfiguration block that ends the view, if that block is
    /// already applied.
    pub(crate) fn new(
        opened: Option<Certificate>,
        last: Option<(Opening, Box<Reconfiguration>)>,
    ) -> Self {
        Self {
            opened,
            last,
            ..Self::default()
        }
    }

    /// Returns the certificate that opened the current view.
    pub(crate) fn opened(&self) -> Option<&Certificate> {
        self.opened.as_ref()
    }

    /// Returns whether the old view has ended and the next has not begun yet.
    pub(crate) fn is_between(&self) -> bool {
        self.next.is_some()
    }

    /// Returns whether the view's reconfiguration block is applied.
    pub(crate) fn has_last(&self) -> bool {
        self.last.is_some()
    }

    /// Returns whether the reconfiguration block is applied or we have proposed it, so that nothing
    /// more should be proposed.
    pub(crate) fn is_ending(&self) -> bool {
        self.last.is_some() || self.proposed.is_some_and(|(_, ends)| ends)
    }
}

impl Consortium {
    /// Returns the body of the control block to propose next, if any. Freezing the membership list
    /// or selecting the next committee has priority. A checkpoint comes next, and then the
    /// reconfiguration if the next committee's keys have arrived.
    pub(crate) fn control_due(&self) -> Option<Body> {
        let is_busy = self.handover.last.is_some() || self.handover.proposed.is_some();
        if is_busy || !self.options.makes_keys {
            return None;
        }
        match self.chain.ledger.due() {
            Some(Due::Body(body)) => return Some(body.clone()),
            Some(Due::Draw(freeze)) => return self.drawn(freeze).cloned().map(Body::Assemble),
            None => {}
        }
        self.checkpoint_due().or_else(|| {
            let seats = self.ordering.next_seats()?;
            let body = self.chain.ledger.reconfiguration(seats)?;
            Some(Body::Reconfiguration(body))
        })
    }

    /// Returns whether we expect the leader to propose a control block such as a reconfiguration,
    /// or an empty block that advances a deadline. If so, the progress timer must run.
    pub(crate) fn is_control_due(&self) -> bool {
        self.handover.proposed.is_some() || self.is_control_owed() || self.is_stalled()
    }

    /// Returns whether [`Consortium::control_due`] would return a body, without building the
    /// reconfiguration.
    fn is_control_owed(&self) -> bool {
        let is_busy = self.handover.last.is_some() || self.handover.proposed.is_some();
        if is_busy || !self.options.makes_keys {
            return false;
        }
        let ledger = &self.chain.ledger;
        match ledger.due() {
            Some(Due::Body(_)) => true,
            Some(Due::Draw(freeze)) => self.drawn(freeze).is_some(),
            None if self.checkpoint_due().is_some() => true,
            None => ledger.may_reconfigure() && self.ordering.next_seats().is_some(),
        }
    }

    /// Returns whether proposing the control block `control` must wait until all blocks below
    /// `height` are applied. This applies to a block that freezes the membership list or selects
    /// the next committee. Such a block is built from the current list, and would have no effect if
    /// an earlier block changed that list.
    pub(crate) fn is_early(&self, control: Option<&Body>, height: Height) -> bool {
        let is_of_list = matches!(control, Some(Body::Freeze(_) | Body::Assemble(_)));
        is_of_list && height != self.chain.ledger.height().next()
    }

    /// Returns whether a view change is stalled: its deadline is counted in blocks, but no blocks
    /// are being ordered. On an idle ledger, this is the only sign that the leader has failed.
    fn is_stalled(&self) -> bool {
        let (ledger, assembly) = (&self.chain.ledger, self.ordering.assembly());
        let height = ledger.height();
        let counts_down = assembly.is_some_and(|assembly| height < assembly.patience)
            || ledger.register().is_generating(height.next())
            || self.draw.is_some();
        counts_down && self.handover.waits > WAITS_MAX && !self.handover.is_ending()
    }

    /// Starts ordering, and resumes any view change that a restart interrupted.
    pub(crate) fn begin_view(&mut self, now: Time, out: &mut Out) {
        self.tell(now, fsm::Command::Start, out);
        match &self.handover.last {
            Some((opening, _)) => {
                let last = opening.height;
                self.tell(now, fsm::Command::Reconfigured(last), out);
            }
            None => {
                self.call(now, out);
                self.begin_draw(out);
            }
        }
    }

    /// Returns whether the leader may propose an empty block to advance a view change deadline,
    /// which is counted in blocks.
    pub(crate) fn may_pass(&self) -> bool {
        self.handover.lets_pass && !self.handover.is_ending()
    }

    /// Records our proposal at `height`. `ends` says that it is a reconfiguration.
    pub(crate) fn on_proposed(&mut self, height: Height, is_control: bool, ends: bool) {
        self.handover.lets_pass = false;
        if is_control {
            self.handover.proposed = Some((height, ends));
        }
    }

    /// Resets the state for a new leader. A control block that we proposed may never be decided, so
    /// the new leader must propose it again.
    pub(crate) fn unpropose_control(&mut self) {
        self.handover.passed = Passed::default();
        self.handover.proposed = None;
    }

    /// Counts a decided block, and returns whether to complain about the leader. We complain if the
    /// leader keeps omitting a required control block, such as a reconfiguration. A leader might do
    /// that to postpone its own removal.
    ///
    /// We require a reconfiguration only after the deadline for the next committee's keys. Until
    /// then, the leader may still be waiting for a key that has already reached us.
    pub(crate) fn passes_over_control(&mut self, now: Time) -> bool {
        let height = self.chain.ledger.height();
        let assembly = self.ordering.assembly();
        let is_over = assembly.is_none_or(|assembly| height >= assembly.patience);
        let is_due = self.is_control_owed() && (self.chain.ledger.due().is_some() || is_over);
        // Allow for one retransmission, because the keys or votes that the leader needs may reach
        // it later than they reached us.
        let patience = self.ordering.timeout().max(KEYS_EVERY);
        // Count omitted control blocks over the leader's whole term. Otherwise a leader could reset
        // the count by repeatedly selecting a new committee without ever installing it.
        let passed = &mut self.handover.passed;
        passed.run = if is_due { passed.run + 1 } else { 0 };
        if passed.run <= u64::from(self.options.genesis.parameters.window) {
            return false;
        }
        passed.owed += 1;
        let since = *passed.since.get_or_insert(now);
        passed.owed > OWED_MAX && now - since > patience
    }

    /// Advances the view change and the checkpoints for an applied block.
    pub(crate) fn on_effect(&mut self, now: Time, applied: &Applied, out: &mut Out) {
        let height = applied.block.header.height;
        self.handover.waits = 0;
        if self.leaderless.is_some() {
            self.tell(now, fsm::Command::Decided(height), out);
        }
        if self.handover.proposed.is_some_and(|(at, _)| at <= height) {
            self.handover.proposed = None;
        }
        match (applied.effect, &applied.block.body) {
            (Some(Effect::Assembled), _) => {
                self.draw = None;
                self.call(now, out);
            }
            (Some(Effect::Frozen), _) => {
                self.tell(now, fsm::Command::Applied(height), out);
                self.begin_draw(out);
            }
            (Some(Effect::Reconfigured), Body::Reconfiguration(body)) => {
                let digest = applied.digest;
                self.handover.last = Some((Opening { height, digest }, Box::new(body.clone())));
                self.pool.unpropose_above(height);
                drop(self.chain.pending.split_off(&height.next()));
                self.tell(now, fsm::Command::Reconfigured(height), out);
            }
            (Some(Effect::Checkpointed), Body::Checkpoint(body)) => {
                self.on_checkpoint(now, body, out);
                self.tell(now, fsm::Command::Applied(height), out);
            }
            _ => self.tell(now, fsm::Command::Applied(height), out),
        }
    }

    /// Starts to collect keys for the announced committee, if there is one. If we are on it, asks
    /// the driver to create our own key.
    pub(crate) fn call(&mut self, now: Time, out: &mut Out) {
        let ledger = &self.chain.ledger;
        let next = ledger.views().present.next();
        let wait = ledger.register().answer_blocks();
        let Some(Announced { at, committee }) = ledger.views().announced.clone() else {
            return;
        };
        let call = Call {
            next,
            assemble: at.digest,
        };
        self.handover.own = None;
        if !self.options.makes_keys {
            return; // The driver cannot create keys, so none would ever arrive.
        }
        if committee.contains(&self.options.me) {
            out.emit(Event::MakeKey(call));
        }
        let assembly = Assembly {
            call,
            committee,
            patience: at.height.plus(wait / 2),
        };
        self.tell(now, fsm::Command::Assembled(assembly), out);
        self.arm_keys(out);
    }

    pub(crate) fn arm_keys(&mut self, out: &mut Out) {
        if !self.handover.is_armed {
            self.handover.is_armed = true;
            out.arm(Timer::Key, KEYS_EVERY);
        }
    }

    /// Sends our new key to the committee, now that it is durable.
    pub(crate) fn on_own_key(&mut self, now: Time, key: NextKey, out: &mut Out) {
        let is_asked = self.ordering.assembly().is_some_and(|a| a.call == key.call);
        if is_asked && !self.handover.is_ending() {
            self.handover.own = Some(key);
            out.send(To::Committee, Message::Key(Box::new(key)));
            self.on_key(now, &vouch(key), out);
        }
    }

    /// Handles a member's key for the next view. A key that is already in use is ignored, because a
    /// reconfiguration that contained it would be invalid.
    pub(crate) fn on_key(&mut self, now: Time, key: &NextKey, out: &mut Out) {
        if self.chain.ledger.register().uses(&key.proof.key) {
            return;
        }
        self.tell(now, fsm::Command::Key(*key), out);
    }

    /// Handles the periodic timer of a view change: retransmits our new key and our share of the
    /// random beacon, and allows the leader to propose an empty block.
    pub(crate) fn keys_again(&mut self, out: &mut Out) {
        self.handover.is_armed = false;
        let is_awaited = self.ordering.assembly().is_some() || self.draw.is_some();
        if !is_awaited || self.handover.is_ending() {
            return;
        }
        self.handover.lets_pass = true;
        let waits = self.handover.waits.saturating_add(1);
        self.handover.waits = waits;
        // Every committee member sends its beacon share to all other committee members. To limit
        // this traffic, retransmit less and less often while no blocks are applied.
        if waits.is_power_of_two() || waits.is_multiple_of(16) {
            self.share_again(out);
            if let Some(key) = self.handover.own {
                out.send(To::Committee, Message::Key(Box::new(key)));
            }
        }
        self.arm_keys(out);
    }

    /// Ends the view if `certificate`, which has just been saved, is for its reconfiguration block.
    pub(crate) fn open_next(&mut self, certificate: &Certificate, out: &mut Out) {
        let Some((opening, body)) = &self.handover.last else {
            return;
        };
        if certificate.ballot.height != opening.height {
            return;
        }
        let view = body.view(self.view.chain(), *opening);
        // This cannot fail, because the body was validated when it was voted on.
        let view = Box::new(view.expect("a certified reconfiguration must define a valid view"));
        if !mutants::is(Mutant::EndIgnored) {
            self.ordering.retire();
        }
        self.handover.opened = Some(certificate.clone());
        self.handover.next = Some(view.clone());
        out.emit(Event::View(view));
    }

    /// Enters the next view, after the driver has erased the old key if required.
    pub(crate) fn enter(
        &mut self,
        now: Time,
        id: ViewId,
        (secret, is_fresh): (Option<Box<SecretKey>>, bool),
        out: &mut Out,
    ) {
        let Some(view) = self.handover.next.take_if(|view| view.id() == id) else {
            return;
        };
        let (regency, _) = self.ordering.regency();
        out.cancel(Timer::Order(fsm::Timer::Progress(regency)));
        out.cancel(Timer::Order(fsm::Timer::Resend));
        // A halted member does not use its key, and tells the others that it cannot vote.
        let secret = secret.filter(|_| !self.chain.has_halted);
        let resumed = Resumed {
            voter: secret.and_then(|secret| Voter::new(&view, *secret)),
            certificate: None,
            applied: self.chain.ledger.height(),
            payloads: Vec::new(),
            decisions: Vec::new(),
            is_fresh,
        };
        let listed = self
            .handover
            .last
            .as_ref()
            .map(|(_, body)| identities(body));
        let listed =
            listed.expect("the old view's last block must be applied before the next view");
        self.view = *view;
        self.ordering = Ordering::new(self.view.clone(), self.options.ordering(), resumed)
            .led(self.leaderless.is_none());
        if let Some(leaderless) = &mut self.leaderless {
            leaderless.enter(&self.view, &listed);
        }
        self.handover = Handover::new(self.handover.opened.take(), None);
        self.draw = None;
        self.seals = Seals::default();
        self.witnessed = Witnessed::default();
        let connected = self.catchup.connected().clone();
        let next = CatchUp::in_view(self.options.me, &self.view, self.ordering.has_voter());
        for member in std::mem::replace(&mut self.catchup, next).suspects() {
            self.catchup.suspect(*member, true);
        }
        self.pool.install(&self.view);
        self.forget_vacancies();
        self.checkpoints.enter();
        self.told = fsm::Work::default();
        out.emit(Event::Changed(Change::View(id)));
        self.tell(now, fsm::Command::Start, out);
        if self.chain.has_halted {
            self.tell(now, fsm::Command::Change(fsm::Role::Failed), out);
        }
        for member in connected {
            self.on_connected(now, member, out);
        }
        self.enter_gate(now, listed, out);
        self.resume(now, out);
        self.arm_spread(out);
    }
}
