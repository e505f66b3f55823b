//! Caches the log's batches until a block refers to them.
//!
//! At most `HELD_BYTES_MAX` bytes are cached. For a batch that does not fit, only its position in
//! the log is kept, so that it can be read again.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_storage::{LogReader, Position};

use super::walk::Log;

/// The maximum size of the cached batches. The oldest is evicted first.
const HELD_BYTES_MAX: usize = 16 << 20;

/// The batches of a log.
pub(super) struct Batches {
    places: HashMap<Digest, Position>,
    held: HashMap<Digest, Bytes>,
    order: VecDeque<Digest>,
    bytes: usize,
    log: LogReader,
}

impl Batches {
    /// Creates an empty cache for `log`.
    pub(super) fn new(log: &Log) -> Self {
        Self {
            places: HashMap::new(),
            held: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            log: LogReader::read_only(&log.dir, log.store),
        }
    }

    /// Adds the batch at `position`, and returns whether it is new.
    pub(super) fn take(&mut self, digest: Digest, bytes: &Bytes, position: Position) -> bool {
        if self.places.insert(digest, position).is_some() {
            return false;
        }

        self.bytes += bytes.len();
        self.held.insert(digest, bytes.clone());
        self.order.push_back(digest);

        while self.bytes > HELD_BYTES_MAX {
            let Some(oldest) = self.order.pop_front() else {
                break;
            };
            self.release(&oldest);
        }
        true
    }

    /// Returns whether the log contains this batch.
    pub(super) fn has(&self, digest: &Digest) -> bool {
        self.places.contains_key(digest)
    }

    /// Returns the batch with this digest when a block needs it. Returns `None` if the batch is not
    /// in the log or cannot be read again.
    pub(super) fn give(&mut self, digest: &Digest) -> Option<Bytes> {
        if let Some(bytes) = self.release(digest) {
            return Some(bytes);
        }

        let (_, bytes) = self.log.read(*self.places.get(digest)?).ok()?;
        Some(bytes.into())
    }

    /// Removes a batch from the cache and returns it.
    pub(super) fn release(&mut self, digest: &Digest) -> Option<Bytes> {
        let bytes = self.held.remove(digest)?;
        self.bytes -= bytes.len();
        Some(bytes)
    }
}
