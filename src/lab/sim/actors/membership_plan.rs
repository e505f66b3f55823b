//! Tracks the membership changes of a simulation run, and decides which of them are safe to start.
//!
//! The protocol promises nothing if more than f committee members are faulty, so the simulator must
//! never create such a committee. Pending changes can take effect in any order or not at all. The
//! plan therefore enumerates every committee that could result, and counts the members in it that
//! may be faulty (the *suspects*). A change stays pending until its effect appears in the chain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::{Feature, Genesis, ViewRules};
use consortium_committee::{Height, MemberId};
use consortium_membership::register::{Deed, Register, Status};
use consortium_replica::ledger::Views;
use consortium_replica::{Applied, Ledger};

use crate::Options;
use crate::faults::Faults;
use crate::oracles::ledger::faulty_max;
use crate::rng::Rng;

/// The probability, in thousandths, that a simulation run includes membership changes. It applies
/// if all faults are enabled and the options do not set the number of changes.
const DRAWN: u64 = 150;
/// The maximum number of membership changes in a run, if the seed chooses the number.
const ACTS_MAX: u64 = 12;
/// The maximum number of machines that may become members.
pub(crate) const NEWCOMERS_MAX: u64 = 3;
/// The probability, in thousandths, that a machine never follows up its invitation.
const IDLE: u64 = 300;
/// The maximum number of membership changes that are pending at the same time.
const OPEN_MAX: usize = 6;
/// How long the operators keep pursuing a change.
const PATIENCE_US: u64 = 90_000_000;

/// A set of members, with one bit for each index.
pub(crate) type Set = u128;

/// Returns the set that contains only `index`.
pub(crate) fn bit(index: usize) -> Set {
    1 << index
}

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Act {
    /// A machine joins. If the flag is set, the members vote to invite it before it applies.
    /// Otherwise the machine applies first, and the members vote afterwards.
    Join(usize, bool),
    /// A member leaves.
    Leave(usize),
    /// A member is excluded by a vote.
    Exclude(usize),
    /// A member is replaced by another machine.
    Replace(usize, usize),
    /// A member hands its membership over to another machine, which has a different identity key.
    Heir(usize, usize),
    /// A member gets this weight.
    Weight(usize, u32),
    /// A member changes its address.
    Address(usize, String),
    /// The rules for views change.
    Rules(ViewRules),
    /// A member loses its disk and rejoins with a new key.
    Rejoin(usize),
}

impl Act {
    /// Returns the members that the change affects.
    pub(crate) fn members(&self) -> Set {
        match self {
            Act::Join(who, _) | Act::Leave(who) | Act::Exclude(who) => bit(*who),
            Act::Replace(old, new) | Act::Heir(old, new) => bit(*old) | bit(*new),
            Act::Weight(who, _) | Act::Address(who, _) | Act::Rejoin(who) => bit(*who),
            Act::Rules(_) => 0,
        }
    }

    /// Returns the possible effects of this membership change on the committee. Each effect is a
    /// pair: the members removed and the members added. The list also covers the cases in which the
    /// change fails or takes effect only in part.
    fn ways(&self) -> Vec<(Set, Set)> {
        match self {
            Act::Join(who, _) => vec![(0, 0), (0, bit(*who))],
            Act::Leave(who) | Act::Exclude(who) | Act::Weight(who, 0) => {
                vec![(0, 0), (bit(*who), 0)]
            }
            Act::Rejoin(who) => vec![(0, 0), (bit(*who), 0), (0, bit(*who))],
            Act::Replace(old, new) | Act::Heir(old, new) => vec![
                (0, 0),
                (0, bit(*new)),
                (bit(*old), 0),
                (bit(*old), bit(*new)),
            ],
            Act::Weight(who, _) => vec![(0, 0), (0, bit(*who))],
            Act::Address(..) | Act::Rules(_) => vec![(0, 0)],
        }
    }
}

/// A change that has started and has not taken effect yet.
#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) act: Act,
    /// The time at which the membership change started.
    since: u64,
    /// The time at which the operators next submit the operations for this change.
    pub(crate) again: u64,
}

impl Open {
    /// Returns whether the operators are still submitting operations for this change. The change
    /// may take effect even after they give up.
    pub(crate) fn is_pursued(&self, now: u64) -> bool {
        now < self.since + PATIENCE_US
    }
}

/// The membership changes of a simulation run, and the membership that the chain currently shows.
#[derive(Debug)]
pub(crate) struct MembershipPlan {
    pub(crate) rng: Rng,
    /// The number of changes that have yet to start.
    pub(crate) left: u64,
    pub(crate) open: Vec<Open>,
    /// The membership list as of the highest block that any correct member has applied.
    pub(crate) register: Arc<Register>,
    pub(crate) views: Views,
    pub(crate) height: Height,
    /// The committee of the previous view.
    before: Set,
    /// All members of the current view and of the previous view, including those outside the
    /// committee. This is `None` unless all members vote on finality.
    listed: Option<[Set; 2]>,
    by_id: BTreeMap<MemberId, usize>,
    /// The machines that never follow up. If such a machine is invited, it does not join. If it has
    /// applied or replaces a member, it joins but never reports that it has caught up.
    pub(crate) idle: Set,
    /// The serial numbers of the members that have caught up, or that joined below format 7.
    pub(crate) earned: BTreeSet<u32>,
}

/// Draws the number of membership changes, and the number of machines that may become members.
pub(crate) fn draw(options: &Options) -> (u64, usize) {
    let mut rng = Rng::new(options.seed, 12);
    let is_drawn = rng.per_mille(DRAWN) && options.faults == Faults::all();
    let drawn = rng.within(1, ACTS_MAX);
    let acts = match options.membership {
        _ if options.sample => 0,
        Some(acts) => acts.into(),
        None if is_drawn => drawn,
        None => 0,
    };

    let machines = rng.within(1, NEWCOMERS_MAX);
    let machines = if acts > 0 { machines } else { 0 };
    (
        acts,
        usize::try_from(machines).expect("the number of machines must fit in usize"),
    )
}

impl MembershipPlan {
    pub(crate) fn new(
        options: &Options,
        genesis: &Genesis,
        by_id: BTreeMap<MemberId, usize>,
    ) -> Self {
        let ledger = Ledger::genesis(genesis);

        // Below format 7, idle members would block the ballots.
        let mut idle = 0;
        if genesis.rules().has(Feature::EarnedVotes) {
            let mut rng = Rng::new(options.seed, 26);
            for index in options.members..options.members + draw(options).1 {
                if rng.per_mille(IDLE) {
                    idle |= bit(index);
                }
            }
        }

        Self {
            rng: Rng::new(options.seed, 13),
            left: draw(options).0,
            open: Vec::new(),
            register: Arc::clone(ledger.register()),
            views: ledger.views().clone(),
            height: Height(0),
            before: 0,
            listed: options
                .group_engine
                .as_ref()
                .map(|_| [bit(options.members) - 1, 0]),
            by_id,
            idle,
            earned: ledger
                .register()
                .members()
                .map(|(_, member)| member.number)
                .collect(),
        }
    }

    /// Updates the plan with a block that a correct member applied.
    pub(crate) fn follow(&mut self, applied: &Applied) {
        let height = applied.block.header.height;
        if height != self.height.next() {
            return;
        }

        self.height = height;
        if let Some(views) = &applied.views {
            if views.present != self.views.present {
                self.before = self.seats();
                self.listed = self.listed.map(|[present, _]| [self.known(), present]);
            }
            self.views = (**views).clone();
        }
        if let Some(register) = &applied.register {
            self.note_earned(register);
            self.register = Arc::clone(register);
        }
    }

    /// Notes who has earned a vote in the newest block, after which the list is `register`.
    fn note_earned(&mut self, register: &Register) {
        let must_catch_up = self.register.rules_in_effect().has(Feature::EarnedVotes);

        // A member can catch up and rejoin in one block, so its status alone would not show it.
        let entries = register.audit().entries().rev().map(|(_, entry)| entry);
        let newest = entries.take_while(|entry| entry.height == self.height);
        let caught_up = newest.filter(|entry| entry.deed == Deed::Status(Status::CaughtUp));
        let caught_up = BTreeSet::from_iter(caught_up.filter_map(|entry| entry.member));

        for (id, member) in register.members() {
            let has_joined_early = !must_catch_up && member.status.has_joined();
            if has_joined_early || member.status.is_ready() || caught_up.contains(id) {
                self.earned.insert(member.number);
            }
        }
    }

    /// Returns whether no view change is pending or in progress.
    pub(crate) fn is_settled(&self) -> bool {
        self.views.announced.is_none() && !self.register.is_changed()
    }

    pub(crate) fn index(&self, member: &MemberId) -> Option<usize> {
        self.by_id.get(member).copied()
    }

    fn set<'a>(&self, members: impl IntoIterator<Item = &'a MemberId>) -> Set {
        let indices = members.into_iter().filter_map(|member| self.index(member));
        indices.fold(0, |set, index| set | bit(index))
    }

    /// Returns the current committee.
    pub(crate) fn seats(&self) -> Set {
        self.set(self.register.seats().iter().map(|seat| &seat.member))
    }

    /// Returns the members whose status satisfies the given predicate.
    pub(crate) fn having(&self, is: impl Fn(Status) -> bool) -> Set {
        let members = self.register.members();
        self.set(
            members
                .filter(|(_, member)| is(member.status))
                .map(|(id, _)| id),
        )
    }

    /// Returns all members in the ledger's membership list.
    pub(crate) fn known(&self) -> Set {
        self.having(|_| true)
    }

    pub(crate) fn busy(&self) -> Set {
        self.open
            .iter()
            .fold(0, |set, open| set | open.act.members())
    }

    pub(crate) fn has_room(&self) -> bool {
        self.open.len() < OPEN_MAX
    }

    pub(crate) fn begin(&mut self, act: Act, now: u64) {
        self.left = self.left.saturating_sub(1);
        self.open.push(Open {
            act,
            since: now,
            again: now,
        });
    }

    /// Returns every committee that is voting now, or that could result from the pending membership
    /// changes together with the proposed change `more`.
    ///
    /// The previous committee still counts as voting until the `certified` height reaches the block
    /// that replaced it.
    fn committees(&self, certified: Height, more: Option<&Act>) -> Vec<Set> {
        let footing = self.register.footing();
        let mut made = vec![self.set(footing.members.keys())];

        let joining = self.having(|status| status == Status::Joining);
        let joins = (0..128).filter(|index| joining & bit(*index) != 0);
        let joins = joins.map(|index| vec![(0, 0), (0, bit(index))]);
        let acts = self.open.iter().map(|open| &open.act).chain(more);
        for ways in joins.chain(acts.map(Act::ways)) {
            let with = |set: Set| ways.iter().map(move |(out, new)| set & !out | new);
            made = made.into_iter().flat_map(with).collect();
            made.sort_unstable();
            made.dedup();
        }

        made.push(self.seats());
        if let Some(announced) = &self.views.announced {
            made.push(self.set(&announced.committee));
        }
        if self.before != 0 && certified < self.views.opening.height {
            made.push(self.before);
        }
        made
    }

    /// Returns whether every possible committee contains at most f of the possibly faulty members
    /// in `suspects`. This must hold whether or not the proposed membership change `more` takes
    /// effect.
    pub(crate) fn bears(&self, suspects: Set, certified: Height, more: Option<&Act>) -> bool {
        let count = |set: Set| set.count_ones() as usize;
        // If the whole membership votes on finality, faulty members outside the committee count
        // too.
        let unseated = self.listed.map_or(0, |[present, before]| {
            present | before | self.known() | self.busy() | more.map_or(0, Act::members)
        });

        let is_good =
            |set: &Set| *set != 0 && count((set | unseated) & suspects) <= faulty_max(count(*set));
        self.committees(certified, more).iter().all(is_good)
    }
}
