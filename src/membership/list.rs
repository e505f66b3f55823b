//! The certified membership list, and a feed of its changes.
//!
//! A [`List`] is a snapshot of the on-chain membership register at one height. A [`Roster`] stores
//! the latest list and turns each replacement into [`Change`]s. The list says who is a member,
//! whereas the overlays report who is currently reachable.
//!
//! Invariants:
//! - Members are sorted by id, and each appears once. Deserializing a list does not check this.
//!   Enforced by `new`.
//! - The height of a roster only increases. Enforced by `replace`.
//! - A reader of the feed either sees every change or gets a [`MissedError`]. Tested by
//!   `who_was_away_for_too_long_is_told_so`.

use std::collections::VecDeque;

use consortium_blocks::Genesis;
use consortium_committee::{Height, MemberId};
use consortium_crypto::PublicKey;
use serde::{Deserialize, Serialize};

use super::register::{Member, Register, Status};

/// The number of changes that a [`Roster`] retains. [`Roster::changes`] returns an error for older
/// ones.
pub const CHANGES_KEPT_MAX: usize = 4096;

/// A member's entry in a [`List`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// The digest of the member's identity key.
    pub id: MemberId,
    /// The member's display name.
    pub name: String,
    /// The member's long-term identity key.
    pub identity: PublicKey,
    /// The member's certified consensus key, if it has one.
    pub consensus: Option<PublicKey>,
    /// The `host:port` at which other members reach this member. May be empty.
    pub address: String,
    /// The member's status as recorded on the chain.
    pub status: Status,
    /// The member's weight when a committee is drawn. A higher weight makes the member more likely
    /// to be selected.
    pub weight: u32,
    /// The member's on-chain tags, sorted.
    pub tags: Vec<String>,
    /// Whether the member is on the committee of the current view.
    pub is_seated: bool,
}

impl Listed {
    /// Creates a committee member with weight 1 and no address, consensus key or tags.
    pub fn new(name: &str, identity: PublicKey) -> Self {
        Self {
            id: MemberId::of(&identity),
            name: name.into(),
            identity,
            consensus: None,
            address: String::new(),
            status: Status::Seated,
            weight: 1,
            tags: Vec::new(),
            is_seated: true,
        }
    }
}

/// The certified membership list at one height.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    height: Height,
    members: Vec<Listed>,
}

/// An invalid list or list update. The operation had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// A member appears twice.
    #[error("member {id} appears twice in the list")]
    Twice {
        /// The duplicated id.
        id: MemberId,
    },
    /// A member's id is not the digest of its identity key.
    #[error("member id {id} does not match its identity key")]
    Identity {
        /// The mismatched id.
        id: MemberId,
    },
    /// The new list is not at a greater height than the current one.
    #[error("the new list is at height {got}, which is not above the current height {tip}")]
    Height {
        /// The height of the current list.
        tip: Height,
        /// The height of the new list.
        got: Height,
    },
}

impl List {
    /// Creates the list at `height` from `members`, which may be in any order.
    pub fn new(height: Height, mut members: Vec<Listed>) -> Result<Self, ListError> {
        members.sort_by_key(|member| member.id);
        for pair in members.windows(2) {
            if pair[0].id == pair[1].id {
                return Err(ListError::Twice { id: pair[0].id });
            }
        }

        let has_wrong_id = |member: &&Listed| MemberId::of(&member.identity) != member.id;
        if let Some(member) = members.iter().find(has_wrong_id) {
            return Err(ListError::Identity { id: member.id });
        }

        Ok(Self { height, members })
    }

    /// Returns the list at height 0, which consists of the founders. All of them are on the first
    /// committee.
    ///
    /// # Errors
    ///
    /// Returns [`ListError::Twice`] for a duplicate founder. This cannot happen if
    /// [`Genesis::check`] accepts the document.
    pub fn genesis(genesis: &Genesis) -> Result<Self, ListError> {
        Self::of(&Register::genesis(genesis), Height(0))
    }

    /// Builds the membership list at `height` from `register`, the on-chain record of members.
    /// Invited members are omitted until they join. Excluded members are omitted once they are no
    /// longer on the committee.
    pub fn of(register: &Register, height: Height) -> Result<Self, ListError> {
        let is_listed = |member: &Member| match member.status {
            Status::Invited => false,
            Status::Excluded => member.is_seated,
            Status::Joining | Status::CaughtUp | Status::Seated | Status::Leaving => true,
        };

        let members = register.members().filter(|(_, member)| is_listed(member));
        let listed = members.map(|(id, member)| Listed {
            id: *id,
            name: member.name.clone(),
            identity: member.identity,
            consensus: member.consensus(),
            address: member.address.clone(),
            status: member.status,
            weight: member.weight,
            tags: member.tags.clone(),
            is_seated: member.is_seated,
        });

        Self::new(height, listed.collect())
    }

    /// Returns the height of the block that certifies this list.
    pub fn height(&self) -> Height {
        self.height
    }

    /// Returns the members, sorted by id.
    pub fn members(&self) -> &[Listed] {
        &self.members
    }

    /// Looks up a member by id.
    pub fn get(&self, id: &MemberId) -> Option<&Listed> {
        let found = self.members.binary_search_by_key(id, |member| member.id);
        found.ok().map(|index| &self.members[index])
    }

    /// Returns the ids and identity keys, in the form that an overlay takes as input.
    pub fn identities(&self) -> Vec<(MemberId, PublicKey)> {
        let pair = |member: &Listed| (member.id, member.identity);
        self.members.iter().map(pair).collect()
    }
}

/// A change to one member between two consecutive lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The height of the list that introduced the change.
    pub height: Height,
    /// The member that changed.
    pub id: MemberId,
    /// How the member changed.
    pub what: ChangeKind,
}

/// How a member's entry changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// The member was added.
    Joined(Listed),
    /// The member was removed.
    Left,
    /// The member's entry was modified. Contains the new entry.
    Altered(Listed),
}

/// The requested changes are no longer retained. Read the current list and resume from
/// [`Roster::next_place`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("changes from position {from} are no longer retained; the oldest is {oldest}")]
pub struct MissedError {
    /// The requested position in the change feed.
    pub from: u64,
    /// The oldest position that is retained.
    pub oldest: u64,
}

/// The latest list and a feed of the changes that led to it.
#[derive(Clone, Debug)]
pub struct Roster {
    list: List,
    changes: VecDeque<Change>,
    /// The total number of changes so far, which is the position of the next one.
    next: u64,
}

impl Roster {
    /// Creates a roster that starts at `list` with an empty change feed.
    pub fn new(list: List) -> Self {
        Self {
            list,
            changes: VecDeque::new(),
            next: 0,
        }
    }

    /// Returns the latest list.
    pub fn list(&self) -> &List {
        &self.list
    }

    /// Returns the position of the next change. After reading [`Roster::list`], follow the feed
    /// from here.
    pub fn next_place(&self) -> u64 {
        self.next
    }

    /// Replaces the current list with `list` and records the differences in order of member id.
    ///
    /// # Errors
    ///
    /// Returns [`ListError::Height`] unless `list` is at a greater height.
    pub fn replace(&mut self, list: List) -> Result<(), ListError> {
        let tip = self.list.height;
        let got = list.height;
        if got <= tip {
            return Err(ListError::Height { tip, got });
        }

        let mut found = Vec::new();
        for before in &self.list.members {
            match list.get(&before.id) {
                None => found.push((before.id, ChangeKind::Left)),
                Some(after) if after != before => {
                    found.push((before.id, ChangeKind::Altered(after.clone())));
                }
                Some(_) => {}
            }
        }

        let is_new = |member: &&Listed| self.list.get(&member.id).is_none();
        let joined = list.members.iter().filter(is_new);
        found.extend(joined.map(|member| (member.id, ChangeKind::Joined(member.clone()))));
        found.sort_by_key(|(id, _)| *id);

        for (id, what) in found {
            self.next += 1;
            self.changes.push_back(Change {
                height: got,
                id,
                what,
            });
        }

        while self.changes.len() > CHANGES_KEPT_MAX {
            self.changes.pop_front();
        }

        self.list = list;
        Ok(())
    }

    /// Returns the changes from position `from` onwards, in order, each with its position.
    ///
    /// # Errors
    ///
    /// Returns [`MissedError`] if some of them are no longer retained.
    pub fn changes(&self, from: u64) -> Result<impl Iterator<Item = (u64, &Change)>, MissedError> {
        let oldest = self.next - self.changes.len() as u64;
        if from < oldest {
            return Err(MissedError { from, oldest });
        }

        let skipped = usize::try_from(from - oldest).unwrap_or(usize::MAX);
        let places = (oldest..).zip(&self.changes);
        Ok(places.skip(skipped))
    }
}
