//! The digests of pages that are hashed by rows.
//!
//! They are nested, so that a proof can show exactly as much of a row as a query needs: all of it,
//! its key and metadata, its key alone, or nothing but its digest. A put hashes its own row and the
//! digests beside it, and never the other rows of its leaf.
//!
//! ```text
//! value digest  = H(14, value)
//! body digest   = H(13, metadata, value digest)
//! row digest    = H(12, key, body digest)
//! leaf digest   = H(10, the digests of the rows)
//! bounds digest = H(15, each child's lower bound after its length as a u16)
//! inner digest  = H(11, bounds digest, the digests of the children)
//! ```
//!
//! `H` is BLAKE3 under `Domain::Map`, and the tags are hexadecimal bytes that nothing else in that
//! domain starts with. Each input can be divided into its fields in only one way.

use consortium_crypto::{Digest, Domain, Hasher};
use smallvec::SmallVec;

use super::page::Row;

pub(super) const LEAF: u8 = 0x10;
pub(super) const INNER: u8 = 0x11;
const ROW: u8 = 0x12;
const BODY: u8 = 0x13;
const VALUE: u8 = 0x14;
const BOUNDS: u8 = 0x15;

/// The number of inputs that are hashed together. They fill the vector lanes several times, and
/// still fit in the processor's cache.
pub(super) const INPUTS_AT_ONCE: usize = 32;

/// The offset of the length of the signer's name in an earlier version (`h`) and in an entry (`e`).
const NAME_IN_VERSION: usize = 3 * 8 + 32;
const NAME_IN_ENTRY: usize = 2 * 8 + 1 + NAME_IN_VERSION;
/// The start of a forgettable value. It counts as metadata, because queries need it on its own.
const FORGETTABLE: &[u8] = b"forgettable:";

/// Divides the body of a row into its metadata and its value. Only versions have metadata, which
/// ends with the signer's name and a flag. Digests depend on this division, so it must not change,
/// and it is defined for malformed rows too.
pub(crate) fn split_body<'a>(key: &[u8], body: &'a [u8]) -> (&'a [u8], &'a [u8]) {
    let offset = match key.first() {
        Some(b'e') => NAME_IN_ENTRY,
        Some(b'h') => NAME_IN_VERSION,
        Some(_) | None => return body.split_at(0),
    };

    let name_bytes = body.get(offset).map_or(0, |length| usize::from(*length));
    let mut end = body.len().min(offset + 1 + name_bytes + 1);
    if body[end..].starts_with(FORGETTABLE) {
        end += FORGETTABLE.len();
    }
    body.split_at(end)
}

pub(crate) fn value_digest(value: &[u8]) -> Digest {
    tagged(VALUE).update(value).finish()
}

pub(crate) fn body_digest(metadata: &[u8], value: &Digest) -> Digest {
    tagged(BODY).update(metadata).update(&value.0).finish()
}

pub(crate) fn row_digest(key: &[u8], body: &Digest) -> Digest {
    tagged(ROW).update(key).update(&body.0).finish()
}

pub(crate) fn leaf_digest(rows: impl IntoIterator<Item = Digest>) -> Digest {
    list_digest(LEAF, rows)
}

pub(crate) fn bounds_digest<'a>(lows: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut input = SmallVec::<u8, 512>::from_iter([BOUNDS]);
    for low in lows {
        let length = u16::try_from(low.len()).expect("the length of a bound must fit in u16");
        input.extend(length.to_le_bytes());
        input.extend(low);
    }
    Digest::of(Domain::Map, &input)
}

pub(crate) fn inner_digest(bounds: &Digest, children: impl IntoIterator<Item = Digest>) -> Digest {
    list_digest(INNER, std::iter::once(*bounds).chain(children))
}

fn list_digest(tag: u8, digests: impl IntoIterator<Item = Digest>) -> Digest {
    let mut hasher = tagged(tag);
    for digest in digests {
        hasher.update(&digest.0);
    }
    hasher.finish()
}

fn tagged(tag: u8) -> Hasher {
    let mut hasher = Hasher::new(Domain::Map);
    hasher.update(&[tag]);
    hasher
}

/// Returns the digest of each row. This is several times faster than hashing them one by one.
pub(super) fn row_digests<'a>(mut rows: impl Iterator<Item = Row<'a>>) -> Vec<[u8; 32]> {
    let mut digests = Vec::with_capacity(rows.size_hint().1.unwrap_or(0));
    let mut inputs = Inputs::default();
    loop {
        let group = SmallVec::<Row, INPUTS_AT_ONCE>::from_iter(rows.by_ref().take(INPUTS_AT_ONCE));
        if group.is_empty() {
            return digests;
        }

        for (key, body) in &group {
            let (_, value) = split_body(key, body);
            inputs.add_parts(VALUE, value, &[]);
        }
        for ((key, body), value) in group.iter().zip(inputs.hash()) {
            let (metadata, _) = split_body(key, body);
            inputs.add_parts(BODY, metadata, &value.0);
        }
        for ((key, _), body) in group.iter().zip(inputs.hash()) {
            inputs.add_parts(ROW, key, &body.0);
        }
        digests.extend(inputs.hash().iter().map(|digest| digest.0));
    }
}

/// Byte strings that wait to be hashed together.
#[derive(Default)]
pub(super) struct Inputs {
    bytes: Vec<u8>,
    /// The offset at which each input ends.
    ends: SmallVec<usize, INPUTS_AT_ONCE>,
}

impl Inputs {
    /// Adds the input that `write` appends.
    #[inline]
    pub(super) fn add(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(&mut self.bytes);
        self.ends.push(self.bytes.len());
    }

    #[inline]
    fn add_parts(&mut self, tag: u8, first: &[u8], second: &[u8]) {
        self.add(|out| {
            out.push(tag);
            out.extend_from_slice(first);
            out.extend_from_slice(second);
        });
    }

    pub(super) fn is_full(&self) -> bool {
        self.ends.len() == INPUTS_AT_ONCE
    }

    /// Removes the inputs, and returns their digests.
    pub(super) fn hash(&mut self) -> Vec<Digest> {
        let starts = std::iter::once(&0).chain(&self.ends);
        let inputs = starts.zip(&self.ends);
        let inputs = inputs.map(|(start, end)| &self.bytes[*start..*end]);
        let inputs = SmallVec::<&[u8], INPUTS_AT_ONCE>::from_iter(inputs);
        let digests = Digest::of_many(Domain::Map, &inputs);
        drop(inputs);

        self.bytes.clear();
        self.ends.clear();
        digests
    }
}
