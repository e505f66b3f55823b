//! Finds the values of closed keys that a member still has after it has dropped their rows.
//!
//! A member normally deletes them as the rows go. If it stops before that, or restores a snapshot
//! from a later height, the state no longer lists those keys. This scan therefore reads the keys
//! from the files, and runs only on a ledger that has dropped a forgettable prefix.

use std::io;
use std::ops::RangeInclusive;

use consortium_datadir::forgettable::files::Place;

use super::holdings::Holdings;

/// The number of directories that one step looks at.
const PLACES_AT_ONCE: usize = 16;

/// A scan of all files that is in progress.
pub struct ReleaseScan {
    /// The first bytes of the directories that have not been listed yet.
    shards: RangeInclusive<u8>,
    places: Vec<Place>,
}

impl ReleaseScan {
    /// Starts a scan, unless no value can have been released.
    pub fn start(holdings: &Holdings) -> Option<Self> {
        holdings
            .wanted
            .has_released(&*holdings.state())
            .then(|| Self {
                shards: 0..=u8::MAX,
                places: Vec::new(),
            })
    }

    /// Looks at a few more directories, and returns whether any are left.
    pub fn advance(&mut self, holdings: &Holdings) -> io::Result<bool> {
        if self.places.is_empty() {
            let Some(shard) = self.shards.next() else {
                return Ok(false);
            };
            self.places = holdings.files().places_in(shard)?;
        }

        let batch = std::iter::from_fn(|| self.places.pop());
        for place in batch.take(PLACES_AT_ONCE) {
            holdings.release_place(&place)?;
        }
        Ok(true)
    }
}
