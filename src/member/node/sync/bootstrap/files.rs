//! The files in which a bootstrap records its progress, apart from segments and reconfiguration
//! blocks.
//!
//! They contain the request to bootstrap, the chosen snapshot (the *target*), the pages of its
//! manifest, and the recent block that our chain must reach (the *anchor*). Downloaded data that is
//! unreadable is fetched again.

use std::fs;
use std::path::Path;

use consortium_blocks::BlockRef;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_bootstrap::{Held, Target};
use consortium_committee::{Height, ViewId};
use consortium_datadir::error::NodeError;
use consortium_datadir::store::BOOTSTRAP;
use consortium_datadir::store::snapshot_store::{self, SnapshotStore, SnapshotStoreError};
use consortium_storage::{SealedError, read_sealed, write_sealed};

use crate::status::progress::Progress;

pub(crate) const WANTED: &str = "wanted";
pub(crate) const TARGET: &str = "target";
pub(crate) const ANCHOR: &str = "anchor";

/// Records that the next start must fetch a checkpoint. `local` is the height of our own ledger.
pub(crate) fn want(data: &Path, local: Height) -> Result<(), SealedError> {
    write_sealed(&data.join(BOOTSTRAP), WANTED, &local.0.to_le_bytes())
}

/// Returns the height of our own ledger if a checkpoint has to be fetched.
pub(crate) fn wanted(data: &Path) -> Result<Option<Height>, SealedError> {
    let bytes = match read_sealed(&data.join(BOOTSTRAP), WANTED) {
        // The file's existence is enough to show that a checkpoint is needed.
        Err(SealedError::Damaged { .. }) => return Ok(Some(Height(0))),
        read => read?,
    };
    let local = bytes.and_then(|bytes| bytes[..].try_into().ok());
    Ok(local.map(|bytes| Height(u64::from_le_bytes(bytes))))
}

/// Returns the anchor, a recent block that a quorum signed during our bootstrap. Our chain must
/// contain this block. Returns `None` if there is no anchor or our chain has already reached it.
pub(crate) fn anchor(data: &Path) -> Result<Option<BlockRef>, SealedError> {
    let bytes = read_sealed(&data.join(BOOTSTRAP), ANCHOR)?;
    Ok(bytes.and_then(|bytes| codec::decode(&bytes, ENCODED_BYTES_MAX).ok()))
}

/// Deletes the record of the block that a quorum signed during our bootstrap, once our chain has
/// reached that block.
pub(crate) fn forget_anchor(data: &Path) {
    let folder = data.join(BOOTSTRAP);
    // If this fails, the next start just compares that block again.
    fs::remove_file(folder.join(ANCHOR)).ok();
    fs::remove_dir(folder).ok(); // fails if another bootstrap has files there
}

/// Discards the reconfiguration blocks for view `first` and later views, because they conflict with
/// the trusted block in the `pin` setting. `pinned` is the view that this block starts.
pub(crate) fn forget_steps(
    first: ViewId,
    pinned: ViewId,
    snapshot_store: &SnapshotStore,
) -> Result<(), NodeError> {
    tracing::warn!(
        view = %pinned,
        "discarding the membership history on disk, because it does not match the pinned \
         (trusted) view"
    );
    Ok(snapshot_store::forget_steps(snapshot_store, first)?)
}

/// Loads what an earlier attempt has left on disk, discarding any damaged parts.
pub(crate) fn held(
    snapshot_store: &SnapshotStore,
    folder: &Path,
    progress: &Progress,
) -> Result<Held, NodeError> {
    let mut steps = Vec::new();
    let mut heights = snapshot_store.steps();
    heights.sort_by_key(|(_, view)| *view);
    for (next, (height, view)) in (1..).zip(heights) {
        progress.ensure_running()?;
        match snapshot_store.step(height) {
            Ok(Some(step)) if view == ViewId(next) => steps.push(step),
            Ok(_) => break,
            Err(
                error @ (SnapshotStoreError::Sealed(SealedError::Damaged { .. })
                | SnapshotStoreError::Wrong { .. }),
            ) => {
                tracing::warn!(
                    %error, "the stored history of committee changes is damaged; fetching \
                     it again from the first damaged entry"
                );
                snapshot_store::forget_steps(snapshot_store, view)?;
                break;
            }
            Err(error) => return Err(error.into()),
        }
    }

    let damaged = snapshot_store
        .packs()
        .forget_damaged(&|| !progress.is_ended())?;
    if damaged > 0 {
        tracing::warn!(
            damaged,
            "some segments on disk are damaged; fetching them again"
        );
    }

    let target: Option<Target> = read(folder, TARGET)?;
    let mut pages = Vec::new();
    if target.is_some() {
        while let Some(page) = read(folder, &page_name(pages.len()))? {
            pages.push(page);
        }
    }

    Ok(Held {
        steps,
        target: target.map(Box::new),
        pages,
        segments: snapshot_store.packs().digests(),
    })
}

/// Removes the description and manifest pages of the chosen snapshot, but keeps its segments.
pub(crate) fn forget_target(folder: &Path) -> Result<(), NodeError> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    for entry in entries {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name == TARGET || name.starts_with("page-") {
            fs::remove_file(entry.path()).map_err(|source| NodeError::System {
                what: format!("cannot remove {}", entry.path().display()),
                source,
            })?;
        }
    }
    Ok(())
}

pub(crate) fn page_name(page: usize) -> String {
    format!("page-{page:06}")
}

fn read<T: serde::Serialize + serde::de::DeserializeOwned>(
    folder: &Path,
    name: &str,
) -> Result<Option<T>, SealedError> {
    // Files that are damaged or in an older format are fetched again.
    let bytes = match read_sealed(folder, name) {
        Err(SealedError::Damaged { path }) => {
            tracing::warn!(
                path = %path.display(), "a bootstrap file is damaged; fetching it again"
            );
            None
        }
        read => read?,
    };
    Ok(bytes.and_then(|bytes| codec::decode(&bytes, ENCODED_BYTES_MAX).ok()))
}
