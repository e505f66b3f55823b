//! The replica itself: one place where every input arrives and is routed.
//!
//! In: [`Heard`] messages, timers, commands. Out: messages, records, events.
//! Holds: no decision is made here; every height is applied once, in order, whether it was decided
//! here or came certified. Elsewhere: applying (`blocks::apply`), sealing (`blocks::certify`),
//! catching up (`catchup`), ordering (`fsm`).

use std::collections::{BTreeMap, BTreeSet};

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
use crate::blocks::body::Reconfiguration;
use crate::blocks::{CheckedBatch, Genesis, Header};
use crate::committee::{Certificate, Height, MemberId, Opening, Regency, View, Voter};
use crate::consensus::EngineInput;
use crate::crypto::{Digest, PublicKey, SecretKey, Verified, Verifier};
use crate::fsm::{self, NormalState, Ordering, PaceOptions, Resumed};
use crate::machine::{Input, Machine, Outbox, Output, Span, Time, To};
use crate::membership::{List, OverlayInput, Roster};

/// What a replica is made of.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member.
    pub me: MemberId,
    /// The chain's genesis document.
    pub genesis: Genesis,
    /// The signature scheme.
    pub verifier: Verifier,
    /// This member's identity key: it signs what the overlay spreads and the group engine says.
    pub identity: SecretKey,
    /// The overlay, by name.
    pub overlay: String,
    /// Where all chance comes from.
    pub seed: [u8; 32],
    /// See [`crate::membership::OverlaySetup::first_counter`].
    pub first_counter: u64,
    /// Bounds of the progress timeout and how long nothing may move before the others are asked.
    pub pace: PaceOptions,
    /// See [`fsm::Options::resend`].
    pub resend: Span,
    /// Whether the driver makes keys for next views: where it does not no committee is called.
    pub makes_keys: bool,
}

impl Options {
    /// What frames are checked against in `view`.
    pub(crate) fn frame_checker(&self, view: &View) -> FrameChecker {
        FrameChecker {
            view: view.clone(),
            bounds: self.genesis.parameters.bounds(),
            ahead_max: self.genesis.parameters.ahead_max,
            verifier: self.verifier,
        }
    }

    /// What ordering is made with in every view.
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

/// What the disk gave back.
#[derive(Debug)]
pub struct Restored {
    /// The ledger at the last block of the log.
    pub ledger: Ledger,
    /// The view that orders here: the newest whose opening certificate is durable.
    pub view: View,
    /// That certificate; none in view 0.
    pub opened: Option<Certificate>,
    /// The identity keys of the members that its block lists; none in view 0.
    pub listed: Vec<PublicKey>,
    /// The last block of the view, where it is applied and its certificate is not durable.
    pub ending: Option<(Opening, Box<Reconfiguration>)>,
    /// The voter, its records applied; none without a seat.
    pub voter: Option<Voter>,
    /// The newest block certificate.
    pub certificate: Option<Certificate>,
    /// Applied blocks from the certificate's height on: header digest and whether it is sealed.
    pub recent: Vec<(Height, Digest, bool)>,
    /// Headers of applied blocks above the certificate.
    pub headers: Vec<Header>,
    /// Payloads of heights above the certificate.
    pub payloads: Vec<(Height, fsm::Payload)>,
    /// Decisions of heights above the certificate.
    pub decisions: Vec<Certificate>,
    /// What engines journalled, in order.
    pub journal: Vec<bytes::Bytes>,
    /// Faults of others that were kept.
    pub faults: Vec<Fault>,
    /// Batches of the log that stand in no applied block.
    pub batches: Vec<Verified<CheckedBatch>>,
    /// Batches of its newest blocks: nobody has them ordered again.
    pub committed: Vec<Digest>,
}

/// One member's replica.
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
    /// Where the group engine agrees with the others before it emits.
    pub(crate) gate: Option<Gate>,
    /// Where an engine orders in the committee, and no leader.
    pub(crate) leaderless: Option<Leaderless>,
    pub(crate) witnessed: Witnessed,
    pub(crate) roster: Roster,
    pub(crate) faults: Faults,
    pub(crate) handover: Handover,
    /// The beacon that the next committee waits for.
    pub(crate) draw: Option<Draw>,
    pub(crate) vacancies: Vacancies,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) anchors: AnchorVotes,
    pub(crate) wall: WallClock,
    /// Batches of others of which only the leader was told; bounded by what the pool takes.
    pub(crate) untold: BTreeSet<Digest>,
    /// What ordering was told last.
    pub(crate) told: fsm::Work,
    /// Decisions of this input that are not saved yet.
    pub(crate) decisions: Vec<Certificate>,
    /// Transactions and control blocks applied since the start.
    pub(crate) ordered: u64,
    pub(crate) is_flush_armed: bool,
    /// How often own batches were spread again without a block, where the timer runs.
    pub(crate) spread_again: Option<u32>,
    /// Own batches that were spread again so far: the next ones have their turn.
    pub(crate) spread_turn: usize,
}

/// What one input leads to.
pub(crate) type Out = Outbox<Consortium>;

impl Consortium {
    /// A replica that resumes from what the disk gave back; it does nothing before
    /// [`Command::Start`].
    ///
    /// Errors: [`PlugError`] when a plug-in is unknown.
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
        // What is decided or may be needs its batches here, whether or not they still do anything:
        // where nobody else sits, nobody else can be asked. What is applied needs none.
        let mut named = BTreeSet::new();
        let open = held_by(&resumed.payloads).split_off(&ledger.height().next());
        for (height, digests) in open {
            pool.mark_proposed(height, &digests);
            named.extend(digests);
        }
        let open = restored.batches.into_iter();
        // Without a leader only the engine knows what its journal names.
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

    /// The ledger of everything applied.
    pub fn ledger(&self) -> &Ledger {
        &self.chain.ledger
    }

    /// Who we are.
    pub fn me(&self) -> MemberId {
        self.options.me
    }

    /// The view that orders here.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The members that the chain lists, to read and to follow.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// What frames to this replica are checked against.
    pub fn frame_checker(&self) -> FrameChecker {
        self.options.frame_checker(&self.view)
    }

    /// The newest block certificate; at the start of a view the one that opened it.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.ordering.certificate().or(self.handover.opened())
    }

    /// The newest certified height that is applied here.
    pub(crate) fn certified(&self) -> Height {
        let opening = self.view.opening().height;
        self.certificate()
            .map_or(opening, |held| held.ballot.height)
    }

    fn hear(&mut self, now: Time, from: MemberId, heard: Heard, out: &mut Out) {
        // It may have been checked before a hand-over, against seats that are no more.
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
            // Blocks tell who halted nothing: its state is another one.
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
            self.tell_vacancy(To::One(from), out); // Lost, or said before it stood in this view.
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

    /// Hands one input to the ordering machines and carries out what they want.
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
                self.on_certificate(now, Verified::vouch(certificate), out);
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

    /// A new leader learns what we hold; a member that leads no more spreads what it kept for
    /// itself.
    fn on_regency(&mut self, regency: Regency, is_synchronised: bool, out: &mut Out) {
        let leader = self.view.member(self.view.leader(regency));
        let Some(leader) = leader else { return };
        out.emit(Event::Changed(Change::Regency(regency.0, leader)));
        self.pacing = Pacing::default(); // A timer that runs still is harmless.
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

    /// Batches that proposals of the regency before still bring, or our own of this one from before
    /// a start: nobody proposes them once more. A proposal that waits may be bound as well: what it
    /// lacks is taken whoever brings it.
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
            Command::SubmitReading(submission, bytes) => self.submit(now, submission, bytes, out),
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
            Timer::Propose => {} // Behind every input the leader looks whether it may propose.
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

    /// What every input may have made possible.
    pub(crate) fn settle(&mut self, now: Time, before: NormalState, out: &mut Out) {
        self.pass_gate(now, out);
        self.apply(now, out);
        self.lead(now, out);
        self.order_without_leader(now, out);
        if !self.decisions.is_empty() {
            self.apply(now, out); // A seat that is a quorum by itself has just decided.
        }
        // Blocks execute meanwhile: what is decided follows from locks that are durable, and our
        // note of it only helps those who missed it.
        for certificate in self.decisions.drain(..) {
            out.save(Record::Decision(certificate));
        }
        let is_open = self.chain.has_pending() || self.ordering.has_open();
        // What a leader has left out for a short while is no backlog of its own making.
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
            // A seat that is a quorum by itself goes through all states of a start at once.
            if !before.votes() {
                self.seal_again(now, out);
            }
            out.emit(Event::Changed(Change::State(state.name())));
        }
        if self.gate.as_ref().is_some_and(Gate::is_stirred) {
            self.settle(now, state, out); // Our own vote has just made a certificate.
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
