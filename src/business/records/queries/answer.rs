//! Evaluates queries on the Merkle B+ tree of `records`. The member runs this code to build a
//! proof, and the verifier runs it again on the tree pages in that proof.
//!
//! Results are paginated without gaps: a response contains every matching item before the start of
//! the next response. A response ends early if a tree page is missing, for example because the
//! proof reached its size limit. Every response must cover a row or advance to one.

use bytes::Bytes;
use consortium_application::read::cursor_over;

use super::answer_terms as terms;
use super::scan::{each_row, head, read_head};
use crate::encoding::closing::{Closing, Erasure, marker};
use crate::encoding::closing_request::ClosingRequest;
use crate::encoding::forgettable::MARK;
use crate::encoding::form::FormError;
use crate::encoding::paid::Stamp;
use crate::encoding::query::{Answer, Difference, Entry, Moment, Next, Query, Range};
use crate::encoding::rows::{
    self, CLOSING, CLOSING_REQUEST, ENTRY, ERASURE, Head, SPACE, SUCCEEDED, Version,
};
use crate::encoding::space::Space;
use crate::merkle::tree::{Missing, Walk};

/// Returns the page of results for `query`. Fails if a malformed row or a missing tree page keeps
/// it from advancing at all.
pub(crate) fn answer(walk: &Walk, query: &Query) -> Result<Answer, Missing> {
    let past = Past::new(walk, query)?;
    let mut page = Answer::default();

    // Older verifiers report `not_kept` where `Past::unless_unborn` finds that a key did not exist.
    // They must read the same tree pages, so such keys count towards the limit.
    let mut count = 0;
    page.next = match query {
        Query::Get(key, at) => {
            if let Some(head) = head(walk, key)? {
                let entry = past.entry(key, &head, *at)?;
                page.entries.extend(past.unless_unborn(entry, &head)?);
            }
            None
        }
        Query::List(range, at) => each_row(walk, ENTRY, range, |key, body| {
            let is_there =
                |entry: &Entry| entry.version.iter().all(|version| version.value.is_some());
            let head = read_head(&body)?;
            let entry = past.entry(&key, &head, *at)?.filter(is_there);
            count += usize::from(entry.is_some());
            page.entries.extend(past.unless_unborn(entry, &head)?);
            Ok(count)
        })?,
        Query::Diff(range, since, until) => each_row(walk, ENTRY, range, |key, body| {
            let head = read_head(&body)?;
            let before = past.entry(&key, &head, Some(*since))?;
            let after = past.entry(&key, &head, *until)?;
            count += usize::from(may_differ(before.as_ref(), after.as_ref()));
            let before = past.unless_unborn(before, &head)?;
            let after = past.unless_unborn(after, &head)?;
            if may_differ(before.as_ref(), after.as_ref()) {
                page.differences.push(Difference { key, before, after });
            }
            Ok(count)
        })?,
        Query::Spaces(range) => {
            overlapping(walk, SPACE, range, Space::from_body, &mut page.spaces)?
        }
        Query::Closings(range) => {
            overlapping(walk, CLOSING, range, Closing::read, &mut page.closings)?
        }
        Query::ClosingRequests(range) => {
            let found = &mut page.closing_requests;
            overlapping(walk, CLOSING_REQUEST, range, ClosingRequest::read, found)?
        }
        Query::Erasures(range) => each_row(walk, ERASURE, range, |key, body| {
            page.erasures
                .push(Erasure::read(key, &body).or(Err(Missing))?);
            Ok(page.erasures.len())
        })?,
        Query::History { key, from, limit } => {
            history(walk, key, *from, *limit, &mut page.entries)?
        }
        Query::Histories { range, version, at } => {
            histories(&past, range, *version, *at, &mut page)?
        }
        Query::Rules(prefix, at) => {
            let is_early = |stamp: &Stamp| past.includes(*at, stamp.height, stamp.time_us);
            terms::rules(walk, prefix, is_early, &mut page)?;
            None
        }
        Query::Confidential {
            key,
            reader,
            from,
            limit,
        } => {
            page.succeeded_us = succeeded_us(walk)?;
            page.confidential = terms::confidential(walk, key)?;
            match (&page.confidential, reader) {
                (Some(space), Some(reader)) => {
                    terms::grants(walk, &space.id, reader, *from, *limit, &mut page.grants)?
                }
                (None, _) | (_, None) => None,
            }
        }
        Query::ReadingKeys(keys) => {
            page.reading_keys = terms::reading_keys(walk, keys)?;
            None
        }
        Query::Signatures(subjects) => {
            page.signatures = terms::signatures(walk, subjects)?;
            None
        }
        Query::Agreement(id) => {
            page.agreements.extend(terms::agreement(walk, id)?);
            None
        }
        Query::AgreementTerms(id) => {
            page.agreements
                .extend(terms::agreement_with_update(walk, id)?);
            None
        }
        Query::Agreements {
            member,
            from,
            limit,
        } => terms::agreements(walk, member, from, *limit, &mut page.agreements)?,
        Query::Provenance { key, version } => {
            terms::provenance(walk, key, *version, &mut page)?;
            None
        }
    };

    Ok(page)
}

/// Returns whether `diff` reports a key. If its versions at both moments have been dropped, we
/// cannot tell whether they differed.
fn may_differ(before: Option<&Entry>, after: Option<&Entry>) -> bool {
    before != after || before.is_some_and(|entry| entry.version.is_none())
}

/// Lists the spaces, the closings or the closing requests that overlap the prefix of `range`.
fn overlapping<T>(
    walk: &Walk,
    kind: u8,
    range: &Range,
    read: fn(&[u8], &[u8]) -> Result<T, FormError>,
    found: &mut Vec<T>,
) -> Result<Option<Next>, Missing> {
    for length in 1..range.prefix.len() {
        let shorter = &range.prefix[..length];
        if let Some(body) = walk.get(&rows::row(kind, shorter))? {
            // Prefixes of one kind do not overlap. If the queried prefix lies inside one of them,
            // no other can match.
            found.push(read(shorter, &body).or(Err(Missing))?);
            return Ok(None);
        }
    }

    each_row(walk, kind, range, |prefix, body| {
        found.push(read(&prefix, &body).or(Err(Missing))?);
        Ok(found.len())
    })
}

fn history(
    walk: &Walk,
    key: &Bytes,
    from: Option<u64>,
    limit: u16,
    found: &mut Vec<Entry>,
) -> Result<Option<Next>, Missing> {
    let Some(head) = head(walk, key)? else {
        return Ok(None);
    };

    let newest = head.version.number;
    let mut next = from.map_or(newest, |from| from.min(newest));
    let lowest = head.oldest.max(next.saturating_sub(u64::from(limit) - 1));

    let mut take = |version, next: &mut u64| {
        let key = key.clone();
        let version = Some(version);
        found.push(Entry { key, version });
        *next -= 1;
        *next >= lowest
    };

    if next == newest {
        take(head.version.clone(), &mut next);
    }

    if next >= lowest {
        let scanned = walk.scan(&rows::earlier(key, next), |row, body| {
            match Version::read(&body, head.forgotten) {
                Ok(version) if row == rows::earlier(key, next) => Ok(take(version, &mut next)),
                _ => Err(Missing),
            }
        });
        if found.is_empty() {
            return scanned.and(Err(Missing));
        }
    }

    Ok((next >= head.oldest).then_some(Next::Version(next)))
}

/// Lists the versions up to the moment `at` of the keys in `range`. The key `range.from` begins at
/// the version `start`.
fn histories(
    past: &Past,
    range: &Range,
    start: Option<u64>,
    at: Option<Moment>,
    page: &mut Answer,
) -> Result<Option<Next>, Missing> {
    let found = &mut page.entries;
    let mut count = 0;
    let mut unfinished = None;
    let next = each_row(past.walk, ENTRY, range, |key, body| {
        let head = read_head(&body)?;
        if head == marker() {
            return Ok(count);
        }
        let Some(newest) = past.entry(&key, &head, at)? else {
            return Ok(count);
        };

        let mut from = newest.version.map_or(0, |version| version.number);
        if key == range.from {
            from = from.min(start.unwrap_or(from));
        }

        let before = found.len();
        let room = range.limit - count as u16;
        if let Some(Next::Version(number)) = history(past.walk, &key, Some(from), room, found)? {
            // The page ends within this key, so the scan must not read another row.
            unfinished = Some((key, number));
            return Err(Missing);
        }

        // A key of which nothing is retained counts as one version, so that a page stays bounded.
        count += (found.len() - before).max(1);
        if head.oldest > 1 {
            found.push(Entry { key, version: None });
        }
        Ok(count)
    });

    let Some((key, number)) = unfinished else {
        return next;
    };
    page.next_version = Some(number);
    Ok(Some(Next::Key(key)))
}

/// Returns the time of this ledger's first block, if it took over the state of an earlier ledger.
fn succeeded_us(walk: &Walk) -> Result<Option<u64>, Missing> {
    let body = walk.get(SUCCEEDED)?;
    let time = body.map(|body| cursor_over(&body).u64().or(Err(Missing)));
    time.transpose()
}

/// Looks up the version that a key had at a given moment.
struct Past<'a> {
    walk: &'a Walk<'a>,
    /// The time of this ledger's first block, if the ledger was restored from an earlier ledger. A
    /// version of a key that was written before that time records a block height of the earlier
    /// ledger. Heights of the two ledgers cannot be compared, so a query by height treats such a
    /// version as older than every block of this ledger.
    succeeded_us: u64,
}

impl<'a> Past<'a> {
    fn new(walk: &'a Walk<'a>, query: &Query) -> Result<Self, Missing> {
        let succeeded_us = match query.height() {
            Some(_) => succeeded_us(walk)?.unwrap_or(0),
            None => 0,
        };
        Ok(Self { walk, succeeded_us })
    }

    /// Returns whether the state at `moment` includes the block with this height and time.
    fn includes(&self, moment: Option<Moment>, height: u64, time_us: u64) -> bool {
        match moment {
            None => true,
            Some(Moment::Time(last_us)) => time_us <= last_us,
            Some(Moment::Height(last)) => height <= last || time_us < self.succeeded_us,
        }
    }

    /// Removes a `not_kept` entry if the key began above version 1 and has lost no version since.
    /// Such a key counts the lower numbers as erased, which otherwise only a forgettable key does.
    /// This reads no row that [`Past::entry`] has not read.
    fn unless_unborn(&self, entry: Option<Entry>, head: &Head) -> Result<Option<Entry>, Missing> {
        let key = match &entry {
            Some(Entry { key, version: None }) if head.forgotten == head.oldest - 1 => key,
            _ => return Ok(entry),
        };

        let first = if head.oldest == head.version.number {
            head.version.value.clone()
        } else {
            let body = self.walk.get(&rows::earlier(key, head.oldest))?;
            let version = Version::read(&body.ok_or(Missing)?, head.forgotten);
            version.or(Err(Missing))?.value
        };

        let is_unborn = first.is_some_and(|value| !value.starts_with(MARK.as_bytes()));
        Ok(if is_unborn { None } else { entry })
    }

    /// Returns the entry for `key` at `moment`, or `None` if the key had no version yet.
    fn entry(
        &self,
        key: &Bytes,
        head: &Head,
        moment: Option<Moment>,
    ) -> Result<Option<Entry>, Missing> {
        let was_there = |version: &Version| self.includes(moment, version.height, version.time_us);
        let mut version = Some(head.version.clone()).filter(was_there);

        // Binary search for the first version after `moment`, which is within `low..=high`.
        let mut high = head.version.number;
        let mut low = if version.is_some() { high } else { head.oldest };
        while low < high {
            let middle = low + (high - low) / 2;
            let body = self.walk.get(&rows::earlier(key, middle))?.ok_or(Missing)?;
            let found = Version::read(&body, head.forgotten).or(Err(Missing))?;
            if was_there(&found) {
                low = middle + 1;
                version = Some(found);
            } else {
                high = middle;
            }
        }

        let is_known = version.is_some() || head.oldest > 1;
        let key = key.clone();
        Ok(is_known.then_some(Entry { key, version }))
    }
}
