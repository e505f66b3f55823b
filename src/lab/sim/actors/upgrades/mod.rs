//! Upgrades the simulated ledger to a made-up format, and then to revision 1 of its application.
//!
//! Most operators install the new program early in the run and consent at once. Up to f founders
//! and some other machines are *late*. They keep a program without that format, so they pause at
//! the switch, or cannot start from a later snapshot. They get the new program some time
//! afterwards, and must continue from the same disk. Members often lose power around a switch.

mod revised;

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::{GENESIS_VERSION, LedgerRules};
use consortium_committee::{Height, MemberId};
use consortium_host::caught_up::Attempts;
use consortium_host::upgrade::Upgrader;
use consortium_membership::register::upgrade::Payload;
use consortium_membership::register::{Majority, Operation};
use consortium_replica::ledger::Name;
use consortium_replica::{Applied, Command};

pub(crate) use self::revised::Revised;
use crate::event_queue::Happening;
use crate::faults::Fault;
use crate::oracles::ledger::faulty_max;
use crate::rng::Rng;
use crate::world::{Ground, World};

/// The newest rules that the outdated program supports.
const OUTDATED: LedgerRules = LedgerRules::new(GENESIS_VERSION, 0);
/// The newest rules that the new program supports.
pub(crate) const NEWEST: LedgerRules = LedgerRules::new(GENESIS_VERSION + 1, 1);
/// How often the operators and members look at the upgrade.
const LOOK_US: u64 = 300_000;
/// The height by which the early operators have installed the new program.
const EARLY_HEIGHT_MAX: u64 = 25;
/// The longest time after the switch for which a late operator keeps the outdated program.
const LATE_US_MAX: u64 = 60_000_000;

/// When an operator installs the new program.
#[derive(Clone, Copy)]
enum Install {
    AtHeight(Height),
    /// After the machine has been present for this many more microseconds with an outdated program.
    Late(u64),
}

/// The operators' plans, and their progress.
pub(crate) struct UpgradePlan {
    rng: Rng,
    /// The machines that do not have the new program yet.
    waiting: BTreeMap<usize, Install>,
    /// The switches that were submitted and would be valid.
    switches: BTreeSet<Name>,
    /// The rules that have come into effect, by their first height.
    pub(crate) history: BTreeMap<Height, LedgerRules>,
}

impl UpgradePlan {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            rng,
            waiting: BTreeMap::new(),
            switches: BTreeSet::new(),
            history: BTreeMap::new(),
        }
    }

    /// Returns the first block that the outdated program cannot execute, if there is one yet.
    fn outdated_since(&self) -> Option<Height> {
        let mut switches = self.history.iter();
        let first = switches.find(|(_, rules)| !OUTDATED.covers(**rules));
        first.map(|(since, _)| *since)
    }
}

impl Ground {
    /// Returns the newest rules that the program of the machine `id` supports.
    pub(crate) fn program_of(&self, id: &MemberId) -> LedgerRules {
        self.programs.get(id).copied().unwrap_or(OUTDATED)
    }
}

impl World {
    /// Draws the operators' plans, if this run has an upgrade.
    pub(crate) fn begin_upgrade(&mut self) {
        if !self.ground.options.upgrade {
            return;
        }

        let plan = &mut self.upgrade_plan;
        let founders = self.ground.options.members;
        let first = plan.rng.index(founders);
        let late = faulty_max(founders);
        for (index, member) in self.members.iter().enumerate() {
            let is_late = if index < founders {
                (index + first) % founders < late
            } else {
                plan.rng.per_mille(500)
            };
            if member.villain.is_some() {
                self.ground.programs.insert(member.id, NEWEST);
            } else if is_late {
                let after = plan.rng.below(LATE_US_MAX);
                plan.waiting.insert(index, Install::Late(after));
            } else {
                let height = Height(plan.rng.within(2, EARLY_HEIGHT_MAX));
                plan.waiting.insert(index, Install::AtHeight(height));
            }
        }

        self.later(LOOK_US, Happening::Upgrade);
    }

    /// Installs the programs that are due, and lets each member submit what is due.
    pub(crate) fn advance_upgrade(&mut self) {
        if self.is_calm {
            return;
        }

        let is_outdated = self.upgrade_plan.outdated_since().is_some();
        for (index, install) in self.upgrade_plan.waiting.clone() {
            let is_due = match install {
                Install::AtHeight(height) => self.oracle.height() >= height,
                Install::Late(left) if is_outdated && index < self.newcomer_group.present => {
                    let next = Install::Late(left.saturating_sub(LOOK_US));
                    self.upgrade_plan.waiting.insert(index, next);
                    left == 0
                }
                Install::Late(_) => false,
            };
            if is_due {
                self.install(index);
            }
        }

        for index in 0..self.newcomer_group.present {
            if let Some((operation, is_valid_switch)) = self.upgrade_operation(index) {
                self.submit_upgrade(index, &operation, is_valid_switch);
            }
        }

        self.later(LOOK_US, Happening::Upgrade);
    }

    /// Postpones the arrival of new machines in runs with an odd seed, until the checkpoints need
    /// the new program. Returns whether it did.
    pub(crate) fn postpone_newcomers(&mut self) -> bool {
        let options = &self.ground.options;
        let blocks = 3 * u64::from(options.checkpoint_blocks);
        let since = self.upgrade_plan.outdated_since();
        let is_due = since.is_some_and(|since| self.oracle.height() >= since.plus(blocks));
        if !options.upgrade || options.seed.is_multiple_of(2) || is_due || self.is_calm {
            return false;
        }

        self.later(LOOK_US, Happening::NewcomerGroup);
        true
    }

    /// Installs the new program on every machine that lacks it, because the faults have ended.
    pub(crate) fn install_everywhere(&mut self) {
        for index in self.upgrade_plan.waiting.clone().into_keys() {
            self.install(index);
        }
    }

    fn install(&mut self, index: usize) {
        self.upgrade_plan.waiting.remove(&index);
        let member = &self.members[index];
        self.ground.programs.insert(member.id, NEWEST);

        let running = member.running.as_ref();
        if running.is_some_and(|running| running.replica.ledger().is_paused()) {
            self.count("paused members upgraded");
        }

        if index < self.newcomer_group.present {
            self.restart(index, 1_000);
            self.later(2_000, Happening::Start(index));
        }
    }

    /// Returns the operation that a member or its operator submits now, and whether it is a valid
    /// switch. An operator sometimes tries a switch early, or with a forged consent.
    fn upgrade_operation(&mut self, index: usize) -> Option<(Operation, bool)> {
        let member = &mut self.members[index];
        let rng = &mut self.upgrade_plan.rng;
        let running = member.running.as_mut()?;
        let ledger = running.replica.ledger();
        let upgrade = Upgrader::step(ledger, ledger.supported())?;

        let now = member.clock.read(self.now);
        let mut consents = ledger.consents().to(upgrade.to, ledger.register());
        let mut is_valid = ledger.has_enough_consents(&consents);
        if let Some(operation) = running.upgrader.poll(now, ledger, upgrade) {
            return Some((operation, is_valid));
        }

        if !rng.per_mille(if is_valid { 100 } else { 50 }) {
            return None;
        }
        if let Some(signature) = consents.values().next().copied()
            && rng.per_mille(300)
        {
            for (id, _) in ledger.register().consenters() {
                is_valid &= consents.contains_key(id);
                consents.entry(*id).or_insert(signature);
            }
        }

        Some((Payload::Switch(upgrade, consents).to_operation(), is_valid))
    }

    fn submit_upgrade(&mut self, index: usize, operation: &Operation, is_valid_switch: bool) {
        let identity = &self.members[index].identity;
        let genesis = &self.ground.genesis;
        let height = self.oracle.height();
        let sequence = self.upgrade_plan.rng.next_u64();
        let operation = operation.to_bytes().into();
        let transaction = Attempts::new(&genesis.parameters, 0).begin(height, sequence, operation);

        if is_valid_switch {
            let switches = &mut self.upgrade_plan.switches;
            switches.insert((identity.public(), sequence));
        }

        let submission = super::clients::signed(&genesis.chain(), identity, vec![transaction]);
        self.command_later(1, index, Command::Submit(submission));
    }

    /// May cut a member's power if it is about to execute a switch among the transactions `names`.
    pub(crate) fn crash_before_switch(&mut self, index: usize, names: &[Name]) {
        let switches = &self.upgrade_plan.switches;
        if names.iter().any(|name| switches.contains(name)) {
            self.crash_at_switch(index);
        }
    }

    /// May cut the power of one member, or of all, within the next few disk syncs.
    fn crash_at_switch(&mut self, index: usize) {
        let rng = &mut self.upgrade_plan.rng;
        if !self.ground.options.faults.has(Fault::Crash) || !rng.per_mille(200) {
            return;
        }

        let setting = &self.ground.setting;
        let after = rng.below(setting.execute_us + 3 * setting.sync_us);
        let victims = if rng.per_mille(300) {
            0..self.newcomer_group.present
        } else {
            index..index + 1
        };

        self.count("crashes at a switch");
        for victim in victims {
            self.later(after, Happening::CrashLoop(victim, 0));
        }
    }

    /// Checks that a block with a switch gets a certificate of its own, because a member that
    /// pauses there could not verify a later one. Only a sealed header has a state root.
    pub(crate) fn check_switch_is_sealed(&mut self, applied: &Applied) {
        let header = &applied.block.header;
        let register = applied.register.as_ref();
        let has_switch =
            register.is_some_and(|register| register.rules_since() == header.height.next());
        if has_switch && header.state.is_none() {
            let what = format!("block {} has a switch, but is not sealed", header.height);
            self.breaks("upgrade", what);
        }
    }

    /// Checks that the members agree on a switch, and that enough of them can follow it.
    pub(crate) fn on_upgraded(&mut self, index: usize, rules: LedgerRules, since: Height) {
        if self.oracle.is_faulty(index) {
            return;
        }
        self.crash_at_switch(index);

        let plan = &mut self.upgrade_plan;
        let mut earlier = plan.history.iter();
        if earlier.any(|(height, other)| (*height == since) != (*other == rules)) {
            let what = format!("only member {index} has {rules} from block {since}");
            return self.breaks("upgrade", what);
        }
        if plan.history.insert(since, rules).is_some() {
            return;
        }

        self.count("upgrades");
        let Some(running) = &self.members[index].running else {
            return;
        };
        let seats = running.replica.view().seats();
        let able = seats
            .iter()
            .filter(|seat| self.ground.program_of(&seat.member).covers(rules));
        if running.replica.view().opening().height < since
            && able.count() < Majority::of(seats.len()).needed
        {
            self.breaks("upgrade", format!("too few members support {rules}"));
        }
    }
}
