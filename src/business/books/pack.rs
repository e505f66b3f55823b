//! Packs the pages of a closed prefix into objects, and builds an index of those objects.
//!
//! Pages arrive sorted by their lowest key, with parents first. A pack of depth 0 holds pages, and
//! a deeper pack holds the first position and the digest of each pack below it. Finding a page
//! therefore takes one object for each depth, and writing needs one open pack for each depth.

use std::cmp::Reverse;

use bytes::Bytes;
use consortium_crypto::{Digest, Domain};
use consortium_util::Reader;

const HEAD: &[u8] = b"consortium pack 1\n";
/// A pack ends once it has this size. An index of this size covers about 15 GiB of pages.
const PACK_BYTES: usize = if cfg!(test) { 256 } else { 1 << 20 };
/// The maximum size of a pack, which leaves room for a last page with the longest value.
pub(super) const PACK_BYTES_MAX: u64 = 2 << 20;

/// The lowest row key of a page and its level in the tree, in the order in which pages are stored.
type Position = (Bytes, Reverse<u8>);

/// A decoded pack.
pub(super) struct Pack {
    pub(super) depth: u8,
    items: Vec<(Position, Bytes)>,
}

impl Pack {
    /// Returns `None` if `bytes` is not a pack.
    pub(super) fn decode(bytes: &Bytes) -> Option<Self> {
        let mut reader = Reader::new(bytes.strip_prefix(HEAD)?);
        let depth = reader.u8().ok()?;

        let mut items: Vec<(Position, Bytes)> = Vec::new();
        while !reader.is_empty() {
            let low = bytes.slice_ref(reader.prefixed().ok()?);
            let position = (low, Reverse(reader.u8().ok()?));
            if items.last().is_some_and(|(last, _)| *last >= position) {
                return None;
            }
            items.push((position, bytes.slice_ref(reader.prefixed().ok()?)));
        }

        Some(Self { depth, items })
    }

    /// Returns the page at this position, or in an index the digest of the pack that may have it.
    pub(super) fn find(&self, low: &Bytes, level: u8) -> Option<&Bytes> {
        let wanted = (low.clone(), Reverse(level));
        let after = self
            .items
            .partition_point(|(position, _)| *position <= wanted);
        let (position, body) = self.items.get(after.checked_sub(1)?)?;
        (self.depth > 0 || *position == wanted).then_some(body)
    }
}

/// Returns the digest after which a pack is named.
pub(super) fn digest_of(pack: &[u8]) -> Digest {
    Digest::of(Domain::Archive, pack)
}

/// Appends `part` with its length (u32).
pub(super) fn write_part(part: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(part.len()).expect("a part of an object must be under 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(part);
}

/// A pack that is being filled.
struct OpenPack {
    bytes: Vec<u8>,
    first: Option<Position>,
}

impl OpenPack {
    fn new(depth: usize) -> Self {
        let depth = u8::try_from(depth).expect("each depth must have fewer packs than the last");
        let bytes = [HEAD, &[depth]].concat();
        Self { bytes, first: None }
    }
}

/// Turns sorted pages into packs. The same pages always give the same packs.
pub(super) struct Packer {
    /// The open pack of each depth.
    open: Vec<OpenPack>,
}

impl Packer {
    pub(super) fn new() -> Self {
        let open = vec![OpenPack::new(0)];
        Self { open }
    }

    /// Adds the next page, and returns the packs that are complete.
    pub(super) fn add(&mut self, low: Bytes, level: u8, page: &[u8]) -> Vec<Bytes> {
        let mut complete = Vec::new();
        self.push(0, (low, Reverse(level)), page, &mut complete);
        complete
    }

    /// Returns the remaining packs, and the root from which all others can be found.
    pub(super) fn finish(mut self) -> (Vec<Bytes>, Bytes) {
        let mut complete = Vec::new();
        let mut depth = 0;
        while depth + 1 < self.open.len() {
            self.end(depth, &mut complete);
            depth += 1;
        }

        (complete, self.open.swap_remove(depth).bytes.into())
    }

    fn push(&mut self, depth: usize, position: Position, body: &[u8], complete: &mut Vec<Bytes>) {
        if depth == self.open.len() {
            self.open.push(OpenPack::new(depth));
        }
        if self.open[depth].bytes.len() >= PACK_BYTES {
            self.end(depth, complete);
        }

        let pack = &mut self.open[depth];
        let (low, Reverse(level)) = &position;
        write_part(low, &mut pack.bytes);
        pack.bytes.push(*level);
        write_part(body, &mut pack.bytes);
        pack.first.get_or_insert(position);
    }

    fn end(&mut self, depth: usize, complete: &mut Vec<Bytes>) {
        let pack = std::mem::replace(&mut self.open[depth], OpenPack::new(depth));
        let first = pack.first.expect("only a pack with an item may be ended");

        let digest = digest_of(&pack.bytes);
        complete.push(pack.bytes.into());
        self.push(depth + 1, first, digest.as_bytes(), complete);
    }
}
