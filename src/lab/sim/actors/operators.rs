//! Simulated operators, who carry out membership changes by voting and submitting operations.
//!
//! They start a change only if `membership_plan` confirms that no resulting committee has more than
//! f faulty members. They submit its operations again until it takes effect or they give up.

use consortium_blocks::{Transaction, ViewRules};
use consortium_committee::{KeyProof, MemberId, ViewId};
use consortium_crypto::{Digest, PublicKey};
use consortium_membership::register::{Motion, Operation, Request, Status};
use consortium_replica::Command;

use super::clients;
use super::member::Fate;
use super::membership_plan::{Act, Set, bit};
use crate::event_queue::Happening;
use crate::oracles::ledger::faulty_max;
use crate::rng::Rng;
use crate::world::World;

/// How often the operators check the ledger.
const LOOK_US: u64 = 1_000_000;
/// How long the operators wait for an operation to take effect before they submit it again.
const AGAIN_US: u64 = 6_000_000;
/// The longest pause between two changes.
const PAUSE_US_MAX: u64 = 20_000_000;
/// The maximum number of changes that start together in a burst.
const BURST_MAX: u64 = 3;

impl World {
    /// Returns the members that may currently be faulty.
    pub(crate) fn suspects(&self) -> Set {
        let all = 0..self.members.len();
        let lapsed = all.filter(|index| self.oracle.may_lapse(*index));
        lapsed.fold(0, |set, index| set | bit(index))
    }

    /// Returns whether the ledger would still be safe if the members in `more` were also faulty
    /// while the membership change `act` takes effect.
    pub(crate) fn bears(&self, more: Set, act: Option<&Act>) -> bool {
        let suspects = self.suspects() | more;
        if self.has_membership_plan {
            self.membership_plan
                .bears(suspects, self.oracle.certified, act)
        } else {
            let most = self.ground.options.bearable();
            suspects.count_ones() as usize <= most
        }
    }

    /// Counts a member as faulty because its disk is about to be damaged, lost or rolled back.
    /// Returns `false` if the member is Byzantine, or if the ledger cannot tolerate another faulty
    /// member.
    pub(crate) fn spare(&mut self, index: usize) -> bool {
        let is_villain = self.oracle.is_faulty(index);
        let bears = self.oracle.may_lapse(index) || self.bears(bit(index), None);
        if is_villain || !bears {
            return false;
        }

        self.oracle.spare(index);
        if let Some(view) = self.oracle.newest_view().cloned() {
            self.judge_quorums(&view);
        }
        true
    }

    /// Runs one turn of the operators, and schedules the next. They remove completed membership
    /// changes, start new ones, and resubmit the operations of pending ones.
    pub(crate) fn advance_membership_plan(&mut self) {
        if self.is_calm {
            return;
        }

        let mut rng = self.membership_plan.rng.clone();
        self.close_acts();
        if self.membership_plan.left > 0 && self.now >= self.next_act {
            self.begin_acts(&mut rng);
            self.next_act = self.now + rng.within(PAUSE_US_MAX / 10, PAUSE_US_MAX);
        }
        self.pursue_acts(&mut rng);

        self.later(
            rng.within(LOOK_US / 2, LOOK_US * 3 / 2),
            Happening::MembershipPlan,
        );
        self.membership_plan.rng = rng;
    }

    fn close_acts(&mut self) {
        let open = std::mem::take(&mut self.membership_plan.open);
        let (done, open): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|open| self.is_done(&open.act));
        self.membership_plan.open = open;
        for open in done {
            self.count("acts of members");
            if matches!(open.act, Act::Join(who, _) if self.is_idle(who)) {
                self.count("idle newcomers");
            }
        }
    }

    fn status(&self, index: usize) -> Option<Status> {
        let member = self.membership_plan.register.get(&self.members[index].id);
        member.map(|member| member.status)
    }

    fn is_idle(&self, index: usize) -> bool {
        self.membership_plan.idle & bit(index) != 0
    }

    fn has_joined(&self, index: usize) -> bool {
        self.status(index).is_some_and(Status::has_joined)
    }

    /// Returns whether the chain shows the effect of a membership change.
    fn is_done(&self, act: &Act) -> bool {
        let register = &self.membership_plan.register;
        let member = |index: usize| register.get(&self.members[index].id);
        match act {
            Act::Join(who, true) if self.is_idle(*who) => self.status(*who).is_some(),
            Act::Join(who, _) => self.has_joined(*who),
            Act::Leave(who) | Act::Exclude(who) => !self.has_joined(*who),
            Act::Replace(old, new) => self.has_joined(*new) && !self.has_joined(*old),
            Act::Heir(_, new) => self.has_joined(*new),
            Act::Weight(who, weight) => member(*who).is_none_or(|entry| entry.weight == *weight),
            Act::Address(who, address) => {
                member(*who).is_none_or(|entry| entry.address == *address)
            }
            Act::Rules(rules) => register.rules() == rules,
            Act::Rejoin(who) => {
                let keys = &self.members[*who].keys;
                let mut held = keys.held().map(|secret| secret.public());
                let certified = member(*who).and_then(|entry| entry.consensus());
                held.any(|key| Some(key) == certified) || !self.has_joined(*who)
            }
        }
    }

    fn begin_acts(&mut self, rng: &mut Rng) {
        match rng.below(10) {
            0 | 1 => {
                for _ in 0..rng.within(2, BURST_MAX) {
                    let act = self.draw_act(rng);
                    self.begin_act(act, rng);
                }
            }
            // Exclude the current leader.
            2 => self.begin_act(self.leader().map(Act::Exclude), rng),
            3 => self.begin_with_f(rng, Act::Exclude),
            4 => self.begin_with_f(rng, Act::Rejoin),
            _ => {
                let act = self.draw_act(rng);
                self.begin_act(act, rng);
            }
        }
    }

    /// Starts the same kind of membership change for f members of the committee, or for one if f
    /// is 0.
    fn begin_with_f(&mut self, rng: &mut Rng, act: fn(usize) -> Act) {
        let seats = self.membership_plan.seats();
        let count = faulty_max(seats.count_ones() as usize).max(1);
        for _ in 0..count {
            let free = seats
                & self.membership_plan.having(Status::has_joined)
                & !self.membership_plan.busy();
            let one = one_of(free, rng).map(act);
            self.begin_act(one, rng);
        }
    }

    fn draw_act(&self, rng: &mut Rng) -> Option<Act> {
        let membership_plan = &self.membership_plan;
        let listed = membership_plan.having(Status::has_joined) & !membership_plan.busy();
        let machines = (1 << (self.ground.options.members + self.ground.setting.newcomers)) - 1;
        let outside = machines & !membership_plan.known() & !membership_plan.busy();

        let admitted = |index: &usize| !self.members[*index].is_wiped;
        let member = one_of(listed, rng);
        let machine = one_of(outside, rng).filter(admitted);

        match rng.below(16) {
            0..=3 => Some(Act::Join(machine?, rng.per_mille(500))),
            4 => Some(Act::Leave(member?)),
            5 => Some(Act::Exclude(member?)),
            6 | 7 => Some(Act::Replace(member?, machine?)),
            8 | 9 => Some(Act::Heir(member?, machine?)),
            10 => Some(Act::Weight(member?, [0, 1, 2, 5][rng.index(4)])),
            11 => Some(Act::Address(
                member?,
                format!("host-{}:9000", rng.below(100)),
            )),
            12 => Some(Act::Rules(ViewRules {
                rotation_blocks: [0, 8, 12, 30][rng.index(4)],
                assemble_blocks: [8, 16, 32][rng.index(3)],
                ..*membership_plan.register.rules()
            })),
            // Erase the disk of a random member, which then has to rejoin.
            13 => Some(Act::Rejoin(member?)),
            _ => {
                let villains = (0..self.members.len()).filter(|i| self.oracle.is_faulty(*i));
                let villains = villains.fold(0, |set, index| set | bit(index));
                let lost = listed & self.suspects() & !villains;
                Some(Act::Rejoin(one_of(lost, rng).or(member)?))
            }
        }
    }

    /// Starts a membership change if every resulting committee would tolerate the faulty members.
    fn begin_act(&mut self, act: Option<Act>, rng: &mut Rng) {
        let Some(act) = act else {
            return;
        };
        if self.membership_plan.busy() & act.members() != 0 {
            return;
        }

        let villain = |index: usize| self.oracle.is_faulty(index);
        let wiped = match act {
            Act::Rejoin(who) if villain(who) => return,
            Act::Rejoin(who) => bit(who),
            Act::Join(..) | Act::Leave(_) | Act::Exclude(_) | Act::Replace(..) => 0,
            Act::Heir(..) | Act::Weight(..) | Act::Address(..) | Act::Rules(_) => 0,
        };
        let is_new = !self.is_done(&act) || wiped != 0;
        if !is_new || !self.membership_plan.has_room() || !self.bears(wiped, Some(&act)) {
            return;
        }

        if let Act::Rejoin(who) = act {
            self.wipe(who, rng);
        }
        self.membership_plan.begin(act, self.now);
    }

    /// Destroys a member's disk and keys, and restarts it with a new admission key.
    fn wipe(&mut self, index: usize, rng: &mut Rng) {
        self.spare(index);
        self.count("wiped members");
        self.lose_power(index, rng);

        let key = self.ground.setting.admission_key(index, rng.next_u64());
        let member = &mut self.members[index];
        member.disk.roll_back(0);
        member.keys.wipe(key);
        member.is_wiped = true;
        member.fate = Fate::Open;

        self.later(rng.within(10_000, 10_000_000), Happening::Start(index));
    }

    fn pursue_acts(&mut self, rng: &mut Rng) {
        let mut acts = Vec::new();
        for open in &mut self.membership_plan.open {
            if open.is_pursued(self.now) && self.now >= open.again {
                open.again = self.now + AGAIN_US;
                acts.push(open.act.clone());
            }
        }

        for act in acts {
            self.pursue(&act, rng);
        }
    }

    fn pursue(&mut self, act: &Act, rng: &mut Rng) {
        match act {
            Act::Join(who, is_invited) => {
                let status = self.status(*who);
                if !*is_invited || status == Some(Status::Invited) && !self.is_idle(*who) {
                    self.ask(*who, rng);
                }
                if status.is_none() {
                    self.vote(&Motion::Invite(self.identity(*who)), rng);
                }
            }
            Act::Leave(who) => self.act(*who, &Operation::Leave, rng),
            Act::Exclude(who) => self.vote(&Motion::Exclude(self.members[*who].id), rng),
            Act::Replace(old, new) => {
                if self.status(*new) == Some(Status::Invited) {
                    self.ask(*new, rng);
                } else if self.status(*new).is_none() {
                    self.vote(
                        &Motion::Replace(self.members[*old].id, self.identity(*new)),
                        rng,
                    );
                }
            }
            Act::Heir(old, new) => {
                let heir = self.identity(*new);
                if let Some(proof) = self.admission(*new, rng) {
                    self.act(*old, &Operation::Identity(heir, proof), rng);
                }
            }
            Act::Weight(who, weight) => {
                self.vote(&Motion::Weight(self.members[*who].id, *weight), rng)
            }
            Act::Address(who, address) => {
                self.act(*who, &Operation::Address(address.clone()), rng);
            }
            Act::Rules(rules) => self.vote(&Motion::Rules(*rules), rng),
            Act::Rejoin(who) => {
                if let Some(proof) = self.admission(*who, rng) {
                    self.act(*who, &Operation::Rejoin(proof), rng);
                }
            }
        }
    }

    fn identity(&self, index: usize) -> PublicKey {
        self.members[index].identity.public()
    }

    /// Submits a machine's request to join.
    fn ask(&mut self, index: usize, rng: &mut Rng) {
        if let Some(key) = self.admission(index, rng) {
            let request = Request {
                name: format!("machine-{index}"),
                address: format!("machine-{index}:9000"),
                tags: Vec::new(),
                key,
            };
            self.act(index, &Operation::Join(request), rng);
        }
    }

    /// Returns the proof of possession for the consensus key in a machine's request to join.
    /// Returns `None` if the machine's current key has already been used on a committee.
    fn admission(&mut self, index: usize, rng: &mut Rng) -> Option<KeyProof> {
        let chain = self.ground.genesis.chain();
        let setting = &self.ground.setting;
        let member = &mut self.members[index];
        let key = || setting.admission_key(index, rng.next_u64());
        let key = member.keys.admission(key)?;
        let view = ViewId(0);
        let zero = Digest::ZERO;
        Some(KeyProof::make(&chain, view, &zero, &member.identity, &key))
    }

    /// Submits the approval of every voter that has not approved yet. Byzantine members approve
    /// half of the time.
    fn vote(&mut self, motion: &Motion, rng: &mut Rng) {
        let voters = self.membership_plan.having(Status::has_joined);
        let ballot = motion.ballot();
        let approvals: Vec<MemberId> = {
            let register = &self.membership_plan.register;
            let mut open = register.ballots().filter(|(id, _)| **id == ballot);
            open.next()
                .map_or(Vec::new(), |(_, open)| register.approvals(open))
        };

        let operation = Operation::Move(motion.clone());
        for index in (0..self.members.len()).filter(|index| voters & bit(*index) != 0) {
            let entry = self.membership_plan.register.get(&self.members[index].id);
            let is_absent =
                self.is_idle(index) && entry.is_some_and(|entry| !entry.status.is_ready());
            let refuses = is_absent || self.oracle.is_faulty(index) && rng.per_mille(500);
            if !refuses && !approvals.contains(&self.members[index].id) {
                self.act(index, &operation, rng);
            }
        }
    }

    /// Submits an operation that member `index` signs. It is sent to that member, or to another one
    /// if that member is down.
    fn act(&mut self, index: usize, operation: &Operation, rng: &mut Rng) {
        let ahead = u64::from(self.ground.genesis.parameters.expiry_blocks_max);
        let transaction = Transaction {
            sequence: rng.next_u64(),
            expiry: self.membership_plan.height.plus(ahead / 2),
            operation: operation.to_bytes().into(),
        };
        let chain = self.ground.genesis.chain();
        let identity = &self.members[index].identity;
        let submission = clients::signed(&chain, identity, vec![transaction]);

        let is_up = |receiver: &usize| self.members[*receiver].running.is_some();
        let others = (0..self.members.len()).filter(|receiver| !self.oracle.is_faulty(*receiver));
        let others = others
            .filter(is_up)
            .fold(0, |set, receiver| set | bit(receiver));
        let receiver = if is_up(&index) {
            Some(index)
        } else {
            one_of(others, rng)
        };
        if let Some(receiver) = receiver {
            let after = rng.within(1, 200_000);
            self.command_later(after, receiver, Command::Submit(submission));
        }
    }
}

fn one_of(set: Set, rng: &mut Rng) -> Option<usize> {
    let indices: Vec<usize> = (0..128).filter(|index| set & bit(*index) != 0).collect();
    (!indices.is_empty()).then(|| indices[rng.index(indices.len())])
}
