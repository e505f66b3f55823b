//! Lists spaces in the background, so that a large one does not keep the others from being
//! followed.
//!
//! A listing shows one state, and the follower can pass that state meanwhile. The follower misses
//! no change, so a listing leaves every key alone that the follower has changed since it began.
//!
//! Invariants:
//! - A listing cannot undo a write, a deletion or an erasure that the follower has applied.
//!   Tested by `a_listing_does_not_undo_what_the_follower_has_applied`.
//! - No cursor passes a reload before the rows have been listed again, so a caller that copies a
//!   space misses nothing. Enforced by `cursor_for`.

use std::collections::BTreeSet;
use std::mem;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use consortium_client::entries::Entries;
use consortium_rulebook::Space;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};

use super::copy::LocalCopy;
use super::row::Row;
use super::table::Table;
use super::{Mirror, retry};
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, overlap};

/// How many prefixes of one space are listed at once.
const LISTINGS_MAX: usize = 8;
/// The number of changed keys or waiting prefixes of one space at which the follower waits for it.
const KEYS_MAX: usize = 100_000;

/// The listings of one space. Those that are requested during a load wait for the next one.
#[derive(Default)]
pub(super) struct Loads {
    waiting: BTreeSet<Bytes>,
    /// The first and the last transaction that has asked for one of `waiting`.
    waiting_reloads: Option<RangeInclusive<u64>>,
    running: Option<Running>,
}

struct Running {
    id: u64,
    reloads: Option<RangeInclusive<u64>>,
    changed_keys: BTreeSet<Bytes>,
}

/// The work for one space. It has no effect once a new rulebook has dropped that space's table.
struct Load {
    id: u64,
    rulebook: Arc<ActiveRulebook>,
    name: String,
    prefixes: Vec<Bytes>,
}

impl Loads {
    /// Asks for a listing of `prefix`, because of the transaction `sequence` if there is one.
    pub(super) fn request(&mut self, prefix: Bytes, sequence: Option<u64>) {
        self.waiting.insert(prefix);
        if let Some(last) = sequence {
            let earlier = self.waiting_reloads.as_ref();
            self.waiting_reloads = Some(earlier.map_or(last, |all| *all.start())..=last);
        }
    }

    fn reloads(&self) -> impl Iterator<Item = &RangeInclusive<u64>> {
        let running = self.running.iter().flat_map(|running| &running.reloads);
        running.chain(&self.waiting_reloads)
    }
}

impl LocalCopy {
    /// Asks for a listing of all keys under `prefix`, like [`Loads::request`].
    pub(super) fn reload(&mut self, prefix: &Bytes, sequence: Option<u64>) {
        for space in self.rulebook.spaces() {
            if let Some(narrower) = overlap(space, prefix) {
                self.tables.entry(space.name.clone()).or_default();
                let loads = self.loads.entry(space.name.clone()).or_default();
                loads.request(narrower, sequence);
            }
        }
    }

    /// Notes that the follower has changed `key` in the space `name`.
    pub(super) fn note_change(&mut self, name: &str, key: &Bytes) {
        if let Some(loads) = self.loads.get_mut(name)
            && let Some(running) = &mut loads.running
        {
            // The key may share its memory with a whole transaction.
            running.changed_keys.insert(Bytes::copy_from_slice(key));
        }
    }

    pub(super) fn has_full_load(&self) -> bool {
        self.loads.values().any(|loads| {
            let changed = loads.running.as_ref().map(|load| load.changed_keys.len());
            loads.waiting.len().max(changed.unwrap_or(0)) >= KEYS_MAX
        })
    }

    /// Returns whether the space `name` has been listed, and no transaction has outdated that.
    pub(crate) fn is_loaded(&self, name: &str) -> bool {
        let is_listed = self.tables.get(name).is_some_and(|table| table.is_loaded);
        is_listed && self.cursor_for(name, 0) == self.next_sequence
    }

    /// Returns the first transaction from `from` on that the rows of the space `name` may lack.
    pub(crate) fn cursor_for(&self, name: &str, from: u64) -> u64 {
        let mut reloads = self.loads.get(name).into_iter().flat_map(Loads::reloads);
        match reloads.find(|reloads| from <= *reloads.end()) {
            Some(reloads) => from.max(*reloads.start()),
            None => self.next_sequence,
        }
    }

    /// Begins a load for each space that needs one and has none.
    fn begin_loads(&mut self) -> Vec<Load> {
        let mut begun = Vec::new();
        for (name, loads) in &mut self.loads {
            if loads.running.is_some() {
                continue;
            }

            self.loads_count += 1;
            loads.running = Some(Running {
                id: self.loads_count,
                reloads: loads.waiting_reloads.take(),
                changed_keys: BTreeSet::new(),
            });
            let mut prefixes = Vec::from_iter(mem::take(&mut loads.waiting));
            prefixes.dedup_by(|inner, outer| inner.starts_with(outer));
            begun.push(Load {
                id: self.loads_count,
                rulebook: Arc::clone(&self.rulebook),
                name: name.clone(),
                prefixes,
            });
        }
        begun
    }

    /// Returns the table of `load` and the keys that it must leave alone, unless it is obsolete.
    fn target_of(&mut self, load: &Load) -> Option<(&mut Table, &BTreeSet<Bytes>)> {
        let running = self.loads.get(&load.name)?.running.as_ref()?;
        let table = self.tables.get_mut(&load.name)?;
        (running.id == load.id).then_some((table, &running.changed_keys))
    }

    /// Stores a listed `row`, takes it out of `outdated`, and returns whether `load` still counts.
    fn store_listed(
        &mut self,
        load: &Load,
        row: Row,
        outdated: &mut BTreeSet<Bytes>,
        bytes_max: usize,
    ) -> bool {
        let Some((table, changed_keys)) = self.target_of(load) else {
            return false;
        };

        // The ledger no longer shows these erasures, but drafts may still have the values.
        if row.is_closed_prefix() {
            for key in table.traces_under(&row.key) {
                outdated.remove(&key);
            }
        }
        outdated.remove(&row.key);
        if !changed_keys.contains(&row.key) {
            table.remove(&row.key);
            table.insert(Arc::new(row), bytes_max);
        }
        true
    }

    fn remove_unlisted(&mut self, load: &Load, outdated: &BTreeSet<Bytes>) {
        if let Some((table, changed_keys)) = self.target_of(load) {
            for key in outdated.difference(changed_keys) {
                table.remove(key);
            }
        }
    }

    /// Ends `load`, and returns whether a transaction had asked for it.
    fn end_load(&mut self, load: &Load) -> bool {
        let Some((table, _)) = self.target_of(load) else {
            return false;
        };
        table.is_loaded = true;

        let loads = self.loads.get_mut(&load.name).expect("the load is running");
        let is_reload = loads
            .running
            .take()
            .is_some_and(|own| own.reloads.is_some());
        if loads.waiting.is_empty() {
            self.loads.remove(&load.name);
        }
        self.reloads_count += u64::from(is_reload);
        is_reload
    }
}

impl Mirror {
    pub(super) async fn keep_loading(&self, entries: &Entries) -> ! {
        let mut running = FuturesUnordered::new();
        loop {
            let begun = self.write().begin_loads();
            running.extend(begun.into_iter().map(|load| self.load(load, entries)));
            tokio::select! {
                () = self.load_requests.notified() => {}
                Some(()) = running.next() => {}
            }
        }
    }

    async fn load(&self, load: Load, entries: &Entries) {
        let load = &load;
        let space = load
            .rulebook
            .named(&load.name)
            .expect("a table has a space");
        let mut listings = Vec::new();
        for prefix in &load.prefixes {
            listings.push(retry(move || self.list(load, space, prefix, entries)));
        }
        let listings = stream::iter(listings).buffer_unordered(LISTINGS_MAX);
        listings.count().await;

        let is_reload = self.write().end_load(load);
        if is_reload {
            self.erasures.send_modify(|count| *count += 1);
        }
        self.height.send_modify(|_| {});
    }

    async fn list(
        &self,
        load: &Load,
        space: &Space,
        prefix: &Bytes,
        entries: &Entries,
    ) -> Result<(), Problem> {
        // The old rows stay visible meanwhile. Those that the listing lacks are removed at the end.
        let mut outdated = {
            let mut copy = self.write();
            let Some((table, changed_keys)) = copy.target_of(load) else {
                return Ok(());
            };
            // A listing skips the changed keys, so it would not notice that they were left out.
            if *prefix == space.prefix && changed_keys.is_empty() {
                table.begin_refill();
            }
            table.keys_under(prefix)
        };

        let mut listing = entries.list(prefix).await?;
        while let Some(entry) = listing.next().await? {
            let row = Row::of(entry, space);
            let mut copy = self.write();
            let bytes_max = self.share(&copy.rulebook);
            if !copy.store_listed(load, row, &mut outdated, bytes_max) {
                break;
            }
        }

        self.write().remove_unlisted(load, &outdated);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::copy::Item;
    use crate::mirror::row::{ABSENT, Body};
    use crate::mirror::steps::Step;
    use crate::mirror::table::KeyRange;

    fn copy() -> LocalCopy {
        let text = "spaces.a.owner = 'alice'\nspaces.b.owner = 'alice'";
        let mut copy = LocalCopy::default();
        copy.rulebook = Arc::new(ActiveRulebook::parse(text).unwrap());
        copy
    }

    fn row(key: &'static str, height: u64) -> Row {
        Row {
            height: Some(height),
            ..Row::new(key.into(), Body::Text(Bytes::new()))
        }
    }

    fn apply(copy: &mut LocalCopy, rows: Vec<Row>, reloads: &[&'static str]) {
        let item = |row| Item::Record {
            space: "a".into(),
            row: Arc::new(row),
        };
        let step = Step {
            sequence: copy.next_sequence,
            items: rows.into_iter().map(item).collect(),
            reloads: reloads.iter().copied().map(Bytes::from).collect(),
            ..Step::default()
        };
        copy.store(&step, usize::MAX);
        copy.next_sequence += 1;
    }

    #[test]
    fn a_listing_does_not_undo_what_the_follower_has_applied() {
        let copy = &mut copy();
        apply(copy, Vec::new(), &["a/"]);
        apply(copy, vec![row("a/removed", 1), row("a/again", 1)], &[]);
        let load = &copy.begin_loads()[0];
        let outdated = &mut copy.tables["a"].keys_under(&"a/".into());

        let deletion = Row::new("a/deleted".into(), Body::Lacking(ABSENT));
        let changes = vec![row("a/again", 9), row("a/written", 9), deletion];
        apply(copy, changes, &[]);
        for key in ["a/deleted", "a/listed", "a/written"] {
            assert!(copy.store_listed(load, row(key, 2), outdated, usize::MAX));
        }
        copy.remove_unlisted(load, outdated);

        let rows = copy.tables["a"].rows(KeyRange::default());
        let found = Vec::from_iter(rows.map(|row| (row.key.clone(), row.height)));
        let expected = [("a/again", 9), ("a/listed", 2), ("a/written", 9)];
        assert_eq!(found, expected.map(|(key, at)| (key.into(), Some(at))));

        // A new rulebook has dropped the table, and its own load has begun.
        copy.loads.clear();
        apply(copy, Vec::new(), &["a/"]);
        copy.begin_loads();
        assert!(!copy.store_listed(load, row("a/late", 2), outdated, usize::MAX));
        assert!(!copy.end_load(load) && !copy.is_loaded("a"));
    }

    #[test]
    fn a_reload_holds_back_only_the_cursor_of_its_own_space() {
        let copy = &mut copy();
        apply(copy, Vec::new(), &[]);
        apply(copy, Vec::new(), &["a/"]);
        let first = &copy.begin_loads()[0];
        apply(copy, Vec::new(), &[]);
        apply(copy, Vec::new(), &["a/1"]);
        apply(copy, Vec::new(), &[]);

        let cursors = [0, 1, 2, 3, 4].map(|from| copy.cursor_for("a", from));
        assert_eq!(cursors, [1, 1, 3, 3, 5]);
        assert_eq!(copy.cursor_for("b", 0), 5);
        assert!(copy.begin_loads().is_empty());

        copy.end_load(first);
        assert_eq!((copy.cursor_for("a", 0), copy.is_loaded("a")), (3, false));
        let second = &copy.begin_loads()[0];
        copy.end_load(second);
        assert_eq!((copy.cursor_for("a", 0), copy.is_loaded("a")), (5, true));
    }
}
