//! The table of executed transactions, which detects duplicates so that each transaction executes
//! at most once.
//!
//! A resubmitted transaction is looked up by its client and sequence number (its [`Name`]). An
//! entry is removed after its expiry height. The table can be large, so the transactions of a
//! signed group are packed into one *run*, which is stored and removed as a whole. A hash index
//! finds a transaction by name, and a linked list for each height finds the runs that expire there.
//!
//! Invariants:
//! - The count for each height equals the number of transactions that currently expire there.
//!   Asserted in `forget_below`.
//! - If a transaction shares a run and its expiry is extended, it moves to a run of its own and
//!   leaves a *gap* in the old one. This happens at most once, and the old run expires first, so
//!   there are never more gaps than transactions. Asserted in `take`.
//! - No result depends on the order in which transactions were inserted, or on how they are divided
//!   into runs. Tested by `the_memory_agrees_with_a_plain_map`.

mod by_name;
mod by_place;
mod external;
mod run;
mod shared;
mod slab;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

use self::by_name::{At, ByName, Key};
pub use self::by_place::ByPlace;
pub use self::external::{ExternalEntry, ExternalMemory};
use self::run::{InternedValues, Run};
use self::slab::{Number, Slab};
use super::Name;
use crate::contract::Executed;

const EXPIRY_MUST_EXIST: &str =
    "the index of transactions by expiry height must have an entry for this height";

/// The executed transactions that are remembered to detect duplicates. Each takes about 65 bytes if
/// it was signed in a group, and about 100 bytes if it was signed alone. Each distinct result adds
/// about 90 bytes plus its first 256 bytes.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    runs: Slab<Run>,
    /// The run that the next transaction may continue.
    open: Option<Number>,
    len: usize,
    by_name: ByName,
    by_expiry: BTreeMap<Height, ExpiryList>,
    interned: InternedValues,
    /// The table that has the other entries. A member has none.
    external: Option<Arc<dyn ExternalMemory>>,
}

/// The transactions that expire at one height.
#[derive(Clone, Copy, Debug, Default)]
struct ExpiryList {
    /// The number of transactions that currently have this expiry.
    count: usize,
    /// The head of a list that is linked through [`Run::next`]. When a run's expiry is extended,
    /// the run stays in this list until the old expiry height has passed. Moving it at once would
    /// require searching the list.
    first: Option<Number>,
}

/// A remembered transaction that was found by its name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// The digest of its operation.
    pub(super) operation: Digest,
    /// The last height at which it is remembered.
    pub(super) expiry: Height,
    at: At,
}

/// The remembered transactions of one client, whose key is looked up only once.
#[derive(Clone, Copy)]
pub(super) struct ClientMemory<'a> {
    memory: &'a Memory,
    client: Option<Number>,
}

impl ClientMemory<'_> {
    /// Returns the client's transaction with this sequence number.
    pub(super) fn get(&self, sequence: u64) -> Option<Entry> {
        let Memory { runs, by_name, .. } = self.memory;
        let at = by_name.find((self.client?, sequence), |at| key_at(runs, at))?;
        let run = &runs[at.run];
        Some(Entry {
            operation: run.items()[usize::from(at.offset)].operation,
            expiry: run.expiry,
            at,
        })
    }
}

fn key_at(runs: &Slab<Run>, at: At) -> Key {
    let run = &runs[at.run];
    (run.client, run.items()[usize::from(at.offset)].sequence)
}

impl Memory {
    /// Remembers a transaction. If its client and sequence number (`name`) are already present,
    /// only extends the entry's expiry, as a resubmission of the transaction would.
    pub fn put(&mut self, name: &Name, executed: &Executed) {
        match self.get(name) {
            Some(_) => self.extend(name, executed.expiry),
            None => self.remember(name, executed, 0),
        }
    }

    /// Returns the number of remembered transactions.
    pub fn len(&self) -> usize {
        self.len_from(Height(0))
    }

    /// Returns whether no transaction is remembered.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of entries whose expiry is at or above `height`.
    pub(super) fn len_from(&self, height: Height) -> usize {
        let ended = self.by_expiry.range(..height);
        let external = self
            .external
            .as_ref()
            .map_or(0, |table| table.len_from(height));
        self.len - ended.map(|(_, list)| list.count).sum::<usize>() + external
    }

    /// Returns the entry for this client and sequence number.
    pub(super) fn get(&self, name: &Name) -> Option<Entry> {
        self.client(&name.0).get(name.1)
    }

    /// Returns a handle for looking up several transactions of one client.
    pub(super) fn client(&self, client: &PublicKey) -> ClientMemory<'_> {
        ClientMemory {
            memory: self,
            client: self.interned.client(client),
        }
    }

    /// Returns the number of a client's entries, and the highest of their expiry heights.
    pub(super) fn of_client(&self, client: &PublicKey) -> (u64, Height) {
        let (count, last) = self.interned.of_client(client);
        let Some(table) = &self.external else {
            return (count, last);
        };

        let (external_count, external_last) = table.of_client(client);
        (count + external_count, last.max(external_last))
    }

    /// Returns the keys that have remembered transactions, unless there are more than `most` or an
    /// external table may have others.
    pub(super) fn clients(&self, most: usize) -> Option<Vec<&PublicKey>> {
        let keys = Vec::from_iter(self.interned.clients().take(most + 1));
        (keys.len() <= most && self.external.is_none()).then_some(keys)
    }

    /// Unpacks an entry.
    pub(super) fn executed(&self, entry: Entry) -> Executed {
        self.executed_at(entry.at)
    }

    /// Returns all entries, ordered by expiry, client and sequence number.
    pub fn iter(&self) -> impl Iterator<Item = (Name, Executed)> {
        let all = self.by_expiry().into_iter();
        all.map(|at| (self.name_at(at), self.executed_at(at)))
    }

    /// Adds the executed transactions of one signed group, none of which may be present yet.
    pub(super) fn remember_group<'a>(
        &mut self,
        mut group: impl ExactSizeIterator<Item = (&'a Name, &'a Executed)>,
    ) {
        self.close();
        while let Some((name, executed)) = group.next() {
            self.remember(name, executed, group.len());
        }
    }

    /// Adds a transaction, whose client and sequence number (`name`) must not be present yet.
    /// `following` is the number of transactions that are expected to continue its run.
    fn remember(&mut self, name: &Name, executed: &Executed, following: usize) {
        let at = if let Some(run) = self.open
            && let Some(offset) =
                self.interned
                    .append(&mut self.runs[run], name, executed, following)
        {
            At { run, offset }
        } else {
            self.close();
            let run = self.interned.start(name, executed);
            let at = self.insert_run(run);
            self.open = Some(at.run);
            at
        };

        self.by_name.insert(at, |at| key_at(&self.runs, at));
        let list = self.by_expiry.get_mut(&executed.expiry);
        list.expect(EXPIRY_MUST_EXIST).count += 1;
        self.len += 1;
    }

    /// Stores a run and links it into the list for its expiry. Returns its first position.
    fn insert_run(&mut self, run: Run) -> At {
        let list = self.by_expiry.entry(run.expiry).or_default();
        let run = self.runs.put(run);
        self.runs[run].next = list.first.replace(run);
        At { run, offset: 0 }
    }

    /// Makes the next transaction start a new run.
    fn close(&mut self) {
        if let Some(run) = self.open.take() {
            self.runs[run].close();
        }
    }

    /// Raises the expiry height of a transaction, which must be present. A lower height is ignored.
    pub(super) fn extend(&mut self, name: &Name, expiry: Height) {
        let entry = self.get(name);
        let entry = entry.expect("a transaction must be stored before its expiry is extended");
        if expiry <= entry.expiry {
            return;
        }

        self.close();

        let mut at = entry.at;
        if self.runs[at.run].items().len() == 1 {
            self.runs[at.run].expiry = expiry;
        } else {
            // The other transactions of the run keep their expiry.
            self.by_name.remove(key_at(&self.runs, at), at);
            let mut alone = self.runs[at.run].take(at.offset);
            alone.expiry = expiry;
            at = self.insert_run(alone);
            self.by_name.insert(at, |at| key_at(&self.runs, at));
        }
        self.interned.note_expiry(&self.runs[at.run]);

        self.by_expiry.entry(expiry).or_default().count += 1;
        let list = self
            .by_expiry
            .get_mut(&entry.expiry)
            .expect(EXPIRY_MUST_EXIST);
        list.count -= 1;
        if list.count == 0 && list.first.is_none() {
            self.by_expiry.remove(&entry.expiry);
        }
    }

    /// Removes the entries whose expiry is below `height`.
    pub(super) fn forget_below(&mut self, height: Height) {
        self.close();
        if let Some(table) = &self.external {
            table.forget_below(height);
        }

        while let Some(ended) = self.by_expiry.first_entry()
            && *ended.key() < height
        {
            let (expiry, list) = ended.remove_entry();
            let len_before = self.len;
            let mut next = list.first;
            while let Some(number) = next {
                let run = &mut self.runs[number];
                next = run.next;
                if run.expiry == expiry {
                    self.forget(number);
                } else {
                    // The run's expiry was extended, so it now moves to the list for that height.
                    let later = self
                        .by_expiry
                        .get_mut(&run.expiry)
                        .expect(EXPIRY_MUST_EXIST);
                    run.next = later.first.replace(number);
                }
            }

            assert_eq!(
                len_before - self.len,
                list.count,
                "the count for an expiry height must equal the number of its transactions"
            );
        }
    }

    fn forget(&mut self, run: Number) {
        let removed = self.runs.take(run);
        for (offset, item) in removed.present() {
            let key = (removed.client, item.sequence);
            self.by_name.remove(key, At { run, offset });
            self.len -= 1;
        }

        self.interned.release(&removed);
    }

    fn name_at(&self, at: At) -> Name {
        self.interned.name(&self.runs[at.run], at.offset)
    }

    fn executed_at(&self, at: At) -> Executed {
        self.interned.executed(&self.runs[at.run], at.offset)
    }

    /// Returns the position of every transaction, in no particular order.
    fn positions(&self) -> impl Iterator<Item = At> {
        self.runs.numbers().flat_map(|run| {
            let present = self.runs[run].present();
            present.map(move |(offset, _)| At { run, offset })
        })
    }

    fn by_expiry(&self) -> Vec<At> {
        self.sorted_by_key(|at| (self.runs[at.run].expiry, self.name_at(at)))
    }

    fn sorted_by_key<K: Ord>(&self, key: impl Fn(At) -> K) -> Vec<At> {
        let mut positions = Vec::with_capacity(self.len);
        positions.extend(self.positions());
        positions.sort_unstable_by_key(|at| key(*at));
        positions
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
            memory.remember(&name, &executed, 0);
        }
        Ok(memory)
    }
}

impl Entries for Memory {
    fn into_memory(self, most: usize, belongs: impl Fn(&Executed) -> bool) -> Result<Memory, Name> {
        for (count, at) in self.positions().enumerate() {
            if count >= most || !belongs(&self.executed_at(at)) {
                return Err(self.name_at(at));
            }
        }
        Ok(self)
    }
}
