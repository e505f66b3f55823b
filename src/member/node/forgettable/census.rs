//! Keeps the list of [`OpenValues`] up to date, from which `archive` learns that it must erase the
//! value of an agreement that has ended.
//!
//! A list describes one state. It is collected in short slices, so that many proposals cannot delay
//! the erasure of other values.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use consortium_application::Reader;
use consortium_application::forgettable::Forgettable;
use consortium_datadir::forgettable::OpenValues;

/// How long one step may read the state.
const SLICE: Duration = Duration::from_millis(20);
/// The pause between two counts.
const PAUSE: Duration = Duration::from_secs(1);
/// How often the list is written if only its height has changed. An agreement can begin and end
/// between two counts, and its value then stays in the archive for this long.
const REFRESH_EVERY: Duration = Duration::from_secs(10);

pub(super) struct Census {
    folder: PathBuf,
    count: Option<Count>,
    /// When the next count may begin.
    next: Instant,
    /// When the list may be written although it has the same values.
    next_refresh: Instant,
}

/// A list that is being collected.
struct Count {
    state: Arc<dyn Reader>,
    /// The position of the next proposed value.
    from: Vec<u8>,
    found: OpenValues,
}

impl Census {
    /// Creates the census for the directory of proposed values `folder`.
    pub(super) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            count: None,
            next: Instant::now(),
            next_refresh: Instant::now(),
        }
    }

    /// Continues the count, or begins one with the `newest` state if that is due.
    pub(super) fn step(
        &mut self,
        wanted: &dyn Forgettable,
        newest: Arc<dyn Reader>,
    ) -> io::Result<()> {
        if Instant::now() < self.next {
            return Ok(());
        }

        let mut count = self.count.take().unwrap_or_else(|| Count::of(newest));
        if !count.advance(wanted) {
            self.count = Some(count);
            return Ok(());
        }

        self.next = Instant::now() + PAUSE;
        if self.must_write(wanted, &count)? {
            count.found.write(&self.folder)?;
            self.next_refresh = Instant::now() + REFRESH_EVERY;
        }
        Ok(())
    }

    fn must_write(&self, wanted: &dyn Forgettable, count: &Count) -> io::Result<bool> {
        let Some(written) = OpenValues::read(&self.folder)? else {
            // A ledger on which no value can be proposed needs no list.
            return Ok(wanted.admits_proposals(&*count.state));
        };

        let is_outdated =
            written.height != count.found.height && Instant::now() >= self.next_refresh;
        Ok(is_outdated || written.digests != count.found.digests)
    }
}

impl Count {
    fn of(state: Arc<dyn Reader>) -> Self {
        let found = OpenValues {
            height: state.height(),
            ..OpenValues::default()
        };
        Self {
            state,
            from: Vec::new(),
            found,
        }
    }

    /// Reads further values, and returns whether the list is complete.
    fn advance(&mut self, wanted: &dyn Forgettable) -> bool {
        let began = Instant::now();
        loop {
            let page = wanted.proposed(&*self.state, &self.from);
            if page.is_empty() {
                return true;
            }

            for value in page {
                if wanted.is_proposed(&*self.state, &value.key, &value.digest) {
                    self.found.digests.insert(value.digest);
                }
                self.from = value.next;
                if began.elapsed() >= SLICE {
                    return false;
                }
            }
        }
    }
}
