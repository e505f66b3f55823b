//! Byzantine members.
//!
//! A [`Villain`] makes a member Byzantine by wrapping its correct replica. It sees the replica's
//! inputs, and drops, changes or adds to its outputs. Each [`VillainKind`] is one strategy.
//!
//! Invariants:
//! - A strategy that rewrites single messages can sign only with its own member's consensus key.
//!   Enforced by `Toolbox`.
//! - The strategy of each Byzantine member has its own random stream. Enforced by `cast`.
//! - At most f founders are Byzantine. Tested by `at_most_f_members_are_villains_and_often_none`.
//! - A membership change starts only if no resulting committee has more than f Byzantine members.
//!   Enforced by `begin_act`.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a strategy changes a few kinds of message and passes on all others"
)]

mod change;
pub(super) mod forged_views;
mod keys;
mod mail;
mod noise;
mod perjurer;
mod schemer;
pub(super) mod sync_liars;
mod time_liar;
mod toolbox;
mod twin;
mod votes;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use consortium_committee::{MemberId, View};
use consortium_crypto::SecretKey;
use consortium_machine::{Input, Time};
use consortium_replica::{Command, Consortium, Heard, Message};

use self::keys::{KeyHolder, Trick};
use self::toolbox::{Misbehaviour, Toolbox, receivers};
use super::Options;
use super::actors::member::{Leaving, Running};
use super::actors::membership_plan;
use super::disks::keyring::Keyring;
use super::disks::log::Disk;
use super::faults::Fault;
use super::rng::Rng;
use super::world::Ground;

/// The probability, in thousandths, that a simulation run has Byzantine members, if that fault is
/// enabled.
const VILLAINS_PER_MILLE: u64 = 650;

/// What a Byzantine strategy knows about its member and the simulation.
pub(crate) struct Stage<'a> {
    /// The time on its member's clock.
    pub(crate) now: Time,
    /// The member that the strategy controls.
    pub(crate) me: MemberId,
    /// The simulation's configuration.
    pub(crate) ground: &'a Ground,
    /// Its member's identity key.
    pub(crate) identity: &'a SecretKey,
    /// Its member's consensus keys that have not been erased.
    pub(crate) keys: &'a Keyring,
    /// Its member's current view, or `None` while the member is down.
    pub(crate) view: Option<&'a View>,
}

impl<'a> Stage<'a> {
    /// Returns the member's view and its key in that view, or `None` if it is not on the committee.
    fn seat(&self) -> Option<(&'a View, &'a SecretKey)> {
        let view = self.view?;
        Some((view, self.keys.secret(view, &self.me)?))
    }

    /// Starts another instance of its member from `disk`.
    fn boot(&self, disk: &mut Disk) -> Running {
        let booted = self.ground.boot(self.identity, self.keys, disk, self.now);
        booted
            .expect("a disk without faults must be recoverable")
            .running
    }
}

/// A Byzantine strategy.
pub(crate) trait Villain {
    /// Observes an input before the replica receives it, and returns additional outputs.
    fn on_input(&mut self, _: &Stage<'_>, _: &Input<Consortium>) -> Vec<Leaving> {
        Vec::new()
    }

    /// Returns the outputs to carry out instead of the replica's outputs `leaving`.
    fn twist(&mut self, stage: &Stage<'_>, leaving: Vec<Leaving>) -> Vec<Leaving>;

    /// Handles a timer that the strategy set with [`Leaving::Wake`], and returns outputs.
    fn wake(&mut self, _: &Stage<'_>, _number: u64) -> Vec<Leaving> {
        Vec::new()
    }
}

/// The name and the constructor of a Byzantine strategy.
type Kind = (&'static str, fn(Rng) -> Box<dyn Villain>);

/// The Byzantine strategies that any run may choose.
const KINDS: &[Kind] = &[
    ("silent", |rng| cloak(rng, |_| mail::Silent)),
    ("selective", |rng| cloak(rng, mail::Selective::new)),
    ("delayer", |rng| cloak(rng, mail::Delayer::new)),
    ("replayer", |rng| cloak(rng, |_| mail::Replayer::default())),
    ("withholder", |rng| cloak(rng, |_| mail::Withholder)),
    ("equivocator", |rng| cloak(rng, votes::Equivocator::new)),
    ("double-voter", |rng| cloak(rng, votes::DoubleVoter::new)),
    ("wrong-digest", |rng| cloak(rng, |_| votes::WrongDigest)),
    ("stale", |rng| cloak(rng, |_| votes::Stale)),
    ("forger", |rng| cloak(rng, |_| votes::Forger::default())),
    ("stop-liar", |rng| cloak(rng, |_| change::StopLiar)),
    ("sync-hider", |rng| cloak(rng, change::SyncHider::new)),
    ("two-faced-sync", |rng| {
        cloak(rng, change::TwoFacedSync::new)
    }),
    ("garbler", |rng| cloak(rng, |_| noise::Garbler)),
    ("flooder", |rng| cloak(rng, |_| noise::Flooder::default())),
    ("mutator", |rng| cloak(rng, |_| noise::Mutator)),
    ("twin", |rng| Box::new(twin::Twin::new(rng))),
    ("schemer", |rng| cloak(rng, |_| schemer::Schemer::default())),
    ("perjurer", |rng| cloak(rng, perjurer::Perjurer::new)),
];

/// The Byzantine strategies that are chosen only in runs with view changes.
const VIEW_KINDS: &[Kind] = &[
    ("mute", |rng| Box::new(KeyHolder::new(Trick::Mute, rng))),
    ("two-keyed", |rng| Box::new(KeyHolder::new(Trick::Two, rng))),
    ("late-keyed", |rng| {
        Box::new(KeyHolder::new(Trick::Late, rng))
    }),
    ("exhumer", |rng| cloak(rng, |_| keys::Exhumer::default())),
    (DODGER, |_| Box::new(Unchanged)),
    ("usurper", |rng| cloak(rng, |_| keys::Usurper::default())),
];

/// The Byzantine strategies that attack the layers above ordering. They run only if the options
/// name them, and the `actors` module implements their behaviour.
const APPLICATION_KINDS: &[Kind] = &[
    (VillainKind::ABUSER.0, |_| Box::new(Unchanged)),
    (VillainKind::LIAR.0, |_| Box::new(Unchanged)),
];

/// The Byzantine strategy that lies about its clock, which matters only with unanimous decisions.
const TIME_LIAR: Kind = ("time-liar", |rng| {
    cloak(rng, |_| time_liar::TimeLiar::default())
});
/// The probability, in thousandths, that it replaces the strategy of a Byzantine member.
const TIME_LIAR_PER_MILLE: u64 = 50;

fn every_kind() -> impl Iterator<Item = &'static Kind> {
    KINDS
        .iter()
        .chain(VIEW_KINDS)
        .chain(APPLICATION_KINDS)
        .chain([&TIME_LIAR])
}

/// A strategy that passes on all outputs of its replica unchanged. It is used when the member's
/// misbehaviour is implemented outside this module.
struct Unchanged;

impl Villain for Unchanged {
    fn twist(&mut self, _: &Stage<'_>, leaving: Vec<Leaving>) -> Vec<Leaving> {
        leaving
    }
}

/// The strategy that never proposes control blocks, including the reconfiguration that would
/// exclude its member.
const DODGER: &str = "dodger";

/// The probability, in thousandths, that a Byzantine member's strategy is chosen from
/// [`VIEW_KINDS`]. It applies in simulation runs with view changes.
const VIEW_KINDS_PER_MILLE: u64 = 400;

/// A Byzantine strategy, identified by the name that `simulate --villain` accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VillainKind(&'static str);

impl VillainKind {
    /// The strategy that has malformed and expensive operations ordered.
    pub const ABUSER: Self = Self("abuser");
    /// The strategy that lies to clients about the values and events of `kv`.
    pub const LIAR: Self = Self("liar");

    /// Iterates over every kind.
    pub fn all() -> impl Iterator<Item = Self> {
        every_kind().map(|(name, _)| Self(name))
    }

    /// Returns whether this strategy never proposes control blocks, such as reconfigurations.
    pub(crate) fn dodges(self) -> bool {
        self.0 == DODGER
    }
}

impl fmt::Display for VillainKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The error for an unknown name of a Byzantine strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown Byzantine strategy (possible values: {})", names())]
pub struct UnknownVillain;

fn names() -> String {
    let names: Vec<&str> = VillainKind::all().map(|kind| kind.0).collect();
    names.join(", ")
}

impl FromStr for VillainKind {
    type Err = UnknownVillain;

    fn from_str(text: &str) -> Result<Self, UnknownVillain> {
        let found = VillainKind::all().find(|kind| kind.0 == text);
        found.ok_or(UnknownVillain)
    }
}

/// Chooses which founders are Byzantine, at most f, and their kinds.
pub(crate) fn draw(options: &Options) -> BTreeMap<usize, VillainKind> {
    let f = options.bearable();
    let mut rng = Rng::new(options.seed, 6);
    let mut drawn = BTreeMap::new();
    let count = match options.villain {
        _ if f == 0 => 0,
        Some(_) => 1,
        None if options.faults.has(Fault::Villains) && rng.per_mille(VILLAINS_PER_MILLE) => {
            1 + rng.index(f)
        }
        None => 0,
    };

    while drawn.len() < count {
        let member = rng.index(options.members);
        let kind = options
            .villain
            .unwrap_or(VillainKind(KINDS[rng.index(KINDS.len())].0));
        drawn.insert(member, kind);
    }

    let mut rng = Rng::new(options.seed, 14);
    let have_views =
        options.rotation_blocks > 0 || options.sample || membership_plan::draw(options).0 > 0;
    if options.villain.is_none() && have_views {
        for kind in drawn.values_mut() {
            if rng.per_mille(VIEW_KINDS_PER_MILLE) {
                *kind = VillainKind(VIEW_KINDS[rng.index(VIEW_KINDS.len())].0);
            }
        }
    }

    let mut rng = Rng::new(options.seed, 27);
    for kind in drawn.values_mut() {
        if options.villain.is_none() && rng.per_mille(TIME_LIAR_PER_MILLE) {
            *kind = VillainKind(TIME_LIAR.0);
        }
    }
    drawn
}

/// Chooses which of the `count` machines that may join later are Byzantine, and their kinds.
pub(crate) fn draw_newcomers(options: &Options, count: usize) -> BTreeMap<usize, VillainKind> {
    let mut rng = Rng::new(options.seed, 15);
    let mut drawn = BTreeMap::new();
    for index in options.members..options.members + count {
        let is_villain = rng.per_mille(250);
        let kind = rng.index(VIEW_KINDS.len());
        if is_villain && options.faults.has(Fault::Villains) {
            drawn.insert(index, VillainKind(VIEW_KINDS[kind].0));
        }
    }
    drawn
}

/// Creates a Byzantine strategy of the given kind for member `n`.
pub(crate) fn cast(kind: VillainKind, seed: u64, n: usize) -> Box<dyn Villain> {
    let made = every_kind().find(|(name, _)| *name == kind.0);
    let (_, make) = made.expect("every Byzantine strategy must be registered under its name");
    make(Rng::new(seed, 100 + n as u64))
}

fn cloak<V: Misbehaviour + 'static>(
    mut rng: Rng,
    make: impl FnOnce(&mut Rng) -> V,
) -> Box<dyn Villain> {
    let misbehaviour = Box::new(make(&mut rng));
    Box::new(Cloak { misbehaviour, rng })
}

/// Adapts a [`Misbehaviour`] to [`Villain`], by splitting each broadcast into one message per
/// receiver.
struct Cloak {
    misbehaviour: Box<dyn Misbehaviour>,
    rng: Rng,
}

impl Villain for Cloak {
    fn on_input(&mut self, stage: &Stage<'_>, input: &Input<Consortium>) -> Vec<Leaving> {
        let Some((view, secret)) = stage.seat() else {
            return Vec::new();
        };

        let mut tools = Toolbox::new(stage, view, secret, &mut self.rng);
        match input {
            Input::Message { message, .. } => self
                .misbehaviour
                .on_message(&mut tools, &as_message(message)),
            Input::Command(Command::Start) => self.misbehaviour.wake(&mut tools),
            Input::Command(_) | Input::Timer(_) => Vec::new(),
        }
    }

    fn twist(&mut self, stage: &Stage<'_>, leaving: Vec<Leaving>) -> Vec<Leaving> {
        let Some((view, secret)) = stage.seat() else {
            return leaving;
        };

        let mut tools = Toolbox::new(stage, view, secret, &mut self.rng);
        let mut left = Vec::new();
        for what in leaving {
            match what {
                Leaving::Send(to, message) => {
                    for other in receivers(tools.view, tools.me, to) {
                        left.extend(self.misbehaviour.twist(&mut tools, other, &message));
                    }
                }
                other => left.push(other),
            }
        }
        left
    }

    fn wake(&mut self, stage: &Stage<'_>, _: u64) -> Vec<Leaving> {
        let Some((view, secret)) = stage.seat() else {
            return Vec::new();
        };
        self.misbehaviour
            .wake(&mut Toolbox::new(stage, view, secret, &mut self.rng))
    }
}

/// Converts a checked message back into the message that was sent.
fn as_message(heard: &Heard) -> Message {
    match heard.clone() {
        Heard::Order(order) => Message::Order(order.into_inner()),
        Heard::Persist(vote) => Message::Persist(vote.into_inner()),
        Heard::Batch(batch) => Message::Batch(batch.into_inner().bytes),
        Heard::Held(digests) => Message::Held(digests),
        Heard::Fetch(digests) => Message::Fetch(digests),
        Heard::Request(height) => Message::Request(height),
        Heard::Extent(extent) => Message::Extent(extent.into_inner()),
        Heard::Certificate(certificate) => Message::Certificate(certificate.into_inner()),
        Heard::Overlay(bytes) => Message::Overlay(bytes),
        Heard::Engine(bytes) => Message::Engine(bytes),
        Heard::Key(key) => Message::Key(Box::new(key.into_inner())),
        Heard::Beacon(freeze, part) => Message::Beacon(freeze, part),
        Heard::Vacant(view) => Message::Vacant(view),
        Heard::Snapshot(vote) => Message::Snapshot(vote.into_inner()),
        Heard::Bootstrap(message) => Message::Bootstrap(message),
        Heard::Pruned(first) => Message::Pruned(first),
        Heard::TimeLimit(limit) => Message::TimeLimit(limit),
        Heard::Committee(view, bytes) => Message::Committee(view, bytes),
        Heard::Shorter(height) => Message::Shorter(height),
    }
}

#[cfg(test)]
mod tests;
