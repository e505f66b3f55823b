//! Newtypes for member IDs, committee indexes (seats), epochs (views), leader terms (regencies) and
//! block heights, so that they cannot be confused.

use std::fmt;
use std::str::FromStr;

use consortium_crypto::{Digest, Domain, ParseDigestError, PublicKey};
use serde::{Deserialize, Serialize};

/// A member's ID, which is the digest of its identity key.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct MemberId(pub Digest);

impl MemberId {
    /// Returns the ID of the member with the identity key `identity`.
    pub fn of(identity: &PublicKey) -> Self {
        Self(Digest::of(Domain::Member, identity.as_bytes()))
    }
}

impl FromStr for MemberId {
    type Err = ParseDigestError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize,
            Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next value.
            ///
            /// A real counter never reaches `u64::MAX`. The addition saturates so that a value from
            /// a peer cannot cause an overflow.
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter! {
    /// The number of a view. A view is a period with a fixed committee and fixed keys, which other
    /// systems call an epoch.
    ViewId
}
counter! {
    /// The number of a leader's term within a view. PBFT calls this a view, and Raft a term.
    Regency
}
counter! {
    /// The position of a block in the chain. Genesis is at height 0.
    Height
}

impl Height {
    /// Returns the height `n` blocks higher.
    pub const fn plus(self, n: u64) -> Self {
        Self(self.0.saturating_add(n))
    }

    /// Returns the height `n` blocks lower, or 0 if that would be negative.
    pub const fn minus(self, n: u64) -> Self {
        Self(self.0.saturating_sub(n))
    }
}

/// A member's zero-based index in the committee of a view.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Seat(pub u16);

impl Seat {
    /// Returns the seat as an array index.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl fmt::Display for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
