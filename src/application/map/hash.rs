//! The hashes of the map, and the bits of a key's path.
//!
//! Every hash is BLAKE3 under `Domain::Map`, over a tag byte and the following input:
//!
//! | Tag | Hash of | Input |
//! |---|---|---|
//! | `00` | the empty map | nothing |
//! | `01` | a leaf | the path and the value's digest |
//! | `02` | a branch | the bit index and the hashes of the low and high children |
//! | `03` | a value | the value |
//! | `04` | a key, giving its path | the key |

use consortium_crypto::{Digest, Domain, Hasher};

const EMPTY: u8 = 0;
pub(super) const LEAF: u8 = 1;
pub(super) const BRANCH: u8 = 2;
const VALUE: u8 = 3;
const KEY: u8 = 4;

/// The size of the input of a leaf's hash.
pub(super) const LEAF_BYTES: usize = 1 + 2 * 32;
/// The size of the input of a branch's hash.
pub(super) const BRANCH_BYTES: usize = 2 + 2 * 32;

/// Keys and values are copied behind their tags and hashed in groups of about this size, which fits
/// in the processor's cache.
const TAGGED_BYTES_MAX: usize = 16 << 10;

fn hash(kind: u8, bytes: &[u8]) -> Digest {
    let mut hasher = Hasher::new(Domain::Map);
    hasher.update(&[kind]).update(bytes);
    hasher.finish()
}

/// Returns the root of an empty map.
pub fn empty_hash() -> Digest {
    hash(EMPTY, &[])
}

pub(super) fn leaf_hash(path: &Digest, value: &Digest) -> Digest {
    hash(LEAF, [path.0, value.0].as_flattened())
}

/// Returns the hash of a branch that tests `bit`, given those of its two sides.
pub fn branch_hash(bit: u8, [low, high]: [&Digest; 2]) -> Digest {
    let mut bytes = [0; BRANCH_BYTES];
    bytes[..2].copy_from_slice(&[BRANCH, bit]);
    bytes[2..34].copy_from_slice(low.as_bytes());
    bytes[34..].copy_from_slice(high.as_bytes());
    Digest::of(Domain::Map, &bytes)
}

/// Returns the digest of a value, as it appears in a leaf's hash.
pub fn value_digest(value: &[u8]) -> Digest {
    hash(VALUE, value)
}

/// Returns the path of a key, which is its digest.
pub fn key_path(key: &[u8]) -> Digest {
    hash(KEY, key)
}

/// Returns [`value_digest`] for each of `values`.
pub(super) fn value_digests<'a>(values: impl Iterator<Item = &'a [u8]>) -> Vec<Digest> {
    hash_each(VALUE, values)
}

/// Returns [`key_path`] for each of `keys`.
pub(super) fn key_paths<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Vec<Digest> {
    hash_each(KEY, keys)
}

fn hash_each<'a>(kind: u8, inputs: impl Iterator<Item = &'a [u8]>) -> Vec<Digest> {
    let mut digests = Vec::new();
    let mut tagged = Vec::new();
    let mut ends = vec![0];

    let mut inputs = inputs.peekable();
    while let Some(input) = inputs.next() {
        tagged.push(kind);
        tagged.extend_from_slice(input);
        ends.push(tagged.len());

        if tagged.len() >= TAGGED_BYTES_MAX || inputs.peek().is_none() {
            let each = ends.windows(2).map(|ends| &tagged[ends[0]..ends[1]]);
            digests.extend(Digest::of_many(Domain::Map, &Vec::from_iter(each)));
            tagged.clear();
            ends.truncate(1);
        }
    }

    digests
}

/// Returns the first 32 bits of a path, which are nearly always enough to tell paths apart.
#[inline]
pub fn prefix(path: &Digest) -> u32 {
    let [a, b, c, d, ..] = path.0;
    u32::from_be_bytes([a, b, c, d])
}

/// Returns one bit of the key digest `path`. Bit 0 is the most significant bit of the first byte.
#[inline]
pub fn side(path: &Digest, bit: u8) -> usize {
    (path.0[usize::from(bit / 8)] >> (7 - bit % 8) & 1).into()
}

/// Returns the index of the first bit in which two paths differ.
#[inline]
pub(super) fn first_difference(one: &Digest, other: &Digest) -> Option<u8> {
    if prefix(one) != prefix(other) {
        return Some((prefix(one) ^ prefix(other)).leading_zeros() as u8);
    }

    let byte = one.0.iter().zip(&other.0).position(|(a, b)| a != b)?;
    let bit = (one.0[byte] ^ other.0[byte]).leading_zeros();
    Some(u8::try_from(byte as u32 * 8 + bit).expect("a bit index in a digest must be below 256"))
}
