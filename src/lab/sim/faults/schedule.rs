//! Injects faults at random times, and ends them when the final, calm phase of the run begins.
//!
//! Each kind of fault has its own schedule and random stream. Faults are temporary, with one
//! exception: the calm phase guarantees only that a quorum is healthy, so the other members may
//! stay down or disconnected. Faults that affect single frames are in `links`, and the effects of a
//! crash on a log are in `disks::log`.

use consortium_committee::MemberId;
use consortium_storage::simulated::Crash;

use super::{Fault, Faults};
use crate::actors::member::{Fate, Member};
use crate::actors::membership_plan::bit;
use crate::event_queue::Happening;
use crate::oracles::ledger::quorum;
use crate::rng::Rng;
use crate::world::World;

/// The maximum duration of one fault.
const FAULT_US_MAX: u64 = 8_000_000;
/// The kinds of fault that are injected as separate events. The other kinds apply continuously.
const STRIKES: &[Fault] = &[
    Fault::Partition,
    Fault::OneWay,
    Fault::Isolate,
    Fault::Flap,
    Fault::SlowLink,
    Fault::Clog,
    Fault::Restart,
    Fault::Crash,
    Fault::Pause,
    Fault::CrashLoop,
    Fault::AllDown,
    Fault::SyncFails,
    Fault::BitFlip,
    Fault::Full,
    Fault::SlowDisk,
    Fault::Jump,
    Fault::Rollback,
    Fault::Ambush,
    Fault::Stalemate,
    Fault::IllTimed,
];
/// The maximum number of times that a link flaps, or that a member crashes in a loop.
const REPEATS_MAX: u64 = 12;
/// The largest jump of a wall clock.
const JUMP_US_MAX: u64 = 600_000_000;

/// The schedule of one kind of fault.
pub(crate) struct FaultSchedule {
    fault: Fault,
    rng: Rng,
    /// The mean time between two faults, or `None` if this run never has them.
    every_us: Option<u64>,
}

impl FaultSchedule {
    /// Draws a schedule for each kind of fault. `strength` scales their frequency, in percent.
    pub(crate) fn draw(seed: u64, strength: u64) -> Vec<Self> {
        let of = |&fault: &Fault| {
            let mut rng = Rng::new(seed, 1_000 + fault as u64);
            let is_on = rng.per_mille(500);
            let every_us = rng.within(10_000_000, 60_000_000) * 100 / strength.max(1);
            Self {
                fault,
                rng,
                every_us: is_on.then_some(every_us),
            }
        };
        STRIKES.iter().map(of).collect()
    }
}

impl World {
    /// Schedules the first fault of each enabled kind.
    pub(crate) fn begin_faults(&mut self) {
        for index in 0..self.fault_schedules.len() {
            let fault = self.fault_schedules[index].fault;
            if self.ground.options.faults.has(fault) {
                self.next_fault(index);
            }
        }
    }

    fn next_fault(&mut self, index: usize) {
        let fault_schedule = &mut self.fault_schedules[index];
        if let Some(every_us) = fault_schedule.every_us {
            let after = fault_schedule.rng.within(every_us / 10, every_us * 19 / 10);
            self.later(after, Happening::FaultSchedule(index));
        }
    }

    /// Injects the fault of schedule `index`, and schedules the next one.
    pub(crate) fn fault_schedule(&mut self, index: usize) {
        if self.is_calm {
            return;
        }

        let fault = self.fault_schedules[index].fault;
        // The generator is copied out and back, because `strike` borrows the whole `World`.
        let mut rng = self.fault_schedules[index].rng.clone();
        self.count(fault.name());
        self.strike(fault, &mut rng);
        self.fault_schedules[index].rng = rng;

        self.next_fault(index);
    }

    fn strike(&mut self, fault: Fault, rng: &mut Rng) {
        let count = self.newcomer_group.present;
        let one = self.victim(rng);
        let lasts = duration(rng);
        let other = (one + 1 + rng.index(count.max(2) - 1)) % count;

        match fault {
            Fault::Partition | Fault::OneWay => {
                let side: Vec<bool> = (0..count).map(|_| rng.per_mille(500)).collect();
                self.partition(&side, fault == Fault::OneWay, lasts);
            }
            Fault::Isolate => {
                let side: Vec<bool> = (0..count).map(|member| member == one).collect();
                self.partition(&side, false, lasts);
            }
            Fault::Flap => {
                for turn in 0..rng.within(2, REPEATS_MAX) {
                    self.later(turn * lasts / 4, Happening::Cut(one, other, turn % 2 == 0));
                }
                self.later(
                    REPEATS_MAX * lasts / 4 + 1,
                    Happening::Cut(one, other, false),
                );
            }
            Fault::SlowLink => {
                self.net.slow(one, other, rng.within(2, 50));
                self.later(lasts, Happening::Fast(one, other));
            }
            Fault::Clog => self.net.clog(one, other, self.now + lasts),
            Fault::Restart => self.restart(one, lasts),
            Fault::Crash => self.crash(one, lasts, rng),
            Fault::CrashLoop => {
                self.later(0, Happening::CrashLoop(one, rng.within(2, REPEATS_MAX)))
            }
            Fault::AllDown => (0..count).for_each(|member| self.crash(member, lasts, rng)),
            Fault::Pause => self.pause(one, lasts),
            Fault::SyncFails | Fault::Full if self.members[one].running.is_some() => {
                self.members[one].disk.fail_sync();
            }
            Fault::SyncFails | Fault::Full => {}
            Fault::BitFlip => self.flip(one, lasts, rng),
            Fault::Rollback => drop(self.roll_back(one, rng)),
            Fault::Ambush => self.begin_ambushes(),
            Fault::Stalemate => self.begin_stalemate(rng),
            Fault::IllTimed => self.await_crash(rng),
            Fault::SlowDisk => {
                self.members[one].slow_disk = rng.within(2, 100);
                self.later(lasts, Happening::FastDisk(one));
            }
            Fault::Jump => {
                let by =
                    i64::try_from(rng.below(JUMP_US_MAX)).expect("a clock jump must fit in i64");
                self.members[one]
                    .clock
                    .jump(if rng.per_mille(500) { by } else { -by });
            }
            Fault::Loss | Fault::Duplicate | Fault::Reorder | Fault::Torn | Fault::Drift => {}
            Fault::Villains | Fault::Doom | Fault::Late => {}
        }
    }

    /// Chooses the member that a fault affects, with a bias towards the leader.
    fn victim(&self, rng: &mut Rng) -> usize {
        let anybody = rng.index(self.newcomer_group.present);
        let leads = rng.per_mille(300);
        if leads && let Some(leader) = self.leader() {
            return leader;
        }
        anybody
    }

    /// Partitions the network for `lasts` microseconds. `side` assigns each member to side `true`
    /// or side `false`. If `one_way` is set, only the direction from `true` to `false` is cut.
    fn partition(&mut self, side: &[bool], one_way: bool, lasts: u64) {
        for (from, to) in between(side) {
            self.cut_link(from, to, true);
            if !one_way {
                self.cut_link(to, from, true);
            }
        }

        for (from, to) in between(side) {
            self.later(lasts, Happening::Cut(from, to, false));
        }
    }

    /// Cuts one direction of a link or restores both, and notifies both ends.
    pub(crate) fn cut_link(&mut self, from: usize, to: usize, is_cut: bool) {
        self.net.cut(from, to, is_cut);
        if !is_cut {
            self.net.cut(to, from, false);
        }

        let after = if is_cut { 1_000 } else { self.rng.delay(1_000) };
        self.later(after, Happening::Link(from, to, !is_cut));
        self.later(after, Happening::Link(to, from, !is_cut));
    }

    /// Returns the leader of the highest term that any running member knows.
    pub(crate) fn leader(&self) -> Option<usize> {
        let known = self.members.iter().filter_map(|member| {
            let at = member.running.as_ref()?.replica.overview();
            Some((at.view, at.regency, at.leader?))
        });
        let (_, _, leader): (_, _, MemberId) =
            known.max_by_key(|(view, regency, _)| (*view, *regency))?;
        self.ground.by_id.get(&leader).copied()
    }

    /// Shuts a member down cleanly, and starts it again after a delay of `after` microseconds.
    pub(crate) fn restart(&mut self, index: usize, after: u64) {
        if self.take_down(index) {
            self.members[index].disk.close();
            self.later(after, Happening::Start(index));
        }
    }

    /// Cuts a member's power, and starts the member again after a delay of `after` microseconds.
    pub(crate) fn crash(&mut self, index: usize, after: u64, rng: &mut Rng) {
        if self.lose_power(index, rng) {
            self.later(after, Happening::Start(index));
        }
    }

    /// Cuts a member's power, losing or tearing unsynced writes. Returns whether it was running.
    pub(crate) fn lose_power(&mut self, index: usize, rng: &mut Rng) -> bool {
        if !self.take_down(index) {
            return false;
        }

        // The number is drawn even if writes do not tear, so that disabling that fault leaves the
        // later random choices unchanged.
        let turn = rng.index(4);
        let tears = self.ground.options.faults.has(Fault::Torn);
        let how = if tears { Crash::ALL[turn] } else { Crash::Lose };
        self.members[index].disk.crash(how, rng);
        true
    }

    /// Crashes a member as part of a crash loop, and schedules the next crash. `left` is the number
    /// of crashes that remain.
    pub(crate) fn crash_again(&mut self, index: usize, left: u64) {
        if self.is_calm {
            return;
        }

        let mut rng = self.rng.clone();
        self.crash(index, rng.within(1_000, 100_000), &mut rng);
        if left > 0 {
            let after = rng.within(2_000, 1_000_000);
            self.later(after, Happening::CrashLoop(index, left - 1));
        }
        self.rng = rng;
    }

    /// Suspends a member's process for `lasts` microseconds.
    pub(crate) fn pause(&mut self, index: usize, lasts: u64) {
        let member = &mut self.members[index];
        if member.running.is_some() && member.paused.is_none() {
            member.paused = Some(Vec::new());
            self.later(lasts, Happening::Resume(index));
        }
    }

    /// Stops a member and flips a bit on its disk, provided that the committee can tolerate losing
    /// that member. The member must detect the damage, and then stays down.
    fn flip(&mut self, index: usize, lasts: u64, rng: &mut Rng) {
        if self.spare(index) && self.take_down(index) {
            let member = &mut self.members[index];
            member.disk.close();
            member.disk.flip(rng);
            self.later(lasts, Happening::Start(index));
        }
    }

    /// Stops a member and notifies its peers. Returns whether it was running.
    fn take_down(&mut self, index: usize) -> bool {
        let member = &mut self.members[index];
        member.paused = None;
        let was_syncing = member.bootstrap.take().is_some();
        member.prefetched = None;
        if member.stop().is_none() && !was_syncing {
            return false;
        }

        if !was_syncing
            && self
                .members
                .iter()
                .any(|member| member.download_height().is_some())
        {
            self.count("members stopped while a newcomer was fetching a snapshot");
        }

        for other in (0..self.newcomer_group.present).filter(|other| *other != index) {
            self.later(1_000, Happening::Link(other, index, false));
        }
        true
    }

    /// Ends the faults and starts the final, fault-free (calm) phase.
    ///
    /// At least a quorum of members becomes permanently healthy: they are started, and their links
    /// and clocks are repaired. In half of the runs, all members become healthy. In the other runs,
    /// the members outside that quorum stay down or disconnected.
    pub(crate) fn calm(&mut self) {
        self.is_calm = true;
        self.install_everywhere();
        self.start_newcomer_group();
        self.net.calm();
        self.end_ambushes();

        let mut rng = Rng::new(self.ground.options.seed, 7);
        let is_quiet = self.ground.options.faults == Faults::none();
        let is_everybody = is_quiet || rng.per_mille(500);
        let is_cut_off = rng.per_mille(500);
        self.choose_healthy(is_everybody, &mut rng);

        for index in 0..self.newcomer_group.present {
            let member = &mut self.members[index];
            member.changes = 0;
            if matches!(member.fate, Fate::Healthy | Fate::Back) {
                member.slow_disk = 1;
                member.clock.set(self.now);
                self.resume(index);
                self.later(1_000, Happening::Start(index));
            } else if member.villain.is_none() && !is_cut_off {
                self.lose_power(index, &mut rng);
            }
        }

        self.repair_network(is_cut_off);
    }

    /// Repairs the network for the final, fault-free phase. If `is_cut_off` is set, one partition
    /// remains: it separates the members that take part in that phase from those that do not.
    fn repair_network(&mut self, is_cut_off: bool) {
        let count = self.members.len();
        let mut healthy: Vec<bool> = self.members.iter().map(Member::comes_back).collect();
        // Machines that start later join the healthy side.
        healthy[self.newcomer_group.present..].fill(true);

        for (from, to) in (0..count).flat_map(|from| (from + 1..count).map(move |to| (from, to))) {
            if is_cut_off && healthy[from] != healthy[to] {
                self.cut_link(from, to, true);
                self.cut_link(to, from, true);
            } else if !self.net.is_up(from, to) || !self.net.is_up(to, from) {
                self.cut_link(from, to, false);
            }
        }
    }

    /// Chooses the members that stay healthy after the faults end. Normally it chooses just a
    /// quorum. If `is_everybody` is set, it chooses all correct members with an intact disk.
    fn choose_healthy(&mut self, is_everybody: bool, rng: &mut Rng) {
        if self.has_membership_plan {
            return self.choose_bearable(is_everybody, rng);
        }

        let seats = self.ground.options.members;
        let first = rng.index(seats);
        let mut need = if self.ground.options.sample {
            seats - self.ground.options.bearable()
        } else {
            quorum(seats)
        };

        for turn in 0..self.newcomer_group.present {
            let index = if turn < seats {
                (first + turn) % seats
            } else {
                turn
            };
            let is_lost = self.oracle.may_lapse(index);
            let member = &mut self.members[index];
            let is_eligible = !is_lost && member.fate == Fate::Open;
            if is_lost && is_everybody && member.fate == Fate::Open {
                member.fate = Fate::Back;
            }
            if is_eligible && (is_everybody || need > 0) {
                member.fate = Fate::Healthy;
                need = need.saturating_sub(1);
            }
        }
    }

    /// Chooses the members that stay healthy after the faults end, in a run with membership
    /// changes. A member is left out only if every possible committee tolerates its absence.
    fn choose_bearable(&mut self, is_everybody: bool, rng: &mut Rng) {
        let first = rng.index(self.newcomer_group.present);
        let mut dead = 0;
        for turn in 0..self.newcomer_group.present {
            let index = (first + turn) % self.newcomer_group.present;
            let spares = !is_everybody && rng.per_mille(500);
            if spares && self.bears(dead | bit(index), None) {
                dead |= bit(index);
                continue;
            }

            let is_lost = self.oracle.may_lapse(index);
            let member = &mut self.members[index];
            member.fate = match member.fate {
                Fate::Open if is_lost => Fate::Back,
                Fate::Open => Fate::Healthy,
                Fate::Healthy | Fate::Back | Fate::Ruined => member.fate,
            };
        }
    }
}

/// Draws the duration of a fault from one of three scales, so that short faults are common.
fn duration(rng: &mut Rng) -> u64 {
    let most = [100_000, 1_000_000, FAULT_US_MAX][rng.index(3)];
    rng.within(most / 10, most)
}

/// Returns the links from the members on side `true` to those on side `false`.
fn between(side: &[bool]) -> Vec<(usize, usize)> {
    let pairs = (0..side.len()).flat_map(|from| (0..side.len()).map(move |to| (from, to)));
    pairs
        .filter(|(from, to)| side[*from] && !side[*to])
        .collect()
}
