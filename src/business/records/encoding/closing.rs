//! The record of a closing, which freezes a prefix and moves its rows from the members to their
//! archives, and the record of an erasure under such a prefix.
//!
//! The encodings are specified in `docs/reference/records-state.md`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::kv::Encoding;
use consortium_application::read::{Bound, Cursor, check_end, cursor_over, unknown};
use consortium_blocks::time;
use consortium_crypto::{Digest, PublicKey};
use serde_json::{Value, json};

use super::form::{FormError, read_flag, read_name, read_some, require, write_name};
use super::paid::{Paid, Stamp};
use super::rows::{self, CLOSING, EARLIER, ENTRY, Head, Version};

/// The maximum length of the text that says where a member's copy is.
pub const LOCATION_BYTES_MAX: usize = 255;
/// How long a closing waits for the last members once enough have agreed, which is 14 days.
pub const CLOSING_WAIT_SECONDS: u64 = 14 * 86_400;
/// The maximum number of confirmations of a closing. That many fit into one row.
pub(crate) const CONFIRMATIONS_MAX: usize = 384;
/// The charge in `key_bytes` for the record and for each pinned range, in addition to twice the
/// length of the prefix. It covers the nodes and bounds that stay in memory.
pub(super) const RANGE_BYTES: u64 = 1024;

pub(super) const CURSOR: Bound = Bound {
    field: "cursor",
    min: 0,
    max: u16::MAX as usize,
};

/// How far a closing has advanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[non_exhaustive]
pub enum Phase {
    /// The keys are frozen, and the members are fixing the pages that contain them.
    Sealing = 0,
    /// The pages are fixed, and the members are copying them to their archives.
    Copying = 1,
    /// Enough members have confirmed, and the rows are leaving the members' state.
    Dropping = 2,
    /// Only the archives have the rows.
    Closed = 3,
}

impl Phase {
    /// Returns the name that JSON and messages use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sealing => "sealing",
            Self::Copying => "copying",
            Self::Dropping => "dropping",
            Self::Closed => "closed",
        }
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let value = cursor.u8()?;
        let mut all = [Self::Sealing, Self::Copying, Self::Dropping, Self::Closed].into_iter();
        let found = all.find(|phase| *phase as u8 == value);
        Ok(found.ok_or(unknown("phase", value))?)
    }
}

/// A prefix whose keys are permanently frozen.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Closing {
    /// The prefix.
    pub prefix: Bytes,
    /// The signer that closed the prefix. For joint owners, this is the last of them.
    pub closed_by: Stamp,
    /// The account that pays for the record.
    pub account: String,
    /// Whether the prefix lies in a forgettable space. If that space no longer exists, all values
    /// under the prefix count as erased.
    pub is_forgettable: bool,
    /// How far the closing has advanced.
    pub phase: Phase,
    /// The digest of all closed pages, which exists once sealing has ended.
    pub content: Option<Digest>,
    /// The size of the closed rows.
    pub bytes: u64,
    /// How much of that size the members have dropped.
    pub dropped_bytes: u64,
    /// The number of keys that the members have dropped, including deleted ones.
    pub dropped_keys: u64,
    /// The block time since which enough members have confirmed. [`CLOSING_WAIT_SECONDS`] later,
    /// the closing stops waiting for the others.
    pub ready_us: Option<u64>,
    /// The members that have confirmed, in the order of their names.
    pub confirmations: Vec<Confirmation>,
    /// The pinned ranges, in the order of their rows. They are dropped in the reverse order.
    pub(crate) ranges: Vec<Pinned>,
    /// The number of ranges that have been dropped completely.
    pub(crate) dropped_ranges: u16,
    /// Whether a dropped key may have a row that schedules its expiry.
    pub(crate) has_due_rows: bool,
    /// The row key at which the current step continues, or nothing if it has not begun.
    pub(crate) cursor: Bytes,
}

/// A member's agreement to a closing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Confirmation {
    /// The member's name.
    pub member: String,
    /// The time of the block in which it confirmed.
    pub time_us: u64,
    /// The location of the copy that the member has verified, or `None` if it only agrees.
    pub location: Option<String>,
}

/// The confirmations that a closing has from the voting members, and those that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consent {
    /// The number of different locations at which members have confirmed a copy.
    pub copies: usize,
    /// The number of copies that are needed, so that at least one is a correct member's.
    pub copies_needed: usize,
    /// The members that have not confirmed.
    pub missing: Vec<String>,
    /// How many members can still be missing when the waiting time starts.
    pub missing_max: usize,
}

/// A range of rows that a closing has pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pinned {
    /// The length of the keys whose earlier versions it contains, or 0 for the newest versions.
    pub(crate) key_length: u16,
    /// The level of its pin in the tree.
    pub(crate) level: u8,
}

impl Closing {
    /// Creates the record of a closing that has just begun.
    pub(crate) fn new(prefix: Bytes, closed_by: Stamp, account: &str) -> Self {
        Self {
            prefix,
            closed_by,
            account: account.to_owned(),
            is_forgettable: false,
            phase: Phase::Sealing,
            content: None,
            bytes: 0,
            dropped_bytes: 0,
            dropped_keys: 0,
            ready_us: None,
            confirmations: Vec::new(),
            ranges: Vec::new(),
            dropped_ranges: 0,
            has_due_rows: false,
            cursor: Bytes::new(),
        }
    }

    /// Returns the first key after all keys under the prefix, if there is one.
    pub fn end(&self) -> Option<Bytes> {
        rows::after_prefix(&self.prefix)
    }

    /// Counts the confirmations of `voters`, which are the names of the voting members.
    pub fn consent(&self, voters: &BTreeSet<Arc<str>>) -> Consent {
        let faulty = voters.len().saturating_sub(1) / 3;
        let counted = || {
            let all = self.confirmations.iter();
            all.filter(|confirmation| voters.contains(confirmation.member.as_str()))
        };
        let agreed =
            BTreeSet::from_iter(counted().map(|confirmation| confirmation.member.as_str()));
        let missing = voters.iter().filter(|name| !agreed.contains(&***name));

        Consent {
            copies: BTreeSet::from_iter(counted().flat_map(|confirmation| &confirmation.location))
                .len(),
            copies_needed: faulty + 1,
            missing: missing.map(ToString::to_string).collect(),
            missing_max: faulty,
        }
    }

    /// Converts the closing to JSON.
    pub fn to_json(&self) -> Value {
        let confirmations = self.confirmations.iter().map(|confirmation| {
            json!({
                "member": confirmation.member,
                "time": time::write(confirmation.time_us),
                "location": confirmation.location,
            })
        });

        let encoding = Encoding::of(&[&self.prefix]);
        json!({
            "prefix": encoding.write(&self.prefix),
            "encoding": encoding,
            "closed_by": self.closed_by.to_json(),
            "account": self.account,
            "forgettable": self.is_forgettable,
            "phase": self.phase.name(),
            "content": self.content,
            "bytes": self.bytes,
            "dropped_bytes": self.dropped_bytes,
            "dropped_keys": self.dropped_keys,
            "ready": self.ready_us.map(time::write),
            "confirmations": Vec::from_iter(confirmations),
        })
    }

    /// Returns the charge in `key_bytes` for the record and its ranges.
    pub(crate) fn charge(&self) -> u64 {
        (1 + self.ranges.len() as u64) * (RANGE_BYTES + 2 * self.prefix.len() as u64)
    }

    pub(crate) fn row(&self) -> Bytes {
        rows::row(CLOSING, &self.prefix)
    }

    pub(crate) fn to_body(&self) -> Bytes {
        let mut out = vec![self.phase as u8];
        self.closed_by.write(&mut out);
        write_name(&self.account, &mut out);
        out.extend([self.is_forgettable, self.content.is_some()].map(u8::from));
        out.extend(self.content.iter().flat_map(|content| content.0));
        for number in [self.bytes, self.dropped_bytes, self.dropped_keys] {
            out.extend_from_slice(&number.to_le_bytes());
        }

        out.push(self.ready_us.is_some().into());
        out.extend(self.ready_us.into_iter().flat_map(u64::to_le_bytes));

        out.extend_from_slice(&(self.confirmations.len() as u16).to_le_bytes());
        for confirmation in &self.confirmations {
            write_name(&confirmation.member, &mut out);
            out.extend_from_slice(&confirmation.time_us.to_le_bytes());
            write_name(confirmation.location.as_deref().unwrap_or(""), &mut out);
        }

        out.extend_from_slice(&(self.ranges.len() as u16).to_le_bytes());
        for range in &self.ranges {
            out.extend_from_slice(&range.key_length.to_le_bytes());
            out.push(range.level);
        }
        out.extend_from_slice(&self.dropped_ranges.to_le_bytes());
        out.push(self.has_due_rows.into());
        let written = CURSOR.write(&self.cursor, &mut out);
        written.expect("a row key's length must fit in u16");
        out.into()
    }

    /// Decodes the body of the row for `prefix`.
    pub(crate) fn read(prefix: &[u8], body: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(body);
        let closing = Self {
            prefix: Bytes::copy_from_slice(prefix),
            phase: Phase::read(cursor)?,
            closed_by: Stamp::read(cursor)?,
            account: read_name(cursor)?.to_owned(),
            is_forgettable: read_flag(cursor)?,
            content: read_some(cursor, |cursor| cursor.array().map(Digest))?,
            bytes: cursor.u64()?,
            dropped_bytes: cursor.u64()?,
            dropped_keys: cursor.u64()?,
            ready_us: read_some(cursor, Cursor::u64)?,
            confirmations: read_list(cursor, |cursor| {
                Ok(Confirmation {
                    member: read_name(cursor)?.to_owned(),
                    time_us: cursor.u64()?,
                    location: read_location(cursor)?,
                })
            })?,
            ranges: read_list(cursor, |cursor| {
                let key_length = cursor.u16()?;
                let level = cursor.u8()?;
                Ok(Pinned { key_length, level })
            })?,
            dropped_ranges: cursor.u16()?,
            has_due_rows: read_flag(cursor)?,
            cursor: Bytes::copy_from_slice(CURSOR.read(cursor)?),
        };

        check_end(cursor.rest())?;
        Ok(closing)
    }
}

pub(super) fn read_list<T>(
    cursor: &mut Cursor<'_>,
    read: impl Fn(&mut Cursor<'_>) -> Result<T, FormError>,
) -> Result<Vec<T>, FormError> {
    (0..cursor.u16()?).map(|_| read(cursor)).collect()
}

fn check_location(location: &str) -> Result<(), FormError> {
    require(
        (1..=LOCATION_BYTES_MAX).contains(&location.len()) && !location.contains(char::is_control),
        "a location must have 1 to 255 bytes and no control characters",
    )
}

/// Reads text with a u8 length prefix, where an empty text means no location.
pub(crate) fn read_location(cursor: &mut Cursor<'_>) -> Result<Option<String>, FormError> {
    let location = read_name(cursor)?;
    if location.is_empty() {
        return Ok(None);
    }

    check_location(location)?;
    Ok(Some(location.to_owned()))
}

pub(crate) fn write_location(location: Option<&str>, out: &mut Vec<u8>) -> Result<(), FormError> {
    if let Some(location) = location {
        check_location(location)?;
    }

    write_name(location.unwrap_or_default(), out);
    Ok(())
}

/// Returns the row keys of a closed range of `prefix`. See [`Pinned::key_length`].
///
/// The range of the newest versions leaves out the key that equals the prefix. A list must see one
/// row beyond its end, so a list that ends just before the prefix needs that row.
pub(crate) fn closed_range(prefix: &[u8], key_length: u16) -> Range<Bytes> {
    let (shared, tail): (_, &[u8]) = match key_length {
        0 => ([&[ENTRY], prefix].concat(), &[0]),
        _ => (
            [&[EARLIER], &key_length.to_be_bytes()[..], prefix].concat(),
            &[],
        ),
    };
    let end = rows::after_prefix(&shared).expect("a row's kind must be below 0xff");
    Bytes::from([&shared, tail].concat())..end
}

/// Returns the entry that is stored for a closed prefix if no key equals it. Verifiers of all
/// formats take it for a key that has always been deleted, so lists and diffs skip it.
pub(crate) fn marker() -> Head {
    Head {
        oldest: 1,
        forgotten: 0,
        is_due: false,
        version: Version {
            number: 1,
            height: 0,
            time_us: 0,
            client: PublicKey(Digest::ZERO),
            signer: None,
            value: None,
            is_forgotten: false,
        },
    }
}

/// The request to erase the values of a frozen key, whose own rows can no longer record that.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Erasure {
    /// The key.
    pub key: Bytes,
    /// The values up to this version number are erased. It is `u64::MAX` if the members had begun
    /// to drop the rows, in which case the key may never have existed.
    pub version: u64,
    /// Who asked for it.
    pub stamp: Stamp,
}

impl Erasure {
    /// Converts the erasure to JSON.
    pub fn to_json(&self) -> Value {
        let encoding = Encoding::of(&[&self.key]);
        json!({
            "key": encoding.write(&self.key),
            "encoding": encoding,
            "version": (self.version < u64::MAX).then_some(self.version),
            "erased_by": self.stamp.to_json(),
        })
    }

    /// Returns the content of its paid row.
    pub(crate) fn to_content(&self) -> Bytes {
        let mut out = self.version.to_le_bytes().to_vec();
        self.stamp.write(&mut out);
        out.into()
    }

    /// Decodes the body of the paid row for `key`.
    pub(crate) fn read(key: Bytes, body: &Bytes) -> Result<Self, FormError> {
        let content = Paid::read(&key, body)?.content;
        let cursor = &mut cursor_over(&content);
        let version = cursor.u64()?;
        let stamp = Stamp::read(cursor)?;
        check_end(cursor.rest())?;

        Ok(Self {
            key,
            version,
            stamp,
        })
    }
}
