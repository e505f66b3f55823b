//! Stores the nodes of the receipt log, a Merkle tree over transaction receipts, in the local
//! database. Each row is a *tile* of 256 hashes.
//!
//! As in tiled transparency logs, only every eighth level of the tree is stored, and the levels in
//! between are recomputed from the stored level below them.
//!
//! Pruning deletes the tiles of leaves that belong to pruned transactions, and keeps the higher
//! levels. A retained leaf can still be proved, because its Merkle path needs only its own tile and
//! the higher levels. A proof that needs a deleted node fails.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use consortium_blocks::receipts::{Nodes, node_hash};
use consortium_crypto::Digest;
use consortium_storage::{Batch, Direction, Range, TableError, Tables};

/// The table of tiles, which are rows of up to 256 hashes of the receipt log's Merkle tree.
pub const TILES: &str = "tiles";
/// The number of tree levels that one tile (a row of hashes) covers.
pub const TILE_LEVELS: u8 = 8;
/// The number of hashes in a full tile.
pub const TILE_HASHES: u64 = 1 << TILE_LEVELS;

/// The stored nodes of the receipt log's Merkle tree, with uncommitted changes in memory. They are
/// stored in tiles of 256 hashes.
pub struct ReceiptTiles {
    tables: Arc<dyn Tables>,
    changed: BTreeMap<(u8, u64), Vec<Digest>>,
    /// The Merkle frontier (the roots of the complete subtrees) of the snapshot that we started
    /// from. We never had the nodes below those roots.
    pins: BTreeMap<(u8, u64), Digest>,
    /// The first database error. Once it is set, every commit fails.
    failure: Option<TableError>,
}

impl ReceiptTiles {
    /// Opens the tiles in `tables`.
    pub fn new(tables: Arc<dyn Tables>) -> Self {
        let (pins, failure) = match pins(&*tables) {
            Ok(pins) => (pins, None),
            Err(error) => (BTreeMap::new(), Some(error)),
        };
        Self {
            tables,
            changed: BTreeMap::new(),
            pins,
            failure,
        }
    }

    /// Moves the changed tiles into `batch`. Fails if an earlier read of a tile failed.
    pub fn drain_into(&mut self, batch: &mut Batch) -> Result<(), TableError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }

        for ((level, index), hashes) in std::mem::take(&mut self.changed) {
            // The extra room is for the row's checksum.
            let mut row = Vec::with_capacity((hashes.len() + 1) * size_of::<Digest>());
            for hash in &hashes {
                row.extend_from_slice(&hash.0);
            }
            batch.put(TILES, key(level, index), row);
        }

        Ok(())
    }

    /// Returns the key range of the tiles (rows of hashes) that can be deleted when the first
    /// `size` leaves are pruned. These are the lowest-level tiles that contain no later leaf. Their
    /// Merkle roots remain in the level above.
    pub fn forgotten(size: u64) -> Range {
        Range::between(&key(0, 0), &key(0, size / TILE_HASHES))
    }

    fn tile(&self, level: u8, index: u64) -> Option<Vec<Digest>> {
        match self.changed.get(&(level, index)) {
            Some(tile) => Some(tile.clone()),
            None => stored(&*self.tables, level, index).ok(),
        }
    }
}

impl Nodes for ReceiptTiles {
    fn get(&self, level: u8, index: u64) -> Option<Digest> {
        if let Some(pin) = self.pins.get(&(level, index)) {
            return Some(*pin);
        }

        let tile_level = level / TILE_LEVELS;
        let above = level % TILE_LEVELS;
        let first = index.checked_shl(above.into())?;
        let tile = self.tile(tile_level, first / TILE_HASHES)?;
        let start = usize::try_from(first % TILE_HASHES).ok()?;
        let hashes = tile.get(start..start + (1 << above))?.iter();
        let mut row: Vec<Option<Digest>> = hashes.map(known).collect();

        // Only every eighth level is stored, so hash pairs of nodes until the wanted level is
        // reached.
        let mut at = tile_level * TILE_LEVELS;
        let mut place = first;
        while row.len() > 1 {
            at += 1;
            place /= 2;
            let pair = |(offset, pair): (u64, &[Option<Digest>])| match pair {
                [Some(left), Some(right)] => Some(node_hash(left, right)),
                _ => self.pins.get(&(at, place + offset)).copied(),
            };
            row = (0..).zip(row.chunks(2)).map(pair).collect();
        }

        row.first().copied().flatten()
    }

    fn put(&mut self, level: u8, index: u64, node: Digest) {
        if !level.is_multiple_of(TILE_LEVELS) {
            return;
        }

        let place = (level / TILE_LEVELS, index / TILE_HASHES);
        let tile = match self.changed.entry(place) {
            Entry::Occupied(tile) => tile.into_mut(),
            Entry::Vacant(tile) => match stored(&*self.tables, place.0, place.1) {
                Ok(hashes) => tile.insert(hashes),
                Err(error) => {
                    self.failure.get_or_insert(error);
                    return;
                }
            },
        };

        let at =
            usize::try_from(index % TILE_HASHES).expect("an index below 256 must fit into usize");
        match tile.get_mut(at) {
            Some(hole) if *hole == Digest::ZERO => *hole = node,
            Some(before) => assert_eq!(*before, node, "a complete Merkle node must not change"),
            None => {
                // If we started from a snapshot, we never had the Merkle tree nodes for the
                // receipts before it. Fill their places with zeros.
                tile.resize(at, Digest::ZERO);
                tile.push(node);
            }
        }
    }
}

fn stored(tables: &dyn Tables, level: u8, index: u64) -> Result<Vec<Digest>, TableError> {
    let row = tables.get(TILES, &key(level, index))?;
    Ok(row.as_deref().map(hashes).unwrap_or_default())
}

/// Returns the database key of a tile (a row of Merkle tree hashes).
pub fn key(level: u8, index: u64) -> Vec<u8> {
    let mut key = vec![level];
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// Returns the database key of a node from a snapshot's frontier, which is called a *pin*.
pub fn pin_key(level: u8, index: u64) -> Vec<u8> {
    key(PIN | level, index)
}

/// This bit is set in the level field of a database key if the row holds a single node of a
/// snapshot's Merkle frontier. Other rows hold a tile of up to 256 hashes.
pub const PIN: u8 = 0x80;

fn pins(tables: &dyn Tables) -> Result<BTreeMap<(u8, u64), Digest>, TableError> {
    let range = Range::starting_at(&[PIN]);
    let rows = tables.scan(TILES, &range, Direction::Forward, usize::MAX)?;
    let pin = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (level, index) = key.split_first()?;
        let index = u64::from_be_bytes(index.try_into().ok()?);
        Some(((level & !PIN, index), Digest(row.try_into().ok()?)))
    };

    Ok(rows.into_iter().filter_map(pin).collect())
}

/// Returns `hash` unless it is zero, which marks an unknown node.
pub fn known(hash: &Digest) -> Option<Digest> {
    (*hash != Digest::ZERO).then_some(*hash)
}

/// Splits a row into hashes, ignoring any incomplete one at the end.
pub fn hashes(row: &[u8]) -> Vec<Digest> {
    let (whole, _) = row.as_chunks::<32>();
    whole.iter().map(|hash| Digest(*hash)).collect()
}

#[cfg(test)]
mod tests;
