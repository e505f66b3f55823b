//! The ids of lowest rank among all that were ever heard of: a sample, and a count.
//!
//! Source: Brahms (Bortnikov et al., 2009), 3.1; k minimum values (Bar-Yossef et al., 2002).
//! In: ids, as often and in whichever order. Out: a uniform sample of the distinct ones, and an
//! estimate of their number. Holds: at most [`SKETCH_MAX`] ids, in the order of their ranks.
//!
//! The paper has a hash function for each place of the sample. The lowest ranks under one function
//! are as uniform, have no id twice, and cost one hash for each id.

use crate::committee::MemberId;
use crate::membership::sampling::Ranker;

/// Ids that are kept: the estimate is off by 1 / √126, or 9 %, on average.
pub(crate) const SKETCH_MAX: usize = 128;

/// See the module's head.
#[derive(Debug)]
pub(crate) struct Sketch {
    ranker: Ranker,
    lowest: Vec<(u64, MemberId)>,
    has_changed: bool,
}

impl Sketch {
    /// A sketch of nobody.
    pub(crate) fn new(ranker: Ranker) -> Self {
        Self {
            ranker,
            lowest: Vec::new(),
            has_changed: false,
        }
    }

    /// Hears of `id`, and takes it if it ranks low and `fits`.
    pub(crate) fn offer(&mut self, id: MemberId, fits: impl FnOnce(&MemberId) -> bool) {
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

    /// How many distinct ids it heard of; exact below [`SKETCH_MAX`].
    pub(crate) fn estimate(&self) -> f64 {
        match self.lowest.get(SKETCH_MAX - 1) {
            Some((rank, _)) => (SKETCH_MAX - 1) as f64 * u64::MAX as f64 / (*rank).max(1) as f64,
            None => self.lowest.len() as f64,
        }
    }

    /// The lowest first: each beginning of it is a uniform sample.
    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.lowest.iter().map(|(_, id)| *id)
    }

    pub(super) fn forget(&mut self, gone: &dyn Fn(&MemberId) -> bool) {
        self.has_changed |= self.lowest.extract_if(.., |(_, id)| gone(id)).count() > 0;
    }

    /// Its secret, where it changed since the last call.
    pub(super) fn take_change(&mut self) -> Option<Ranker> {
        std::mem::take(&mut self.has_changed).then_some(self.ranker)
    }
}
