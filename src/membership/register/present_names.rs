//! The keys that have a name now, indexed by key and by name.
//!
//! A ledger can have thousands of names, so ordinary blocks and requests must only look names up.
//! Whatever goes through all of them is counted, which lets tests check that.
//!
//! Invariants:
//! - The indexes have exactly the names in `holders`. Enforced by `PresentNames`.

use std::cell::Cell;
use std::collections::{BTreeMap, btree_map};

use consortium_crypto::PublicKey;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::names::{Holder, Moment};
use super::partners::FIRST_PARTNER_NUMBER;

thread_local! {
    static VISITED: Cell<u64> = const { Cell::new(0) };
}

/// Returns the number of names in all passes that the calling thread has made over the present
/// names, including copies.
pub fn names_visited_in_thread() -> u64 {
    VISITED.get()
}

/// The identity keys of the members and partners, and the keys of their clients.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PresentNames {
    holders: BTreeMap<PublicKey, Holder>,
    /// The identity keys by the members' names.
    members: BTreeMap<String, PublicKey>,
    /// The same for the partners, which are kept apart so that a pass over the members skips them.
    partners: BTreeMap<String, PublicKey>,
    /// The clients' keys by the serial number of their member, and then by their own names.
    clients: BTreeMap<u32, BTreeMap<String, PublicKey>>,
}

impl PresentNames {
    pub(super) fn len(&self) -> usize {
        self.holders.len()
    }

    pub(super) fn get(&self, key: &PublicKey) -> Option<&Holder> {
        self.holders.get(key)
    }

    pub(super) fn contains_key(&self, key: &PublicKey) -> bool {
        self.holders.contains_key(key)
    }

    /// Iterates over all names in the order of their keys.
    pub(super) fn iter(&self) -> btree_map::Iter<'_, PublicKey, Holder> {
        self.count_pass();
        self.holders.iter()
    }

    /// Iterates over the names of the members' identity keys.
    pub(super) fn members(&self) -> impl Iterator<Item = &Holder> {
        self.members.values().filter_map(|key| self.get(key))
    }

    /// Returns the identity key of the member with this name.
    pub(super) fn member(&self, name: &str) -> Option<&PublicKey> {
        self.members.get(name)
    }

    /// Returns the identity key of the partner with this name, and its entry.
    pub(super) fn partner(&self, name: &str) -> Option<(&PublicKey, &Holder)> {
        self.holders.get_key_value(self.partners.get(name)?)
    }

    /// Returns the number of keys that all partners have, including their identity keys.
    pub(super) fn partner_keys(&self) -> usize {
        let clients = self.clients.range(FIRST_PARTNER_NUMBER..);
        self.partners.len() + clients.map(|(_, own)| own.len()).sum::<usize>()
    }

    /// Returns the number of clients that all members and partners have.
    pub(super) fn client_count(&self) -> usize {
        self.holders.len() - self.members.len() - self.partners.len()
    }

    /// Returns the keys of the clients of the company with this serial number.
    pub(super) fn client_keys(&self, company: u32) -> Vec<PublicKey> {
        let own = self.clients.get(&company).into_iter();
        own.flat_map(BTreeMap::values).copied().collect()
    }

    /// Returns the key of a client of the member with the serial number `member`.
    pub(super) fn client(&self, member: u32, name: &str) -> Option<&PublicKey> {
        self.clients.get(&member)?.get(name)
    }

    /// Returns the number of clients of the member with this serial number.
    pub(super) fn clients_of(&self, member: u32) -> usize {
        self.clients.get(&member).map_or(0, BTreeMap::len)
    }

    /// Iterates over the numbers of clients that the members have.
    pub(super) fn client_counts(&self) -> impl Iterator<Item = usize> {
        let members = self.clients.range(..FIRST_PARTNER_NUMBER);
        members.map(|(_, own)| own.len())
    }

    /// Gives `key` a name, in place of any that it has.
    pub(super) fn insert(&mut self, key: PublicKey, holder: Holder) {
        self.remove(&key);
        match &holder.client {
            Some(name) => {
                let own = self.clients.entry(holder.number).or_default();
                own.insert(name.clone(), key)
            }
            None if holder.is_of_partner() => self.partners.insert(holder.member.clone(), key),
            None => self.members.insert(holder.member.clone(), key),
        };
        self.holders.insert(key, holder);
    }

    pub(super) fn remove(&mut self, key: &PublicKey) -> Option<Holder> {
        let holder = self.holders.remove(key)?;
        let Some(name) = &holder.client else {
            self.members.remove(&holder.member);
            self.partners.remove(&holder.member);
            return Some(holder);
        };

        if let Some(own) = self.clients.get_mut(&holder.number) {
            own.remove(name);
            if own.is_empty() {
                self.clients.remove(&holder.number);
            }
        }
        Some(holder)
    }

    /// Iterates over the positions since which the keys have their names.
    pub(super) fn starts_mut(&mut self) -> impl Iterator<Item = &mut Moment> {
        self.count_pass();
        self.holders.values_mut().map(|holder| &mut holder.since)
    }

    fn count_pass(&self) {
        VISITED.set(VISITED.get() + self.holders.len() as u64);
    }
}

impl Clone for PresentNames {
    fn clone(&self) -> Self {
        self.count_pass();
        Self {
            holders: self.holders.clone(),
            members: self.members.clone(),
            partners: self.partners.clone(),
            clients: self.clients.clone(),
        }
    }
}

impl Extend<(PublicKey, Holder)> for PresentNames {
    fn extend<T: IntoIterator<Item = (PublicKey, Holder)>>(&mut self, names: T) {
        for (key, holder) in names {
            self.insert(key, holder);
        }
    }
}

impl Serialize for PresentNames {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.holders.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PresentNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut names = Self::default();
        names.extend(BTreeMap::<PublicKey, Holder>::deserialize(deserializer)?);
        Ok(names)
    }
}
