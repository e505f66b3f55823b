//! Deletes old saved ids, at a cost that does not depend on how many there are.
//!
//! A saved id is still useful after its transaction has expired, because a late retry is then
//! rejected instead of being signed again. So ids are deleted only to make room, oldest first.
//!
//! Each saved id has an empty file named `EXPIRY-DIGEST` in one of many small directories
//! (*buckets*), which its digest selects. A new id lists only its own bucket, and processes need no
//! lock. An id that is not in it stays.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use consortium_committee::Height;
use consortium_crypto::Digest;

use super::{IDS_MAX, Kept, failed, make_private};
use crate::ClientError;
use crate::error::bad_file;

const BUCKETS: usize = 1_024;
/// The number of ids in a bucket from which expired ones are deleted.
const BUCKET_IDS: usize = IDS_MAX / BUCKETS;
/// The number of unexpired ids in a bucket at which new ones are rejected. It is far above
/// [`BUCKET_IDS`], because buckets fill unevenly.
const BUCKET_IDS_MAX: usize = 4 * BUCKET_IDS;

/// Adds the id with this `digest` to the directory `index`. To make room, it deletes files from the
/// directory `ids` whose transactions expired before `height`.
pub(super) fn add(
    index: &Path,
    ids: &Path,
    digest: &Digest,
    expiry: Height,
    height: Height,
) -> Result<(), ClientError> {
    let [low, high, ..] = *digest.as_bytes();
    let number = usize::from(u16::from_le_bytes([low, high])) % BUCKETS;
    let bucket = index.join(number.to_string());
    make_private(&bucket)?;

    let files = fs::read_dir(&bucket).map_err(failed(&bucket))?;
    let entries = files.filter_map(|file| {
        let name = file.ok()?.file_name();
        let (expiry, digest) = name.to_str()?.split_once('-')?;
        Some((Height(expiry.parse().ok()?), digest.to_owned()))
    });
    let mut entries: Vec<_> = entries.collect();
    entries.sort_unstable();

    let expired = entries.partition_point(|(expiry, _)| *expiry < height);
    if entries.len() - expired >= BUCKET_IDS_MAX {
        let reason = "this directory contains too many ids that have not expired; wait until some \
                      expire, or use another CONSORTIUM_HOME";
        return Err(bad_file(ids, reason));
    }

    let surplus = (entries.len() + 1).saturating_sub(BUCKET_IDS);
    for (expiry, digest) in &entries[..surplus.min(expired)] {
        // The entry may come from a process that lost the race to save this id, so check the file.
        let path = ids.join(format!("{digest}.json"));
        let kept = serde_json::from_slice::<Kept>(&fs::read(&path).unwrap_or_default());
        if kept.is_ok_and(|kept| kept.expiry <= *expiry) {
            remove(&path)?;
        }
        remove(&bucket.join(format!("{expiry}-{digest}")))?;
    }

    let entry = bucket.join(format!("{expiry}-{digest}"));
    File::create(&entry).map(drop).map_err(failed(&entry))
}

/// Deletes a file that another process may be deleting too.
fn remove(path: &Path) -> Result<(), ClientError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}
