//! Compares the saved image of a paged application, such as `records`, with the replayed state.
//!
//! The image is opened in the same way as at startup, and then all of its pages are read.

use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use consortium_application::Application;
use consortium_committee::Height;
use consortium_node::store::saved_state::{open_pages, reopen};
use consortium_storage::Tables;

/// Opens the image at `height` in the copied database in `dir`, and checks the checksums of its
/// pages. The error describes the damage.
pub(super) fn open(
    mut application: Box<dyn Application>,
    tables: &dyn Tables,
    dir: &Path,
    height: Height,
) -> Result<Box<dyn Application>, String> {
    let pages = open_pages(&mut *application, dir).map_err(|error| error.to_string())?;
    // An application panics if it cannot read one of its pages.
    let reopen = AssertUnwindSafe(|| reopen(&mut *application, tables, height, &|| true));
    match (panic::catch_unwind(reopen), &pages) {
        (Ok(reopened), _) => reopened.map_err(|error| error.to_string())?,
        (Err(panicked), pages) => match pages.as_ref().and_then(|pages| pages.damage()) {
            Some(damage) => return Err(damage.to_string()),
            None => panic::resume_unwind(panicked),
        },
    }
    let checked = pages.iter().try_for_each(|pages| pages.reclaim(true));
    checked.map_err(|error| error.to_string())?;
    Ok(application)
}

/// Returns the name of the first part of the `saved` state that differs from the `replayed` one.
pub(super) fn difference(
    saved: &dyn Application,
    replayed: &dyn Application,
) -> Option<&'static str> {
    if saved.state_digest() != replayed.state_digest() {
        Some("state root")
    } else if saved.reader().usage() != replayed.reader().usage()
        || saved.counters_digest() != replayed.counters_digest()
    {
        Some("use of resources")
    } else if !saved.entries().eq(replayed.entries()) {
        Some("row in the page file")
    } else {
        None
    }
}
