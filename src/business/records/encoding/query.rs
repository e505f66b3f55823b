//! The queries of `records`, their canonical encoding, and the types of their results.
//!
//! The encoding is specified in `docs/reference/records-queries.md`.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use consortium_application::map::{KEY, KEY_BYTES_MAX};
use consortium_application::read::{Bound, Cursor, check_end, cursor_over, unknown};
use consortium_blocks::{NAME_BYTES_MAX, time};
use consortium_crypto::{Digest, PublicKey};

use super::agreement::Agreement;
use super::closing::{Closing, Erasure};
use super::closing_request::ClosingRequest;
use super::form::{FormError, copy, read_key, read_some, require};
use super::reader_operations::READERS_MAX;
use super::reader_rows::{AnnouncedKey, ConfidentialSpace, StoredGrant, StoredSignature};
use super::rows::Version;
use super::rule_rows::RuleVersion;
use super::rulebook::RULEBOOK;
use super::space::{self, Space};

/// The maximum number of items in one page of results.
pub const LIMIT_MAX: u16 = 1000;
/// The default number of items in one page of results.
pub const LIMIT: u16 = 100;

/// The lowest tag byte of a `records` query. A `kv` read request has a lower tag.
const GET: u8 = 0x20;
const LIST: u8 = 0x21;
const HISTORY: u8 = 0x22;
const DIFF: u8 = 0x23;
const SPACES: u8 = 0x24;
const RULES: u8 = 0x25;
const CONFIDENTIAL: u8 = 0x26;
const READING_KEYS: u8 = 0x27;
const AGREEMENT: u8 = 0x28;
const AGREEMENTS: u8 = 0x29;
const PROVENANCE: u8 = 0x2a;
const CLOSINGS: u8 = 0x2b;
const ERASURES: u8 = 0x2c;
const CLOSING_REQUESTS: u8 = 0x2d;
const HISTORIES: u8 = 0x2e;
const SIGNATURES: u8 = 0x2f;
const AGREEMENT_TERMS: u8 = 0x34;

const PREFIX: Bound = Bound {
    field: "prefix",
    min: 0,
    max: KEY_BYTES_MAX,
};
/// The length limit for the start key of a page of results. To start right after a key, a query
/// appends one byte to that key, so this limit is one byte more than the limit for stored keys.
const FROM: Bound = Bound {
    field: "from",
    min: 0,
    max: KEY_BYTES_MAX + 1,
};
const MEMBER: Bound = Bound {
    field: "member",
    min: 1,
    max: NAME_BYTES_MAX,
};

/// A point in the ledger's history, given as a block height or a time. The bound is inclusive: the
/// state at that point includes a block with exactly that height or time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A block height.
    Height(u64),
    /// A block time in microseconds since the Unix epoch.
    Time(u64),
}

/// The text is neither a block height nor a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a block height, or a time such as 2026-12-25 or 2026-12-25T18:30:00Z (UTC unless it \
     has an offset such as +01:00); ambiguous dates and time zones, such as 03/04/2026 or CST, \
     are not accepted"
)]
pub struct MomentError;

impl FromStr for Moment {
    type Err = MomentError;

    fn from_str(text: &str) -> Result<Self, MomentError> {
        if let Ok(height) = text.parse() {
            return Ok(Self::Height(height));
        }

        time::read(text).map(Self::Time).ok_or(MomentError)
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Height(height) => height.fmt(f),
            Self::Time(time_us) => f.write_str(&time::write(*time_us)),
        }
    }
}

/// Selects one page of the keys that start with a prefix, in byte order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The prefix. An empty one matches all keys.
    pub prefix: Bytes,
    /// The key at which the page starts. It is empty for the first page.
    pub from: Bytes,
    /// The maximum number of items, from 1 to [`LIMIT_MAX`]. A page with fewer items is not
    /// necessarily the last.
    pub limit: u16,
}

impl Range {
    /// Returns the range for the first page of `prefix`.
    pub fn of(prefix: impl Into<Bytes>) -> Self {
        Self {
            prefix: prefix.into(),
            from: Bytes::new(),
            limit: LIMIT,
        }
    }

    /// Begins the query with this `tag`.
    fn write(&self, tag: u8, out: &mut Vec<u8>) -> Result<(), FormError> {
        out.push(tag);
        PREFIX.write(&self.prefix, out)?;
        FROM.write(&self.from, out)?;
        out.extend_from_slice(&limit(self.limit)?.to_le_bytes());
        Ok(())
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            prefix: copy(cursor, PREFIX)?,
            from: copy(cursor, FROM)?,
            limit: limit(cursor.u16()?)?,
        })
    }
}

/// A query whose result can be proved against one state root. If its [`Moment`] is `None`, it reads
/// the current versions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Query {
    /// Returns the version that a key had at a point in history. The version may be a deletion.
    Get(Bytes, Option<Moment>),
    /// Lists the keys that had a value at a point in history, with their versions.
    List(Range, Option<Moment>),
    /// The versions of a key, newest first.
    History {
        /// The key whose history is requested.
        key: Bytes,
        /// The version number at which the page starts, or `None` for the newest.
        from: Option<u64>,
        /// The maximum number of versions, from 1 to [`LIMIT_MAX`].
        limit: u16,
    },
    /// The versions of all keys under a prefix, in the order of the keys and then newest first. If
    /// a key's oldest retained version is not number 1, an [`Entry`] without a version follows it.
    Histories {
        /// The keys. Its limit counts versions.
        range: Range,
        /// The version number at which the key [`Range::from`] starts, or `None` for the newest.
        version: Option<u64>,
        /// The moment after which versions are left out.
        at: Option<Moment>,
    },
    /// The keys whose versions differ between two moments.
    Diff(Range, Moment, Option<Moment>),
    /// The spaces that overlap the prefix.
    Spaces(Range),
    /// The closings that overlap the prefix.
    Closings(Range),
    /// The requests for closings that overlap the prefix. There are none below format 5.
    ClosingRequests(Range),
    /// The frozen keys under the prefix whose values have been erased since they were frozen.
    Erasures(Range),
    /// The business rules that the space with exactly this prefix had at a point in history.
    Rules(Bytes, Option<Moment>),
    /// The confidential space that contains a key, with one reader's grants.
    Confidential {
        /// The space's prefix, or a stored key in it.
        key: Bytes,
        /// The signing key of the reader whose grants are requested.
        reader: Option<PublicKey>,
        /// The epoch at which the page of grants starts.
        from: u32,
        /// The maximum number of grants, from 1 to [`LIMIT_MAX`].
        limit: u16,
    },
    /// The reading keys that have been announced for 1 to 32 signing keys.
    ReadingKeys(Vec<PublicKey>),
    /// The signatures of reading keys and of lists of readers, for 1 to 32 signing keys or ids of
    /// spaces.
    Signatures(Vec<Digest>),
    /// The agreement with this id.
    Agreement(Digest),
    /// Like [`Query::Agreement`], but also reads the agreement's update. It is needed only if
    /// [`Agreement::lacks_update`].
    AgreementTerms(Digest),
    /// The open agreements in which a member or one of its clients is a party or the proposer.
    Agreements {
        /// The member's name.
        member: String,
        /// The position at which the page starts. It is empty for the first page.
        from: Bytes,
        /// The maximum number of agreements, from 1 to [`LIMIT_MAX`].
        limit: u16,
    },
    /// One version of a key, with the key's space and the business rules that applied to it.
    Provenance {
        /// The key.
        key: Bytes,
        /// The version number, or `None` for the newest.
        version: Option<u64>,
    },
}

impl Query {
    /// Returns whether `bytes` has the tag of a query, as opposed to a `kv` read request.
    pub(crate) fn has_records_tag(bytes: &[u8]) -> bool {
        bytes.first() >= Some(&GET)
    }

    /// Returns the query for the first page of the versions of all keys under `prefix`.
    pub fn histories(prefix: impl Into<Bytes>, at: Option<Moment>) -> Self {
        Self::Histories {
            range: Range::of(prefix),
            version: None,
            at,
        }
    }

    /// Returns the query for the confidential space that contains `key`, without any grants.
    pub fn confidential(key: Bytes) -> Self {
        Self::Confidential {
            key,
            reader: None,
            from: 1,
            limit: 1,
        }
    }

    /// Returns the query for the text of the rulebook that is in effect.
    pub fn rulebook() -> Self {
        Self::Get(RULEBOOK.into(), None)
    }

    /// Returns whether the query skips the beginning of its result.
    pub fn has_start(&self) -> bool {
        match self {
            Self::List(range, _)
            | Self::Diff(range, ..)
            | Self::Spaces(range)
            | Self::Closings(range)
            | Self::ClosingRequests(range)
            | Self::Erasures(range) => !range.from.is_empty(),
            Self::Histories { range, version, .. } => !range.from.is_empty() || version.is_some(),
            Self::History { from, .. } => from.is_some(),
            Self::Confidential { from, .. } => *from > 0,
            Self::Agreements { from, .. } => !from.is_empty(),
            Self::Get(..)
            | Self::Rules(..)
            | Self::ReadingKeys(_)
            | Self::Signatures(_)
            | Self::Agreement(_)
            | Self::AgreementTerms(_)
            | Self::Provenance { .. } => false,
        }
    }

    fn moments(&self) -> [Option<Moment>; 2] {
        match self {
            Self::Get(_, at) | Self::List(_, at) | Self::Rules(_, at) => [*at, None],
            Self::Histories { at, .. } => [*at, None],
            Self::Diff(_, since, until) => [Some(*since), *until],
            Self::History { .. }
            | Self::Spaces(_)
            | Self::Closings(_)
            | Self::ClosingRequests(_)
            | Self::Erasures(_)
            | Self::Confidential { .. }
            | Self::ReadingKeys(_)
            | Self::Signatures(_)
            | Self::Agreement(_)
            | Self::AgreementTerms(_)
            | Self::Agreements { .. }
            | Self::Provenance { .. } => [None; 2],
        }
    }

    /// Returns whether the query asks about a time after `time_us`, the time of the state that is
    /// read. If so, blocks that follow that state could still change the query's result.
    pub fn looks_beyond(&self, time_us: u64) -> bool {
        let is_beyond = |moment| matches!(moment, Some(Moment::Time(time)) if time > time_us);
        self.moments().into_iter().any(is_beyond)
    }

    /// Returns the highest height that the query refers to.
    pub fn height(&self) -> Option<u64> {
        let height = |moment| match moment {
            Some(Moment::Height(height)) => Some(height),
            Some(Moment::Time(_)) | None => None,
        };
        self.moments().into_iter().filter_map(height).max()
    }

    /// Returns the query with its limit set to `most`.
    pub fn limited(mut self, most: u16) -> Self {
        match &mut self {
            Self::List(range, _)
            | Self::Diff(range, ..)
            | Self::Spaces(range)
            | Self::Closings(range)
            | Self::ClosingRequests(range)
            | Self::Erasures(range)
            | Self::Histories { range, .. } => range.limit = most,
            Self::History { limit, .. }
            | Self::Confidential { limit, .. }
            | Self::Agreements { limit, .. } => *limit = most,
            Self::Get(..)
            | Self::Rules(..)
            | Self::ReadingKeys(_)
            | Self::Signatures(_)
            | Self::Agreement(_)
            | Self::AgreementTerms(_)
            | Self::Provenance { .. } => {}
        }

        self
    }

    /// Returns the query for the page that follows the page `answer`, or `None` if there is none.
    pub fn after(&self, answer: &Answer) -> Option<Self> {
        let mut query = self.clone();
        match (&mut query, answer.next.clone()?) {
            (Self::History { from, .. }, Next::Version(number)) => *from = Some(number),
            (
                Self::List(range, _)
                | Self::Diff(range, ..)
                | Self::Spaces(range)
                | Self::Closings(range)
                | Self::ClosingRequests(range)
                | Self::Erasures(range),
                Next::Key(key),
            ) => range.from = key,
            (Self::Histories { range, version, .. }, Next::Key(key)) => {
                range.from = key;
                *version = answer.next_version;
            }
            (Self::Confidential { from, .. }, Next::Version(epoch)) => {
                *from = epoch.try_into().ok()?;
            }
            (Self::Agreements { from, .. }, Next::Key(key)) => *from = key,
            _ => return None,
        }

        Some(query)
    }

    /// Encodes the query.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if a field exceeds its limit.
    pub fn to_bytes(&self) -> Result<Vec<u8>, FormError> {
        let mut out = Vec::new();
        match self {
            Self::Get(key, at) => {
                out.push(GET);
                KEY.write(key, &mut out)?;
                write_moment(*at, &mut out);
            }
            Self::List(range, at) => {
                range.write(LIST, &mut out)?;
                write_moment(*at, &mut out);
            }
            Self::History {
                key,
                from,
                limit: most,
            } => {
                out.push(HISTORY);
                KEY.write(key, &mut out)?;
                write_version(*from, &mut out);
                out.extend_from_slice(&limit(*most)?.to_le_bytes());
            }
            Self::Histories { range, version, at } => {
                range.write(HISTORIES, &mut out)?;
                write_version(*version, &mut out);
                write_moment(*at, &mut out);
            }
            Self::Diff(range, since, until) => {
                range.write(DIFF, &mut out)?;
                write_moment(Some(*since), &mut out);
                write_moment(*until, &mut out);
            }
            Self::Spaces(range) => range.write(SPACES, &mut out)?,
            Self::Closings(range) => range.write(CLOSINGS, &mut out)?,
            Self::ClosingRequests(range) => range.write(CLOSING_REQUESTS, &mut out)?,
            Self::Erasures(range) => range.write(ERASURES, &mut out)?,
            Self::Rules(prefix, at) => {
                out.push(RULES);
                space::PREFIX.write(prefix, &mut out)?;
                write_moment(*at, &mut out);
            }
            Self::Confidential {
                key,
                reader,
                from,
                limit: most,
            } => {
                out.push(CONFIDENTIAL);
                KEY.write(key, &mut out)?;
                out.push(reader.is_some().into());
                out.extend(reader.iter().flat_map(PublicKey::as_bytes));
                out.extend_from_slice(&from.to_le_bytes());
                out.extend_from_slice(&limit(*most)?.to_le_bytes());
            }
            Self::ReadingKeys(keys) => {
                out.extend([READING_KEYS, key_count(keys.len())? as u8]);
                out.extend(keys.iter().flat_map(PublicKey::as_bytes));
            }
            Self::Signatures(subjects) => {
                out.extend([SIGNATURES, key_count(subjects.len())? as u8]);
                out.extend(subjects.iter().flat_map(Digest::as_bytes));
            }
            Self::AgreementTerms(id) => {
                out.push(AGREEMENT_TERMS);
                out.extend_from_slice(id.as_bytes());
            }
            Self::Agreement(id) => {
                out.push(AGREEMENT);
                out.extend_from_slice(id.as_bytes());
            }
            Self::Agreements {
                member: name,
                from,
                limit: most,
            } => {
                out.push(AGREEMENTS);
                MEMBER.write(member(name.as_bytes())?.as_bytes(), &mut out)?;
                FROM.write(from, &mut out)?;
                out.extend_from_slice(&limit(*most)?.to_le_bytes());
            }
            Self::Provenance { key, version } => {
                out.push(PROVENANCE);
                KEY.write(key, &mut out)?;
                write_version(*version, &mut out);
            }
        }

        Ok(out)
    }

    /// Decodes a query.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if `bytes` is not a valid encoding.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(bytes);
        let query = match cursor.u8()? {
            GET => Self::Get(copy(cursor, KEY)?, read_moment(cursor)?),
            LIST => Self::List(Range::read(cursor)?, read_moment(cursor)?),
            HISTORY => Self::History {
                key: copy(cursor, KEY)?,
                from: read_some(cursor, Cursor::u64)?,
                limit: limit(cursor.u16()?)?,
            },
            HISTORIES => Self::Histories {
                range: Range::read(cursor)?,
                version: read_some(cursor, Cursor::u64)?,
                at: read_moment(cursor)?,
            },
            DIFF => Self::Diff(
                Range::read(cursor)?,
                read_moment(cursor)?.ok_or(unknown("moment", 0))?,
                read_moment(cursor)?,
            ),
            SPACES => Self::Spaces(Range::read(cursor)?),
            CLOSINGS => Self::Closings(Range::read(cursor)?),
            CLOSING_REQUESTS => Self::ClosingRequests(Range::read(cursor)?),
            ERASURES => Self::Erasures(Range::read(cursor)?),
            RULES => Self::Rules(copy(cursor, space::PREFIX)?, read_moment(cursor)?),
            CONFIDENTIAL => Self::Confidential {
                key: copy(cursor, KEY)?,
                reader: read_some(cursor, read_key)?,
                from: cursor.u32()?,
                limit: limit(cursor.u16()?)?,
            },
            READING_KEYS => {
                let keys = (0..key_count(cursor.u8()?.into())?).map(|_| read_key(cursor));
                Self::ReadingKeys(keys.collect::<Result<_, _>>()?)
            }
            SIGNATURES => {
                let all = (0..key_count(cursor.u8()?.into())?).map(|_| cursor.array().map(Digest));
                Self::Signatures(all.collect::<Result<_, _>>()?)
            }
            AGREEMENT => Self::Agreement(Digest(cursor.array()?)),
            AGREEMENT_TERMS => Self::AgreementTerms(Digest(cursor.array()?)),
            AGREEMENTS => Self::Agreements {
                member: member(MEMBER.read(cursor)?)?.to_owned(),
                from: copy(cursor, FROM)?,
                limit: limit(cursor.u16()?)?,
            },
            PROVENANCE => Self::Provenance {
                key: copy(cursor, KEY)?,
                version: read_some(cursor, Cursor::u64)?,
            },
            value => return Err(unknown("query", value).into()),
        };

        check_end(cursor.rest())?;
        Ok(query)
    }
}

fn limit(limit: u16) -> Result<u16, FormError> {
    require((1..=LIMIT_MAX).contains(&limit), "limit must be 1 to 1000")?;
    Ok(limit)
}

fn key_count(count: usize) -> Result<usize, FormError> {
    let is_valid = (1..=READERS_MAX).contains(&count);
    require(is_valid, "there must be 1 to 32 keys")?;
    Ok(count)
}

fn member(name: &[u8]) -> Result<&str, FormError> {
    match str::from_utf8(name) {
        Ok(name) if !name.contains('/') => Ok(name),
        _ => Err(FormError::Rule(
            "member must be a member's name, without a client",
        )),
    }
}

fn write_version(version: Option<u64>, out: &mut Vec<u8>) {
    out.push(version.is_some().into());
    out.extend(version.into_iter().flat_map(u64::to_le_bytes));
}

fn write_moment(moment: Option<Moment>, out: &mut Vec<u8>) {
    let (kind, number) = match moment {
        None => return out.push(0),
        Some(Moment::Height(height)) => (1, height),
        Some(Moment::Time(time_us)) => (2, time_us),
    };

    out.push(kind);
    out.extend_from_slice(&number.to_le_bytes());
}

fn read_moment(cursor: &mut Cursor<'_>) -> Result<Option<Moment>, FormError> {
    match cursor.u8()? {
        0 => Ok(None),
        1 => Ok(Some(Moment::Height(cursor.u64()?))),
        2 => Ok(Some(Moment::Time(cursor.u64()?))),
        value => Err(unknown("moment", value).into()),
    }
}

/// One page of results. A query fills only the fields that belong to its kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// The results of a get, list, history, histories or provenance query.
    pub entries: Vec<Entry>,
    /// The results of a diff query.
    pub differences: Vec<Difference>,
    /// The results of a spaces query, or the key's space for a provenance query.
    pub spaces: Vec<Space>,
    /// The results of a query for closings.
    pub closings: Vec<Closing>,
    /// The results of a query for closing requests.
    pub closing_requests: Vec<ClosingRequest>,
    /// The results of a query for erasures.
    pub erasures: Vec<Erasure>,
    /// The rule set that a rules or provenance query has found.
    pub rules: Option<RuleVersion>,
    /// Whether `rules` is `None` because the rule set is no longer retained.
    pub are_rules_dropped: bool,
    /// The space that a confidential query has found.
    pub confidential: Option<ConfidentialSpace>,
    /// For a confidential query on a successor ledger, the time of that ledger's first block.
    pub succeeded_us: Option<u64>,
    /// The reader's grants for a confidential query, in the order of their epochs.
    pub grants: Vec<StoredGrant>,
    /// The results of a query for reading keys. A key that has announced none is left out.
    pub reading_keys: Vec<AnnouncedKey>,
    /// The results of a query for signatures.
    pub signatures: Vec<StoredSignature>,
    /// The results of a query for one agreement or for a member's agreements.
    pub agreements: Vec<Agreement>,
    /// The start of the next page, or `None` if this is the last.
    pub next: Option<Next>,
    /// The version at which the next page of a histories query starts, if this page has ended in
    /// the middle of the key in `next`.
    pub next_version: Option<u64>,
}

impl Answer {
    /// Returns the versions of the entries, without those that are no longer retained.
    pub fn versions(&self) -> impl Iterator<Item = &Version> {
        self.entries.iter().flat_map(|entry| &entry.version)
    }
}

/// A key with one of its versions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key that the version belongs to.
    pub key: Bytes,
    /// The version, or `None` if the version that the key had at the requested height or time has
    /// been pruned.
    pub version: Option<Version>,
}

/// A key whose version differs between two moments.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The key that changed.
    pub key: Bytes,
    /// Its entry at the first moment, or `None` if it had no version yet.
    pub before: Option<Entry>,
    /// Its entry at the second moment, or `None` if it had no version yet.
    pub after: Option<Entry>,
}

/// The start of the next page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// The value for [`Range::from`], or for the `from` field of [`Query::Agreements`].
    Key(Bytes),
    /// The value for the `from` field of [`Query::History`] or [`Query::Confidential`].
    Version(u64),
}
