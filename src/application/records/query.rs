//! What can be asked of `records`, what is answered, and the one encoding of a question.
//!
//! Source: `docs/reference/records.md`. In: bytes. Out: [`Query`]s, and back.
//! Holds: one query has one encoding; what decodes is within every bound.
//! Elsewhere: the reads that answer it (`answer`), what proves them (`proof`).

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

use super::super::map::{KEY, KEY_BYTES_MAX};
use super::super::read::{Bound, Cursor};
use super::form::{FormError, copy, demand, read_some, unknown};
use super::rows::Version;
use super::space::Space;
use crate::blocks::time;

/// Items of one page, at most.
pub const LIMIT_MAX: u16 = 1000;
/// Items of one page, where nobody says.
pub const LIMIT: u16 = 100;

/// The first byte of the first query here; the request of `kv` is below.
const GET: u8 = 0x20;
const LIST: u8 = 0x21;
const HISTORY: u8 = 0x22;
const DIFF: u8 = 0x23;
const SPACES: u8 = 0x24;

const PREFIX: Bound = Bound {
    field: "prefix",
    min: 0,
    max: KEY_BYTES_MAX,
};
/// One more than a key: a page may go on right after the longest.
const FROM: Bound = Bound {
    field: "from",
    min: 0,
    max: KEY_BYTES_MAX + 1,
};

/// A place in the past: after every block up to there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// By height.
    Height(u64),
    /// By the time of blocks, in microseconds since the Unix epoch.
    Time(u64),
}

/// The text names no moment. Whoever wrote it is at fault.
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
        let height = text.parse().ok().map(Self::Height);
        let time = || time::read(text).map(Self::Time);
        height.or_else(time).ok_or(MomentError)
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

/// One page of the keys that begin with a prefix, in the order of their bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Empty for all keys.
    pub prefix: Bytes,
    /// The lowest key of the page; empty for the first page.
    pub from: Bytes,
    /// 1 to [`LIMIT_MAX`]; a page may have fewer and still not be the last.
    pub limit: u16,
}

impl Range {
    /// The first page of `prefix`.
    pub fn of(prefix: impl Into<Bytes>) -> Self {
        Self {
            prefix: prefix.into(),
            from: Bytes::new(),
            limit: LIMIT,
        }
    }

    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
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

/// A question about one state. Where a moment is none, the present is meant.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Query {
    /// What a key held; its deletion too.
    Get(Bytes, Option<Moment>),
    /// The keys that held something, and what.
    List(Range, Option<Moment>),
    /// The versions of a key, from the newest down.
    History {
        /// The key.
        key: Bytes,
        /// The highest number of the page; none for the newest.
        from: Option<u64>,
        /// 1 to [`LIMIT_MAX`].
        limit: u16,
    },
    /// The keys whose versions at two moments are not the same.
    Diff(Range, Moment, Option<Moment>),
    /// The spaces that have keys of the prefix.
    Spaces(Range),
}

impl Query {
    /// Whether `bytes` are meant as one of these, and not as the request of `kv`.
    pub(super) fn is_meant(bytes: &[u8]) -> bool {
        bytes.first() >= Some(&GET)
    }

    fn moments(&self) -> [Option<Moment>; 2] {
        match self {
            Self::Get(_, at) | Self::List(_, at) => [*at, None],
            Self::Diff(_, since, until) => [Some(*since), *until],
            Self::History { .. } | Self::Spaces(_) => [None; 2],
        }
    }

    /// Whether it names a time after `time_us`, so that a later block may change its answer.
    pub fn looks_beyond(&self, time_us: u64) -> bool {
        let is_beyond = |moment| matches!(moment, Some(Moment::Time(time)) if time > time_us);
        self.moments().into_iter().any(is_beyond)
    }

    /// The highest height that it names.
    pub fn height(&self) -> Option<u64> {
        let height = |moment| match moment {
            Some(Moment::Height(height)) => Some(height),
            Some(Moment::Time(_)) | None => None,
        };
        self.moments().into_iter().filter_map(height).max()
    }

    /// The same with another limit.
    pub fn limited(mut self, most: u16) -> Self {
        match &mut self {
            Self::List(range, _) | Self::Diff(range, ..) | Self::Spaces(range) => {
                range.limit = most
            }
            Self::History { limit, .. } => *limit = most,
            Self::Get(..) => {}
        }
        self
    }

    /// The query for the page after `answer`; none after the last.
    pub fn after(&self, answer: &Answer) -> Option<Self> {
        let mut query = self.clone();
        match (&mut query, answer.next.clone()?) {
            (Self::History { from, .. }, Next::Version(number)) => *from = Some(number),
            (
                Self::List(range, _) | Self::Diff(range, ..) | Self::Spaces(range),
                Next::Key(key),
            ) => {
                range.from = key;
            }
            _ => return None,
        }
        Some(query)
    }

    /// Its encoding.
    ///
    /// Errors: [`FormError`] where a field is out of its bound.
    pub fn to_bytes(&self) -> Result<Vec<u8>, FormError> {
        let mut out = Vec::new();
        match self {
            Self::Get(key, at) => {
                out.push(GET);
                KEY.write(key, &mut out)?;
                write_moment(*at, &mut out);
            }
            Self::List(range, at) => {
                out.push(LIST);
                range.write(&mut out)?;
                write_moment(*at, &mut out);
            }
            Self::History {
                key,
                from,
                limit: most,
            } => {
                out.push(HISTORY);
                KEY.write(key, &mut out)?;
                out.push(from.is_some().into());
                out.extend(from.iter().flat_map(|number| number.to_le_bytes()));
                out.extend_from_slice(&limit(*most)?.to_le_bytes());
            }
            Self::Diff(range, since, until) => {
                out.push(DIFF);
                range.write(&mut out)?;
                write_moment(Some(*since), &mut out);
                write_moment(*until, &mut out);
            }
            Self::Spaces(range) => {
                out.push(SPACES);
                range.write(&mut out)?;
            }
        }
        Ok(out)
    }

    /// Reads what [`Query::to_bytes`] wrote.
    ///
    /// Errors: [`FormError`] for everything else.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut Cursor(bytes);
        let query = match cursor.u8()? {
            GET => Self::Get(copy(cursor, KEY)?, read_moment(cursor)?),
            LIST => Self::List(Range::read(cursor)?, read_moment(cursor)?),
            HISTORY => Self::History {
                key: copy(cursor, KEY)?,
                from: read_some(cursor, Cursor::u64)?,
                limit: limit(cursor.u16()?)?,
            },
            DIFF => Self::Diff(
                Range::read(cursor)?,
                read_moment(cursor)?.ok_or(unknown("moment", 0))?,
                read_moment(cursor)?,
            ),
            SPACES => Self::Spaces(Range::read(cursor)?),
            value => return Err(unknown("query", value).into()),
        };
        Cursor(cursor.0).end()?;
        Ok(query)
    }
}

fn limit(limit: u16) -> Result<u16, FormError> {
    demand((1..=LIMIT_MAX).contains(&limit), "limit is 1 to 1000").map(|()| limit)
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

/// One page. Of its lists the one that belongs to the query is filled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// Of get, list and history.
    pub entries: Vec<Entry>,
    /// Of diff.
    pub differences: Vec<Difference>,
    /// Of spaces.
    pub spaces: Vec<Space>,
    /// Where the next page begins; none on the last.
    pub next: Option<Next>,
}

/// A key, and what it held.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// None where the version of that moment is kept no longer.
    pub version: Option<Version>,
}

/// A key at two moments; none at one before which it had no version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The key.
    pub key: Bytes,
    /// At the first moment.
    pub before: Option<Entry>,
    /// At the second.
    pub after: Option<Entry>,
}

/// Where a page begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// [`Range::from`].
    Key(Bytes),
    /// The `from` of [`Query::History`].
    Version(u64),
}
