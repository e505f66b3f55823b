//! The lower bounds of an inner node's children, in a form that is quick to search.
//!
//! Neighbouring bounds usually share a long prefix. A search compares that prefix once, and then
//! compares the next eight bytes of each bound as a number, called its *head*.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use consortium_crypto::Digest;
use consortium_lanes::Region;

use super::digests::bounds_digest;
use super::page::Hashing;

/// The size of the header: the number of bounds and the length of the shared prefix (u32 each).
const HEADER_BYTES: usize = 8;
/// The size of a bound's slot: its head (u64) and the offset of its end (u32).
const SLOT_BYTES: usize = 12;
/// The number of bytes that are prefetched. It covers all bounds unless they are unusually long.
const PREFETCHED_BYTES: usize = 512;

/// The header, a slot for each bound, the bounds, and their digest if the node is hashed by rows.
/// Versions of a node share them until one of its children is split or joined.
#[derive(Clone, Debug)]
pub(super) struct Bounds(Arc<[u8]>);

impl Bounds {
    /// Packs `lows`, which must be ascending. The first one is never searched, so the shared prefix
    /// is that of the others.
    pub(super) fn new<'a>(
        lows: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
        hashing: Hashing,
    ) -> Self {
        let number = |number: usize| {
            let number = u32::try_from(number).expect("a page must be under 4 GiB");
            number.to_le_bytes()
        };

        let second = lows.clone().nth(1);
        let last = lows.clone().last();
        let shared = match (second, last) {
            (Some(second), Some(last)) => shared_bytes(second, last),
            _ => 0,
        };

        let mut end = HEADER_BYTES + lows.len() * SLOT_BYTES;
        let digest = (hashing == Hashing::ByRows).then(|| bounds_digest(lows.clone()));
        let digest = digest.as_ref().map_or(&[][..], |digest| &digest.0);
        let length = end + lows.clone().map(<[u8]>::len).sum::<usize>() + digest.len();
        let mut packed = Arc::<[u8]>::from_iter(std::iter::repeat_n(0, length));
        let bytes = Arc::get_mut(&mut packed).expect("new bounds must not be shared");

        bytes[..HEADER_BYTES].copy_from_slice([number(lows.len()), number(shared)].as_flattened());
        for (index, low) in lows.enumerate() {
            bytes[end..][..low.len()].copy_from_slice(low);
            end += low.len();
            let slot = &mut bytes[HEADER_BYTES + index * SLOT_BYTES..][..SLOT_BYTES];
            slot[..8].copy_from_slice(&head(low.get(shared..).unwrap_or_default()).to_le_bytes());
            slot[8..].copy_from_slice(&number(end));
        }
        bytes[end..].copy_from_slice(digest);

        Self(packed)
    }

    /// Returns the digest of the bounds, if their node is hashed by rows.
    #[inline]
    pub(super) fn digest(&self) -> Option<Digest> {
        let end = self.range(self.len().checked_sub(1)?).end;
        self.0[end..].try_into().ok().map(Digest)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn prefetch(&self) {
        Region::of(&*self.0)
            .first(PREFETCHED_BYTES)
            .with_counts()
            .prefetch();
    }

    #[inline]
    fn number(&self, offset: usize) -> usize {
        let bytes = self.0[offset..].first_chunk();
        u32::from_le_bytes(*bytes.expect("a number must lie within the bounds")) as usize
    }

    #[inline]
    fn len(&self) -> usize {
        self.number(0)
    }

    /// Returns the lower bound of the child at `index`.
    #[inline]
    pub(super) fn get(&self, index: usize) -> &[u8] {
        &self.0[self.range(index)]
    }

    /// Returns the position of a child's lower bound in [`Bounds::bytes`].
    #[inline]
    pub(super) fn range(&self, index: usize) -> Range<usize> {
        let end_of = |index: usize| self.number(HEADER_BYTES + index * SLOT_BYTES + 8);
        let start = match index {
            0 => HEADER_BYTES + self.len() * SLOT_BYTES,
            _ => end_of(index - 1),
        };
        start..end_of(index)
    }

    /// Returns the index of the child whose range contains `key`.
    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        let count = self.len();
        let shared = self.number(4);
        if count < 2 {
            return 0;
        }

        match key[..shared.min(key.len())].cmp(&self.get(1)[..shared]) {
            Ordering::Less => return 0,
            Ordering::Greater => return count - 1,
            Ordering::Equal => {}
        }

        let wanted = head(&key[shared..]);
        let slots = &self.0[HEADER_BYTES..].as_chunks::<SLOT_BYTES>().0[1..count];
        let head_in = |&[head @ .., _, _, _, _]: &[u8; SLOT_BYTES]| u64::from_le_bytes(head);
        let mut index = slots.iter().filter(|slot| head_in(slot) < wanted).count();
        while slots.get(index).map(head_in) == Some(wanted) && self.get(index + 1) <= key {
            index += 1;
        }
        index
    }
}

/// Returns the length of the common prefix of two keys.
pub(super) fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    let pairs = one.iter().zip(other);
    pairs.take_while(|(one, other)| one == other).count()
}

/// Returns the first eight of `bytes`, padded with zeros. Greater bytes never have a smaller head.
#[inline]
fn head(bytes: &[u8]) -> u64 {
    if let Some(first) = bytes.first_chunk() {
        return u64::from_be_bytes(*first);
    }

    let shifted = bytes.iter().enumerate();
    shifted.fold(0, |head, (index, byte)| {
        head | u64::from(*byte) << (56 - 8 * index)
    })
}
