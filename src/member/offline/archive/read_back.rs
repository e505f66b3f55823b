//! Reads back the archived objects that a checkpoint reuses, and replaces the damaged ones.
//!
//! Checkpoints share their unchanged segments and the steps of the view chain, so one damaged
//! object would otherwise spoil every later checkpoint. Only a download can show the damage, and
//! `schedule` decides when that is worth its cost.
//!
//! Invariants:
//! - An object is replaced only if it is damaged, so an intact archive causes no upload. Tested by
//!   `only_a_damaged_object_is_replaced`.
//! - A missing object is left to `upload`, because another writer may have thinned it out. Tested
//!   by `only_a_damaged_object_is_replaced`.

use bytes::Bytes;
use consortium_blocks::codec::ENCODED_BYTES_MAX;
use consortium_checkpoint::Leaf;
use consortium_committee::{Height, ViewId};
use consortium_storage::{Objects, ObjectsError, in_parallel};

use super::checkpoint::{decode_step, views_of};
use super::names::{segment_name, step_name};
use super::upload::Upload;

/// The number of objects that are read before new blocks are archived again. With the default size
/// of segments, that is about 16 MiB.
pub(super) const SLICE_OBJECTS: usize = 256;

/// An object that several checkpoints can share.
enum Part {
    Segment(Leaf),
    Step(ViewId),
}

/// The progress of reading one checkpoint back. It outlasts a failed upload, so that a retry does
/// not download everything again.
#[derive(Default)]
pub(super) struct ReadBack {
    height: Option<Height>,
    unread: Vec<Part>,
    /// The number of objects that have been replaced, over all checkpoints.
    pub(super) repaired: u64,
}

impl ReadBack {
    /// Finds the objects that `upload` would reuse, unless that has already happened.
    pub(super) fn begin(&mut self, objects: &Objects, upload: &Upload) -> Result<(), ObjectsError> {
        if self.height == Some(upload.height()) {
            return Ok(());
        }

        let segments = upload.reused(objects)?.into_iter().map(Part::Segment);
        let steps = views_of(&upload.snapshot).map(Part::Step);
        self.height = Some(upload.height());
        self.unread = segments.chain(steps).collect();
        Ok(())
    }

    /// Reads the next slice, and adds the size of the replacements to `bytes`. Returns `false` if
    /// nothing was left to read for `upload`.
    pub(super) fn advance(
        &mut self,
        objects: &Objects,
        upload: &Upload,
        bytes: &mut u64,
    ) -> Result<bool, ObjectsError> {
        if self.height != Some(upload.height()) || self.unread.is_empty() {
            return Ok(false);
        }

        let start = self.unread.len().saturating_sub(SLICE_OBJECTS);
        let written = in_parallel(&self.unread[start..], |part| match part {
            Part::Segment(leaf) => repair(
                objects,
                &segment_name(&upload.chain, &leaf.digest),
                leaf.bytes.into(),
                |stored| leaf.is_of(stored),
                || upload.segment(leaf),
            ),
            // We cannot compare with our copy, because members' certificates for a step can differ.
            Part::Step(view) => repair(
                objects,
                &step_name(&upload.chain, *view),
                ENCODED_BYTES_MAX as u64,
                |stored| decode_step(stored).is_ok(),
                || upload.step(*view),
            ),
        })?;

        self.repaired += written.iter().filter(|bytes| **bytes > 0).count() as u64;
        *bytes += written.iter().sum::<u64>();
        self.unread.truncate(start);
        Ok(true)
    }
}

/// Replaces the object `name` with `ours` if it is damaged, and returns the size written.
fn repair(
    objects: &Objects,
    name: &str,
    bytes_max: u64,
    is_intact: impl Fn(&Bytes) -> bool,
    ours: impl FnOnce() -> Result<Bytes, ObjectsError>,
) -> Result<u64, ObjectsError> {
    let is_damaged = || match objects.get(name, bytes_max) {
        Ok(stored) => Ok(!is_intact(&stored)),
        Err(ObjectsError::TooLong { .. }) => Ok(true),
        Err(ObjectsError::Missing { .. }) => Ok(false),
        Err(error) => Err(error),
    };
    if !is_damaged()? {
        return Ok(0);
    }

    let bytes = ours()?;
    let is_replaced = objects.advance(name, &bytes, is_damaged)?;
    Ok(if is_replaced { bytes.len() as u64 } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_damaged_object_is_replaced() {
        for (stored, want_bytes, want) in [
            (Some("good"), 0, Some("good")),
            (Some("gold"), 4, Some("good")),
            (Some("goods"), 4, Some("good")),
            (Some(""), 4, Some("good")),
            (None, 0, None),
        ] {
            let objects = Objects::in_memory(1).remove(0);
            if let Some(stored) = stored {
                objects.create("part", stored.into()).expect("written");
            }
            let written = repair(&objects, "part", 4, |it| it == "good", || Ok("good".into()));
            assert_eq!(written.expect("repaired"), want_bytes, "{stored:?}");
            assert_eq!(objects.get("part", 9).ok(), want.map(Bytes::from));
        }
    }
}
