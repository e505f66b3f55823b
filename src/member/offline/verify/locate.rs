//! Determines the heights of findings that have only a position in the log.
//!
//! This needs a second pass over the log, which is made only if there are such findings.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_replica::{Record, log_records};
use consortium_storage::{LogError, Position, verify_log};

use super::findings::{Findings, Place};
use super::walk::Log;

/// The unit in which a disk writes. A torn write ends at a multiple of it.
const SECTOR_BYTES: u64 = 512;

/// Assigns a block height to each fault for which only a log position is known.
///
/// A fault gets the height of the next block in the log. A fault in a batch gets the height of the
/// block that refers to the batch.
pub(super) fn places(log: &Log, findings: &mut Findings) -> Result<(), LogError> {
    let mut wanted: Vec<Position> = Vec::new();
    let mut batches: BTreeMap<Digest, Height> = BTreeMap::new();
    for finding in findings.iter_mut() {
        match finding.place {
            Place::At(position) => wanted.push(position),
            Place::Batch(digest, position) => {
                wanted.push(position);
                batches.insert(digest, Height(0));
            }
            Place::Height(_) | Place::Tip => {}
        }
    }
    if wanted.is_empty() && batches.is_empty() {
        return Ok(());
    }

    let mut heights: BTreeMap<Position, Height> = BTreeMap::new();
    wanted.sort_unstable();
    let mut wanted = wanted.into_iter().peekable();
    let mut last = Height(0);
    verify_log(&log.dir, log.store, |record| {
        while let Some(position) = wanted.next_if(|position| *position < record.position) {
            heights.insert(position, last.next());
        }

        let decoded = log_records::decode(record.kind, record.payload);
        let Ok(Record::Block(block)) = decoded else {
            return;
        };
        last = block.header.height;
        for batch in block.body.batches() {
            if let Some(height) = batches.get_mut(&batch.digest()) {
                *height = last;
            }
        }
    })?;

    for finding in findings.iter_mut() {
        let height = match finding.place {
            Place::At(position) => heights.get(&position).copied(),
            Place::Batch(digest, position) => {
                let named = batches
                    .get(&digest)
                    .copied()
                    .filter(|height| *height > Height(0));
                named.or(heights.get(&position).copied())
            }
            Place::Height(_) | Place::Tip => continue,
        };
        finding.place = Place::Height(height.unwrap_or(last.next()));
    }
    Ok(())
}

/// Returns whether the record at `offset`, whose checksum failed, looks like a torn write. A record
/// looks torn if the file contains only zeros from some sector boundary inside the record onwards.
///
/// `offset` is the start of the record's frame, whose first four bytes are its length.
pub(super) fn is_torn(file: &Path, offset: u64) -> bool {
    let look = || {
        let file = File::open(file)?;
        // The file may have shrunk since the record was read.
        let rest_bytes = file.metadata()?.len().saturating_sub(offset);
        let mut rest = vec![0; usize::try_from(rest_bytes).unwrap_or(0)];
        file.read_exact_at(&mut rest, offset)?;
        Ok::<_, std::io::Error>(rest)
    };
    let Ok(rest) = look() else { return false };
    let Some((length, _)) = rest.split_first_chunk() else {
        return false;
    };

    let end = offset + u64::from(u32::from_le_bytes(*length));
    let last = rest.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + offset;
    (last + 1).next_multiple_of(SECTOR_BYTES) < end
}
