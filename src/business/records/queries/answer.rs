//! Evaluates queries on the Merkle B+ tree of `records`. The member runs this code to build a
//! proof, and the verifier runs it again on the rows in that proof.
//!
//! Results are paginated without gaps: a response contains every matching item before the start of
//! the next response. A response ends early if a row is missing, for example because the proof
//! reached its size limit. Every response must cover a row or advance to one.
//!
//! Invariants:
//! - A query takes the value of a version only as the last step before that enters the result.
//!   Tested by `a_proof_contains_no_value_outside_its_answer`.

use bytes::Bytes;

use super::answer_terms as terms;
use super::scan::each_row;
use super::versions::{Held, Newest, Past, Unopened, succeeded_us};
use crate::encoding::closing::{Closing, Erasure};
use crate::encoding::closing_request::ClosingRequest;
use crate::encoding::form::FormError;
use crate::encoding::paid::Stamp;
use crate::encoding::query::{Answer, Difference, Entry, Moment, Next, Query, Range};
use crate::encoding::rows::{self, CLOSING, CLOSING_REQUEST, ENTRY, ERASURE, SPACE};
use crate::encoding::space::Space;
use crate::merkle::tree::{Missing, Reads};

/// Returns the page of results for `query`. Fails if a malformed or missing row keeps
/// it from advancing at all.
pub(crate) fn answer(tree: &dyn Reads, query: &Query) -> Result<Answer, Missing> {
    let past = Past::new(tree, query)?;
    let mut page = Answer::default();

    // Older verifiers report `not_kept` where `Past::unless_unborn` finds that a key did not exist.
    // They must read the same tree pages, so such keys count towards the limit.
    let mut count = 0;
    page.next = match query {
        Query::Get(key, at) => {
            if let Some(newest) = Newest::of_key(tree, key)? {
                let held = past.held(key, &newest, *at)?;
                let held = past.unless_unborn(held, key, &newest)?;
                page.entries.extend(held.open(key)?);
            }
            None
        }
        Query::List(range, at) => each_row(tree, ENTRY, range, |key, row| {
            let newest = Newest::of_row(row)?;
            let held = past.held(&key, &newest, *at)?;
            if held.is_listed() {
                count += 1;
                let held = past.unless_unborn(held, &key, &newest)?;
                page.entries.extend(held.open(&key)?);
            }
            Ok(count)
        })?,
        Query::Diff(range, since, until) => each_row(tree, ENTRY, range, |key, row| {
            let newest = Newest::of_row(row)?;
            let before = past.held(&key, &newest, Some(*since))?;
            let after = past.held(&key, &newest, *until)?;
            count += usize::from(before.may_differ(&after));

            let before = past.unless_unborn(before, &key, &newest)?;
            let after = past.unless_unborn(after, &key, &newest)?;
            if before.may_differ(&after) {
                let before = before.open(&key)?;
                let after = after.open(&key)?;
                page.differences.push(Difference { key, before, after });
            }
            Ok(count)
        })?,
        Query::Spaces(range) => {
            overlapping(tree, SPACE, range, Space::from_body, &mut page.spaces)?
        }
        Query::Closings(range) => {
            overlapping(tree, CLOSING, range, Closing::read, &mut page.closings)?
        }
        Query::ClosingRequests(range) => {
            let found = &mut page.closing_requests;
            overlapping(tree, CLOSING_REQUEST, range, ClosingRequest::read, found)?
        }
        Query::Erasures(range) => each_row(tree, ERASURE, range, |key, row| {
            let erasure = Erasure::read(key, &row.body()?);
            page.erasures.push(erasure.or(Err(Missing))?);
            Ok(page.erasures.len())
        })?,
        Query::History { key, from, limit } => {
            history(tree, key, *from, *limit, &mut page.entries)?
        }
        Query::Histories { range, version, at } => {
            histories(&past, range, *version, *at, &mut page)?
        }
        Query::Rules(prefix, at) => {
            let is_early = |stamp: &Stamp| past.includes(*at, stamp.height, stamp.time_us);
            terms::rules(tree, prefix, is_early, &mut page)?;
            None
        }
        Query::Confidential {
            key,
            reader,
            from,
            limit,
        } => {
            page.succeeded_us = succeeded_us(tree)?;
            page.confidential = terms::confidential(tree, key)?;
            match (&page.confidential, reader) {
                (Some(space), Some(reader)) => {
                    terms::grants(tree, &space.id, reader, *from, *limit, &mut page.grants)?
                }
                (None, _) | (_, None) => None,
            }
        }
        Query::ReadingKeys(keys) => {
            page.reading_keys = terms::reading_keys(tree, keys)?;
            None
        }
        Query::Signatures(subjects) => {
            page.signatures = terms::signatures(tree, subjects)?;
            None
        }
        Query::Agreement(id) => {
            page.agreements.extend(terms::agreement(tree, id)?);
            None
        }
        Query::AgreementTerms(id) => {
            page.agreements
                .extend(terms::agreement_with_update(tree, id)?);
            None
        }
        Query::Agreements {
            member,
            from,
            limit,
        } => terms::agreements(tree, member, from, *limit, &mut page.agreements)?,
        Query::Provenance { key, version } => {
            terms::provenance(tree, key, *version, &mut page)?;
            None
        }
    };

    Ok(page)
}

/// Lists the spaces, the closings or the closing requests that overlap the prefix of `range`.
fn overlapping<T>(
    tree: &dyn Reads,
    kind: u8,
    range: &Range,
    read: fn(&[u8], &[u8]) -> Result<T, FormError>,
    found: &mut Vec<T>,
) -> Result<Option<Next>, Missing> {
    for length in 1..range.prefix.len() {
        let shorter = &range.prefix[..length];
        if let Some(body) = tree.body(&rows::row(kind, shorter))? {
            // Prefixes of one kind do not overlap. If the queried prefix lies inside one of them,
            // no other can match.
            found.push(read(shorter, &body).or(Err(Missing))?);
            return Ok(None);
        }
    }

    each_row(tree, kind, range, |prefix, row| {
        found.push(read(&prefix, &row.body()?).or(Err(Missing))?);
        Ok(found.len())
    })
}

fn history(
    tree: &dyn Reads,
    key: &Bytes,
    from: Option<u64>,
    limit: u16,
    found: &mut Vec<Entry>,
) -> Result<Option<Next>, Missing> {
    let Some(head) = Newest::of_key(tree, key)? else {
        return Ok(None);
    };

    let newest = head.version.number();
    let mut next = from.map_or(newest, |from| from.min(newest));
    let lowest = head.oldest.max(next.saturating_sub(u64::from(limit) - 1));

    if next == newest {
        found.push(head.version.open(key)?);
        next -= 1;
    }

    if next >= lowest {
        let scanned = tree.scan(&rows::earlier(key, next), &mut |row| {
            if *row.key() != rows::earlier(key, next) {
                return Err(Missing);
            }
            found.push(Unopened::of_earlier(row, &head)?.open(key)?);
            next -= 1;
            Ok(next >= lowest)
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
    let next = each_row(past.tree, ENTRY, range, |key, row| {
        let head = Newest::of_row(row)?;
        if head.is_marker {
            return Ok(count);
        }

        let mut from = match past.held(&key, &head, at)? {
            Held::Nothing => return Ok(count),
            Held::NotKept => 0,
            Held::Version(version) => version.number(),
        };
        if key == range.from {
            from = from.min(start.unwrap_or(from));
        }

        let before = found.len();
        let room = range.limit - count as u16;
        if let Some(Next::Version(number)) = history(past.tree, &key, Some(from), room, found)? {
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
