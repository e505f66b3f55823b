//! Caches the recent part of the receipt log, from which clients' proofs are built.
//!
//! The receipt log is a Merkle tree as in RFC 6962. This cache contains the newest headers, the
//! nodes that are not in the local database yet, and the nodes on the paths of the newest leaves.
//! Older nodes are read from `receipt_tiles`. The tree is built only when the first proof is
//! requested, and is extended with each block after that.
//!
//! A reader can wait for the disk while it holds the tree. Adding a block must not wait for it,
//! because that could delay votes, so the block's nodes are then left to the next user of the tree.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use consortium_blocks::receipts::{Frontier, GROUP_HEADERS_MAX, Nodes, ReceiptTree};
use consortium_blocks::{Header, codec};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::Applied;
use consortium_storage::Tables;

use super::index::{self, Index, IndexError};
use super::proofs::LookupError;
use super::receipt_tiles::ReceiptTiles;
use super::table_writer::{STANDING, Standing};

/// The number of headers in memory, which is the most that one proof needs.
const HEADERS_KEPT: usize = GROUP_HEADERS_MAX;
/// The Merkle proofs of this many of the newest leaves can be built without reading the database.
const LEAVES_KEPT: u64 = 1 << 14;
/// If the cached tree is more than this many blocks behind, it is cheaper to reload it from the
/// database than to extend it.
const BEHIND_MAX: u64 = 256;

/// The cache, which any thread can query.
#[derive(Default)]
pub struct ReceiptLog {
    recent: Mutex<Recent>,
    grown: Mutex<Option<Grown>>,
}

/// The data of the newest blocks. Its lock is never held for long.
#[derive(Default)]
struct Recent {
    headers: VecDeque<Header>,
    /// The Merkle tree nodes of the blocks that were added while a reader held the tree.
    nodes: Vec<(Height, Arc<Vec<Digest>>)>,
}

/// The tree after the block at `height`.
struct Grown {
    height: Height,
    tree: ReceiptTree<RecentNodes>,
    /// When the tree reaches this many leaves, old nodes are dropped from memory again.
    thinned_at: u64,
}

impl ReceiptLog {
    /// Adds a block. Blocks must be added in order.
    pub fn applied(&self, applied: &Applied) {
        let header = &applied.block.header;
        let mut recent = lock(&self.recent);
        if recent.headers.len() == HEADERS_KEPT {
            recent.headers.pop_front();
        }
        recent.headers.push_back(header.clone());
        recent
            .nodes
            .push((header.height, Arc::clone(&applied.nodes)));
        drop(recent);

        match self.grown.try_lock() {
            Ok(mut grown) => self.adopt_nodes(&mut grown),
            Err(TryLockError::Poisoned(poisoned)) => self.adopt_nodes(&mut poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => {}
        }
    }

    /// Extends the tree, if there is one, with the nodes of the blocks that directly follow it.
    fn adopt_nodes(&self, grown: &mut Option<Grown>) {
        let blocks = std::mem::take(&mut lock(&self.recent).nodes);
        let Some(grown) = grown else {
            return;
        };

        for (height, nodes) in blocks {
            if grown.height.next() == height {
                grown.height = height;
                grown.tree.adopt(&nodes);
            }
        }
    }

    /// Returns the header at `height` if it is cached.
    pub fn header(&self, height: Height) -> Option<Header> {
        let recent = lock(&self.recent);
        let first = recent.headers.front()?.height;
        let at = usize::try_from(height.0.checked_sub(first.0)?).ok()?;
        recent.headers.get(at).cloned()
    }

    /// Calls the closure `read` with a Merkle tree that has at least all receipts up to `height`.
    pub fn read<T>(
        &self,
        index: &Index,
        height: Height,
        read: impl FnOnce(&ReceiptTree<RecentNodes>) -> T,
    ) -> Result<T, LookupError> {
        let mut cached = lock(&self.grown);
        self.adopt_nodes(&mut cached);

        // Move the tree out of the cache while we use it. After a failure it is then gone, and the
        // next call reloads it from the database.
        let near = |grown: &Grown| height.0 <= grown.height.0.saturating_add(BEHIND_MAX);
        let mut grown = match cached.take().filter(near) {
            Some(grown) => grown,
            None => Grown::resume(index)?,
        };

        grown.reach(index, height)?;
        grown.thin(index)?;
        let found = read(&grown.tree);

        *cached = Some(grown);
        Ok(found)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Grown {
    /// Loads the tree as the local database has it.
    fn resume(index: &Index) -> Result<Self, LookupError> {
        let (height, frontier) = stored(index)?;
        let thinned_at = frontier.size().saturating_add(2 * LEAVES_KEPT);
        let nodes = RecentNodes::new(Arc::clone(index.tables()));
        Ok(Self {
            height,
            tree: ReceiptTree::resume(frontier, nodes),
            thinned_at,
        })
    }

    /// Extends the tree with the blocks up to `height`.
    fn reach(&mut self, index: &Index, height: Height) -> Result<(), LookupError> {
        for height in (self.height.next().0..=height.0).map(Height) {
            // The index drops results from memory only after they are in the database, so this
            // lookup cannot miss any.
            for receipt in index.results(height)?.iter().filter_map(index::receipt_of) {
                self.tree.append(receipt.leaf());
            }
            self.height = height;
        }
        Ok(())
    }

    /// Frees memory by dropping the Merkle tree nodes that the database already has. The nodes that
    /// are needed to prove the newest leaves stay in memory.
    fn thin(&mut self, index: &Index) -> Result<(), LookupError> {
        let size = self.tree.frontier().size();
        if size >= self.thinned_at {
            let (_, frontier) = stored(index)?;
            self.tree.nodes_mut().thin(frontier.size());
            self.thinned_at = size.saturating_add(LEAVES_KEPT);
        }
        Ok(())
    }
}

/// Returns the height of the local database, and the tree's frontier at that height.
fn stored(index: &Index) -> Result<(Height, Frontier), LookupError> {
    let row = index.tables().get(index::META, STANDING);
    let Some(row) = row.map_err(IndexError::from)? else {
        return Ok((Height(0), Frontier::new()));
    };

    let standing: Standing = codec::decode(&row, codec::ENCODED_BYTES_MAX)
        .map_err(|error| index::damaged("the local database's metadata".into(), error))?;
    Ok((standing.parts.tip.height, standing.parts.frontier))
}

/// The roots of the Merkle tree's complete subtrees. The newest are in memory, and older ones are
/// in the database.
pub struct RecentNodes {
    levels: Vec<Level>,
    tiles: ReceiptTiles,
}

/// Consecutive nodes of one level.
#[derive(Clone, Default)]
struct Level {
    first: u64,
    nodes: VecDeque<Digest>,
}

impl RecentNodes {
    fn new(tables: Arc<dyn Tables>) -> Self {
        Self {
            levels: vec![Level::default(); 64],
            tiles: ReceiptTiles::new(tables),
        }
    }

    /// Drops old Merkle tree nodes from memory. The database has the first `stored` leaves, so a
    /// node may be dropped only if all leaves of its subtree are among them.
    fn thin(&mut self, stored: u64) {
        for (shift, level) in self.levels.iter_mut().enumerate() {
            // The paths of the newest leaves can need one more node on each side.
            let kept = usize::try_from((LEAVES_KEPT >> shift) + 2).unwrap_or(usize::MAX);
            let in_tables = (stored >> shift).saturating_sub(level.first);
            let spare = level.nodes.len().saturating_sub(kept);
            let gone = spare.min(usize::try_from(in_tables).unwrap_or(usize::MAX));

            level.nodes.drain(..gone);
            level.first += gone as u64;
        }
    }
}

impl Nodes for RecentNodes {
    fn get(&self, level: u8, index: u64) -> Option<Digest> {
        let recent = self.levels.get(usize::from(level))?;
        let at = index.checked_sub(recent.first);
        let at = at.and_then(|at| usize::try_from(at).ok());
        match at.and_then(|at| recent.nodes.get(at)) {
            Some(node) => Some(*node),
            None => self.tiles.get(level, index),
        }
    }

    fn put(&mut self, level: u8, index: u64, node: Digest) {
        let recent = &mut self.levels[usize::from(level)];
        if recent.nodes.is_empty() {
            recent.first = index;
        }

        let next = recent.first + recent.nodes.len() as u64;
        assert_eq!(
            index, next,
            "the nodes of a Merkle tree level must be added in order"
        );
        recent.nodes.push_back(node);
    }
}

#[cfg(test)]
mod tests;
