//! Removes a damaged local database, so that it is rebuilt from the log and the snapshots.
//!
//! Repeated damage indicates a failing disk, so the number of rebuilds per day is limited.

use std::path::Path;

use consortium_datadir::error::NodeError;
use consortium_storage::{remade_tables, remove_tables};

/// The maximum number of rebuilds within a day. A disk that damages the database more often is
/// likely to damage the log too, and the log cannot be rebuilt.
const REMAKES_MAX: usize = 3;

/// Removes the damaged database in `dir`. `why` is a description of the damage. Fails without
/// removing anything if the database has been rebuilt too often.
pub(crate) fn make_way(dir: &Path, why: &str) -> Result<(), NodeError> {
    let shown = dir.display();
    if remade_tables(dir) >= REMAKES_MAX {
        let reason = format!(
            "the local database in {shown} is damaged again after being rebuilt {REMAKES_MAX} \
             times within a day: {why}. The disk is probably failing. Move the member's directory \
             to another disk and start it there, or remove {shown} to try this disk once more"
        );
        return Err(NodeError::Failed { reason });
    }

    let times = remove_tables(dir).map_err(|source| NodeError::System {
        what: format!("cannot remove the damaged local database in {shown}"),
        source,
    })?;

    let what =
        "the local database is damaged; rebuilding it from the newest checkpoint and the log";
    tracing::warn!(%why, times, "{what}");
    Ok(())
}
