//! Divides a resource that all members have in common, so that none can shut another out.
//!
//! Use is charged to an *account*: the member that signed, directly or through a named client, or
//! [`UNNAMED`] for all other keys. A quarter of a resource's limit is set aside as the accounts'
//! *shares*. The rest is the *common room*, which any account may use beyond its share until it is
//! gone. A vote can give an account another share, and the common room changes by the difference.
//!
//! An account may always use its share, even if the others together exceed the limit. That happens
//! if a ledger was already full when it got quotas, or if its members changed while it was full.
//!
//! Results depend on this arithmetic, so it must not change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The account that all keys without a name share. No member can have this name.
pub const UNNAMED: &str = "";

/// The default shares together are the limit divided by this number.
const SET_ASIDE_DIVISOR: u64 = 4;
/// A member's default share is this many times the share of [`UNNAMED`].
const MEMBER_WEIGHT: u64 = 4;

/// A resource of which a ledger has a limited amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Resource {
    /// The memory for the keys that have a value, in bytes.
    KeyBytes,
    /// The disk space for values and their history, in bytes.
    StoredBytes,
    /// The number of spaces.
    Spaces,
    /// The number of executed transactions that are remembered to detect duplicates.
    Transactions,
}

impl Resource {
    /// All resources. A resource's position in this list is its number in encodings.
    pub const ALL: &'static [Self] = &[
        Self::KeyBytes,
        Self::StoredBytes,
        Self::Spaces,
        Self::Transactions,
    ];

    /// Returns the `snake_case` name that results, JSON and metrics use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeyBytes => "key_bytes",
            Self::StoredBytes => "stored_bytes",
            Self::Spaces => "spaces",
            Self::Transactions => "transactions",
        }
    }

    /// Returns how much of a common room of size `common` must stay free after `account` has taken
    /// from it. Unnamed keys cannot take the last half of the storage, because storage is released
    /// only slowly.
    pub fn held_back(self, account: &str, common: u64) -> u64 {
        if account == UNNAMED && self.is_bytes() {
            common / 2
        } else {
            0
        }
    }

    /// Returns whether amounts of this resource are numbers of bytes.
    pub const fn is_bytes(self) -> bool {
        matches!(self, Self::KeyBytes | Self::StoredBytes)
    }
}

/// The shares that the members have set by vote. All other shares have their default size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares(BTreeMap<Resource, BTreeMap<String, u64>>);

impl Shares {
    /// Sets an account's share of `resource`, or restores the default if `share` is `None`.
    pub fn set(&mut self, resource: Resource, account: &str, share: Option<u64>) {
        let shares = self.0.entry(resource).or_default();
        match share {
            Some(share) => shares.insert(account.to_owned(), share),
            None => shares.remove(account),
        };

        self.0.retain(|_, shares| !shares.is_empty());
    }

    /// Iterates over the shares in order of resource and account.
    pub fn iter(&self) -> impl Iterator<Item = (Resource, &str, u64)> {
        self.0.iter().flat_map(|(resource, shares)| {
            let shares = shares.iter();
            shares.map(|(account, share)| (*resource, account.as_str(), *share))
        })
    }
}

/// The division of one resource between the accounts.
#[derive(Clone, Copy, Debug)]
pub struct Division<'a> {
    limit: u64,
    members: &'a BTreeSet<Arc<str>>,
    voted: Option<&'a BTreeMap<String, u64>>,
}

impl<'a> Division<'a> {
    /// Divides `limit` between the voting `members` and [`UNNAMED`], with default shares.
    pub fn new(limit: u64, members: &'a BTreeSet<Arc<str>>) -> Self {
        Self {
            limit,
            members,
            voted: None,
        }
    }

    /// Applies the shares of `resource` that were set by vote.
    #[must_use]
    pub fn voted(self, shares: &'a Shares, resource: Resource) -> Self {
        let voted = shares.0.get(&resource);
        Self { voted, ..self }
    }

    /// Returns how much `account` may always use. A former member has no share.
    pub fn share(&self, account: &str) -> u64 {
        let Some(default) = self.default_share(account) else {
            return 0;
        };

        let voted = self.voted.and_then(|voted| voted.get(account));
        voted.copied().unwrap_or(default)
    }

    /// Returns the size of the common room, which is the limit less all shares.
    pub fn common(&self) -> u64 {
        let members = self.members.len() as u64;
        let mut shares = u128::from(members * self.member_share() + self.unnamed_share());

        for (account, voted) in self.voted.into_iter().flatten() {
            if let Some(default) = self.default_share(account) {
                shares = shares - u128::from(default) + u128::from(*voted);
            }
        }

        u64::try_from(shares).map_or(0, |shares| self.limit.saturating_sub(shares))
    }

    /// Returns how much of the common room is left if each account uses the given amount.
    pub fn free<'b>(&self, used: impl IntoIterator<Item = (&'b str, u64)>) -> u64 {
        let beyond = |(account, used): (&str, u64)| used.saturating_sub(self.share(account));
        let taken = used.into_iter().map(beyond).fold(0, u64::saturating_add);
        self.common().saturating_sub(taken)
    }

    fn default_share(&self, account: &str) -> Option<u64> {
        if account == UNNAMED {
            Some(self.unnamed_share())
        } else {
            self.members.contains(account).then(|| self.member_share())
        }
    }

    fn weights(&self) -> u64 {
        MEMBER_WEIGHT * self.members.len() as u64 + 1
    }

    fn member_share(&self) -> u64 {
        (self.limit / SET_ASIDE_DIVISOR * MEMBER_WEIGHT / self.weights()).max(1)
    }

    fn unnamed_share(&self) -> u64 {
        self.limit / SET_ASIDE_DIVISOR / self.weights()
    }
}

/// Returns how much of the common room an account needs in order to use `more`, if it already uses
/// `used` and has this `share`.
pub fn beyond_share(used: u64, share: u64, more: u64) -> u64 {
    more.saturating_sub(share.saturating_sub(used))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> BTreeSet<Arc<str>> {
        ["alice", "bob", "carol", "dave"].map(Arc::from).into()
    }

    #[test]
    fn a_quarter_is_set_aside_and_only_use_beyond_a_share_takes_common_room() {
        let members = members();
        let division = Division::new(6_800, &members);
        let shares = ["alice", UNNAMED, "former"].map(|account| division.share(account));
        assert_eq!(shares, [400, 100, 0]);
        assert_eq!(division.common(), 5_100);
        assert_eq!(division.free([("alice", 400), ("bob", 500)]), 5_000);
        assert_eq!(division.free([("former", 100), (UNNAMED, 100)]), 5_000);
        assert_eq!(division.free([("alice", 6_800)]), 0);
        let needed = [0, 395, 400, 900].map(|used| beyond_share(used, 400, 10));
        assert_eq!(needed, [0, 5, 10, 10]);
    }

    #[test]
    fn a_voted_share_comes_out_of_the_common_room_and_leaves_other_shares_alone() {
        let (members, mut shares) = (members(), Shares::default());
        for (share, common) in [(3_400, 2_100), (0, 5_500), (u64::MAX, 0)] {
            shares.set(Resource::Spaces, "alice", Some(share));
            shares.set(Resource::Spaces, "former", Some(1_000));
            let division = Division::new(6_800, &members).voted(&shares, Resource::Spaces);
            let got = ["alice", "bob", "former"].map(|account| division.share(account));
            assert_eq!((got, division.common()), ([share, 400, 0], common));
        }
        shares.set(Resource::Spaces, "alice", None);
        shares.set(Resource::Spaces, "former", None);
        assert_eq!(shares, Shares::default());
    }
}
