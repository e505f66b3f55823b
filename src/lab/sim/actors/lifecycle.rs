//! Starts simulated members, feeds them inputs and carries out their outputs.
//!
//! This is the simulator's counterpart of the driver in `node`. It also shows every event to the
//! oracles, and passes all inputs and outputs of a Byzantine member through its [`Villain`].

use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain, SecretKey};
use consortium_host::anchor::Anchor;
use consortium_host::save_barrier::LINGER;
use consortium_host::upgrade::Upgrader;
use consortium_machine::mutants::{self, Mutant};
use consortium_machine::{Input, Span, Time, To};
use consortium_replica::serve::Archive;
use consortium_replica::{
    Applied, Change, Command, Consortium, Event, Execute, MemoryUse, Options as ReplicaOptions,
    Wanted,
};

use super::caught_up::Announcement;
use super::member::{Fate, Leaving, Running};
use crate::audit::brief;
use crate::disks::keyring::Keyring;
use crate::disks::log::{Disk, Unreadable};
use crate::disks::recovery::BootError;
use crate::event_queue::Happening;
use crate::villain::{Stage, Villain};
use crate::world::{Ground, World};

/// The maximum number of records and outputs that may wait for a log sync. The oracle `bound`
/// reports a violation if there are more.
const WAITING_MAX: usize = 20_000;

/// A member that has recovered from its disk.
pub(crate) struct Booted {
    pub(crate) running: Running,
    /// The blocks that it replayed from the log.
    replayed: Vec<Applied>,
}

impl Ground {
    /// Returns the options with which member `me` creates its replica.
    pub(crate) fn replica_options(
        &self,
        me: MemberId,
        identity: &SecretKey,
        now: Time,
    ) -> ReplicaOptions {
        ReplicaOptions {
            me,
            genesis: self.genesis.clone(),
            verifier: self.verifier,
            identity: identity.clone(),
            overlay: self.overlay_of(&me).into(),
            seed: Digest::of(Domain::Audit, me.0.as_bytes()).0,
            first_counter: (now.0 / 1_000) << 20,
            pace: self.setting.pace(),
            resend: Span(self.setting.resend_us),
            makes_keys: !self.by_id.get(&me).is_some_and(|n| self.setting.dodges(*n)),
        }
    }

    /// Recovers a member from its disk, given its identity key and its consensus keys.
    ///
    /// # Errors
    ///
    /// See [`Disk::recover`].
    pub(crate) fn boot(
        &self,
        identity: &SecretKey,
        keys: &Keyring,
        disk: &mut Disk,
        now: Time,
    ) -> Result<Booted, BootError> {
        let me = MemberId::of(&identity.public());
        let secret = |view: &_| keys.secret(view, &me).cloned();
        let recovered = disk.recover(self, self.program_of(&me), &secret)?;

        let options = self.replica_options(me, identity, now);
        let mut replica = Consortium::new(options, recovered.restored, now)
            .expect("the founding members must form a valid first view");
        self.introduce(&mut replica, now);
        let announcement = Announcement::new(self, me, keys.unused());
        let upgrader = Upgrader::new(identity.clone());
        Ok(Booted {
            running: Running::new(replica, recovered.app, announcement, upgrader),
            replayed: recovered.replayed,
        })
    }
}

impl World {
    /// Starts a member from its disk.
    pub(crate) fn start(&mut self, index: usize) {
        let is_calm = self.is_calm;
        let member = &mut self.members[index];
        let is_wanted = !is_calm || member.comes_back();
        if member.is_up() || member.fate == Fate::Ruined || !is_wanted {
            return;
        }

        if let Err(why) = member.disk.open() {
            member.fate = Fate::Ruined;
            return self.unreadable(index, why);
        }
        member.clock.start();
        if let Some(local) = member.disk.snapshot_store.wanted {
            return self.begin_bootstrap(index, local);
        }

        let now = member.clock.read(self.now);
        member.keys.restart();
        let booted = self
            .ground
            .boot(&member.identity, &member.keys, &mut member.disk, now);
        let Booted {
            mut running,
            replayed,
        } = match booted {
            Ok(booted) => booted,
            Err(BootError::Unsupported) => {
                member.disk.close();
                return self.count("starts refused for a newer format");
            }
            Err(BootError::Broken(why)) => {
                return self.breaks("recovery", format!("member {index}: {why}"));
            }
        };

        running.anchor = Anchor::new(member.disk.snapshot_store.anchor);
        let anchored = running.anchor.height().and_then(|at| member.disk.block(at));
        let height = running.replica.ledger().height();
        // Report this view to the oracles, which may not know it yet. The member may have entered
        // it and lost power before it reported the change.
        let view = running.replica.view().clone();
        let regency = running.replica.overview().regency.0;
        let is_whole = member.keys.resume(&view, &member.id);

        member.running = Some(running);
        member.life += 1;
        member.ended = member.ended.max(view.id());
        member.forgot += 1;
        if !is_whole && !self.oracle.may_lapse(index) {
            let what = format!(
                "member {index} lost its consensus key for view {}",
                view.id()
            );
            self.breaks("keys", what);
        }

        self.known_view(index, &view);
        // The member may also have saved a new leader term, and lost power before it reported the
        // change.
        self.on_regency(index, regency);

        let from = height.minus(replayed.len() as u64);
        let log = &self.members[index].disk;
        self.oracle.started(index, from, &replayed, log);
        if !self.oracle.is_faulty(index) {
            for block in &replayed {
                self.membership_plan.follow(block);
            }
        }
        for block in &replayed {
            self.record(index, block);
        }
        if let Some(block) = anchored {
            self.compare_with_anchor(index, block.header.height, block.header.digest());
        }

        self.note(1, index, [height.0]);
        self.input(index, Input::Command(Command::Start));
        self.settle_checkpoints(index);

        let catalog = self.members[index].disk.snapshot_store.catalog();
        let newest = catalog.all().next_back();
        if let Some(taken) = newest.map(|newest| newest.taken) {
            self.input(index, Input::Command(Command::Taken(taken)));
        }

        self.connect(index);
    }

    /// Brings up the links of a starting member, each after a random delay.
    pub(crate) fn connect(&mut self, index: usize) {
        for other in (0..self.newcomer_group.present).filter(|other| *other != index) {
            let after = self.rng.delay(2_000);
            self.later(after, Happening::Link(index, other, true));
            self.later(after, Happening::Link(other, index, true));
        }
    }

    /// Reports a violation if a member cannot start because its log lost data. It is no violation
    /// if the member detected damage that the simulator injected.
    fn unreadable(&mut self, index: usize, why: Unreadable) {
        match why {
            Unreadable::Damaged(_) => self.count("damage found"),
            Unreadable::Deceived(what) => {
                let what = format!("the disk of member {index}: {what}");
                self.breaks("storage", what);
            }
        }
    }

    /// Resumes a paused member, which now receives all events that were buffered.
    pub(crate) fn resume(&mut self, index: usize) {
        for happening in self.members[index].paused.take().into_iter().flatten() {
            self.later(0, happening);
        }
    }

    /// Tells a running member that its link to `other` is up or down.
    pub(crate) fn link(&mut self, index: usize, other: usize, is_up: bool) {
        let is_connected = self.net.is_up(index, other) && self.net.is_up(other, index);
        if is_up && !(is_connected && self.members[other].is_up()) {
            return;
        }

        let other = self.members[other].id;
        if self.members[index].bootstrap.is_some() {
            return self.drive_bootstrap(index, |host, now| host.on_link(now, other, is_up));
        }
        let command = if is_up {
            Command::Connected(other)
        } else {
            Command::Disconnected(other)
        };
        self.input(index, Input::Command(command));
    }

    /// Gives one input to a running member, and carries out the outputs that need not wait for a
    /// log sync.
    pub(crate) fn input(&mut self, index: usize, input: Input<Consortium>) {
        if self.members[index].running.is_none() {
            return;
        }

        if let Input::Command(Command::Submit(submission)) = &input {
            self.oracle.submitted(&submission.1);
            if let Some(readers) = &mut self.readers {
                readers.history.submitted(submission);
            }
            let running = self.members[index].running.as_ref();
            let recalled = running.and_then(|running| running.replica.recall(&submission.1));
            self.oracle.recalled(index, &recalled.unwrap_or_default());
        }

        self.as_villain(index, |villain, stage| villain.on_input(stage, &input));
        let now = self.members[index].clock.read(self.now);
        let mut leaving = Vec::new();
        let member = &mut self.members[index];
        let Some(running) = &mut member.running else {
            return;
        };
        running.replica.set_wall(now, member.clock.wall(self.now));
        let round_trip = Span(2 * self.net.weather.delay_us);
        running.replica.set_round_trips(|_| Some(round_trip));
        running.handle(now, input, &mut leaving);

        let most = MemoryUse::most(&self.ground.genesis.parameters);
        if let Some(part) = running.replica.memory_use().excess(&most) {
            let what = format!("member {index} retains too many {part}");
            self.breaks("bound", what);
        }

        self.sync(index);
        self.leave(index, leaving);
        self.announce_caught_up(index);
    }

    /// Carries out a member's outputs. If the member is Byzantine, its strategy ([`Villain`])
    /// rewrites them first.
    pub(crate) fn leave(&mut self, index: usize, leaving: Vec<Leaving>) {
        if self.members[index].villain.is_none() {
            return self.carry_out(index, leaving);
        }
        self.as_villain(index, |villain, stage| villain.twist(stage, leaving));
    }

    /// Calls `act` on the member's Byzantine strategy, if it has one, and carries out the resulting
    /// outputs.
    fn as_villain(
        &mut self,
        index: usize,
        act: impl FnOnce(&mut dyn Villain, &Stage<'_>) -> Vec<Leaving>,
    ) {
        let member = &mut self.members[index];
        let Some(villain) = &mut member.villain else {
            return;
        };

        let stage = Stage {
            now: member.clock.read(self.now),
            me: member.id,
            ground: &self.ground,
            identity: &member.identity,
            keys: &member.keys,
            view: member
                .running
                .as_ref()
                .map(|running| running.replica.view()),
        };
        let leaving = act(&mut **villain, &stage);
        self.carry_out(index, leaving);
    }

    /// Carries out an output that a Byzantine member delayed.
    pub(crate) fn leave_late(&mut self, index: usize, life: u64, what: Leaving) {
        if self.alive(index, life).is_some() {
            self.carry_out(index, vec![what]);
        }
    }

    /// Fires a Byzantine member's own timer.
    pub(crate) fn wake(&mut self, index: usize, life: u64, number: u64) {
        if self.alive(index, life).is_some() {
            self.as_villain(index, |villain, stage| villain.wake(stage, number));
        }
    }

    /// Starts a sync if there are buffered records and no sync is running.
    fn sync(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(running) = &mut member.running else {
            return;
        };
        if running.is_writing() {
            return;
        }

        let (group, lingers) = match running.barrier.take_group(member.clock.read(self.now)) {
            Some(group) => (group, 0),
            // No output is waiting for the records. Instead of a timer for the barrier's deadline,
            // the simulator delays their sync by a random time up to that deadline.
            None => match running.barrier.take_last() {
                Some(group) => (group, self.rng.below(LINGER.0)),
                None => return,
            },
        };

        self.judge_records(index, &group.records);

        let member = &mut self.members[index];
        let running = member.running.as_mut();
        let running = running.expect("an oracle must not stop a member");
        running.write(group, &mut member.disk);
        let synced = Happening::Synced(index, member.life, member.disk.written());
        let after = lingers + self.rng.delay(self.ground.setting.sync_us) * member.slow_disk;
        self.later(after, synced);
    }

    pub(crate) fn synced(&mut self, index: usize, life: u64, upto: usize) {
        if self.alive(index, life).is_none() {
            return;
        }

        self.note(2, index, [upto as u64]);
        let member = &mut self.members[index];
        if !member.disk.synced(upto) {
            return self.crash_by_disk(index);
        }

        let mut leaving = Vec::new();
        if let Some(running) = &mut member.running {
            running.release(&mut leaving);
            if running.barrier.held() > WAITING_MAX {
                self.breaks(
                    "bound",
                    format!("member {index} has too many outputs waiting for a disk sync"),
                );
            }
        }

        self.sync(index);
        self.leave(index, leaving);
        self.settle_checkpoints(index);
    }

    /// Crashes a member whose sync failed, because the contents of its disk are now unknown.
    fn crash_by_disk(&mut self, index: usize) {
        let mut rng = self.rng.clone();
        let after = rng.within(10_000, 2_000_000);
        self.crash(index, after, &mut rng);
        self.rng = rng;
    }

    fn carry_out(&mut self, index: usize, leaving: Vec<Leaving>) {
        let life = self.members[index].life;
        for what in leaving {
            match what {
                Leaving::Send(to, message) => {
                    if let Some(message) = self.answer_from_prefetched(index, message) {
                        self.send(index, to, message);
                    }
                }
                Leaving::Bytes(to, lane, bytes) => self.send_bytes(index, to, lane, bytes),
                Leaving::Emit(event) => self.on_event(index, event),
                Leaving::Arm(timer, after, number) => {
                    let lasts = self.members[index].clock.lasts(after);
                    self.later(lasts, Happening::Timer(index, life, timer, number));
                }
                Leaving::Later(after, what) => {
                    self.later(after.0, Happening::Leave(index, life, *what));
                }
                Leaving::Wake(after, number) => {
                    self.later(after.0, Happening::Wake(index, life, number));
                }
            }
        }
    }

    fn on_event(&mut self, index: usize, event: Event) {
        match event {
            Event::Execute(block) => self.execute(index, &block),
            Event::Submitted(group, _, result) => {
                let life = self.members[index].life;
                self.note(5, index, [brief(&group)]);
                self.clients
                    .on_admission(&group, result.is_ok(), index, life);
                if result.is_err()
                    && let Some(running) = &mut self.members[index].running
                {
                    running.announcement.on_rejected(&group);
                }
            }
            Event::Ordered(height, names) => {
                self.crash_before_switch(index, &names);
                self.oracle.ordered(index, height, names);
                self.on_decision(index, height);
            }
            Event::Applied(applied) => {
                self.check_switch_is_sealed(&applied);
                self.on_applied(index, &applied);
            }
            Event::Certified(certificate) => {
                self.note(7, index, [brief(&certificate.ballot.digest)]);
                let acknowledged = self.oracle.certified;
                self.oracle.certified(index, &certificate);
                if self.oracle.certified > acknowledged {
                    self.read_acknowledged_write();
                }

                let height = certificate.ballot.height;
                if let Some(running) = &mut self.members[index].running
                    && running.checkpoint_watch.on_certified(height)
                {
                    running.settles_at = Some(height);
                    self.settle_checkpoints(index);
                }
            }
            Event::Serve(member, Wanted::Bootstrap(ask)) => {
                self.answer_newcomer(index, member, &ask)
            }
            Event::Serve(member, wanted) => {
                let answers = self.serve(index, member, &wanted);
                let leaving = answers.map(|answer| Leaving::Send(To::One(member), answer));
                self.leave(index, leaving.collect());
            }
            Event::Changed(change) => self.on_change(index, change),
            Event::Snapshot(base) => self.take_snapshot(index, *base),
            Event::Resaved(..) | Event::Settled(_) => {}
            Event::Anchored(member, standing) => self.answer_anchor(index, member, *standing),
            Event::TooFar => {
                self.count("bootstraps");
                self.restart_for_bootstrap(index);
            }
            Event::Shorter => self.on_shorter(index),
            Event::MakeKey(call) => self.make_key(index, call),
            Event::View(view) => {
                let ended = &mut self.members[index].ended;
                *ended = (*ended).max(view.id());
                self.enter_view(index, &view);
            }
        }
    }

    fn on_applied(&mut self, index: usize, applied: &Applied) {
        self.note(6, index, [brief(&applied.digest)]);
        self.oracle
            .applied(index, applied, &self.members[index].disk);
        let height = applied.block.header.height;

        let member = &mut self.members[index];
        if let Some(running) = &mut member.running {
            running.checkpoint_watch.on_applied(applied);
            running.announcement.on_applied(applied);
        }
        if let Some(prefetched) = &mut member.prefetched {
            prefetched.applied(height);
            if prefetched.is_empty() {
                member.prefetched = None;
            }
        }

        self.compare_with_anchor(index, height, applied.digest);
        self.send_false_hint(index);
        self.count_abuse(applied);
        self.count_large_snapshots(applied);
        self.record(index, applied);

        if self.has_membership_plan && !self.oracle.is_faulty(index) {
            self.membership_plan.follow(applied);
            if applied.register.is_some() {
                self.judge_voters();
            }
        }
        if self.ground.options.sample {
            self.give_part(index, applied);
        }
    }

    fn on_change(&mut self, index: usize, change: Change) {
        match change {
            Change::State(_) | Change::Reached(..) => {}
            Change::Upgraded(rules, since) => self.on_upgraded(index, rules, since),
            Change::Paused(_) => self.count("pauses for a newer format"),
            Change::View(view) => self.counts.views = self.counts.views.max(view.0),
            Change::Regency(regency, _) => self.on_regency(index, regency),
            Change::Fault(_) if self.oracle.is_faulty(index) => {}
            Change::Fault(fault) => match self.ground.by_id.get(&fault.who) {
                Some(who) if self.oracle.is_faulty(*who) => self.count("accusations"),
                Some(who)
                    if fault
                        .evidence
                        .as_ref()
                        .is_some_and(|evidence| self.rollback_explains(*who, evidence)) =>
                {
                    self.count("accusations after a rollback");
                }
                who => {
                    let what = format!(
                        "member {index} accused correct member {who:?} of {:?}",
                        fault.kind
                    );
                    self.breaks("faultless", what);
                }
            },
            Change::Lapsed(..) if self.oracle.may_lapse(index) => self.count("lapses"),
            Change::Lapsed(_, promise) => {
                let what = format!("member {index} has an intact disk, but forgot {promise}");
                self.breaks("memory", what);
            }
            Change::Halted { .. } | Change::Diverged { .. } if self.oracle.is_faulty(index) => {}
            Change::Forked { height, .. } => {
                let what = format!("member {index} has two certified blocks at height {height}");
                self.breaks("agreement", what);
            }
            Change::EngineRefused(why) => {
                self.breaks("engine", format!("member {index}: {why}"));
            }
            Change::Diverged { ours, .. } => {
                let what = format!(
                    "member {index} and other members have different snapshots at height {}",
                    ours.height
                );
                self.breaks("agreement", what);
            }
            Change::Halted { height, .. } => {
                self.breaks("agreement", format!("member {index} halted at {height}"));
            }
        }
    }

    fn on_regency(&mut self, index: usize, regency: u64) {
        let member = &mut self.members[index];
        if member.regency < regency {
            member.regency = regency;
            member.changes += 1;
        }

        if member.villain.is_some() {
            return;
        }

        let highest = self.counts.regencies;
        if regency > highest + 1 {
            let what =
                format!("member {index} skipped from regency (leader term) {highest} to {regency}");
            self.breaks("regencies", what);
        }
        if regency > highest {
            self.counts.regencies = regency;
            self.next_ambush();
        }
    }

    fn execute(&mut self, index: usize, block: &Execute) {
        let Some(running) = &mut self.members[index].running else {
            return;
        };

        if let Some(workload) = &mut self.clients.workload {
            workload.before_execution(block);
        }
        let mut execution = consortium_host::execute(&mut *running.app, block);
        let mut work = consortium_host::extra_work(&*running.app, block);
        let pretended = self.ground.setting.pretended_work(block.height.0);
        work.extend(block.signers.of(0).key().copied().zip(pretended));
        running.replica.charge(work);

        let is_planted = mutants::is(Mutant::OwnResults) && index == 1 && block.height.0 > 20;
        if is_planted && let Some(outcome) = execution.outcomes.first_mut() {
            outcome.code ^= 1;
        }

        self.judge_results(index, block, &execution);
        self.judge_application(index, block, &execution);

        let each = self.ground.setting.execute_each_us * block.operations.len() as u64;
        let after = self.rng.delay(self.ground.setting.execute_us) + each;
        self.command_later(after, index, Command::Executed(execution));
    }
}
