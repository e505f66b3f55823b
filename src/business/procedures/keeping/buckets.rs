//! Notices what can happen only in an object store: that a bucket has been deleted, and that it
//! retains old versions of erased values.

use std::time::Instant;

use consortium_records::Closing;
use tokio::task::block_in_place;

use super::report::{Kind, Problem};
use super::state::State;
use super::{Connect, Keeper, Subject};
use crate::closing::location_of;

impl<C: Connect> Keeper<C> {
    /// Returns the location of the member's copy of `closing` in the archive `index`, if the store
    /// has just said that its bucket does not exist.
    ///
    /// A wrong endpoint or account gets the same response. The location includes both, so the
    /// response counts only if the member has confirmed exactly this location, now or earlier.
    pub(super) fn deleted_location(
        &self,
        state: &State,
        closing: &Closing,
        index: usize,
    ) -> Option<String> {
        let archive = &self.archives[index];
        let location = location_of(&archive.missing_bucket()?, state.member.as_ref()?);
        let record = self.records.get(&archive.url, closing.content.as_ref()?);
        let earlier = record.and_then(|record| record.location.as_deref());

        let is_known = [state.location(closing), earlier].contains(&Some(location.as_str()));
        is_known.then_some(location)
    }

    /// Reports the old versions of erased values in the archive `index`, until they are gone.
    pub(super) fn check_old_versions(&mut self, index: usize) {
        let books = self.archives[index].open().ok().flatten();
        let erased = books.as_ref().map(|books| books.erased_objects());
        if !self.versions.is_due(&index, &erased) {
            return;
        }

        let start = Instant::now();
        let chain = self.lineage.chain;
        let found = books.map(|books| block_in_place(|| books.old_versions(&chain)));
        let has_failed = matches!(found, Some(Err(_)));
        self.versions.ended(index, erased, start, has_failed);

        // An archive that cannot be read is reported for its books, and may still have versions.
        if let Some(Ok(found)) = found {
            let url = &self.archives[index].url;
            let problem = found.map(|(count, notes)| {
                let reason = format!("the objects in {notes}/ name the versions, {count} in all");
                Problem::new(Kind::OldVersions, reason).in_archive(url)
            });
            self.set(Subject::Versions(index), problem);
        } else if self.archives[index].missing_bucket().is_some() {
            self.set(Subject::Versions(index), None);
        }
    }
}
