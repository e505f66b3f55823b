//! The state and the event loop of one simulation.
//!
//! A [`World`] owns the members, links, clients and oracles, and one queue of future events. Each
//! step takes the earliest event, advances virtual time to it and dispatches it. The other modules
//! of the simulator add their behaviour in further `impl World` blocks.
//!
//! Invariants:
//! - The next event depends only on the options and the seed. Tested by `one_seed_is_one_history`.
//! - Virtual time never decreases. Asserted in `step`.

use std::collections::{BTreeMap, HashSet};

use consortium_application::{Application, kv};
use consortium_blocks::{Genesis, LedgerRules};
use consortium_committee::{Height, MemberId, View, ViewId};
use consortium_crypto::{Digest, Verifier};
use consortium_fsm::PaceOptions;
use consortium_machine::Input;
use consortium_replica::{Command, FrameChecker};

use super::actors::abuser::Abuser;
use super::actors::checkpoint_hints::Hints;
use super::actors::clients::{Clients, Submission};
use super::actors::member::{Fate, Member, Running};
use super::actors::membership_plan::MembershipPlan;
use super::actors::newcomers::NewcomerGroup;
use super::actors::readers::Readers;
use super::actors::upgrades::UpgradePlan;
use super::audit::Audit;
use super::event_queue::{Happening, Queue};
use super::faults::Fault;
use super::faults::ambush::Ambushes;
use super::faults::ill_timed::AwaitedCrash;
use super::faults::newcomer_crashes::NewcomerCrashes;
use super::faults::schedule::FaultSchedule;
use super::faults::stalemate::Stalemate;
use super::links::Net;
use super::oracles::choices::Choices;
use super::oracles::ledger::{Oracle, faulty_max};
use super::oracles::promises::Promises;
use super::rng::Rng;
use super::setting::Setting;
use super::villain::VillainKind;
use super::villain::sync_liars::Liars;
use super::{Founding, Options, Report, Violation};

/// The virtual time at which every run starts, in microseconds since the Unix epoch.
pub(crate) const BEGINNING_US: u64 = 1_700_000_000_000_000;
/// How long the ledger may take to commit everything that was admitted, once the faults have ended.
const CALM_US: u64 = 300_000_000;
/// The probability, in thousandths, that a client submission is followed by either a burst of
/// submissions or a long pause.
const BURSTS: u64 = 30;
/// The probability, in thousandths, that a client submission is followed by a long pause. It is
/// part of the probability `BURSTS`, not an addition to it.
const SILENCES: u64 = 3;
/// The maximum number of submissions in a burst.
const BURST_MAX: u64 = 20;
/// The maximum length of a pause between submissions.
const SILENCE_US_MAX: u64 = 20_000_000;
/// The maximum number of events that are buffered for a paused member.
const HELD_MAX: usize = 20_000;
/// How often the fault-free final phase checks whether all pending work has been committed.
const LOOK_US: u64 = 200_000;

/// The configuration of a simulation run, which all members share.
pub(crate) struct Ground {
    pub(crate) options: Options,
    pub(crate) setting: Setting,
    pub(crate) genesis: Genesis,
    pub(crate) view: View,
    pub(crate) verifier: Verifier,
    pub(crate) by_id: BTreeMap<MemberId, usize>,
    /// The checker for incoming frames in each view. A frame is checked in its receiver's view.
    pub(crate) frame_checkers: BTreeMap<ViewId, FrameChecker>,
    /// The newest rules that each machine's program supports, if an upgrade has set them.
    pub(crate) programs: BTreeMap<MemberId, LedgerRules>,
}

impl Ground {
    /// Creates the ledger that `setting` describes. Returns it with its members, none of which has
    /// started yet.
    pub(crate) fn found(options: &Options, setting: Setting) -> (Self, Vec<Member>) {
        let (genesis, view, verifier) = setting.found(options);
        let frame_checkers = FrameChecker {
            view: view.clone(),
            bounds: genesis.parameters.bounds(),
            ahead_max: genesis.parameters.ahead_max,
            verifier,
        };

        let members = setting.members(&genesis);
        let ground = Self {
            options: options.clone(),
            by_id: members
                .iter()
                .enumerate()
                .map(|(index, member)| (member.id, index))
                .collect(),
            setting,
            genesis,
            view,
            verifier,
            frame_checkers: BTreeMap::from([(ViewId(0), frame_checkers)]),
            programs: BTreeMap::new(),
        };
        (ground, members)
    }

    /// Returns the ledger's application with an empty state.
    pub(crate) fn empty_application(&self) -> Box<dyn Application> {
        match &self.options.application {
            Some(subject) => (subject.application)(),
            None => (kv::PLUGIN.make)(),
        }
    }
}

/// The complete state of one simulation.
pub(crate) struct World {
    pub(crate) ground: Ground,
    pub(crate) now: u64,
    queue: Queue<Happening>,
    pub(crate) members: Vec<Member>,
    pub(crate) net: Net,
    /// The members' choices of links, or `None` if every member has links to all others.
    #[cfg(test)]
    pub(crate) sparse: Option<super::actors::sparse_links::SparseLinks>,
    pub(crate) clients: Clients,
    pub(crate) oracle: Oracle,
    pub(crate) promises: Promises,
    pub(crate) choices: Choices,
    /// The signatures that were already verified. The set is never iterated, so its order cannot
    /// affect the history.
    pub(crate) known: HashSet<Digest>,
    pub(crate) rng: Rng,
    pub(crate) fault_schedules: Vec<FaultSchedule>,
    pub(crate) ambushes: Ambushes,
    pub(crate) stalemate: Option<Stalemate>,
    pub(crate) awaited_crash: Option<AwaitedCrash>,
    pub(crate) newcomer_crashes: NewcomerCrashes,
    pub(crate) liars: Liars,
    pub(crate) newcomer_group: NewcomerGroup,
    pub(crate) hints: Hints,
    pub(crate) abuser: Option<Abuser>,
    pub(crate) readers: Option<Readers>,
    pub(crate) upgrade_plan: UpgradePlan,
    /// Whether the membership changes in this run.
    pub(crate) has_membership_plan: bool,
    pub(crate) membership_plan: MembershipPlan,
    /// The earliest time at which the next membership change may start.
    pub(crate) next_act: u64,
    /// The number of submissions that remain in the current burst.
    burst: u64,
    /// Whether the phase with faults has ended.
    pub(crate) is_calm: bool,
    audit: Audit,
    pub(crate) counts: Counts,
}

/// Statistics for the report.
#[derive(Default)]
pub(crate) struct Counts {
    steps: u64,
    pub(crate) regencies: u64,
    /// The newest view that any member entered.
    pub(crate) views: u64,
    /// The height of the newest checkpoint for which any member has a certificate.
    pub(crate) checkpoint: Height,
    pub(crate) faults: BTreeMap<&'static str, u64>,
}

impl World {
    pub(crate) fn new(options: &Options) -> Self {
        let options = &options.completed();
        let (ground, members) = Ground::found(options, Setting::draw(options));
        let setting = &ground.setting;
        let genesis = &ground.genesis;
        let rng = |part| Rng::new(options.seed, part);

        let parameters = genesis.parameters.clone();
        let mut clients = Clients::new(genesis, setting.client_secrets(), setting.large, rng(3));
        if let Some(subject) = &options.application {
            let workload = (subject.workload)(Founding {
                seed: options.seed,
                genesis,
                clients: setting.client_secrets(),
            });
            clients.use_workload(workload, setting.identities());
        }

        let faulty: Vec<bool> = members
            .iter()
            .map(|member| member.villain.is_some())
            .collect();
        Self {
            now: BEGINNING_US,
            queue: Queue::default(),
            net: Net::new(setting.weather, members.len(), rng(2)),
            #[cfg(test)]
            sparse: None,
            clients,
            oracle: Oracle::new(ground.view.clone(), ground.verifier, parameters, faulty),
            promises: Promises::default(),
            choices: Choices::default(),
            known: HashSet::new(),
            rng: rng(4),
            fault_schedules: FaultSchedule::draw(options.seed, options.strength),
            ambushes: Ambushes::new(rng(8)),
            stalemate: None,
            awaited_crash: None,
            newcomer_crashes: NewcomerCrashes::new(rng(17)),
            liars: Liars::new(rng(18)),
            newcomer_group: NewcomerGroup::new(options, members.len()),
            hints: Hints::new(rng(20)),
            abuser: setting
                .member_with(VillainKind::ABUSER)
                .map(|member| Abuser::new(member, setting.abuser_secret(), rng(22))),
            readers: setting
                .member_with(VillainKind::LIAR)
                .map(|liar| Readers::new(&ground, liar, rng(23))),
            upgrade_plan: UpgradePlan::new(rng(31)),
            has_membership_plan: setting.newcomers > 0,
            membership_plan: MembershipPlan::new(options, genesis, ground.by_id.clone()),
            next_act: 0,
            burst: 0,
            is_calm: false,
            audit: Audit::new(),
            counts: Counts::default(),
            ground,
            members,
        }
    }

    /// Runs the phase with faults and then the fault-free (calm) phase. In the calm phase, a
    /// healthy quorum must commit all transactions that its members admitted. It must then also
    /// commit a newly submitted transaction.
    pub(crate) fn run(&mut self) {
        self.begin();
        let steps = self.ground.options.steps;
        let end = self.now + self.ground.setting.lasts_us;
        self.run_until(end, |world| world.counts.steps >= steps);

        self.calm();
        self.settle();
        self.probe();
        self.settle();

        self.judge_idle();
        self.settle();
        self.judge_the_end();

        let regencies = self.counts.regencies;
        self.judge_healing();
        // Do not report the leader changes that `judge_healing` causes, because it crashes leaders
        // on purpose.
        self.counts.regencies = regencies;
    }

    /// Schedules the start of the members, the clients and the faults.
    pub(crate) fn begin(&mut self) {
        for member in 0..self.newcomer_group.present {
            let at = self.rng.below(50_000);
            self.later(at, Happening::Start(member));
        }

        self.later(100_000, Happening::Client);
        if self.has_membership_plan {
            self.later(2_000_000, Happening::MembershipPlan);
        }
        self.abuse();
        self.read_and_follow();
        self.begin_upgrade();
        self.begin_faults();
    }

    /// Returns whether no oracle has found a violation yet.
    pub(crate) fn is_sound(&self) -> bool {
        self.oracle.broken.is_empty()
    }

    /// Runs until all pending work is committed on every healthy member. Reports a liveness
    /// violation if that takes too long.
    pub(crate) fn settle(&mut self) {
        let deadline = self.now + CALM_US;
        let mut look = self.now;
        while self.now < deadline && self.is_sound() {
            if self.now >= look {
                look = self.now + LOOK_US;
                if self.unsettled().is_none() {
                    return;
                }
            }
            if !self.step() {
                break;
            }
        }

        if let Some(why) = self.unsettled()
            && self.is_sound()
        {
            self.breaks("liveness", why);
        }
    }

    /// Submits new transactions to every healthy founding member.
    fn probe(&mut self) {
        for index in 0..self.ground.options.members {
            if self.members[index].fate == Fate::Healthy && self.is_sound() {
                let probe = self.clients.probe(self.oracle.height());
                self.input(index, Input::Command(Command::Submit(probe)));
            }
        }
    }

    /// Checks the properties that can only be decided at the end of a run.
    fn judge_the_end(&mut self) {
        self.oracle.end();
        self.judge_follower();

        let PaceOptions { least, most, .. } = self.ground.setting.pace();
        let doublings = u64::from((most.0 / least.0.max(1)).max(1).ilog2()) + 1;
        let bound = doublings + faulty_max(self.ground.options.members) as u64 + 1;

        let healthy = self
            .members
            .iter()
            .filter(|member| member.fate == Fate::Healthy);
        let changes = healthy
            .map(|member| member.changes)
            .max()
            .unwrap_or_default();
        if changes > bound {
            let what = format!("{changes} leader changes after the last fault (limit {bound})");
            self.breaks("regencies", what);
        }
    }

    /// Runs until `is_done` returns `true`, the `deadline` passes or an oracle is violated.
    pub(crate) fn run_until(&mut self, deadline: u64, is_done: impl Fn(&Self) -> bool) {
        while self.now < deadline && !is_done(self) && self.is_sound() && self.step() {}
    }

    /// Runs for `us` microseconds of virtual time.
    #[cfg(test)]
    pub(crate) fn run_for(&mut self, us: u64) {
        self.run_until(self.now + us, |_| false);
    }

    #[cfg(test)]
    pub(crate) fn overviews(&self) -> impl Iterator<Item = consortium_replica::Overview> + '_ {
        let running = self
            .members
            .iter()
            .filter_map(|member| member.running.as_ref());
        running.map(|running| running.replica.overview())
    }

    /// Processes the next event. Returns `false` if there is none.
    pub(crate) fn step(&mut self) -> bool {
        let Some((at, happening)) = self.queue.pop() else {
            return false;
        };

        assert!(at >= self.now, "virtual time must not go backwards");
        self.now = at;
        self.counts.steps += 1;

        let paused = happening
            .seen_by()
            .map(|member| &mut self.members[member].paused);
        if let Some(Some(held)) = paused {
            // A paused process loses whatever does not fit into its buffers.
            if held.len() < HELD_MAX {
                held.push(happening);
            }
            return true;
        }

        match happening {
            Happening::Start(member) => self.start(member),
            Happening::Frame(member, life, frame) => self.arrive(member, life, &frame),
            Happening::Timer(member, life, timer, number) => {
                let running = self.alive(member, life);
                if running.is_some_and(|running| running.take_timer(&timer, number)) {
                    self.input(member, Input::Timer(timer));
                }
            }
            Happening::BootstrapTimer(member, life, timer, number) => {
                self.bootstrap_timer(member, life, timer, number);
            }
            Happening::Synced(member, life, upto) => self.synced(member, life, upto),
            Happening::Leave(member, life, what) => self.leave_late(member, life, what),
            Happening::Wake(member, life, number) => self.wake(member, life, number),
            Happening::Link(one, other, is_up) => self.link(one, other, is_up),
            Happening::Command(member, life, command) => {
                if self.alive(member, life).is_some() {
                    let enters = matches!(command, Command::Enter(..));
                    self.members[member].forgot += u64::from(enters);
                    self.input(member, Input::Command(command));
                }
            }
            Happening::Client => self.submit(),
            Happening::MembershipPlan => self.advance_membership_plan(),
            Happening::FaultSchedule(index) => self.fault_schedule(index),
            Happening::Cut(from, to, is_cut) if !self.is_calm => self.cut_link(from, to, is_cut),
            Happening::Return(member) => self.return_outcast(member),
            Happening::Fast(from, to) => self.net.slow(from, to, 1),
            Happening::FastDisk(member) => self.members[member].slow_disk = 1,
            Happening::Resume(member) if !self.is_calm => self.resume(member),
            Happening::Cut(..) | Happening::Resume(_) => {}
            Happening::CrashLoop(member, left) => self.crash_again(member, left),
            Happening::NewcomerCrash(member, life, step) => {
                self.late_newcomer_crash(member, life, step)
            }
            Happening::NewcomerGroup => self.start_newcomer_group(),
            Happening::Abuse => self.abuse(),
            Happening::Upgrade => self.advance_upgrade(),
            Happening::Read => self.read_and_follow(),
        }
        true
    }

    /// Schedules an event `after` microseconds from now.
    pub(crate) fn later(&mut self, after: u64, what: Happening) {
        self.queue.push(self.now + after, what);
    }

    /// Schedules a command for a member. It is discarded if the member restarts in the meantime.
    pub(crate) fn command_later(&mut self, after: u64, member: usize, command: Command) {
        let life = self.members[member].life;
        self.later(after, Happening::Command(member, life, command));
    }

    /// Returns the member's running process. Returns `None` if it is down, or if it has restarted
    /// so that its start count is no longer `life`.
    pub(crate) fn alive(&mut self, member: usize, life: u64) -> Option<&mut Running> {
        let member = &mut self.members[member];
        if member.life == life {
            member.running.as_mut()
        } else {
            None
        }
    }

    /// Adds an event of `kind` at `member` to the audit digest.
    pub(crate) fn note<const N: usize>(&mut self, kind: u64, member: usize, what: [u64; N]) {
        self.audit.note([self.now, kind << 32 | member as u64]);
        self.audit.note(what);
    }

    fn submit(&mut self) {
        if self.is_calm {
            return;
        }

        for (operation, outcome) in self.oracle.outcomes.drain(..) {
            if let Some(workload) = &mut self.clients.workload {
                workload.observe(&operation, &outcome);
            }
        }

        let present = &self.members[..self.newcomer_group.present];
        if let Some((index, submission)) = self.clients.act(present, self.oracle.height()) {
            self.command_later(1, index, Command::Submit(submission));
        }

        let submission: Submission = self.clients.submit(self.oracle.height());
        let member = self.rng.index(self.ground.options.members);
        self.input(member, Input::Command(Command::Submit(submission)));

        let after = match (self.burst, self.rng.below(1000)) {
            (1.., _) => {
                self.burst -= 1;
                self.rng.delay(500)
            }
            (0, BURSTS..) => self.rng.delay(self.ground.setting.client_us),
            (0, SILENCES..) => {
                self.burst = self.rng.within(2, BURST_MAX);
                self.rng.delay(500)
            }
            (0, _) => self.rng.within(5_000_000, SILENCE_US_MAX),
        };
        self.later(after, Happening::Client);
    }

    /// Describes the work that is still pending, such as a lagging member or an uncommitted
    /// transaction. Returns `None` if there is none.
    pub(crate) fn unsettled(&self) -> Option<String> {
        let height = self.oracle.height();
        if self.has_membership_plan && !self.membership_plan.is_settled() {
            return Some(self.describe("a view change is due but does not complete".into()));
        }
        if let Some(ordered) = self.oracle.open_promise() {
            return Some(format!(
                "block {ordered} was reported as ordered but is not applied"
            ));
        }

        let all = self
            .members
            .iter()
            .take(self.newcomer_group.present)
            .enumerate();
        for (index, member) in all.filter(|(_, member)| member.fate == Fate::Healthy) {
            let Some(running) = &member.running else {
                return Some(format!("member {index} is down"));
            };
            let at = running.replica.overview();
            if at.height != height || at.certified != height {
                return Some(self.describe(format!("member {index} lags")));
            }
        }

        let open = self.clients.admitted.iter().find(|admitted| {
            let by = &self.members[admitted.member];
            let lives_on = by.life == admitted.life && by.fate == Fate::Healthy;
            let is_open = admitted.names.iter().any(|name| !self.oracle.is_over(name));
            lives_on && is_open && admitted.expiry > height
        });
        let by = open?.member;
        Some(self.describe(format!(
            "member {by} accepted a transaction group that was never committed"
        )))
    }

    fn describe(&self, what: String) -> String {
        let mut text = format!("{what}; the chain has {} blocks", self.oracle.height());
        for (index, member) in self.members.iter().enumerate() {
            if let Some(running) = &member.running {
                let at = running.replica.overview();
                text += &format!(
                    "; {index}: view {} {}/{} height {} certified {} regency {} work {}",
                    running.replica.view().id(),
                    at.state,
                    at.regency_state,
                    at.height,
                    at.certified,
                    at.regency,
                    at.pool.has_work
                );
            }
        }
        text
    }

    pub(crate) fn breaks(&mut self, oracle: &'static str, what: String) {
        self.oracle.breaks(oracle, what);
    }

    pub(crate) fn count(&mut self, fault: &'static str) {
        *self.counts.faults.entry(fault).or_default() += 1;
    }

    pub(crate) fn report(&mut self) -> Report {
        let options = &self.ground.options;
        let violations = self.oracle.broken.iter().map(|broken| Violation {
            seed: options.seed,
            oracle: broken.oracle.to_owned(),
            what: broken.what.clone(),
            replay: options.replay(),
        });

        let mut faults = self.counts.faults.clone();
        faults.insert("lost", self.net.lost);
        faults.insert("duplicated", self.net.duplicated);
        if options.has_users_application() {
            faults.extend(self.coverage_counters());
        }

        Report {
            seed: options.seed,
            steps: self.counts.steps,
            simulated_seconds: (self.now - BEGINNING_US) as f64 / 1e6,
            wall_seconds: 0.0,
            cpu_seconds: 0.0,
            fault_events: Fault::ALL
                .iter()
                .filter_map(|fault| faults.get(fault.name()))
                .sum(),
            blocks: self.oracle.height().0,
            regencies: self.counts.regencies,
            views: self.counts.views + 1,
            violations: violations.collect(),
            faults,
            audit: self.audit.to_string(),
        }
    }
}
