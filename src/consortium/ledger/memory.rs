//! The table of executed transactions, which detects duplicates so that each transaction executes
//! at most once.
//!
//! A resubmitted transaction is looked up by its client and sequence number (its [`Name`]). An
//! entry is removed after its expiry height. The table can be large, so entries are packed into a
//! slab. A hash index finds them by name, and a linked list for each height finds those that expire
//! there.
//!
//! Invariants:
//! - The count for each height equals the number of entries that currently expire at that height.
//! - No result depends on the order in which entries were inserted.

mod by_place;
mod entry;
mod lent;
mod shared;
mod slab;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::{mem, vec};

use consortium_committee::Height;
use consortium_crypto::PublicKey;

#[doc(hidden)]
pub use self::by_place::ByPlace;
use self::entry::Common;
pub(super) use self::entry::Entry;
use self::lent::Lent;
use self::slab::{Number, Slab};
use super::Name;
use crate::contract::Executed;
use crate::lookup::Finder;

/// The executed transactions that are remembered to detect duplicates. They take about 90 bytes
/// each.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    entries: Slab<Entry>,
    by_name: Finder<Number>,
    by_expiry: BTreeMap<Height, Ending>,
    common: Common,
    lent: Lent,
}

/// The entries that expire at one height.
#[derive(Clone, Copy, Debug, Default)]
struct Ending {
    /// The number of entries that currently have this expiry.
    count: usize,
    /// The head of a list that is linked through [`Entry::next`]. When an entry's expiry is
    /// extended, the entry stays in this list until the old expiry height has passed. Moving it at
    /// once would require searching the list.
    first: Option<Number>,
}

impl Memory {
    /// Remembers a transaction. If its client and sequence number (`name`) are already present,
    /// only extends the entry's expiry, as a resubmission of the transaction would.
    pub fn put(&mut self, name: &Name, executed: &Executed) {
        match self.get(name) {
            Some(_) => self.extend(name, executed.expiry),
            None => self.remember(name, executed),
        }
    }

    /// Returns the number of remembered transactions.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether no transaction is remembered.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of entries whose expiry is at or above `height`.
    pub(super) fn len_from(&self, height: Height) -> usize {
        let ended = self.by_expiry.range(..height);
        self.len() - ended.map(|(_, ending)| ending.count).sum::<usize>()
    }

    /// Returns the entry for this client and sequence number.
    pub(super) fn get(&self, name: &Name) -> Option<&Entry> {
        self.number(name).map(|number| &self.entries[number])
    }

    /// Returns the number of a client's entries, and the highest of their expiry heights.
    pub(super) fn of_client(&self, client: &PublicKey) -> (u64, Height) {
        self.common.of_client(client)
    }

    /// Unpacks an entry.
    pub(super) fn executed(&self, entry: &Entry) -> Executed {
        self.common.executed(entry)
    }

    /// Returns all entries, ordered by expiry, client and sequence number.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Name, Executed)> {
        let entries = self.by_expiry().into_iter().map(|at| &self.entries[at]);
        entries.map(|entry| (self.common.name(entry), self.executed(entry)))
    }

    /// Returns a reference to the unpacked entry for this client and sequence number. The unpacked
    /// copy is cached until the table changes.
    pub(super) fn lend(&self, name: &Name) -> Option<&Executed> {
        self.number(name).map(|number| self.lend_at(number).1)
    }

    /// Like [`Memory::iter`], but returns references to cached copies, as [`Memory::lend`] does.
    pub(super) fn lend_all(&self) -> impl Iterator<Item = (Name, &Executed)> {
        self.by_expiry().into_iter().map(|at| self.lend_at(at))
    }

    /// Adds a transaction, whose client and sequence number (`name`) must not be present yet.
    pub(super) fn remember(&mut self, name: &Name, executed: &Executed) {
        assert!(
            self.number(name).is_none(),
            "a transaction that is recorded as executed must not execute again"
        );
        self.lent.clear();
        let number = self.entries.put(self.common.entry(name, executed));
        self.by_name.insert(number, |at| self.entries[at].key());
        let ending = self.by_expiry.entry(executed.expiry).or_default();
        ending.count += 1;
        self.entries[number].next = ending.first.replace(number);
    }

    /// Raises the expiry height of a transaction, which must be present. A lower height is ignored.
    pub(super) fn extend(&mut self, name: &Name, expiry: Height) {
        let number = self.number(name);
        let entry = &mut self.entries
            [number.expect("a transaction must be stored before its expiry is extended")];
        if expiry <= entry.expiry {
            return;
        }
        self.lent.clear();
        let before = mem::replace(&mut entry.expiry, expiry);
        self.common.note_expiry(entry);
        self.by_expiry.entry(expiry).or_default().count += 1;
        let ending = self.by_expiry.get_mut(&before);
        let ending = ending.expect(
            "the index of transactions by expiry height must have an entry for this height",
        );
        ending.count -= 1;
        if ending.count == 0 && ending.first.is_none() {
            self.by_expiry.remove(&before);
        }
    }

    /// Removes the entries whose expiry is below `height`. Returns their clients and sequence
    /// numbers, ordered by expiry, client and sequence number.
    pub(super) fn forget_below(&mut self, height: Height) -> Vec<Name> {
        self.lent.clear();
        let mut forgotten = Vec::new();
        while let Some(ended) = self.by_expiry.first_entry()
            && *ended.key() < height
        {
            let (expiry, ending) = ended.remove_entry();
            let (start, mut next) = (forgotten.len(), ending.first);
            while let Some(number) = next {
                let entry = &mut self.entries[number];
                next = entry.next;
                if entry.expiry == expiry {
                    forgotten.push(self.forget(number));
                } else {
                    let later = self.by_expiry.get_mut(&entry.expiry);
                    let later = later.expect(
                        "the index of transactions by expiry height must have an entry for this \
                         height",
                    );
                    entry.next = later.first.replace(number);
                }
            }
            assert_eq!(
                forgotten.len() - start,
                ending.count,
                "the index of transactions by expiry height must have an entry for this height"
            );
            forgotten[start..].sort_unstable();
        }
        forgotten
    }

    fn forget(&mut self, number: Number) -> Name {
        let entry = self.entries.take(number);
        let name = self.common.name(&entry);
        self.by_name.remove(number, entry.key());
        self.common.release(&entry);
        name
    }

    fn number(&self, name: &Name) -> Option<Number> {
        let key = self.common.key(name)?;
        self.by_name.find(key, |at| self.entries[at].key())
    }

    fn lend_at(&self, number: Number) -> (Name, &Executed) {
        let entry = &self.entries[number];
        let make = || self.executed(entry);
        let lent = self.lent.get(number, self.entries.pages(), make);
        (self.common.name(entry), lent)
    }

    fn by_expiry(&self) -> Vec<Number> {
        self.sorted_by_key(|entry| (entry.expiry, self.common.name(entry)))
    }

    fn sorted_by_key<K: Ord>(&self, key: impl Fn(&Entry) -> K) -> Vec<Number> {
        let mut numbers = Vec::with_capacity(self.len());
        numbers.extend(self.entries.numbers());
        numbers.sort_unstable_by_key(|number| key(&self.entries[*number]));
        numbers
    }
}

/// Iterates in order of client and sequence number. The unpacked copies are cached until the table
/// changes.
impl<'a> IntoIterator for &'a Memory {
    type Item = (Name, &'a Executed);
    type IntoIter = vec::IntoIter<Self::Item>;
    fn into_iter(self) -> Self::IntoIter {
        let numbers = self.sorted_by_key(|entry| self.common.name(entry));
        let lent = numbers.into_iter().map(|number| self.lend_at(number));
        lent.collect::<Vec<_>>().into_iter()
    }
}

/// A source of already executed transactions, from which a ledger restores its duplicate detection
/// table. The source can be an iterator in any order, or a [`Memory`]. A `Memory` is used without
/// copying.
pub trait Entries {
    /// Converts the entries to a [`Memory`].
    ///
    /// # Errors
    ///
    /// Fails if the predicate `belongs` rejects an entry, if an entry is a duplicate, or if there
    /// are more than `most` entries. The error is that entry's client and sequence number.
    fn into_memory(self, most: usize, belongs: impl Fn(&Executed) -> bool) -> Result<Memory, Name>;
}

impl<I: IntoIterator<Item = (Name, Executed)>> Entries for I {
    fn into_memory(self, most: usize, belongs: impl Fn(&Executed) -> bool) -> Result<Memory, Name> {
        let mut memory = Memory::default();
        for (name, executed) in self {
            if !belongs(&executed) || memory.len() >= most || memory.get(&name).is_some() {
                return Err(name);
            }
            memory.remember(&name, &executed);
        }
        Ok(memory)
    }
}

impl Entries for Memory {
    fn into_memory(self, most: usize, belongs: impl Fn(&Executed) -> bool) -> Result<Memory, Name> {
        for (count, number) in self.entries.numbers().enumerate() {
            let entry = &self.entries[number];
            if count >= most || !belongs(&self.executed(entry)) {
                return Err(self.common.name(entry));
            }
        }
        Ok(self)
    }
}
