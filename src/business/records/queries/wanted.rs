//! Lets a member find out which erasable (forgettable) values it must store and which it must
//! erase.
//!
//! The member can access the application's state only through a [`Reader`]. This module therefore
//! adds an internal query that returns raw rows of the B+ tree. Nothing here changes the state or
//! affects results. Each call reads a bounded amount, such as one key's history or one page of
//! keys. The values themselves are managed by `node::forgettable`.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeInclusive;

use bytes::Bytes;
use consortium_application::forgettable::{self, Versions};
use consortium_application::read::cursor_over;
use consortium_application::{Change, Reader, kv};
use consortium_crypto::{Digest, PublicKey};

use super::closed::Source;
use crate::encoding::closing::{Closing, Erasure, Phase, marker};
use crate::encoding::erasure_counts::erasure_count_key;
use crate::encoding::forgettable::digest_in;
use crate::encoding::operation::Operation;
use crate::encoding::private_fields::record_of_part;
use crate::encoding::rows::{self, CLOSING, ENTRY, ERASED, ERASURE, Head, SPACE, Version};
use crate::encoding::size_class::SizeClass;
use crate::encoding::space::Space;
use crate::encoding::transaction::Condition;
use crate::merkle::tree::{Tree, read_row, write_row};

/// The tag byte of an internal request that reads raw rows. The tag is followed by the row count
/// (u8), a prefix length n (u16), and the key at which to start. The response contains only rows
/// whose keys have the same first n bytes as the start key.
const ROWS: u8 = 0x1f;
/// How many rows are read per request.
pub(super) const PAGE_ROWS: u8 = 64;

/// Responds to a request for raw rows. Returns `None` for any other request.
pub(crate) fn answer(tree: &Tree, request: &[u8]) -> Option<Vec<u8>> {
    let [ROWS, count, low, high, from @ ..] = request else {
        return None;
    };
    let prefix = from.get(..u16::from_le_bytes([*low, *high]).into())?;

    let mut left = *count;
    let mut out = Vec::new();
    if left > 0 {
        tree.scan_from(from, prefix, |key, body| {
            write_row(&key, &body, &mut out);
            left -= 1;
            left > 0
        });
    }

    Some(out)
}

/// Reads up to `count` rows, starting at the key `from`. It stops at the first key that differs
/// from `from` within the first `shared` bytes.
pub(super) fn read_rows(
    reader: &dyn Reader,
    from: &[u8],
    shared: usize,
    count: u8,
) -> Vec<(Bytes, Bytes)> {
    let shared = u16::try_from(shared).unwrap_or(u16::MAX).to_le_bytes();
    let request = [&[ROWS, count], &shared[..], from].concat();
    let answer = Bytes::from(reader.query(&request).unwrap_or_default());

    let mut cursor = cursor_over(&answer);
    let rows = std::iter::from_fn(|| read_row(&mut cursor).ok());
    let rows = rows.map(|(key, body)| (answer.slice_ref(key), answer.slice_ref(body)));
    rows.collect()
}

/// Iterates over all rows of one kind.
pub(super) fn rows_of_kind(reader: &dyn Reader, kind: u8) -> impl Iterator<Item = (Bytes, Bytes)> {
    let mut from = vec![kind];
    let pages = std::iter::from_fn(move || {
        let page = read_rows(reader, &from, 1, PAGE_ROWS);
        from = [&page.last()?.0[..], &[0]].concat();
        Some(page)
    });
    pages.flatten()
}

pub(super) fn read_body(reader: &dyn Reader, row: &[u8]) -> Option<Bytes> {
    let (key, body) = read_rows(reader, row, row.len(), 1).pop()?;
    (key == row).then_some(body)
}

/// Returns the prefix of the space (owned key prefix) that contains `key`, if that space's values
/// are erasable.
pub fn forgettable_space<'a>(reader: &dyn Reader, key: &'a [u8]) -> Option<&'a [u8]> {
    let mut length = 1;
    while length <= key.len() {
        let row = rows::row(SPACE, &key[..length]);
        // Stop if no space's prefix starts with these bytes of the key. A longer part of the key
        // cannot match a space either.
        let (found, body) = read_rows(reader, &row, row.len(), 1).pop()?;

        let pairs = found[1..].iter().zip(key);
        let shared = pairs.take_while(|(one, other)| one == other).count();
        if shared == found.len() - 1 {
            return is_forgettable(&key[..shared], &body).then_some(&key[..shared]);
        }

        // Spaces do not overlap, so no space ends within the bytes that both have in common.
        length = shared + 1;
    }
    None
}

/// Returns a number that rises with each erasure of `key`, or of the record of which it is a part.
pub(super) fn erasures(reader: &dyn Reader, key: &[u8]) -> u64 {
    let count_key = erasure_count_key(record_of_part(key).unwrap_or(key));
    let count = read_body(reader, &rows::row(ENTRY, &count_key));
    let count = count.and_then(|body| Head::from_body(&body).ok());
    let count = count.map_or(0, |head| head.version.number);

    // Older ledgers keep no counts.
    let forgotten = StandIns::of(reader, key).map_or(0, |versions| versions.head.forgotten);
    count.saturating_add(forgotten)
}

/// Returns whether `key` lies under a closed prefix that the members have begun to drop. A member
/// then deletes the key's values, which the archives keep. They do not count as erased.
pub fn is_released(reader: &dyn Reader, key: &[u8]) -> bool {
    Source::of(reader).is_some_and(|source| source.is_released(key))
}

/// Returns whether the values of any key [are released](is_released).
pub fn has_released(reader: &dyn Reader) -> bool {
    let closings = rows_of_kind(reader, CLOSING);
    let mut closings = closings.filter_map(|(row, body)| Closing::read(&row[1..], &body).ok());
    closings.any(|closing| closing.is_forgettable && closing.phase >= Phase::Dropping)
}

fn is_forgettable(prefix: &[u8], body: &[u8]) -> bool {
    Space::from_body(prefix, body).is_ok_and(|space| space.rules.is_forgettable)
}

/// Returns the keys for which `operation` contains a plain value instead of a salted digest,
/// including values in conditions.
pub fn plain_keys(operation: &[u8]) -> Vec<Bytes> {
    let is_plain = |value: &[u8]| digest_in(value).is_none();

    let decoded = Operation::from_bytes(operation).ok();
    if let Some(transaction) = decoded.as_ref().and_then(Operation::outline) {
        let conditions = transaction.conditions.iter().cloned();
        let conditions = conditions.map(|(key, condition)| match condition {
            Condition::Value(value) => (key, Some(value)),
            Condition::Absent | Condition::Version(_) => (key, None),
        });
        let named = conditions.chain(transaction.changes.iter().cloned());
        let plain = named.filter(|(_, value)| value.as_deref().is_some_and(is_plain));
        return plain.map(|(key, _)| key).collect();
    }

    match kv::Operation::from_bytes(operation) {
        Ok(kv::Operation::Put { key, value }) if is_plain(value) => {
            vec![Bytes::copy_from_slice(key)]
        }
        Ok(kv::Operation::CompareAndSet { key, old, new })
            if is_plain(new) || old.is_some_and(is_plain) =>
        {
            vec![Bytes::copy_from_slice(key)]
        }
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// All key prefixes whose values are erasable (the forgettable spaces).
#[derive(Debug, Default)]
pub struct Prefixes(BTreeSet<Bytes>);

impl Prefixes {
    /// Reads the prefixes from the state that `reader` gives access to.
    pub fn of(reader: &dyn Reader) -> Self {
        let mut prefixes = Self::default();
        for (row, body) in rows_of_kind(reader, SPACE) {
            prefixes.note(&row, &body);
        }
        prefixes
    }

    fn note(&mut self, row: &[u8], body: &[u8]) {
        if is_forgettable(&row[1..], body) {
            self.0.insert(Bytes::copy_from_slice(&row[1..]));
        } else {
            self.0.remove(&row[1..]);
        }
    }

    fn around(&self, key: &[u8]) -> Option<&Bytes> {
        let mut below = self.0.range::<[u8], _>((Unbounded, Included(key)));
        below.next_back().filter(|prefix| key.starts_with(prefix))
    }
}

impl forgettable::Prefixes for Prefixes {
    /// Updates the set of key prefixes with erasable values from `changes`, which must be sorted by
    /// key. Returns the changed keys that lie under one of those prefixes, and the keys that a vote
    /// has removed from one.
    fn touched(&mut self, changes: &[Change]) -> Vec<Bytes> {
        let of_kind = |kind: u8| {
            let first = changes.partition_point(|(row, _)| row.first() < Some(&kind));
            let rest = changes[first..].iter();
            rest.take_while(move |(row, _)| row.first() == Some(&kind))
        };

        for (row, body) in of_kind(SPACE) {
            self.note(row, body.as_deref().unwrap_or_default());
        }

        let mut keys = Vec::new();
        if !self.0.is_empty() {
            // The key that equals a closed prefix is released without any change to its own row.
            let changed = [ENTRY, ERASURE, CLOSING].into_iter().flat_map(of_kind);
            let changed = changed.map(|(row, _)| &row[1..]);
            let erasable = changed.filter(|key| self.around(key).is_some());
            keys.extend(erasable.map(Bytes::copy_from_slice));
        }
        keys.extend(of_kind(ERASED).map(|(row, _)| Bytes::copy_from_slice(&row[1..])));
        keys
    }

    /// Returns the next page of keys in these spaces, including deleted ones and those that a vote
    /// has removed or that were erased after closing, starting at the key `from`. The page is empty
    /// at the end.
    fn keys(&self, reader: &dyn Reader, from: &[u8]) -> Vec<Bytes> {
        let later = self.0.range::<[u8], _>((Excluded(from), Unbounded));
        let mut pages = self.around(from).into_iter().chain(later).map(|prefix| {
            let row = rows::row(ENTRY, from.max(&prefix[..]));
            read_rows(reader, &row, 1 + prefix.len(), PAGE_ROWS)
        });
        let rows = pages.find(|rows| !rows.is_empty()).unwrap_or_default();

        let pages = [
            rows,
            read_rows(reader, &rows::row(ERASED, from), 1, PAGE_ROWS),
            read_rows(reader, &rows::row(ERASURE, from), 1, PAGE_ROWS),
        ];

        // Stop where the first of the pages ends, because it may omit later keys.
        let end = pages
            .iter()
            .filter_map(|page| Some(&page.last()?.0[1..]))
            .min();
        let keys = pages.iter().flatten().map(|(row, _)| &row[1..]);
        let keys: BTreeSet<&[u8]> = keys.filter(|key| Some(*key) <= end).collect();
        keys.into_iter().map(Bytes::copy_from_slice).collect()
    }
}

/// Returns the state of a key whose versions up to `number` are all gone.
fn erased(number: u64) -> Head {
    Head {
        oldest: number,
        forgotten: number,
        is_due: false,
        version: Version {
            number,
            height: 0,
            time_us: 0,
            client: PublicKey(Digest::ZERO),
            signer: None,
            value: None,
            is_forgotten: false,
        },
    }
}

/// Reads the version history of one key whose values are erasable. Each version contains a salted
/// digest in place of the value.
pub struct StandIns<'a> {
    reader: &'a dyn Reader,
    key: &'a [u8],
    head: Head,
}

impl<'a> StandIns<'a> {
    /// Looks up `key`. Returns `None` if it has no version or its values are not erasable. A key
    /// that a vote has removed from a forgettable space appears as deleted and forgotten. A key
    /// that [is released](is_released) does so too if it has been erased, and otherwise has none.
    pub fn of(reader: &'a dyn Reader, key: &'a [u8]) -> Option<Self> {
        let erasure = read_body(reader, &rows::row(ERASURE, key));
        let erasure = erasure.and_then(|body| Erasure::read(Bytes::new(), &body).ok());
        // The floor is one higher, and must fit into a number too.
        let erasure = erasure.map(|erasure| erasure.version.min(u64::MAX - 1));
        if is_released(reader, key) {
            let head = erased(erasure?);
            return Some(Self { reader, key, head });
        }

        let body = match forgettable_space(reader, key) {
            Some(_) => read_body(reader, &rows::row(ENTRY, key)),
            None => None,
        };
        let head = body.map(|body| Head::from_body(&body)).transpose().ok()?;
        let mut head = match head {
            Some(head) if head != marker() => head,
            _ => {
                let body = read_body(reader, &rows::row(ERASED, key))?;
                erased(rows::read_erased(&body)?)
            }
        };

        head.forgotten = head.forgotten.max(erasure.unwrap_or(0));
        Some(Self { reader, key, head })
    }
}

impl forgettable::StandIns for StandIns<'_> {
    fn floor(&self) -> u64 {
        self.head.oldest.max(self.head.forgotten.saturating_add(1))
    }

    fn newest(&self) -> u64 {
        self.head.version.number
    }

    /// The size class of the version decides.
    fn admits(&self, number: u64, value_bytes: u64) -> bool {
        if value_bytes <= SizeClass::ALL[0].bytes() {
            return true;
        }

        let body = read_body(self.reader, &rows::size_class(self.key, number));
        let class = body.and_then(|body| SizeClass::parse(&body));
        class.is_none_or(|class| value_bytes <= class.bytes())
    }

    fn forgotten(&self) -> u64 {
        self.head.forgotten
    }

    /// Each version is read only once, in pages.
    fn digests(&self, numbers: RangeInclusive<u64>) -> Versions<'_> {
        let lowest = self.head.oldest.max(*numbers.start());
        let highest = (self.newest() - 1).min(*numbers.end());
        let pages = (lowest..=highest).rev().step_by(PAGE_ROWS.into());
        let rows = pages.flat_map(move |first| {
            let from = rows::earlier(self.key, first);
            let count = (first - lowest + 1).min(PAGE_ROWS.into()) as u8;
            read_rows(self.reader, &from, from.len() - size_of::<u64>(), count)
        });
        let earlier = rows.filter_map(|(_, body)| Version::read(&body, 0).ok());

        let includes_newest = numbers.contains(&self.newest());
        let newest = includes_newest.then(|| self.head.version.clone());
        let versions = newest.into_iter().chain(earlier);
        Box::new(versions.filter_map(|version| Some((version.number, digest_in(&version.value?)?))))
    }
}
