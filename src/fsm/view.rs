//! Tracks the life cycle of a view and collects the keys of the next committee.
//!
//! A view is the period during which one committee serves (an epoch). A view change takes two
//! blocks. An *assemble* block announces the next committee, whose members create fresh consensus
//! keys and send them to the current one. The leader then proposes a *reconfiguration* block with
//! those keys, which ends the view. It waits for all keys until a deadline and then settles for n −
//! f, so that f unresponsive members cannot block the change.
//!
//! `consortium::ledger` decides when a change is due and who is on the next committee.
//!
//! Invariants:
//! - Only keys for the latest assemble block count, at most one for each member, and no key twice.
//!   Enforced by `take`.
//! - The deadline is a block height, so it does not depend on clocks. Enforced by `Assembly`.
//! - `over` is final. Tested by
//!   `every_pair_of_the_view_machine_has_an_outcome_and_its_picture_is_true`. Asserted in
//!   `generate`.
//!
//! A test checks that this table lists exactly the transitions that change the state:
//!
//! ```text
//! forming    --connected-->    serving       a quorum is connected for the first time
//! forming    --assembled-->    assembling    we fetched an assemble block before that
//! serving    --assembled-->    assembling    an assemble block announces the next committee
//! assembling --key-->          ready         all keys have arrived
//! assembling --applied-->      ready         the deadline has passed, and there are enough keys
//! ready      --assembled-->    assembling    a new assemble block replaces the previous one
//! forming    --reconfigured--> ending        the last block of the view was applied
//! serving    --reconfigured--> ending
//! assembling --reconfigured--> ending
//! ready      --reconfigured--> ending
//! ending     --certified-->    over          that block's certificate is durable
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "in statig, `_ => Super` passes an event to the superstate"
)]

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::body::NextSeat;
use consortium_blocks::{Call, NextKey};
use consortium_committee::{Height, KeyProof, MemberId, Seat, Sizes, View};
use consortium_machine::mutants::{self, Mutant};
use statig::prelude::*;

/// A request for fresh consensus keys, made by the block that announces the next committee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assembly {
    /// The view and the block that requested the keys. A member signs both together with its new
    /// key.
    pub call: Call,
    /// The members of the next committee, in order.
    pub committee: Vec<MemberId>,
    /// The leader waits for every member's key until this height. From then on, n − f keys are
    /// enough.
    pub patience: Height,
}

/// An input to the `view` machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The connection to this committee member went up.
    Connected(Seat),
    /// The connection to this committee member went down.
    Disconnected(Seat),
    /// The block that announces the next committee was applied.
    Assembled(Assembly),
    /// A verified fresh key has arrived.
    Key(NextKey),
    /// The block at this height was applied.
    Applied(Height),
    /// The reconfiguration block that ends the view was applied.
    Reconfigured,
    /// The certificate of the reconfiguration block is durable.
    Certified,
}

/// The connected committee members of this view and the keys collected for the next one.
#[derive(Debug)]
pub(super) struct ViewGeneration {
    sizes: Sizes,
    /// The members of the current committee. At most f of them may keep their old keys in the next
    /// view.
    seated: BTreeSet<MemberId>,
    connected: BTreeSet<Seat>,
    assembly: Option<Assembly>,
    /// The fresh keys of the next committee's members.
    keys: BTreeMap<MemberId, KeyProof>,
}

impl ViewGeneration {
    /// Creates the machine for `view`. This member, whose committee index is `own`, counts as
    /// connected.
    pub(super) fn new(view: &View, own: Option<Seat>) -> Self {
        Self {
            sizes: view.sizes(),
            seated: view.seats().iter().map(|seat| seat.member).collect(),
            connected: own.into_iter().collect(),
            assembly: None,
            keys: BTreeMap::new(),
        }
    }

    /// Returns the number of connected committee members, including this one.
    pub(super) fn connected(&self) -> usize {
        self.connected.len()
    }

    /// Returns whether a quorum is connected.
    pub(super) fn has_quorum(&self) -> bool {
        self.connected.len() >= self.sizes.q
    }

    /// Returns the latest request for fresh keys.
    pub(super) fn assembly(&self) -> Option<&Assembly> {
        self.assembly.as_ref()
    }

    /// Returns the number of fresh keys received and the size of the next committee.
    pub(super) fn keys(&self) -> (usize, usize) {
        let named = self
            .assembly
            .as_ref()
            .map_or(0, |assembly| assembly.committee.len());
        (self.keys.len(), named)
    }

    /// Returns the members of the next committee with their keys. A member that has not sent a new
    /// key keeps the key that the chain already records for it.
    pub(super) fn seats(&self) -> Vec<NextSeat> {
        let committee = self
            .assembly
            .iter()
            .flat_map(|assembly| &assembly.committee);
        let seat = |member: &MemberId| NextSeat {
            member: *member,
            fresh: self.keys.get(member).copied(),
        };
        committee.map(seat).collect()
    }

    fn begin(&mut self, assembly: &Assembly) -> State {
        assert!(
            !assembly.committee.is_empty(),
            "the next committee must not be empty"
        );

        // A key is signed for one assemble block, so the keys for an earlier one are of no use.
        self.keys.clear();
        self.assembly = Some(assembly.clone());
        State::assembling()
    }

    /// Accepts a member's fresh key for the next view. The key is ignored if it does not answer the
    /// current request, if that member has already sent a key, or if another member has sent the
    /// same one.
    fn take(&mut self, key: &NextKey) {
        let member = key.member();
        let is_asked = self.assembly.as_ref().is_some_and(|assembly| {
            let is_called = assembly.call == key.call || mutants::is(Mutant::AnyCall);
            is_called && assembly.committee.contains(&member)
        });
        let is_taken = self.keys.values().any(|proof| proof.key == key.proof.key);
        if is_asked && !is_taken {
            self.keys.entry(member).or_insert(key.proof);
        }

        let (have, need) = self.keys();
        assert!(have <= need, "only the next committee's keys may count");
    }

    fn has_all(&self) -> bool {
        let (have, need) = self.keys();
        have == need
    }

    /// Returns whether we have enough keys for a valid reconfiguration. At least n − f members of
    /// the next committee must have sent a fresh key. In addition, at most f members of the current
    /// committee may stay on with their old keys, where f is the smaller of the two committees'
    /// fault limits.
    fn has_enough(&self) -> bool {
        let seats = self.seats();
        let next = Sizes::of(seats.len());

        // Keys that are carried over are not erased. Together with the keys of the faulty members,
        // they must remain too few to sign as a quorum of this view.
        let carriers = seats.iter().filter(|seat| seat.fresh.is_none());
        let carried = carriers.filter(|seat| self.seated.contains(&seat.member));

        let lacks = usize::from(mutants::is(Mutant::FewFreshKeys));
        let is_fresh = self.keys.len() + lacks >= next.n - next.f;
        is_fresh && carried.count() <= next.f.min(self.sizes.f) + lacks
    }
}

#[state_machine(
    initial = "State::forming()",
    state(derive(Debug, Clone, PartialEq, Eq)),
    superstate(derive(Debug))
)]
impl ViewGeneration {
    /// We have not yet been connected to a quorum in this view.
    #[state(superstate = "open")]
    fn forming(&mut self, event: &Event) -> Outcome<State> {
        match event {
            Event::Connected(seat) => {
                self.connected.insert(*seat);
                if self.has_quorum() {
                    Transition(State::serving())
                } else {
                    Handled
                }
            }
            _ => Super,
        }
    }

    /// The next committee has not been announced.
    #[state(superstate = "open")]
    fn serving() -> Outcome<State> {
        Super
    }

    /// We are waiting for the next committee's fresh keys.
    #[state(superstate = "open")]
    fn assembling(&mut self, event: &Event) -> Outcome<State> {
        match event {
            Event::Key(key) => {
                self.take(key);
                if self.has_all() {
                    Transition(State::ready())
                } else {
                    Handled
                }
            }
            Event::Applied(height) => {
                let patience = self.assembly.as_ref().map(|assembly| assembly.patience);
                let is_over = patience.is_some_and(|patience| *height >= patience);
                if is_over && self.has_enough() {
                    Transition(State::ready())
                } else {
                    Handled
                }
            }
            _ => Super,
        }
    }

    /// There are enough keys to propose the reconfiguration. Later keys are still accepted.
    #[state(superstate = "open")]
    fn ready(&mut self, event: &Event) -> Outcome<State> {
        match event {
            Event::Key(key) => {
                self.take(key);
                Handled
            }
            _ => Super,
        }
    }

    /// The last block of the view has been applied, but is not yet certified.
    #[state(superstate = "linked")]
    fn ending(event: &Event) -> Outcome<State> {
        match event {
            Event::Certified => Transition(State::over()),
            _ => Super,
        }
    }

    /// The next view is certified, so nothing more is signed in this one.
    #[state(superstate = "linked")]
    fn over() -> Outcome<State> {
        Super
    }

    #[superstate(superstate = "linked")]
    fn open(&mut self, event: &Event) -> Outcome<State> {
        match event {
            Event::Assembled(assembly) => Transition(self.begin(assembly)),
            Event::Reconfigured => Transition(State::ending()),
            _ => Super,
        }
    }

    #[superstate]
    fn linked(&mut self, event: &Event) -> Outcome<State> {
        match event {
            Event::Connected(seat) => {
                self.connected.insert(*seat);
            }
            Event::Disconnected(seat) => {
                self.connected.remove(seat);
            }
            // These events do not apply in the current state.
            Event::Assembled(_) | Event::Key(_) | Event::Applied(_) => {}
            Event::Reconfigured | Event::Certified => {}
        }
        Handled
    }
}

impl State {
    /// Returns whether the leader may propose the reconfiguration.
    pub(super) fn is_ready(&self) -> bool {
        matches!(self, State::Ready {})
    }

    /// Returns the name of the state.
    pub(super) fn name(&self) -> &'static str {
        match self {
            State::Forming {} => "forming",
            State::Serving {} => "serving",
            State::Assembling {} => "assembling",
            State::Ready {} => "ready",
            State::Ending {} => "ending",
            State::Over {} => "over",
        }
    }
}
