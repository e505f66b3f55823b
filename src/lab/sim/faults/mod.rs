//! The kinds of fault that the simulator can inject.
//!
//! Each kind has its own random stream. Disabling one kind therefore leaves the random choices of
//! the others unchanged, so a failing run can be reduced by disabling one kind at a time.

pub(super) mod ambush;
pub(super) mod clock_skew;
pub(super) mod ill_timed;
pub(super) mod newcomer_crashes;
pub(super) mod rollback;
pub(super) mod schedule;
pub(super) mod stalemate;

use std::fmt;
use std::str::FromStr;

/// Declares [`Fault`] from a list of variants and their names.
macro_rules! faults {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal,)+) => {
        /// A kind of fault that the simulator can inject.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl Fault {
            /// Every kind of fault.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the name that `simulate --faults` accepts.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }
    };
}

faults! {
    /// Frames are lost.
    Loss = "loss",
    /// Frames are delivered twice.
    Duplicate = "duplicate",
    /// Frames overtake each other.
    Reorder = "reorder",
    /// The network splits into two sides that cannot communicate.
    Partition = "partition",
    /// The network splits, and frames pass in only one direction.
    OneWay = "one-way",
    /// One member, often the leader, is disconnected from all others.
    Isolate = "isolate",
    /// A link goes down and up repeatedly.
    Flap = "flap",
    /// A link becomes many times slower.
    SlowLink = "slow-link",
    /// A link holds all frames back, and then delivers them at once.
    Clog = "clog",
    /// A member shuts down cleanly and starts again.
    Restart = "restart",
    /// A member loses power, and with it some or all of its unsynced writes.
    Crash = "crash",
    /// A member's process is suspended, and then receives all pending events at once.
    Pause = "pause",
    /// A member loses power repeatedly, soon after each start.
    CrashLoop = "crash-loop",
    /// All members lose power at the same time.
    AllDown = "all-down",
    /// Any subset of the unsynced writes may survive a power loss.
    Torn = "torn",
    /// A sync fails. The member stops immediately, because the contents of its disk are unknown.
    SyncFails = "sync-fails",
    /// A bit of a stored record flips while the member is down.
    BitFlip = "bit-flip",
    /// A disk fills up. The member stops immediately, and starts again later.
    Full = "full",
    /// A disk becomes many times slower.
    SlowDisk = "slow-disk",
    /// A wall clock jumps. Timers are affected only after the member's next start.
    Jump = "jump",
    /// Clocks run at different speeds.
    Drift = "drift",
    /// Up to f members restart from an older copy of their disk.
    Rollback = "rollback",
    /// Up to f members are Byzantine.
    Villains = "villains",
    /// The only member that has locked or decided a block is isolated while the others replace the
    /// leader.
    Ambush = "ambush",
    /// A member crashes or shuts down at random points while it bootstraps from a snapshot.
    Doom = "doom",
    /// In several leader terms in a row, each round of votes reaches only some members.
    Stalemate = "stalemate",
    /// A member loses power just after it has sent a PROPOSE early, or has decided unanimously.
    IllTimed = "ill-timed",
    /// All frames of one member are a few milliseconds late.
    Late = "late",
}

/// A set of fault kinds. The seed decides how often each one occurs, which may be never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults(u32);

impl Faults {
    /// Returns the empty set.
    pub const fn none() -> Self {
        Self(0)
    }

    /// Returns the set of all kinds.
    pub const fn all() -> Self {
        Self((1 << Fault::ALL.len()) - 1)
    }

    /// Returns whether the set contains `fault`.
    pub const fn has(self, fault: Fault) -> bool {
        self.0 & 1 << fault as u32 != 0
    }

    /// Returns this set with `fault` added.
    pub const fn with(self, fault: Fault) -> Self {
        Self(self.0 | 1 << fault as u32)
    }

    /// Returns this set with `fault` removed.
    pub const fn without(self, fault: Fault) -> Self {
        Self(self.0 & !(1 << fault as u32))
    }

    /// Iterates over the kinds in the set.
    pub fn iter(self) -> impl Iterator<Item = Fault> {
        let all = Fault::ALL.iter().copied();
        all.filter(move |fault| self.has(*fault))
    }
}

/// The error for a list of faults that contains an unknown name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown fault '{name}' (possible values: none, all, {})",
    names(Faults::all())
)]
pub struct ParseFaultsError {
    /// The unknown name.
    name: String,
}

impl FromStr for Faults {
    type Err = ParseFaultsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut faults = Self::none();
        for name in text.split(',').filter(|name| !name.is_empty()) {
            let known = Fault::ALL.iter().find(|fault| fault.name() == name);
            faults = match (name, known) {
                ("none", _) => Self::none(),
                ("all", _) => Self::all(),
                (_, Some(fault)) => faults.with(*fault),
                (_, None) => {
                    let name = name.chars().take(80).collect();
                    return Err(ParseFaultsError { name });
                }
            }
        }
        Ok(faults)
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            all if all == Self::all() => f.write_str("all"),
            none if none == Self::none() => f.write_str("none"),
            some => f.write_str(&names(some)),
        }
    }
}

fn names(faults: Faults) -> String {
    let names: Vec<&str> = faults.iter().map(Fault::name).collect();
    names.join(",")
}
