//! Checks the stored hashes of the receipt log's Merkle tree, which are kept in rows called
//! *tiles*. They are compared with the frontier (the roots of the complete subtrees) that the
//! replay produces.
//!
//! A stored hash is correct if, together with its siblings, it hashes up to a node of the frontier.
//! The receipts themselves are therefore not needed, so tiles of pruned blocks can be checked too.
//!
//! The levels are checked from the top down, because each full tile must hash to one entry in the
//! tile above it. Below a tile that differs, only the shape of the rows is checked.
//! `datadir::store::receipt_tiles` describes the layout.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::receipts::{Frontier, node_hash};
use consortium_crypto::Digest;
use consortium_datadir::store::pages::pages;
use consortium_datadir::store::receipt_tiles::{
    PIN, TILE_HASHES, TILE_LEVELS, TILES, hashes, key, known, pin_key,
};
use consortium_storage::{Range, Row, TableError, Tables};

use super::row_differences::Difference;

/// The number of rows that are read at once. Each has up to 8 KiB.
const ROWS_AT_ONCE: usize = 256;
/// The maximum number of consecutive missing rows that are reported individually.
const MISSING_NAMED_MAX: usize = 1000;

const EXTRA: &str = "the row exists, but the replay does not produce it";
const MISSING: &str = "the replay produces a row that is missing";
const OTHER: &str = "the row differs from the one that the replay produces";
const NO_MATCH: &str =
    "this row and its neighbours do not hash to what the replay produces, so one of them is wrong";

/// Describes which part of the receipt log the database contains.
pub(super) struct Span<'a> {
    /// The Merkle frontier (the roots of the complete subtrees) at the database's height.
    pub(super) edge: &'a Frontier,
    /// The number of receipts in the snapshot that the database was restored from.
    pub(super) base: u64,
    /// Whether the database has blocks above that snapshot. If not, it contains only the snapshot's
    /// Merkle frontier.
    pub(super) has_grown: bool,
    /// The number of pruned receipts.
    pub(super) pruned: u64,
}

/// Checks every stored row of Merkle tree hashes. Returns true if some hashes could not be checked
/// because a row closer to the root was wrong.
pub(super) fn compare(
    tables: &dyn Tables,
    span: &Span<'_>,
    found: &mut Vec<Difference>,
) -> Result<bool, TableError> {
    let placed = span.edge.placed();
    let mut check = TileCheck {
        tables,
        size: span.edge.size(),
        edge: placed
            .map(|(at, index, node)| ((at, index), node))
            .collect(),
        base: span.base.min(span.edge.size()),
        has_grown: span.has_grown,
        pruned: span.pruned.min(span.edge.size()),
        pins: BTreeMap::new(),
        wrong: BTreeSet::new(),
        above: None,
        is_cut_short: false,
        found,
    };
    check.pins()?;

    let levels = (0..TILE_LEVELS).take_while(|level| check.size >> (level * TILE_LEVELS) > 0);
    let levels =
        u8::try_from(levels.count()).expect("the number of tree levels must fit into a byte");
    let higher = Range::between(&[levels], &[PIN]);
    check.scan(&higher, |check, (key, _)| {
        check.report(key, EXTRA);
        Ok(())
    })?;

    for level in (0..levels).rev() {
        check.level(level)?;
    }
    Ok(check.is_cut_short)
}

struct TileCheck<'a> {
    tables: &'a dyn Tables,
    /// The total number of receipts.
    size: u64,
    /// The nodes of the frontier, by level and index.
    edge: BTreeMap<(u8, u64), Digest>,
    /// The number of receipts in the snapshot that the database was restored from.
    base: u64,
    /// Whether the database has any blocks above the snapshot that it was restored from.
    has_grown: bool,
    /// The number of pruned receipts.
    pruned: u64,
    /// The nodes of the snapshot's frontier.
    pins: BTreeMap<(u8, u64), Digest>,
    /// The rows that are missing or differ.
    wrong: BTreeSet<(u8, u64)>,
    /// The most recently read row of the level above.
    above: Option<((u8, u64), Vec<Digest>)>,
    is_cut_short: bool,
    found: &'a mut Vec<Difference>,
}

/// The range of Merkle tree nodes that the database stores for one level.
#[derive(Clone, Copy)]
struct Level {
    level: u8,
    /// The index of the first stored node.
    first: u64,
    /// The total number of nodes at this level.
    nodes: u64,
}

impl Level {
    /// Returns the indexes of the rows that contain stored nodes.
    fn rows(self) -> IndexRange {
        if self.first < self.nodes {
            self.first / TILE_HASHES..(self.nodes - 1) / TILE_HASHES + 1
        } else {
            0..0
        }
    }
}

impl TileCheck<'_> {
    fn report(&mut self, key: Vec<u8>, what: &str) {
        self.found.push(Difference::row(TILES, key, what));
    }

    fn scan(
        &mut self,
        range: &Range,
        mut visit: impl FnMut(&mut Self, Row) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        for page in pages(self.tables, TILES, range.clone(), ROWS_AT_ONCE) {
            for row in page? {
                visit(self, row)?;
            }
        }
        Ok(())
    }

    /// Loads the *pins*. If the database was restored from a snapshot, the pins are the Merkle
    /// roots of that snapshot's complete subtrees. There is one pin for each set bit in the
    /// snapshot's number of receipts.
    fn pins(&mut self) -> Result<(), TableError> {
        let base = self.base;
        let levels = (0..64u8).filter(|level| base >> level & 1 == 1);
        let mut missing: BTreeMap<Vec<u8>, (u8, u64)> = levels
            .map(|level| (level, (base >> level) - 1))
            .map(|(level, index)| (pin_key(level, index), (level, index)))
            .collect();

        self.scan(&Range::starting_at(&[PIN]), |check, (key, row)| {
            match (missing.remove(&key), <[u8; 32]>::try_from(&row[..])) {
                (None, _) => check.report(key, EXTRA),
                (Some(_), Err(_)) => check.report(key, OTHER),
                (Some(place), Ok(node)) => {
                    check.pins.insert(place, Digest(node));
                }
            }
            Ok(())
        })?;

        for key in missing.into_keys() {
            self.report(key, MISSING);
        }
        Ok(())
    }

    fn of_level(&self, level: u8) -> Level {
        let shift = level * TILE_LEVELS;
        let held = self.base >> shift;
        let nodes = self.size >> shift;
        // Once the tree has grown, the snapshot's last node at this level is also stored in an
        // ordinary row of hashes.
        let of_edge = u64::from(self.has_grown && held & 1 == 1);
        Level {
            level,
            first: held - of_edge,
            nodes,
        }
    }

    fn level(&mut self, level: u8) -> Result<(), TableError> {
        let at = self.of_level(level);
        let rows = at.rows();
        if rows.is_empty() {
            // No row is stored at this level, so the tree has not grown here since the snapshot.
            // Check that the snapshot's nodes match the current Merkle frontier.
            let index = at.first / TILE_HASHES;
            let count = at.nodes - index * TILE_HASHES;
            self.check_subtree(at, index, (0..count).map(|_| None).collect())?;
        }

        let gone = match level {
            0 => self.pruned / TILE_HASHES,
            _ => 0,
        };
        let mut next = rows.start.max(gone);
        self.scan(&Range::prefix(&[level]), |check, (key, row)| {
            let index = key.get(1..).and_then(|rest| rest.try_into().ok());
            let index = index.map(u64::from_be_bytes);
            let Some(index) = index.filter(|index| rows.contains(index)) else {
                check.report(key, EXTRA);
                return Ok(());
            };

            check.missing(level, next.min(index)..index);
            next = next.max(index + 1);
            check.row(at, index, &row)
        })?;
        self.missing(level, next..rows.end);
        Ok(())
    }

    fn missing(&mut self, level: u8, rows: IndexRange) {
        for index in rows.clone().take(MISSING_NAMED_MAX) {
            self.report(key(level, index), MISSING);
        }
        if level > 0 {
            self.wrong.extend(rows.map(|index| (level, index)));
        }
    }

    /// Checks the shape and the hashes of a row that is expected to exist.
    fn row(&mut self, at: Level, index: u64, row: &[u8]) -> Result<(), TableError> {
        let start = index * TILE_HASHES;
        let count = at.nodes.min(start + TILE_HASHES) - start;
        let holes = at.first.saturating_sub(start);
        let nodes: Vec<Option<Digest>> = hashes(row).iter().map(known).collect();
        let mut placed = (0..).zip(&nodes);
        let is_formed = placed.all(|(place, node): (u64, _)| (place < holes) == node.is_none());

        if !is_formed || row.len() as u64 != count * 32 {
            self.wrong.insert((at.level, index));
            self.report(key(at.level, index), OTHER);
            return Ok(());
        }

        self.check_subtree(at, index, nodes)
    }

    /// Recomputes the Merkle subtree over a row of hashes. Each node is compared with any other
    /// known copy of it: in the snapshot's frontier, the current frontier or the row above.
    fn check_subtree(
        &mut self,
        at: Level,
        index: u64,
        mut nodes: Vec<Option<Digest>>,
    ) -> Result<(), TableError> {
        let is_row = nodes.iter().any(Option::is_some);
        let bottom = at.level * TILE_LEVELS;
        let mut differing = Vec::new();

        for up in 0..TILE_LEVELS {
            let level = bottom + up;
            let first = (index * TILE_HASHES) >> up;
            for (place, node) in (first..).zip(&mut nodes) {
                let place = (level, place);
                let pin = self.pins.get(&place).copied();
                let edge = self.edge.get(&place).copied();
                let copies = [*node, pin, edge].into_iter().flatten();
                if copies.collect::<BTreeSet<_>>().len() > 1 {
                    differing.push(place);
                }
                *node = node.or(pin);
            }

            let pairs = nodes.as_chunks::<2>().0.iter();
            let made = pairs.map(|[left, right]| Some(node_hash(left.as_ref()?, right.as_ref()?)));
            nodes = made.collect();
        }

        if let [Some(root)] = nodes[..]
            && let Some(above) = self.above(at.level + 1, index)?
            && above != root
        {
            differing.push((bottom + TILE_LEVELS, index));
        }

        if !differing.is_empty() {
            self.differs(at.level, index, is_row, &differing);
        }
        Ok(())
    }

    /// Reports that the hashes at the Merkle tree positions `places` do not match. If `is_row` is
    /// set, the report names the database row. The report also names every node that came from the
    /// snapshot and lies in a mismatching subtree.
    fn differs(&mut self, level: u8, index: u64, is_row: bool, places: &[(u8, u64)]) {
        let is_under = |&&(at, index): &&(u8, u64)| {
            let mut places = places.iter();
            at >= level * TILE_LEVELS
                && places.any(|(top, place)| at <= *top && index >> (top - at) == *place)
        };
        let pins: Vec<(u8, u64)> = self.pins.keys().filter(is_under).copied().collect();

        let what = if is_row && !pins.is_empty() {
            NO_MATCH
        } else {
            OTHER
        };

        if is_row {
            self.wrong.insert((level, index));
            self.report(key(level, index), what);
        }
        for (level, index) in pins {
            self.report(pin_key(level, index), what);
        }
    }

    /// Returns a hash from the row above, unless that row is known to be wrong.
    fn above(&mut self, level: u8, index: u64) -> Result<Option<Digest>, TableError> {
        let row = (level, index / TILE_HASHES);
        let place = index % TILE_HASHES;
        if self.wrong.contains(&row) {
            self.is_cut_short = true;
            return Ok(None);
        }

        if self.above.as_ref().is_none_or(|(held, _)| *held != row) {
            let found = self.tables.get(TILES, &key(row.0, row.1))?;
            self.above = Some((row, found.as_deref().map(hashes).unwrap_or_default()));
        }
        let mut above = self.above.iter().flat_map(|(_, hashes)| hashes);
        Ok(above.nth(place as usize).copied())
    }
}

type IndexRange = std::ops::Range<u64>;

#[cfg(test)]
mod tests;
