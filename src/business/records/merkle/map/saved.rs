//! Saves the map, and reopens it without reading any page.
//!
//! The member's local database gets one entry for each group. Its key is [`GROUP`] and the group's
//! position, with one byte for each bit. Its value is the group's hash, its number of keys (u32),
//! the room in its journal (u32), and the addresses of the journal's chunks.
//!
//! Invariants:
//! - A saved version holds, or has left unclaimed, exactly the pages that its saves have reported.
//!   Tested by `a_map_survives_crashes_and_failed_saves_with_only_the_reported_pages`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use consortium_application::read::{ReadError, cursor_over, unknown};
use consortium_application::{PageAddress, PutEntry, RestoreError, Store};
use consortium_crypto::Digest;

use super::PagedMap;
use super::cache::PageCell;
use super::group::{Group, Journal};
use super::node::{NOTHING, Node, Subtree};
use crate::merkle::saving::{References, Unstored, address_of, claim, store_all};

/// The first byte of the key of a group's entry.
pub(crate) const GROUP: u8 = b'n';

/// The number of pages that a save writes together, which take up to 1 MiB.
const WRITTEN_AT_ONCE: usize = 128;

/// Groups by the keys of their entries.
type Groups<'a> = BTreeMap<Vec<u8>, &'a Arc<Group>>;

impl PagedMap {
    /// Adds the pages and journals that [`PagedMap::save`] would write after `saved`.
    pub(crate) fn unstored(&self, saved: Option<&Self>, pages: &mut Unstored) {
        for cell in own_cells(&self.top, top_of(saved)) {
            pages.push(Arc::<PageCell>::clone(cell));
        }

        let mut old_groups = own_groups(top_of(saved), &self.top);
        for (key, group) in own_groups(&self.top, top_of(saved)) {
            let group = Arc::clone(group);
            let earlier = old_groups.remove(&key).cloned();
            pages.push_write(group.estimated_bytes(earlier.as_deref()), move |store| {
                group.save(earlier.as_deref(), store).map(|_| ())
            });
        }
    }

    /// Writes the parts of `map` that are not in `store` yet, and reports how the entries and the
    /// pages differ from those of the version `saved`. Without a `map`, all of those are removed.
    pub(crate) fn save(
        map: Option<&Self>,
        saved: Option<&Self>,
        store: &dyn Store,
        references: &mut References,
        put: PutEntry<'_>,
    ) -> io::Result<()> {
        let top = top_of(map);
        let saved = top_of(saved);
        let new_groups = own_groups(top, saved);
        let old_groups = own_groups(saved, top);
        for group in new_groups.values().chain(old_groups.values()) {
            group.load()?;
        }

        for cells in own_cells(top, saved).chunks(WRITTEN_AT_ONCE) {
            store_all(cells.iter().map(|cell| cell.as_ref()), store)?;
            for cell in cells {
                references.added.push(address_of(cell.handle())?);
            }
        }
        for cell in own_cells(saved, top) {
            references.removed.push(address_of(cell.handle())?);
        }

        for key in BTreeSet::from_iter(new_groups.keys().chain(old_groups.keys())) {
            let earlier = old_groups.get(key).map(|group| group.as_ref());
            let before = match earlier.and_then(Group::journal) {
                Some(journal) => addresses(journal)?,
                None => Vec::new(),
            };
            let Some(group) = new_groups.get(key) else {
                references.removed.extend(before);
                put(key, None);
                continue;
            };

            let journal = group.save(earlier, store)?;
            let after = addresses(journal)?;
            let pairs = after.iter().zip(&before);
            let kept = pairs.take_while(|(new, old)| new == old).count();
            references.added.extend(&after[kept..]);
            references.removed.extend(&before[kept..]);

            let content = group.load()?;
            let mut value = content.hash.0.to_vec();
            value.extend_from_slice(&(content.count as u32).to_le_bytes());
            value.extend_from_slice(&journal.room_bytes.to_le_bytes());
            value.extend_from_slice(after.as_flattened());
            put(key, Some(&value));
        }

        Ok(())
    }

    /// Reads every group, so that all pages have been claimed.
    pub(crate) fn claim_all(&self) -> io::Result<()> {
        for group in own_groups(&self.top, &NOTHING).values() {
            group.load()?;
        }
        Ok(())
    }
}

fn top_of(map: Option<&PagedMap>) -> &Subtree {
    map.map_or(&NOTHING, |map| &map.top)
}

fn addresses(journal: &Journal) -> io::Result<Vec<PageAddress>> {
    let chunks = journal.chunks.iter();
    chunks.map(|chunk| address_of(Some(&**chunk))).collect()
}

/// Returns the groups of `own` that it does not share with `other`.
fn own_groups<'a>(own: &'a Subtree, other: &Subtree) -> Groups<'a> {
    let mut groups = Groups::new();
    let mut todo = vec![(vec![GROUP], own, other)];
    while let Some((key, own, other)) = todo.pop() {
        if own.is_same(other) {
            continue;
        }

        match &own.node {
            Node::Empty | Node::Leaf(_) => {}
            Node::Group(group) => {
                groups.insert(key, group);
            }
            Node::Branch(sides) => {
                for (bit, (own, other)) in (0..).zip(sides.iter().zip(other.sides())) {
                    todo.push(([&key[..], &[bit]].concat(), own, other));
                }
            }
        }
    }

    groups
}

/// Returns the pages of `own` that it does not share with `other`. A page never changes position.
fn own_cells<'a>(own: &'a Subtree, other: &Subtree) -> Vec<&'a Arc<PageCell>> {
    let mut cells = Vec::new();
    let mut todo = vec![(own, other)];
    while let Some((own, other)) = todo.pop() {
        if own.is_same(other) {
            continue;
        }

        match (&own.node, &other.node) {
            (Node::Empty, _) => {}
            (Node::Group(group), _) => todo.push((group.content(), other)),
            (_, Node::Group(group)) => todo.push((own, group.content())),
            (Node::Branch(sides), _) => todo.extend(sides.iter().zip(other.sides())),
            (Node::Leaf(leaf), Node::Leaf(other)) if Arc::ptr_eq(&leaf.cell, &other.cell) => {}
            (Node::Leaf(leaf), _) => cells.push(&leaf.cell),
        }
    }

    cells
}

/// The groups of a map that is being reopened, with their positions, in ascending order.
#[derive(Default)]
pub(crate) struct SavedGroups(Vec<(Vec<u8>, Subtree)>);

impl SavedGroups {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds an entry, given its key without the first byte.
    pub(crate) fn add(
        &mut self,
        position: &[u8],
        value: &[u8],
        store: &Arc<dyn Store>,
    ) -> Result<(), RestoreError> {
        let depth = u8::try_from(position.len()).or(Err(unknown("saved entry", GROUP)))?;
        let mut cursor = cursor_over(value);
        let hash = Digest(cursor.array()?);
        let count = u32::from_le_bytes(cursor.array()?).into();
        let room_bytes = u32::from_le_bytes(cursor.array()?);

        let mut chunks = Vec::new();
        while !cursor.rest().is_empty() {
            chunks.push(claim(&**store, cursor.array()?)?.into());
        }

        let journal = Journal::new(chunks, room_bytes);
        let group = Group::unread(journal, hash, depth, Arc::clone(store));
        let node = Node::Group(Arc::new(group));
        self.0
            .push((position.into(), Subtree { node, hash, count }));
        Ok(())
    }

    /// Returns the map, whose [`PagedMap::bytes`] are `bytes`.
    pub(crate) fn finish(self, bytes: u64) -> Result<PagedMap, ReadError> {
        let top = assemble(&self.0, 0)?;
        Ok(PagedMap::new(top, bytes))
    }
}

/// Returns the subtree at `depth` that consists of `groups`, unless they overlap or leave a gap.
fn assemble(groups: &[(Vec<u8>, Subtree)], depth: u8) -> Result<Subtree, ReadError> {
    let index = usize::from(depth);
    match groups {
        [(position, group)] if position.len() == index => Ok(group.clone()),
        [(position, _), _, ..] if position.len() > index => {
            let low_count = groups.partition_point(|(position, _)| position.get(index) == Some(&0));
            let low = assemble(&groups[..low_count], depth + 1)?;
            let high = assemble(&groups[low_count..], depth + 1)?;
            Ok(Subtree::branch([low, high], depth))
        }
        _ => Err(unknown("saved group at depth", depth)),
    }
}
