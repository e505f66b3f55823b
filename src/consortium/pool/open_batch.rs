//! A batch that is being closed.
//!
//! Source: `docs/reference/formats.md`, batches. In: groups in order.
//! Out: a batch whose bytes others accept. Holds: its size is known before it is encoded.
//! Elsewhere: which groups, and when (`pool`).

use bytes::Bytes;

use super::fair_queue::Queued;
use super::weight::Weight;
use crate::blocks::{Batch, CheckedBatch, Group, SignedGroup, codec};
use crate::crypto::{Digest, Domain, Verified};

/// Bytes that a batch needs beside its groups: their count.
const EXTRA_BYTES: usize = 8;

/// Groups that go together.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenBatch {
    signed: Vec<SignedGroup>,
    groups: Vec<Group>,
    held: Weight,
}

impl OpenBatch {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// The batch as it is now.
    pub(super) fn weight(&self) -> Weight {
        self.held.plus(Weight {
            bytes: EXTRA_BYTES,
            ..Weight::default()
        })
    }

    pub(super) fn push(&mut self, queued: Queued) {
        self.held.add(queued.weight());
        self.signed.push(queued.signed);
        self.groups.push(queued.group);
    }

    /// The batch, which is none that was `taken` before and has at most so many bytes; the groups
    /// where there is no such batch.
    ///
    /// The very same groups may have been ordered and not have executed, say because they met a
    /// full memory. Others drop late copies by digest, so these need another.
    pub(super) fn close(
        mut self,
        taken: impl Fn(&Digest) -> bool,
        bytes_max: usize,
    ) -> Result<Verified<CheckedBatch>, Vec<Group>> {
        loop {
            let groups = std::mem::take(&mut self.signed);
            let batch = Batch { groups };
            let bytes = Bytes::from(codec::encode(&batch));
            assert_eq!(
                bytes.len(),
                self.weight().bytes,
                "the size of a batch is foreseen"
            );
            let digest = Digest::of(Domain::Batch, &bytes);
            if !taken(&digest) {
                return Ok(Verified::vouch(CheckedBatch {
                    digest,
                    bytes,
                    groups: self.groups,
                }));
            }
            self.signed = batch.groups;
            if !self.lengthen(bytes_max) {
                return Err(self.groups);
            }
        }
    }

    /// Repeats the smallest group, which executes once all the same; whether it fits.
    fn lengthen(&mut self, most: usize) -> bool {
        let smallest = self.signed.iter().zip(&self.groups);
        let smallest = smallest.min_by_key(|(signed, _)| signed.bytes.len());
        let Some((signed, group)) = smallest else {
            return false;
        };
        let (signed, group) = (signed.clone(), group.clone());
        let queued = Queued { signed, group };
        let fits = self.weight().bytes + queued.weight().bytes <= most;
        if fits {
            self.push(queued);
        }
        fits
    }
}
