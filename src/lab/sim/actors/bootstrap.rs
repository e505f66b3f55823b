//! Runs the real bootstrap from `host` for a member that must fetch a snapshot.
//!
//! The oracles here check that a bootstrapping member accepts only the chain's own blocks and
//! snapshots, never bans a correct server, and keeps a bounded amount of state.
//! `villain::sync_liars` supplies the lies, and `faults::newcomer_crashes` the crashes.

use std::collections::BTreeMap;

use consortium_bootstrap::{Bootstrap, Event, Fresh, Options, PEERS_MAX, Stage, Target};
use consortium_committee::{Height, MEMBERS_MAX, MemberId};
use consortium_crypto::{Digest, Domain};
pub(crate) use consortium_host::bootstrap::Timer as BootstrapTimer;
use consortium_host::bootstrap::{self, Action, Write};
use consortium_machine::{Time, To};
use consortium_replica::{Message, PREFETCHED_BYTES_MAX, PrefetchedBlocks};

use super::member::Fate;
use crate::event_queue::Happening;
use crate::faults::newcomer_crashes::{NewcomerCrash, Regained, Step};
use crate::world::World;

/// The state of a member that is fetching a checkpoint.
pub(crate) struct Bootstrapping {
    pub(crate) host: bootstrap::Bootstrapping,
    timers: BTreeMap<BootstrapTimer, u64>,
    armed: u64,
    /// The current phase of the bootstrap. It is tracked because each injected crash targets one
    /// phase.
    step: Step,
    newcomer_crash: Option<NewcomerCrash>,
    regained: Regained,
}

impl Bootstrapping {
    /// Notes that the following actions belong to the given phase of the bootstrap.
    fn enter(&mut self, stage: Stage) {
        let gathering = self.host.machine().gathering();
        let has_manifest = gathering.is_none_or(|gathering| gathering.manifest().is_some());
        self.step = match stage {
            Stage::Idle | Stage::Walk => Step::Walk,
            Stage::Anchor => Step::Anchor,
            Stage::Checkpoint => Step::Checkpoint,
            Stage::Gather if !has_manifest => Step::Page,
            Stage::Gather => Step::Segments,
            Stage::Done | Stage::Stuck => Step::Listing,
        };
    }
}

impl World {
    /// Shuts a member down cleanly, and restarts it to fetch a checkpoint above its certified
    /// height. The member keeps its log.
    pub(crate) fn restart_for_bootstrap(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(replica) = member.stop() else {
            return;
        };

        let local = replica.overview().certified;
        member.disk.close();
        member.disk.snapshot_store.wanted = Some(local);
        self.begin_bootstrap(index, local);
    }

    /// Starts a member so that it fetches a checkpoint above its own ledger height, `local`.
    pub(crate) fn begin_bootstrap(&mut self, index: usize, local: Height) {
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

        if let Err(what) = member.disk.snapshot_store.packs.open() {
            return self.breaks("storage", format!("newcomer {index}: {what}"));
        }
        let held = member.disk.snapshot_store.progress();
        let regained = Regained::of(&held);
        let machine = Bootstrap::new(options, held)
            .expect("saved reconfiguration blocks and manifest pages must still verify");

        let overlay = self
            .ground
            .newcomer_overlay(index, member.clock.read(self.now));
        let newcomer_crash = self.draw_newcomer_crash();
        self.members[index].bootstrap = Some(Bootstrapping {
            host: bootstrap::Bootstrapping::new(machine, overlay, local, self.ground.verifier),
            timers: BTreeMap::new(),
            armed: 0,
            step: Step::Walk,
            newcomer_crash,
            regained,
        });

        self.drive_bootstrap(index, bootstrap::Bootstrapping::start);
        self.connect(index);
    }

    pub(crate) fn on_bootstrap_message(&mut self, index: usize, from: MemberId, message: Message) {
        self.drive_bootstrap(index, |host, now| host.on_message(now, from, message));
    }

    pub(crate) fn bootstrap_timer(
        &mut self,
        index: usize,
        life: u64,
        timer: BootstrapTimer,
        number: u64,
    ) {
        let member = &self.members[index];
        if member.life == life
            && let Some(bootstrap) = &member.bootstrap
            && bootstrap.timers.get(&timer) == Some(&number)
        {
            self.drive_bootstrap(index, |host, now| host.on_timer(now, timer));
        }
    }

    /// Gives the bootstrap one input, and carries out the resulting actions. An injected crash can
    /// come between any two of them.
    pub(crate) fn drive_bootstrap(
        &mut self,
        index: usize,
        input: impl FnOnce(&mut bootstrap::Bootstrapping, Time),
    ) {
        let member = &mut self.members[index];
        let now = member.clock.read(self.now);
        let Some(Bootstrapping { host, .. }) = &mut member.bootstrap else {
            return;
        };

        input(host, now);
        let prefetched = host.prefetched().map_or(0, PrefetchedBlocks::bytes);
        if host.machine().kept() > 2 * PEERS_MAX + MEMBERS_MAX || prefetched > PREFETCHED_BYTES_MAX
        {
            let what =
                format!("newcomer {index} keeps more data for the bootstrap than the limit allows");
            self.breaks("bound", what);
        }

        loop {
            let member = &mut self.members[index];
            let Some(bootstrap) = &mut member.bootstrap else {
                return; // The member has finished fetching.
            };
            let action = match bootstrap.host.next_action(now, &member.disk) {
                Ok(Some(action)) => action,
                Ok(None) => return,
                Err(error) => {
                    return self.breaks("bootstrap", format!("newcomer {index}: {error}"));
                }
            };

            let step = bootstrap.step;
            let crash = bootstrap.newcomer_crash.as_mut();
            if crash.is_some_and(|crash| crash.strikes(step)) {
                return self.meet_newcomer_crash(index, step);
            }

            let download = bootstrap.host.machine().gathering();
            if let Some(what) = bootstrap.regained.judge(&action, download) {
                let what = format!(
                    "newcomer {index} fetched {what} again, although it was already on disk"
                );
                self.breaks("resumption", what);
            }

            self.carry_out_bootstrap(index, action);
        }
    }

    fn carry_out_bootstrap(&mut self, index: usize, action: Action) {
        let member = &mut self.members[index];
        let Some(bootstrap) = &mut member.bootstrap else {
            return;
        };
        match action {
            Action::Write(write) => self.write_bootstrap(index, write),
            Action::Send(to, message) => self.send_plain(index, To::One(to), message),
            Action::Arm(timer, after) => {
                bootstrap.armed += 1;
                bootstrap.timers.insert(timer, bootstrap.armed);
                let expiry = Happening::BootstrapTimer(index, member.life, timer, bootstrap.armed);
                let lasts = member.clock.lasts(after);
                self.later(lasts, expiry);
            }
            Action::Cancel(timer) => drop(bootstrap.timers.remove(&timer)),
            Action::Event(event) => self.on_bootstrap(index, event),
            Action::InvalidBlocks(from, error) => match self.ground.by_id.get(&from) {
                Some(from) if self.oracle.is_faulty(*from) => self.count("invented blocks refused"),
                _ => {
                    let what = format!("newcomer {index} rejected blocks from {from}: {error}");
                    self.breaks("faultless", what);
                }
            },
        }
    }

    fn write_bootstrap(&mut self, index: usize, write: Write) {
        if let Write::Target(target) = &write {
            self.judge_fresh(index, &target.anchor);
        }

        let is_page = matches!(write, Write::Page(_));
        let is_last = matches!(write, Write::Finish);
        let member = &mut self.members[index];
        let log_records = member.disk.written();
        if let Err(why) = member.disk.snapshot_store.write(write, log_records) {
            self.oracle
                .breaks("durability", format!("newcomer {index}: {why}"));
        }

        if is_page && let Some(bootstrap) = &mut member.bootstrap {
            bootstrap.enter(Stage::Gather);
        }
        if is_last {
            self.end_bootstrap(index);
        }
    }

    fn on_bootstrap(&mut self, index: usize, event: Event) {
        match event {
            Event::Members(_) => {}
            Event::Stage(stage) => {
                if let Some(bootstrap) = &mut self.members[index].bootstrap {
                    bootstrap.enter(stage);
                }
            }
            Event::Segment(_, leaf, bytes) => {
                let packs = &mut self.members[index].disk.snapshot_store.packs;
                if !leaf.is_of(&bytes) || !packs.add(&leaf.digest, &bytes) {
                    let what = format!("newcomer {index} accepted an invalid or duplicate segment");
                    self.breaks("segments", what);
                }
            }
            Event::Banned(who, misdeed) => match self.ground.by_id.get(&who) {
                Some(who) if self.oracle.is_faulty(*who) => self.count("banned servers"),
                who => {
                    let what = format!("newcomer {index} banned correct member {who:?}: {misdeed}");
                    self.breaks("faultless", what);
                }
            },
            Event::Serve(who, ask) => self.answer_newcomer(index, who, &ask),
            Event::NotFresh { .. } => {
                self.count("times that too few members confirmed a block as recent")
            }
            Event::Gone(_) => self.count("snapshots that were gone"),
            Event::Forked { view, .. } => {
                self.breaks("views", format!("a newcomer found a fork at view {view}"));
            }
            Event::Void(taken, error) => {
                let what = format!(
                    "the checkpoint at height {} is invalid: {error}",
                    taken.height
                );
                self.breaks("agreement", what);
            }
            Event::Replay(fresh) => self.judge_fresh(index, &fresh),
            Event::Assembled(assembled) => self.judge_snapshot(index, &assembled.target),
        }
    }

    fn judge_fresh(&mut self, index: usize, fresh: &Fresh) {
        let height = fresh.header.height;
        let digest = fresh.header.digest();
        if height > Height(0) && !self.oracle.is_block(height, &digest) {
            let what = format!("newcomer {index} accepted a wrong block at height {height}");
            self.breaks("bootstrap", what);
        }

        if let Some(least) = self.idle_since(index) {
            self.judge_idle_anchor(index, height, least);
        }
    }

    fn judge_snapshot(&mut self, index: usize, target: &Target) {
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
            return self.breaks("bootstrap", what);
        }

        self.count("snapshots fetched");
    }

    /// Ends a bootstrap, and starts the member from its disk.
    fn end_bootstrap(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some(bootstrap) = member.bootstrap.take() else {
            return;
        };

        member.prefetched = bootstrap.host.into_prefetched();
        if member.fate != Fate::Ruined {
            self.later(1_000, Happening::Start(index));
            self.follow_newcomer_crash(index, bootstrap.newcomer_crash);
        }
    }

    /// Answers a replica's request for blocks or batches from those that were prefetched during
    /// the bootstrap, by delivering their frames again. Returns the part of the request that must
    /// still be sent to a peer.
    pub(crate) fn answer_from_prefetched(
        &mut self,
        index: usize,
        asked: Message,
    ) -> Option<Message> {
        let Some(prefetched) = &mut self.members[index].prefetched else {
            return Some(asked);
        };

        let (found, rest) = prefetched.answer(asked);
        for (from, frame) in found {
            self.count("deferred frames heard");
            self.redeliver(index, from, frame);
        }
        rest
    }

    /// Compares a running member's block with the one that a quorum signed during the bootstrap.
    pub(crate) fn compare_with_anchor(&mut self, index: usize, height: Height, digest: Digest) {
        let member = &mut self.members[index];
        let Some(running) = &mut member.running else {
            return;
        };
        match running.anchor.on_block(height, digest) {
            Ok(true) => member.disk.snapshot_store.anchor = None,
            Ok(false) => {}
            Err(error) => self.breaks("bootstrap", format!("member {index}: {error}")),
        }
    }
}
