//! Decides which of a member's checkpoints are archived.
//!
//! A single run always uploads the newest one. A continuous archiver cannot afford that, because a
//! few scattered writes change many segments. It waits until the blocks since the last archived
//! checkpoint are as large as the changed segments. Blocks are uploaded twice, in a tail and in an
//! extent, so the total stays within three times their size. One checkpoint a day is exempt, so
//! that the time for a restore is bounded too.
//!
//! Reading back the objects that a checkpoint reuses costs a download of the whole state. Unless
//! the state is small, a continuous archiver therefore does it only for the first checkpoint of
//! each day. The days are those of the checkpoints, so several writers and restarts add no cost.

use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::store::snapshot_store::{SNAPSHOTS, parse_checkpoint};
use consortium_host::snapshots::StoredSnapshot;
use consortium_storage::Objects;

use super::checkpoint::{ReadError, read_checkpoint, views_of};
use super::names::Listing;
use super::read_back::{ReadBack, SLICE_OBJECTS};
use super::upload::Upload;
use super::{ArchiveError, manifest, thinning};

/// The allowance for the few segments that change in every checkpoint.
const ALLOWANCE_BYTES: u64 = 256 << 10;
/// A checkpoint that is this much newer than the last archived one is uploaded at any cost.
const INTERVAL_MAX: Duration = Duration::from_hours(24);
/// A continuous archiver works only on blocks for this long after a checkpoint has failed.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The state of the work on checkpoints.
#[derive(Default)]
pub(super) struct Schedule {
    /// The member's data directory.
    pub(super) data: PathBuf,
    pub(super) is_continuous: bool,
    /// The number of checkpoints that thinning leaves, or `None` to keep all.
    pub(super) keep: Option<NonZeroUsize>,
    /// The newest of the member's checkpoints that has been uploaded or skipped.
    handled: Option<Height>,
    upload: Option<Upload>,
    pub(super) read_back: ReadBack,
    failure: Option<(Instant, ArchiveError)>,
}

/// What to do with one of the member's checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Skip,
    /// Upload the objects that the archive lacks.
    Upload,
    /// Read back the objects that the archive has, and then upload the others.
    Check,
}

/// Plans a checkpoint from the time `new`, if the last archived one is from the time `old`.
fn plan_by_cost(changed_bytes: u64, block_bytes: u64, old: Duration, new: Duration) -> Plan {
    let day = |time: Duration| time.as_secs() / INTERVAL_MAX.as_secs();
    if changed_bytes > block_bytes + ALLOWANCE_BYTES && new.saturating_sub(old) < INTERVAL_MAX {
        Plan::Skip
    } else if day(old) == day(new) {
        Plan::Upload
    } else {
        Plan::Check
    }
}

/// Returns whether a checkpoint has so few objects that it is always read back.
fn is_small(snapshot: &StoredSnapshot) -> bool {
    snapshot.manifest.leaves().len() + views_of(snapshot).count() <= SLICE_OBJECTS
}

fn time_of(snapshot: &StoredSnapshot) -> Duration {
    let header = snapshot
        .proof
        .as_ref()
        .and_then(|proof| proof.headers.first());
    Duration::from_micros(header.map_or(0, |header| header.timestamp_us))
}

/// Plans a checkpoint that the archive does not have, for a continuous archiver.
fn plan_continuous(
    objects: &Objects,
    chain: &Digest,
    listing: &Listing,
    end: Height,
    new: &StoredSnapshot,
) -> Result<Plan, ArchiveError> {
    let height = new.taken.height;
    // A stray marker with a great height must not prevent all further uploads.
    let Some(&last) = listing.checkpoints.range(..=end).next_back() else {
        return Ok(Plan::Check);
    };
    if last > height {
        return Ok(Plan::Skip);
    }
    if listing.missing().iter().any(|(_, end)| *end > last) {
        return Ok(Plan::Check);
    }

    let old = match read_checkpoint(objects, chain, last) {
        Err(ReadError::Invalid { .. }) => return Ok(Plan::Check),
        other => other?,
    };

    let known: BTreeSet<Digest> = old
        .manifest
        .leaves()
        .iter()
        .map(|leaf| leaf.digest)
        .collect();
    let changed = new
        .manifest
        .leaves()
        .iter()
        .filter(|leaf| !known.contains(&leaf.digest));
    let changed_bytes: u64 = changed.map(|leaf| u64::from(leaf.bytes)).sum();

    let between = listing
        .extents
        .values()
        .filter(|known| last < known.last && known.last <= height);
    Ok(plan_by_cost(
        changed_bytes + manifest::encode(new).len() as u64,
        between.filter_map(|known| known.extent).sum(),
        time_of(&old),
        time_of(new),
    ))
}

impl Schedule {
    pub(super) fn new(data: PathBuf) -> Self {
        Self {
            data,
            ..Self::default()
        }
    }

    /// Forgets which checkpoints have been handled, because the archive has changed.
    pub(super) fn reset(&mut self) {
        self.handled = None;
        self.upload = None;
    }

    /// Returns why a continuous archiver's last attempt has failed.
    pub(super) fn failure(&self) -> Option<&ArchiveError> {
        self.failure.as_ref().map(|(_, error)| error)
    }

    /// Does a slice of the work for an archive whose last block is `end`, and adds the uploaded
    /// size to `bytes`. Returns whether more work remains.
    pub(super) fn advance(
        &mut self,
        objects: &Objects,
        chain: &Digest,
        listing: &mut Listing,
        end: Height,
        bytes: &mut u64,
    ) -> Result<bool, ArchiveError> {
        if let Some((failed_at, _)) = &self.failure
            && failed_at.elapsed() < RETRY_DELAY
        {
            return Ok(false);
        }

        self.failure = None;
        match self.try_advance(objects, chain, listing, end, bytes) {
            Err(error) if self.is_continuous => {
                self.failure = Some((Instant::now(), error));
                Ok(false)
            }
            other => other,
        }
    }

    fn try_advance(
        &mut self,
        objects: &Objects,
        chain: &Digest,
        listing: &mut Listing,
        end: Height,
        bytes: &mut u64,
    ) -> Result<bool, ArchiveError> {
        let height = if let Some(mut upload) = self.upload.take() {
            if self.read_back.advance(objects, &upload, bytes)? || upload.advance(objects, bytes)? {
                self.upload = Some(upload);
                return Ok(true);
            }
            upload.height()
        } else {
            let Some(upload) = self.unhandled(*chain, end)? else {
                return Ok(false);
            };
            listing.update_checkpoints(objects, chain)?;
            let plan = if listing.checkpoints.contains(&upload.height()) {
                // Uploading a checkpoint again replaces any of its objects that are missing.
                Plan::Upload
            } else if self.is_continuous {
                plan_continuous(objects, chain, listing, end, &upload.snapshot)?
            } else {
                Plan::Check
            };

            if plan != Plan::Skip {
                if plan == Plan::Check || is_small(&upload.snapshot) {
                    self.read_back.begin(objects, &upload)?;
                }
                self.upload = Some(upload);
                return Ok(true);
            }
            upload.height()
        };

        if let Some(keep) = self.keep {
            thinning::thin(objects, chain, keep, height)?;
        }

        listing.update_checkpoints(objects, chain)?;
        if !listing.missing().is_empty() {
            // Another writer may have filled the gap.
            listing
                .extents
                .extend(Listing::read(objects, chain)?.extents);
        }

        self.handled = Some(height);
        Ok(false)
    }

    /// Opens the member's newest checkpoint below `end`, unless it has been handled.
    fn unhandled(&self, chain: Digest, end: Height) -> Result<Option<Upload>, ArchiveError> {
        // Opening the snapshots is slow, so look at the names of their files first.
        if let Ok(files) = fs::read_dir(self.data.join(SNAPSHOTS)) {
            let heights =
                files.filter_map(|file| parse_checkpoint(file.ok()?.file_name().to_str()?));
            if heights.filter(|height| *height < end).max() <= self.handled {
                return Ok(None);
            }
        }

        Ok(Upload::open(&self.data, chain, |all| {
            all.certified().find(|snapshot| snapshot.taken.height < end)
        })?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_costly_checkpoint_waits_for_a_day_and_the_first_of_each_day_is_read_back() {
        for (changed_kib, block_kib, hours, want) in [
            (256, 0, [1, 1], Plan::Upload),
            (257, 0, [1, 24], Plan::Skip),
            (9_000, 9_000, [0, 23], Plan::Upload),
            (9_000, 9_000, [23, 24], Plan::Check),
            (9_000, 8_000, [0, 23], Plan::Skip),
            (9_000_000, 0, [1, 25], Plan::Check),
        ] {
            let [old, new] = hours.map(Duration::from_hours);
            let got = plan_by_cost(changed_kib << 10, block_kib << 10, old, new);
            assert_eq!(got, want, "{changed_kib} {block_kib} {hours:?}");
        }
    }
}
