//! Compares the saved image of a paged application, such as `records`, with the replayed state.
//!
//! The image is opened in the same way as at startup, and then all of its pages are read. Only a
//! summary is kept, so that the two states are never in memory together.

use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use consortium_application::{Application, Usage};
use consortium_committee::Height;
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_datadir::store::page_store;
use consortium_datadir::store::saved_state::reopen;
use consortium_storage::Tables;

use super::meter::OnBytes;

/// The digests and counters of a state.
pub(super) struct Summary {
    state: Digest,
    usage: Usage,
    counters: Option<Digest>,
    rows: Digest,
}

impl Summary {
    /// Reads the image at `height`, whose page file is in `dir`. The error describes the damage.
    pub(super) fn of_image(
        mut application: Box<dyn Application>,
        tables: &dyn Tables,
        dir: &Path,
        height: Height,
        on_bytes: OnBytes<'_>,
    ) -> Result<Self, String> {
        let (store, pages) = page_store::read_only(dir).map_err(|error| error.to_string())?;
        if let Some(paged) = application.paged() {
            paged.use_pages(store);
        }

        // An application unwinds if it cannot read one of its pages.
        let read = panic::catch_unwind(AssertUnwindSafe(|| {
            let reopened = reopen(&mut *application, tables, height, &|| true);
            reopened.map_err(|error| error.to_string())?;
            if let Some(paged) = application.paged() {
                paged.claim_pages().map_err(|error| error.to_string())?;
            }

            // Not every page contains rows, so the summary alone would not read all of them.
            pages.reclaim(true).map_err(|error| error.to_string())?;
            let unused_bytes = pages.release_unclaimed();
            if unused_bytes > 0 {
                return Err(format!(
                    "the page file reserves {unused_bytes} bytes that the state does not use"
                ));
            }

            Ok(Self::of(&*application, on_bytes))
        }));
        read.unwrap_or_else(|panicked| match pages.damage() {
            Some(damage) => Err(damage.to_string()),
            None => panic::resume_unwind(panicked),
        })
    }

    /// Reads every row of `application`.
    pub(super) fn of(application: &dyn Application, on_bytes: OnBytes<'_>) -> Self {
        let mut rows = Hasher::new(Domain::State);
        for part in application.entries().flat_map(|(key, value)| [key, value]) {
            let bytes = part.len() as u64;
            rows.update(&bytes.to_le_bytes()).update(&part);
            on_bytes(bytes);
        }

        Self {
            state: application.state_digest(),
            usage: application.reader().usage(),
            counters: application.counters_digest(),
            rows: rows.finish(),
        }
    }

    /// Returns the name of the first part in which `other` differs.
    pub(super) fn difference(&self, other: &Self) -> Option<&'static str> {
        if self.state != other.state {
            Some("state root")
        } else if self.usage != other.usage || self.counters != other.counters {
            Some("use of resources")
        } else if self.rows != other.rows {
            Some("row in the page file")
        } else {
            None
        }
    }
}
