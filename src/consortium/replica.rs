//! The replica's state, and the entry point that routes every input.
//!
//! Each message, timer or command goes to the part that is responsible for it, such as `fsm` for
//! ordering, `pool`, `blocks` or `catchup`. Afterwards, `settle` does whatever the input has made
//! possible, for example applying or proposing the next block.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::body::Reconfiguration;
use consortium_blocks::{CheckedBatch, Genesis, Header};
use consortium_committee::{Certificate, Height, MemberId, Opening, Regency, View, Voter};
use consortium_consensus::EngineInput;
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, PublicKey, SecretKey, Verified, Verifier};
use consortium_fsm::{self as fsm, NormalState, Ordering, PaceOptions, Resumed};
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_membership::{List, OverlayInput, Roster};

use super::Ledger;
use super::blocks::apply::Chain;
use super::blocks::certify::Seals;
use super::blocks::plugins::{PlugError, Plugins};
use super::blocks::proposal_pacing::Pacing;
use super::blocks::spread::Spreading;
use super::catchup::anchor_votes::AnchorVotes;
use super::catchup::machine::{self as catchup, CatchUp};
use super::checkpoints::Checkpoints;
use super::contract::{Change, Command, Event, Fault, Record, Timer};
use super::faults::Faults;
use super::forks::{Witnessed, block_of};
use super::gate::Gate;
use super::leaderless::Leaderless;
use super::log_replay::held_by;
use super::message::{FrameChecker, Heard, Message};
use super::pool::{self, Pool};
use super::views::Handover;
use super::views::committee_draw::Draw;
use super::views::lost_seats::Vacancies;
use super::wall_clock::WallClock;

/// The configuration of a replica.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member's ID.
    pub me: MemberId,
    /// The ledger's genesis file.
    pub genesis: Genesis,
    /// The signature scheme.
    pub verifier: Verifier,
    /// This member's identity key, which signs the messages of the overlay and the engines.
    pub identity: SecretKey,
    /// The name of the overlay.
    pub overlay: String,
    /// The seed for all of the replica's randomness.
    pub seed: [u8; 32],
    /// See [`consortium_membership::OverlaySetup::first_counter`].
    pub first_counter: u64,
    /// The timing parameters that decide when a leader is suspected, such as the limits of the
    /// progress timeout.
    pub pace: PaceOptions,
    /// See [`fsm::Options::resend`].
    pub resend: Span,
    /// Whether the driver can create keys for later views. If not, the replica proposes no control
    /// blocks, such as reconfigurations.
    pub makes_keys: bool,
}

impl Options {
    /// Returns the checker for frames that are received in `view`.
    pub(crate) fn frame_checker(&self, view: &View) -> FrameChecker {
        FrameChecker {
            view: view.clone(),
            bounds: self.genesis.parameters.bounds(),
            ahead_max: self.genesis.parameters.ahead_max,
            verifier: self.verifier,
        }
    }

    /// Returns the options of the consensus state machines, which are the same in every view.
    pub(crate) fn ordering(&self) -> fsm::Options {
        let parameters = &self.genesis.parameters;
        fsm::Options {
            window: parameters.window.into(),
            ahead_max: parameters.ahead_max.into(),
            resend: self.resend,
            pace: self.pace,
        }
    }
}

/// The state that was recovered from disk, from which a replica starts.
#[derive(Debug)]
pub struct Restored {
    /// The ledger after the last block in the log.
    pub ledger: Ledger,
    /// The current view. Each view after the first starts with a reconfiguration block, and becomes
    /// current once that block's certificate is durable.
    pub view: View,
    /// The certificate that opened the view, or `None` in view 0.
    pub opened: Option<Certificate>,
    /// The members' identity keys in the block that opened the view. It is empty in view 0.
    pub listed: Vec<PublicKey>,
    /// The last block of the view, if it is applied but its certificate is not durable yet.
    pub ending: Option<(Opening, Box<Reconfiguration>)>,
    /// Our vote signer, with its earlier votes restored. It is `None` if we are not on the
    /// committee or lack our consensus key.
    pub voter: Option<Voter>,
    /// The newest block certificate of the view.
    pub certificate: Option<Certificate>,
    /// For each applied block at or above the certificate's height: its height, its header digest,
    /// and whether it is sealed (the committee signs its header).
    pub recent: Vec<(Height, Digest, bool)>,
    /// The headers of the applied blocks above the certificate.
    pub headers: Vec<Header>,
    /// The saved proposals for heights above the certificate.
    pub payloads: Vec<(Height, fsm::Payload)>,
    /// The saved decisions for heights above the certificate.
    pub decisions: Vec<Certificate>,
    /// The engines' journal records, in order.
    pub journal: Vec<bytes::Bytes>,
    /// The saved faults of other members.
    pub faults: Vec<Fault>,
    /// The saved batches that are not in any applied block.
    pub batches: Vec<Verified<CheckedBatch>>,
    /// The digests of recently committed batches, so that they are not ordered again.
    pub committed: Vec<Digest>,
}

/// One member's replica, a state machine without I/O. See the [module documentation](super).
pub struct Consortium {
    pub(crate) options: Options,
    pub(crate) view: View,
    pub(crate) ordering: Ordering,
    pub(crate) chain: Chain,
    pub(crate) pool: Pool,
    pub(crate) seals: Seals,
    pub(crate) pacing: Pacing,
    pub(crate) catchup: CatchUp,
    pub(crate) plugins: Plugins,
    pub(crate) spreading: Spreading,
    /// Holds back certified blocks until all members agree that they are final. Present only if the
    /// ledger's finality engine runs such an agreement protocol.
    pub(crate) gate: Option<Gate>,
    /// Present if the committee orders blocks with a leaderless engine.
    pub(crate) leaderless: Option<Leaderless>,
    pub(crate) witnessed: Witnessed,
    pub(crate) roster: Roster,
    pub(crate) faults: Faults,
    pub(crate) handover: Handover,
    /// The random draw of the next committee, while one is in progress.
    pub(crate) draw: Option<Draw>,
    pub(crate) vacancies: Vacancies,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) anchors: AnchorVotes,
    pub(crate) wall: WallClock,
    /// Batches that we have acknowledged only to the leader so far. The pool's limits bound their
    /// number.
    pub(crate) untold: BTreeSet<Digest>,
    /// The backlog and progress that we last reported to the consensus state machines.
    pub(crate) told: fsm::Work,
    /// Certificates of the heights that were decided while handling the current input. `settle`
    /// writes them to the log.
    pub(crate) decisions: Vec<Certificate>,
    /// The number of transactions and control blocks applied since the start.
    pub(crate) ordered: u64,
    pub(crate) is_flush_armed: bool,
    /// The backoff exponent for retransmitting our batches, while that timer is running.
    pub(crate) spread_again: Option<u32>,
    /// The index, among our uncommitted batches, at which the next retransmission starts.
    pub(crate) spread_turn: usize,
}

/// The outputs that result from one input.
pub(crate) type Out = Outbox<Consortium>;

impl Consortium {
    /// Creates a replica from the recovered state. It is inactive until it receives
    /// [`Command::Start`].
    ///
    /// # Errors
    ///
    /// Returns [`PlugError`] if an engine or the overlay is unknown or cannot be created.
    pub fn new(options: Options, restored: Restored, now: Time) -> Result<Self, PlugError> {
        let gate = Gate::restore(&options, &restored)?;
        let leaderless = Leaderless::restore(&options, &restored)?;
        let view = restored.view;
        let newest = restored.certificate.as_ref().or(restored.opened.as_ref());
        let mut plugins = Plugins::make(&options)?;
        if gate.is_none() {
            plugins.make_engine(&options, newest, restored.journal)?;
        }
        let mut witnessed = Witnessed::default();
        if let Some(certificate) = &restored.certificate {
            witnessed.keep(certificate, certificate.ballot.height);
        }
        let parameters = &options.genesis.parameters;
        let ordering = options.ordering();
        let has_key = restored.voter.is_some();
        let resumed = Resumed {
            voter: restored.voter,
            certificate: restored.certificate,
            applied: restored.ledger.height(),
            payloads: restored.payloads,
            decisions: restored.decisions,
            is_fresh: false,
        };
        let pool_options = pool::Options {
            me: options.me,
            members_count: options.genesis.founders.len(),
            batch_bytes_max: parameters.batch_bytes_max as usize,
            window: parameters.window.into(),
        };
        let ledger = restored.ledger.with_verifier(options.verifier);
        let list = List::of(ledger.register(), ledger.height()).map_err(PlugError::new)?;
        let mut pool = Pool::new(pool_options, &view);
        pool.remember(restored.committed);
        // Keep every batch that an unapplied proposal refers to, even if executing the batch would
        // have no effect. The proposal may still be decided, and if we are the only committee
        // member, no peer could send us the batch again.
        let mut named = BTreeSet::new();
        let open = held_by(&resumed.payloads).split_off(&ledger.height().next());
        for (height, digests) in open {
            pool.mark_proposed(height, &digests);
            named.extend(digests);
        }
        let open = restored.batches.into_iter();
        // If the committee is leaderless, keep all batches. The consensus engine's journal may
        // refer to any of them, and only the engine can read that journal.
        let is_open = |batch: &CheckedBatch| leaderless.is_some() || named.contains(&batch.digest);
        for batch in open.filter(|batch| is_open(batch) || !ledger.has_settled(batch)) {
            pool.restore(batch, now);
        }
        Ok(Self {
            ordering: Ordering::new(view.clone(), ordering, resumed).led(leaderless.is_none()),
            chain: Chain::new(ledger, restored.recent),
            seals: Seals::default(),
            pacing: Pacing::default(),
            catchup: CatchUp::in_view(options.me, &view, has_key),
            plugins,
            spreading: Spreading::default(),
            gate,
            leaderless,
            witnessed,
            roster: Roster::new(list),
            pool,
            view,
            options,
            faults: Faults::restore(&restored.faults),
            handover: Handover::new(restored.opened, restored.ending),
            draw: None,
            vacancies: Vacancies::default(),
            checkpoints: Checkpoints::default(),
            anchors: AnchorVotes::default(),
            wall: WallClock::default(),
            untold: BTreeSet::new(),
            told: fsm::Work::default(),
            decisions: Vec::new(),
            ordered: 0,
            is_flush_armed: false,
            spread_again: None,
            spread_turn: 0,
        })
    }

    /// Returns the ledger as of the last applied block.
    pub fn ledger(&self) -> &Ledger {
        &self.chain.ledger
    }

    /// Returns this member's ID.
    pub fn me(&self) -> MemberId {
        self.options.me
    }

    /// Returns the current view.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the roster, which provides the ledger's membership list and its changes.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the checker for frames that are received in the current view.
    pub fn frame_checker(&self) -> FrameChecker {
        self.options.frame_checker(&self.view)
    }

    /// Returns the newest block certificate. At the start of a view, that is the one that opened
    /// it.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.ordering.certificate().or(self.handover.opened())
    }

    /// Returns the newest height that is both certified and applied.
    #[doc(hidden)]
    pub fn certified(&self) -> Height {
        let opening = self.view.opening().height;
        self.certificate()
            .map_or(opening, |held| held.ballot.height)
    }

    fn hear(&mut self, now: Time, from: MemberId, heard: Heard, out: &mut Out) {
        // The message may have been verified before a view change, against the old committee.
        if heard.view().is_some_and(|view| view != self.view.id()) {
            return;
        }
        match heard {
            Heard::Order(message) => self.on_order(now, from, message, out),
            Heard::Persist(vote) => {
                self.on_alive(&from);
                self.on_persist(now, vote, out);
            }
            Heard::Batch(batch) => self.on_batch(now, from, batch, out),
            Heard::Held(digests) => self.on_held(now, from, &digests, out),
            Heard::Fetch(digests) => self.on_fetch(from, digests, out),
            Heard::Request(height) => {
                out.emit(Event::Serve(from, super::Wanted::Blocks(height)));
            }
            // A halted replica ignores fetched blocks, because its state has diverged from the
            // chain.
            Heard::Extent(_) | Heard::Pruned(_) | Heard::Shorter(_) if self.chain.has_halted => {}
            Heard::Extent(extent) if self.gate.is_some() => {
                self.hold_extent(now, from, extent, out)
            }
            Heard::Extent(extent) => self.on_extent(now, extent, out),
            Heard::Certificate(certificate) => {
                self.hear_final(from, block_of(&certificate));
                self.on_certificate(now, certificate, out);
            }
            Heard::Overlay(bytes) => {
                self.overlay(now, OverlayInput::Message { from, bytes }, out);
            }
            Heard::Engine(bytes) if self.gate.is_some() => {
                self.on_gate_frame(now, from, &bytes, out)
            }
            Heard::Engine(bytes) => {
                self.tell_engine(now, EngineInput::Message { from, bytes }, out)
            }
            Heard::Committee(_, bytes) => self.hear_committee(now, from, bytes, out),
            Heard::Key(key) => self.on_key(now, &key, out),
            Heard::Beacon(freeze, part) => self.on_beacon(&from, &freeze, part),
            Heard::Vacant(view) => self.on_vacant(from, view),
            Heard::Snapshot(vote) => self.on_snapshot(vote),
            Heard::Bootstrap(message) => self.on_newcomer(now, from, *message, out),
            Heard::Pruned(first) => {
                self.hear_pruned(from, first);
                self.on_pruned(now, from, first, out);
            }
            Heard::Shorter(height) => {
                self.catch_up(now, catchup::Input::Shorter(from, height), out);
            }
        }
    }

    fn on_order(&mut self, now: Time, from: MemberId, message: fsm::Heard, out: &mut Out) {
        let Some(seat) = self.view.seat_of(&from) else {
            return;
        };
        if let fsm::Message::Status(status) = &*message {
            self.help(from, status, out);
            // Tell the member again if we cannot vote, in case it missed our announcement.
            self.tell_vacancy(To::One(from), out);
        }
        if matches!(&*message, fsm::Message::Vote(_)) {
            self.on_alive(&from);
        }
        self.order(
            now,
            Input::Message {
                from: seat,
                message,
            },
            out,
        );
    }

    /// Passes one input to the consensus state machines and executes their outputs.
    pub(crate) fn order(&mut self, now: Time, input: Input<Ordering>, out: &mut Out) {
        let mut inner = Outbox::new();
        self.ordering.handle(now, input, &mut inner);
        for output in inner.drain() {
            match output {
                Output::Save(fsm::Record::Voter(record)) => {
                    out.save(Record::Voter(self.view.id(), record));
                }
                Output::Save(fsm::Record::Payload(height, payload)) => {
                    out.save(Record::Payload(height, payload));
                }
                Output::Save(fsm::Record::Decision(certificate)) => {
                    self.decisions.push(certificate);
                }
                Output::Send { to, message } => {
                    let to = match to {
                        To::One(seat) => match self.view.member(seat) {
                            Some(member) => To::One(member),
                            None => continue,
                        },
                        To::Committee => To::Committee,
                        To::Members => To::Members,
                    };
                    out.send(to, Message::Order(message));
                }
                Output::Arm { timer, after } => out.arm(Timer::Order(timer), after),
                Output::Cancel(timer) => out.cancel(Timer::Order(timer)),
                Output::Emit(event) => self.on_event(now, event, out),
            }
        }
    }

    pub(crate) fn tell(&mut self, now: Time, command: fsm::Command, out: &mut Out) {
        self.order(now, Input::Command(command), out);
    }

    pub(crate) fn on_event(&mut self, now: Time, event: fsm::Event, out: &mut Out) {
        match event {
            fsm::Event::Check(height, payload) => self.on_check(now, height, &payload, out),
            fsm::Event::Decided(height, payload, _) => self.on_decided(height, &payload),
            fsm::Event::Ordered(_) => {}
            fsm::Event::Behind(certificate) => {
                self.on_certificate(now, vouch(certificate), out);
            }
            fsm::Event::Regency(regency, is_synchronised) => {
                self.on_regency(regency, is_synchronised, out);
            }
            fsm::Event::Fault(seat, evidence) => self.accuse(seat, evidence, out),
            fsm::Event::Split(height) => self.halt_at(now, height, None, out),
            fsm::Event::Lapsed(lapse) => {
                let holder = self.view.member(lapse.holder).unwrap_or(self.options.me);
                out.emit(Event::Changed(Change::Lapsed(holder, lapse.promise)));
                self.count_losses();
                self.tell_vacancy(To::Members, out);
            }
        }
    }

    /// Handles a leader change. The batches of discarded proposals can be proposed again. If we are
    /// a follower, we tell the new leader which batches we hold, and retransmit our own batches. If
    /// we were the previous leader, some of our small batches are now sent for the first time,
    /// because we had planned to embed them in our own proposals.
    fn on_regency(&mut self, regency: Regency, is_synchronised: bool, out: &mut Out) {
        let leader = self.view.member(self.view.leader(regency));
        let Some(leader) = leader else { return };
        out.emit(Event::Changed(Change::Regency(regency.0, leader)));
        self.pacing = Pacing::default(); // A running pacing timer is harmless.
        self.unpropose_control();
        let closed = self.ordering.decided().max(self.chain.reach());
        self.pool.unpropose_above(closed);
        for (height, digests) in self.still_open().split_off(&closed.next()) {
            self.pool.mark_proposed(height, &digests);
        }
        self.pool.excuse();
        if !is_synchronised || leader == self.options.me {
            return;
        }
        self.give_batches(To::Committee, out);
        self.tell_all_held(leader, out);
    }

    /// Returns, by height, the batches that are still part of a proposal after a leader change.
    /// They must not go into new proposals. Two kinds of proposal survive a leader change:
    ///
    /// - Proposals that may have been decided. The new leader must repeat them.
    /// - Proposals that we made in this leader term before a restart.
    ///
    /// The result also includes batches that we are still fetching for a proposal. The new leader
    /// may have to repeat that proposal too, so the pool must accept its batches from any member.
    fn still_open(&self) -> BTreeMap<Height, Vec<Digest>> {
        let held = self.ordering.holdings().into_iter();
        let payloads = held.filter_map(|record| match record {
            fsm::Record::Payload(height, payload) => Some((height, payload)),
            fsm::Record::Voter(_) | fsm::Record::Decision(_) => None,
        });
        let is_open = |(height, _): &(Height, fsm::Payload)| {
            self.ordering.is_bound(*height) || self.ordering.has_proposed(*height)
        };
        let payloads: Vec<_> = payloads.filter(is_open).collect();
        let mut open = held_by(&payloads);
        for ((height, _), missing) in self.catchup.waiting() {
            open.entry(*height).or_default().extend(missing);
        }
        open
    }

    fn command(&mut self, now: Time, command: Command, out: &mut Out) {
        match command {
            Command::Start => {
                self.start_plugins(now, out);
                self.begin_view(now, out);
                self.count_losses();
                self.resume(now, out);
                self.arm_spread(out);
            }
            Command::Accuse(fault) => self.fault(fault, out),
            Command::Key(key) => self.on_own_key(now, *key, out),
            Command::Enter(id, secret, is_fresh) => self.enter(now, id, (secret, is_fresh), out),
            Command::Elsewhere(from, view) => self.on_elsewhere(now, from, view, out),
            Command::Taken(taken) => self.on_taken(now, taken, out),
            Command::Resave(number) => self.resave(number, out),
            Command::Settle(number) => {
                self.save_again(out);
                out.emit(Event::Settled(number));
            }
            Command::Submit(submission) => self.submit(now, submission, 0, out),
            Command::Executed(execution) => self.on_executed(now, execution, out),
            Command::Connected(member) => {
                self.overlay(now, OverlayInput::Reachable(member, true), out);
                self.on_connected(now, member, out);
            }
            Command::Disconnected(member) => {
                self.overlay(now, OverlayInput::Reachable(member, false), out);
                self.on_disconnected(now, &member, out);
            }
        }
    }

    fn on_timer(&mut self, now: Time, timer: Timer, out: &mut Out) {
        match timer {
            Timer::Order(timer) => self.order(now, Input::Timer(timer), out),
            Timer::Flush => {
                self.is_flush_armed = false;
                self.flush(now, out);
            }
            Timer::Propose => {} // `settle` checks after every input whether to propose.
            Timer::Fetch => self.catch_up(now, catchup::Input::Timer, out),
            Timer::Tell => self.spread_newest(now, out),
            Timer::Remind => self.remind(out),
            Timer::Committee(timer) => self.drive_committee(now, EngineInput::Timer(timer), out),
            Timer::Gate => self.on_gate_tick(now, out),
            Timer::Engine(timer) => self.tell_engine(now, EngineInput::Timer(timer), out),
            Timer::Overlay(timer) => self.overlay(now, OverlayInput::Timer(timer), out),
            Timer::Spread => self.spread_more(out),
            Timer::Held => self.say_held(now, out),
            Timer::Key => self.keys_again(out),
            Timer::Snapshot => self.vote_snapshot_again(out),
        }
    }

    /// Does the follow-up work after an input, such as applying or proposing the next block.
    /// `before` is the state of the `normal` state machine before that input.
    pub(crate) fn settle(&mut self, now: Time, before: NormalState, out: &mut Out) {
        self.pass_gate(now, out);
        self.apply(now, out);
        self.lead(now, out);
        self.order_without_leader(now, out);
        if !self.decisions.is_empty() {
            self.apply(now, out); // A committee of one has just decided its own proposal.
        }
        // Save the decisions last, so that execution need not wait for the disk sync. This is safe
        // because a quorum already has a durable lock on each decided proposal. Our record is
        // needed only to help members that missed the decision.
        for certificate in self.decisions.drain(..) {
            out.save(Record::Decision(certificate));
        }
        let is_open = self.chain.has_pending() || self.ordering.has_open();
        // A batch that has waited only briefly does not count as a backlog that the leader has
        // caused.
        let patience = Span(self.ordering.timeout().0 / 2);
        let oldest = self.pool.oldest_wait(now);
        let is_due =
            self.pool.has_work() || is_open || self.needs_successor() || self.is_control_due();
        let work = fsm::Work {
            is_due: is_due && !self.waits_for_gate(),
            oldest: oldest.filter(|wait| *wait >= patience).unwrap_or_default(),
            ordered: self.ordered,
        };
        if work != self.told || work.is_due {
            self.told = work;
            self.tell(now, fsm::Command::Work(work), out);
        }
        let state = self.ordering.normal_state();
        if state != before {
            // Check whether we have just started voting. Any earlier non-voting state counts, and
            // not only the last startup state. If we are the only committee member, a single input
            // takes us through all the startup states.
            if !before.votes() {
                self.seal_again(now, out);
            }
            out.emit(Event::Changed(Change::State(state.name())));
        }
        if self.gate.as_ref().is_some_and(Gate::is_stirred) {
            self.settle(now, state, out); // Our own vote has just completed a certificate.
        }
    }
}

impl Machine for Consortium {
    type Peer = MemberId;
    type Message = Message;
    type Heard = Heard;
    type Timer = Timer;
    type Command = Command;
    type Record = Record;
    type Event = Event;

    fn handle(&mut self, now: Time, input: Input<Self>, out: &mut Out) {
        let before = self.ordering.normal_state();
        match input {
            Input::Message { from, message } => self.hear(now, from, message, out),
            Input::Timer(timer) => self.on_timer(now, timer, out),
            Input::Command(command) => self.command(now, command, out),
        }
        self.settle(now, before, out);
    }
}
