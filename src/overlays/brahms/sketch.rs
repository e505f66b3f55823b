//! A bottom-k sketch, which gives both a uniform sample of the ids seen and an estimate of their
//! number.
//!
//! It keeps the `SKETCH_MAX` ids with the lowest secret hash (Bar-Yossef et al., 2002), so
//! neither repetition nor order can bias it. Brahms (section 3.1) uses a separate hash function for
//! each slot of the sample. A single function is equally uniform, yields no duplicates, and costs
//! one hash per id.

use consortium_committee::MemberId;

use crate::sampling::Ranker;

/// The number of ids retained. The estimate's standard error is 1 / √126, about 9%.
pub(crate) const SKETCH_MAX: usize = 128;

/// The lowest-ranked ids seen so far, sorted by rank.
#[derive(Debug)]
pub struct Sketch {
    ranker: Ranker,
    lowest: Vec<(u64, MemberId)>,
    has_changed: bool,
}

impl Sketch {
    /// Creates an empty sketch.
    pub fn new(ranker: Ranker) -> Self {
        Self {
            ranker,
            lowest: Vec::new(),
            has_changed: false,
        }
    }

    /// Adds the peer `id` if its rank is low enough and the predicate `fits` accepts it.
    pub fn offer(&mut self, id: MemberId, fits: impl FnOnce(&MemberId) -> bool) {
        let entry = (self.ranker.rank(&id), id);
        let highest = self.lowest.get(SKETCH_MAX - 1);
        if highest.is_some_and(|highest| entry.0 >= highest.0) {
            return;
        }

        if let Err(place) = self.lowest.binary_search(&entry)
            && fits(&id)
        {
            self.lowest.truncate(SKETCH_MAX - 1);
            self.lowest.insert(place, entry);
            self.has_changed = true;
        }
    }

    /// Estimates the number of distinct ids seen. The result is exact below `SKETCH_MAX`.
    pub fn estimate(&self) -> f64 {
        match self.lowest.get(SKETCH_MAX - 1) {
            Some((rank, _)) => (SKETCH_MAX - 1) as f64 * u64::MAX as f64 / (*rank).max(1) as f64,
            None => self.lowest.len() as f64,
        }
    }

    /// Iterates over the ids by rank. Every prefix is a uniform sample.
    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.lowest.iter().map(|(_, id)| *id)
    }

    pub(super) fn forget(&mut self, gone: &dyn Fn(&MemberId) -> bool) {
        self.has_changed |= self.lowest.extract_if(.., |(_, id)| gone(id)).count() > 0;
    }

    /// Returns the ranking secret if the sketch has changed since the last call.
    pub(super) fn take_change(&mut self) -> Option<Ranker> {
        std::mem::take(&mut self.has_changed).then_some(self.ranker)
    }
}
