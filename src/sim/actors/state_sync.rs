//! Simulates checkpoints: members take snapshots and prune, and a member that lags fetches a
//! snapshot.
//!
//! This module drives the real [`Bootstrap`] machine, and serves its requests from the simulated
//! disks. Its oracles check that a bootstrapping member accepts only the chain's own blocks and
//! snapshots, never bans a correct server, and keeps a bounded amount of state.
//! `villain::sync_liars` supplies the lies, and `faults::newcomer_crashes` the crashes.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_blocks::body::Checkpoint;
use consortium_blocks::{Body, Header, Step};
use consortium_bootstrap::{
    self as bootstrap, Answer, Ask, Assembled, Bootstrap, Command, Event, Fresh, Options,
    PEERS_MAX, Record, Stage, Timer, snapshot_source,
};
use consortium_checkpoint::{Assembler, Holding, Page};
use consortium_committee::{Certificate, Height, MEMBERS_MAX, MemberId, ViewId};
use consortium_crypto::{Digest, Domain};
use consortium_machine::{Input, Machine, Outbox, Output, Span, Time, To};
use consortium_replica::ledger::Base;
use consortium_replica::newcomer_overlay::{self, NewcomerOverlay};
use consortium_replica::serve::{self, Archive};
use consortium_replica::{Message, Standing};

use super::member::{Fate, Leaving, Member};
use super::prefetched_blocks::Beside;
use crate::disks::log::Disk;
use crate::disks::snapshot_store::Snapshot;
use crate::event_queue::Happening;
use crate::faults::newcomer_crashes::{self, NewcomerCrash, Regained};
use crate::world::World;

/// The typical time until a snapshot is durable.
const TAKE_US: u64 = 200_000;

/// A timer of a member that is fetching a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StateSyncTimer {
    Bootstrap(Timer),
    Overlay(newcomer_overlay::Timer),
}

/// The state of a member that is fetching a checkpoint.
pub(crate) struct StateSync {
    pub(crate) machine: Bootstrap,
    pub(crate) overlay: Option<NewcomerOverlay>,
    timers: BTreeMap<StateSyncTimer, u64>,
    armed: u64,
    /// The current phase of the bootstrap. It is tracked because each injected crash targets one
    /// phase.
    step: newcomer_crashes::Step,
    newcomer_crash: Option<NewcomerCrash>,
    regained: Regained,
    /// The lowest block height that the member may accept as recent. It is set only if the member
    /// started while the ledger was idle.
    least: Option<Height>,
    pub(crate) beside: Beside,
}

impl StateSync {
    /// Notes that the following outputs belong to `stage`.
    fn enter(&mut self, stage: Stage) {
        let gathering = self.machine.gathering();
        let has_manifest = gathering.is_none_or(|gathering| gathering.manifest().is_some());
        self.step = match stage {
            Stage::Idle | Stage::Walk => newcomer_crashes::Step::Walk,
            Stage::Anchor => newcomer_crashes::Step::Anchor,
            Stage::Checkpoint => newcomer_crashes::Step::Checkpoint,
            Stage::Gather if !has_manifest => newcomer_crashes::Step::Page,
            Stage::Gather => newcomer_crashes::Step::Segments,
            Stage::Done | Stage::Stuck => newcomer_crashes::Step::Listing,
        };
    }

    /// Returns the height of the snapshot that is being downloaded.
    pub(crate) fn gathers(&self) -> Option<Height> {
        Some(self.machine.gathering()?.taken().height)
    }
}

/// The data that a member can serve to bootstrapping members.
struct Stock<'a> {
    disk: &'a Disk,
    /// The snapshot that the member is itself downloading. It can already serve the segments that
    /// it has.
    gathering: Option<&'a Assembler>,
    genesis: Digest,
}

impl Stock<'_> {
    fn under_way(&self, manifest: &Digest) -> Option<&Assembler> {
        self.gathering
            .filter(|assembler| assembler.taken().manifest == *manifest)
    }
}

impl snapshot_source::SnapshotSource for Stock<'_> {
    fn newest(&self) -> ViewId {
        self.disk.snapshot_store().newest_view()
    }

    fn opened(&self, view: ViewId) -> Option<Digest> {
        match view {
            ViewId(0) => Some(self.genesis),
            ViewId(_) => Some(self.disk.snapshot_store().step(view)?.header.digest()),
        }
    }

    fn step(&self, view: ViewId) -> Option<Bytes> {
        Some(self.disk.snapshot_store().step(view)?.to_bytes().into())
    }

    fn header(&self, height: Height) -> Option<Header> {
        Some(self.disk.block(height)?.header)
    }

    fn checkpoint(&self, height: Height) -> Option<(Header, Checkpoint)> {
        self.disk.snapshot_store().checkpoint(height)
    }

    fn holding(&self, manifest: &Digest) -> Holding {
        match (
            self.disk.snapshot_store().holding(manifest),
            self.under_way(manifest),
        ) {
            (Holding::Nothing, Some(assembler)) => assembler.holding(),
            (whole, _) => whole,
        }
    }

    fn page(&self, manifest: &Digest, page: u32) -> Option<Page> {
        let whole = self.disk.snapshot_store().page(manifest, page);
        whole.or_else(|| self.under_way(manifest)?.manifest()?.page(page))
    }

    fn segment(&self, manifest: &Digest, index: u32) -> Option<Bytes> {
        let whole = self.disk.snapshot_store().segment(manifest, index);
        whole.or_else(|| {
            let leaves = self.under_way(manifest)?.manifest()?.leaves();
            self.disk
                .snapshot_store()
                .find(&leaves.get(index as usize)?.digest)
        })
    }
}

impl World {
    /// Takes the snapshot that a member's replica has requested, and schedules the moment when it
    /// becomes durable.
    pub(crate) fn take_snapshot(&mut self, index: usize, base: Base) {
        let member = &mut self.members[index];
        let Some(running) = &member.running else {
            return;
        };
        if running.replica.ledger().height() != base.parts.tip.height {
            // The member has already moved past the requested snapshot height, because it applied
            // more blocks while the request waited for a log sync.
            return;
        }
        let snapshot = Snapshot::cut(base, running.replica.ledger(), &*running.app);
        let (taken, life) = (snapshot.taken, member.life);
        member.disk.snapshot_store_mut().put(snapshot);
        let after = self.rng.delay(TAKE_US);
        self.later(after, Happening::Taken(index, life, taken));
    }

    /// Prunes the blocks below the checkpoint that a certified header names. `certificate`
    /// identifies that header. Nothing is pruned if the member has promised to retain older data
    /// for a bootstrapping member.
    pub(crate) fn prune(&mut self, index: usize, certificate: &Certificate) {
        let member = &mut self.members[index];
        // Bootstrapping members fetch the checkpoint that the latest certified header names.
        let newest = member.disk.block(certificate.ballot.height);
        let named = newest.map_or(Height(0), |newest| newest.header.checkpoint.height);
        let Some(block) = member.disk.block(named) else {
            return;
        };
        let Body::Checkpoint(body) = &block.body else {
            return;
        };
        if member
            .disk
            .snapshot_store_mut()
            .certify(&block.header, body)
        {
            let floor = member.leases.floor(Time(self.now));
            let is_leased = floor.is_some_and(|floor| floor < body.height);
            if !is_leased {
                member.disk.prune(body.height);
            }
            let height = body.height;
            self.new_checkpoint(height);
            self.call_newcomers();
        }
    }

    /// Records a newly certified checkpoint, and counts the members that are still downloading an
    /// older one.
    fn new_checkpoint(&mut self, height: Height) {
        if height <= self.counts.checkpoint {
            return;
        }
        self.counts.checkpoint = height;
        let gathered = self.members.iter().filter_map(Member::gathers);
        let overtaken = gathered.filter(|gathered| *gathered < height).count();
        (0..overtaken).for_each(|_| self.count("checkpoints under way overtaken"));
    }

    /// Responds to a bootstrapping member's request, using the disk of member `index`.
    pub(crate) fn answer_newcomer(&mut self, index: usize, who: MemberId, ask: &Ask) {
        if let Some(wanted) = serve::above(ask) {
            return self.answer_above(index, who, &wanted);
        }
        let genesis = self.ground.genesis.header().digest();
        let now = Time(self.now);
        let member = &mut self.members[index];
        if let Ask::Holding(manifest) = ask
            && let Some(taken) = member.disk.snapshot_store().taken_of(manifest)
        {
            member.leases.hold(now, who, (taken.height, taken.bytes));
        }
        let stock = Stock {
            disk: &member.disk,
            gathering: member
                .state_sync
                .as_ref()
                .and_then(|state_sync| state_sync.machine.gathering()),
            genesis,
        };
        let answers = snapshot_source::answer(&stock, ask);
        self.answer(index, who, answers);
    }

    /// Sends a bootstrapping member this member's signed statement of its latest certified block,
    /// together with that block's header.
    pub(crate) fn anchor(&mut self, index: usize, who: MemberId, standing: Standing) {
        let genesis = self.ground.genesis.header();
        let disk = &self.members[index].disk;
        let Standing { vote, certificate } = standing;
        let answer = match vote.height {
            Height(0) => Some(bootstrap::Message::Answer(Answer::Anchor(Box::new(
                bootstrap::Anchor {
                    vote,
                    header: genesis,
                    certificate,
                },
            )))),
            Height(_) => {
                let stock = Stock {
                    disk,
                    gathering: None,
                    genesis: genesis.digest(),
                };
                snapshot_source::anchor(&stock, vote, certificate)
            }
        };
        self.answer(index, who, answer.into_iter().collect());
    }

    fn answer(&mut self, index: usize, who: MemberId, answers: Vec<bootstrap::Message>) {
        if self.oracle.is_faulty(index) {
            let leaving = self.lie(index, who, answers);
            return self.leave(index, leaving);
        }
        let segments = answers.iter().filter_map(|answer| match answer {
            bootstrap::Message::Answer(Answer::Segment(_, _, bytes)) => Some(bytes.len() as u64),
            bootstrap::Message::Answer(_) | bootstrap::Message::Ask(_) => None,
        });
        self.members[index].served += segments.sum::<u64>();
        let messages = answers.into_iter();
        let leaving = messages
            .map(|message| Leaving::Send(To::One(who), Message::Bootstrap(Box::new(message))));
        self.leave(index, leaving.collect());
    }

    /// Makes a member fetch a checkpoint, because no member has the blocks that it lacks.
    pub(crate) fn fall_behind(&mut self, index: usize) {
        self.count("bootstraps");
        self.go_back(index);
    }

    /// Shuts a member down cleanly, and restarts it to fetch a checkpoint above its certified
    /// height. It keeps its log.
    pub(crate) fn go_back(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(running) = member.running.take() else {
            return;
        };
        let local = running.replica.overview().certified;
        member.disk.close();
        member.disk.snapshot_store_mut().want(Some(local));
        self.begin_state_sync(index, local);
    }

    /// Starts a member in order to fetch a checkpoint above height `local`.
    pub(crate) fn begin_state_sync(&mut self, index: usize, local: Height) {
        let genesis = self.ground.genesis.clone();
        let member = &mut self.members[index];
        member.life += 1;
        let text = format!("{} {index} {}", self.ground.options.seed, member.life);
        let options = Options {
            me: member.id,
            genesis,
            pin: None,
            verifier: self.ground.verifier,
            seed: Digest::of(Domain::Audit, text.as_bytes()).0,
            local,
            own: member.keys.publics(),
        };
        if let Err(what) = member.disk.snapshot_store_mut().open() {
            self.oracle
                .breaks("storage", format!("newcomer {index}: {what}"));
            return;
        }
        let held = member.disk.snapshot_store().to_go_on();
        let regained = Regained::of(&held);
        let machine = Bootstrap::new(options, held)
            .expect("saved reconfiguration blocks and manifest pages must still verify");
        let overlay = self
            .ground
            .newcomer_overlay(index, member.clock.read(self.now));
        let newcomer_crash = self.draw_newcomer_crash();
        self.members[index].state_sync = Some(StateSync {
            machine,
            overlay,
            timers: BTreeMap::new(),
            armed: 0,
            step: newcomer_crashes::Step::Walk,
            newcomer_crash,
            regained,
            least: self.idle_since(index),
            beside: Beside::default(),
        });
        self.state_sync(index, Input::Command(Command::Start));
        self.connect(index);
    }

    pub(crate) fn state_sync_link(&mut self, index: usize, other: MemberId, is_up: bool) {
        let state_sync = self.members[index].state_sync.as_mut();
        let linked = state_sync.map(|state_sync| &mut state_sync.beside.linked);
        let command = if is_up {
            Command::Connected(other)
        } else {
            Command::Disconnected(other)
        };
        linked.map(|linked| {
            if is_up {
                linked.insert(other)
            } else {
                linked.remove(&other)
            }
        });
        let link = newcomer_overlay::Command::Link(other, is_up);
        self.tell_newcomer_overlay(index, Input::Command(link));
        self.state_sync(index, Input::Command(command));
    }

    pub(crate) fn state_sync_hear(&mut self, index: usize, from: MemberId, message: Message) {
        if let Message::Bootstrap(message) = message {
            let message = *message;
            self.state_sync(index, Input::Message { from, message });
        } else if let Message::Overlay(message) = message {
            self.tell_newcomer_overlay(index, Input::Message { from, message });
        } else if let Message::Certificate(certificate) = message {
            let seen = Command::Seen(from, certificate.ballot.height);
            self.state_sync(index, Input::Command(seen));
        } else {
            self.keep_deferred(index, from, &message);
            self.defer(index);
        }
    }

    pub(crate) fn state_sync_timer(
        &mut self,
        index: usize,
        life: u64,
        timer: StateSyncTimer,
        number: u64,
    ) {
        let member = &mut self.members[index];
        let state_sync = member.state_sync.as_mut().filter(|_| member.life == life);
        let is_due =
            state_sync.is_some_and(|state_sync| state_sync.timers.get(&timer) == Some(&number));
        match timer {
            StateSyncTimer::Bootstrap(timer) if is_due => {
                self.state_sync(index, Input::Timer(timer));
                self.defer(index);
            }
            StateSyncTimer::Overlay(timer) if is_due => {
                self.tell_newcomer_overlay(index, Input::Timer(timer));
            }
            StateSyncTimer::Bootstrap(_) | StateSyncTimer::Overlay(_) => {}
        }
    }

    /// Arms `timer` to expire after the delay `after`, or cancels it if `after` is `None`.
    pub(crate) fn set_state_sync_timer(
        &mut self,
        index: usize,
        timer: StateSyncTimer,
        after: Option<Span>,
    ) {
        let member = &mut self.members[index];
        let Some(state_sync) = &mut member.state_sync else {
            return;
        };
        state_sync.timers.remove(&timer);
        if let Some(after) = after {
            state_sync.armed += 1;
            state_sync.timers.insert(timer, state_sync.armed);
            let (life, number) = (member.life, state_sync.armed);
            let lasts = member.clock.lasts(after);
            self.later(lasts, Happening::StateSyncTimer(index, life, timer, number));
        }
    }

    fn state_sync(&mut self, index: usize, input: Input<Bootstrap>) {
        self.drive_state_sync(index, |machine, now, out| machine.handle(now, input, out));
    }

    /// Calls `act` on the bootstrap machine, and carries out its outputs.
    pub(crate) fn drive_state_sync(
        &mut self,
        index: usize,
        act: impl FnOnce(&mut Bootstrap, Time, &mut Outbox<Bootstrap>),
    ) {
        let member = &mut self.members[index];
        let now = member.clock.read(self.now);
        let Some(state_sync) = &mut member.state_sync else {
            return;
        };
        let mut out = Outbox::new();
        act(&mut state_sync.machine, now, &mut out);
        if state_sync.machine.kept() > 2 * PEERS_MAX + MEMBERS_MAX {
            let what =
                format!("newcomer {index} keeps more state sync entries than the limit allows");
            self.oracle.breaks("bound", what);
        }
        for output in out.drain() {
            let Some(state_sync) = &mut self.members[index].state_sync else {
                return; // The member crashed or has finished fetching.
            };
            let step = state_sync.step;
            if state_sync
                .newcomer_crash
                .as_mut()
                .is_some_and(|newcomer_crash| newcomer_crash.strikes(step))
            {
                return self.meet_newcomer_crash(index, step);
            }
            self.judge_again(index, &output);
            self.carry_state_sync(index, output);
        }
    }

    /// Checks that a restarted bootstrap does not request or save data that is already on the
    /// member's disk.
    fn judge_again(&mut self, index: usize, output: &Output<Bootstrap>) {
        let Some(state_sync) = &mut self.members[index].state_sync else {
            return;
        };
        let again = match output {
            Output::Save(record) => state_sync.regained.judge_record(record),
            Output::Send { message, .. } => match message {
                bootstrap::Message::Ask(ask) => state_sync
                    .regained
                    .judge_ask(ask, state_sync.machine.gathering()),
                bootstrap::Message::Answer(_) => None,
            },
            Output::Emit(Event::Gone(_)) => {
                state_sync.regained.gone();
                None
            }
            Output::Emit(_) | Output::Arm { .. } | Output::Cancel(_) => None,
        };
        if let Some(what) = again {
            let what =
                format!("newcomer {index} fetched {what} again, although it was already on disk");
            self.oracle.breaks("resumption", what);
        }
    }

    fn carry_state_sync(&mut self, index: usize, output: Output<Bootstrap>) {
        let member = &mut self.members[index];
        match output {
            Output::Save(Record::Step(bytes)) => {
                let step =
                    Step::from_bytes(&bytes).expect("a saved reconfiguration block must decode");
                member.disk.snapshot_store_mut().add_step(step);
            }
            Output::Save(Record::Target(target)) => {
                let anchor = target.anchor.clone();
                member.disk.snapshot_store_mut().aim(target);
                self.judge_fresh(index, &anchor);
            }
            Output::Save(Record::Page(page)) => {
                member.disk.snapshot_store_mut().add_page(*page);
                if let Some(state_sync) = &mut member.state_sync {
                    state_sync.enter(Stage::Gather);
                }
            }
            Output::Send { to, message } => {
                let message = Message::Bootstrap(Box::new(message));
                self.send_plain(index, to, message);
            }
            Output::Arm { timer, after } => {
                self.set_state_sync_timer(index, StateSyncTimer::Bootstrap(timer), Some(after));
            }
            Output::Cancel(timer) => {
                self.set_state_sync_timer(index, StateSyncTimer::Bootstrap(timer), None);
            }
            Output::Emit(event) => self.on_state_sync(index, event),
        }
    }

    fn on_state_sync(&mut self, index: usize, event: Event) {
        match event {
            Event::Members(contacts) => {
                let members = newcomer_overlay::Command::Members(contacts);
                self.tell_newcomer_overlay(index, Input::Command(members));
            }
            Event::Stage(stage) => {
                if let Some(state_sync) = &mut self.members[index].state_sync {
                    state_sync.enter(stage);
                }
            }
            Event::Segment(_, leaf, bytes) => {
                let snapshot_store = self.members[index].disk.snapshot_store_mut();
                if !leaf.is_of(&bytes) || !snapshot_store.add_segment(&leaf.digest, &bytes) {
                    let what = format!("newcomer {index} accepted an invalid or duplicate segment");
                    self.oracle.breaks("segments", what);
                }
            }
            Event::Banned(who, misdeed) => match self.ground.by_id.get(&who) {
                Some(who) if self.oracle.is_faulty(*who) => self.count("banned servers"),
                who => {
                    let what = format!("newcomer {index} banned correct member {who:?}: {misdeed}");
                    self.oracle.breaks("faultless", what);
                }
            },
            Event::Serve(who, ask) => self.answer_newcomer(index, who, &ask),
            Event::NotFresh { .. } => {
                self.count("times that too few members confirmed a block as recent")
            }
            Event::Gone(_) => self.count("snapshots that were gone"),
            Event::Forked { view, .. } => {
                self.oracle
                    .breaks("views", format!("a newcomer found a fork at view {view}"));
            }
            Event::Void(taken, error) => {
                let what = format!(
                    "the checkpoint at height {} is invalid: {error}",
                    taken.height
                );
                self.oracle.breaks("agreement", what);
            }
            Event::Replay(fresh) => {
                self.judge_fresh(index, &fresh);
                let snapshot_store = self.members[index].disk.snapshot_store_mut();
                snapshot_store.await_block(fresh.header.height);
                self.end_state_sync(index);
            }
            Event::Assembled(assembled) => self.assembled(index, *assembled),
        }
    }

    fn judge_fresh(&mut self, index: usize, fresh: &Fresh) {
        let (height, digest) = (fresh.header.height, fresh.header.digest());
        if height > Height(0) && !self.oracle.is_block(height, &digest) {
            let what = format!("newcomer {index} accepted a wrong block at height {height}");
            self.oracle.breaks("bootstrap", what);
        }
        let state_sync = self.members[index].state_sync.as_ref();
        if let Some(least) = state_sync.and_then(|state_sync| state_sync.least) {
            self.judge_idle_anchor(index, height, least);
        }
    }

    fn assembled(&mut self, index: usize, assembled: Assembled) {
        let Assembled { target, manifest } = assembled;
        let taken = target.taken();
        let checkpoint = &target.checkpoint;
        let is_ours = self.oracle.is_block(taken.height, &taken.header)
            && self
                .oracle
                .is_block(checkpoint.height, &checkpoint.digest());
        if !is_ours {
            let what = format!(
                "newcomer {index} accepted a wrong snapshot at height {}",
                taken.height
            );
            self.oracle.breaks("bootstrap", what);
            return;
        }
        self.count("snapshots fetched");
        let state_sync = self.members[index].state_sync.as_ref();
        let newcomer_crash = state_sync.and_then(|state_sync| state_sync.newcomer_crash);
        let disk = &mut self.members[index].disk;
        if let Some(digest) = disk.snapshot_store_mut().sync(&manifest) {
            let what = format!("newcomer {index} used a snapshot before {digest} was durable");
            self.oracle.breaks("durability", what);
        }
        let records = disk.written();
        disk.snapshot_store_mut()
            .assemble(&target, &manifest, records);
        disk.snapshot_store_mut()
            .await_block(target.anchor.header.height);
        if newcomer_crash
            .is_some_and(|newcomer_crash| newcomer_crash.step == newcomer_crashes::Step::Listing)
        {
            self.meet_newcomer_crash(index, newcomer_crashes::Step::Listing)
        } else {
            self.end_state_sync(index)
        }
    }

    /// Ends a bootstrap, and starts the member from its disk.
    fn end_state_sync(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(state_sync) = member.state_sync.take() else {
            return;
        };
        member.deferred = state_sync.beside.deferred;
        member.disk.snapshot_store_mut().want(None);
        member.disk.snapshot_store_mut().close();
        if member.fate != Fate::Ruined {
            self.later(1_000, Happening::Start(index));
            self.follow_newcomer_crash(index, state_sync.newcomer_crash);
        }
    }
}
