//! A batch under construction. Its encoded size is tracked as transactions are added, so that it
//! stays within the limit that other members enforce.
//!
//! The encoding is in `docs/reference/formats.md`.

use bytes::Bytes;
use consortium_blocks::{Batch, CheckedBatch, Group, SignedGroup, codec};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, Domain, Verified};

use super::fair_queue::Queued;
use super::weight::Weight;

/// An encoded batch starts with the number of transaction groups in it. This is the size of that
/// number in bytes.
const EXTRA_BYTES: usize = 8;

/// The transaction groups collected for the next batch.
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

    /// Returns the group that was added first.
    pub(super) fn first(&self) -> Option<&Group> {
        self.groups.first()
    }

    /// Returns the weight that the batch would have if it were closed now.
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

    /// Encodes the batch, and pads it for as long as the callback `taken` reports that its digest
    /// is already in use. If padding would exceed `bytes_max`, returns the batch anyway if
    /// `may_repeat` is set, and otherwise returns its transaction groups as the error.
    ///
    /// Padding is needed because the same transactions may have been committed before without
    /// executing, for example with the verdict `Busy`. Other members would ignore an identical
    /// batch as a late copy.
    pub(super) fn close(
        mut self,
        taken: impl Fn(&Digest) -> bool,
        bytes_max: usize,
        may_repeat: bool,
    ) -> Result<Verified<CheckedBatch>, Vec<Group>> {
        loop {
            let groups = std::mem::take(&mut self.signed);
            let batch = Batch { groups };
            let bytes = Bytes::from(codec::encode_sized(&batch, self.weight().bytes));
            assert_eq!(
                bytes.len(),
                self.weight().bytes,
                "the encoded batch must have the predicted size"
            );

            let digest = Digest::of(Domain::Batch, &bytes);
            if taken(&digest) {
                self.signed = batch.groups;
                if self.lengthen(bytes_max) {
                    continue;
                }
                if !may_repeat {
                    return Err(self.groups);
                }
            }

            return Ok(vouch(CheckedBatch {
                digest,
                bytes,
                groups: self.groups,
            }));
        }
    }

    /// Pads the batch by adding a second copy of its smallest transaction group. The repeated
    /// transactions still execute only once. Returns false if the batch would exceed `most` bytes.
    fn lengthen(&mut self, most: usize) -> bool {
        let smallest = self.signed.iter().zip(&self.groups);
        let smallest = smallest.min_by_key(|(signed, _)| signed.bytes.len());
        let Some((signed, group)) = smallest else {
            return false;
        };

        let queued = Queued {
            signed: signed.clone(),
            group: group.clone(),
        };
        if self.weight().bytes + queued.weight().bytes > most {
            return false;
        }

        self.push(queued);
        true
    }
}
