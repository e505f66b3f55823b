//! Collects all pages of some queries from one state, for a [`PagesFile`].
//!
//! Unlike a listing, this cannot continue in a newer state if the members no longer hold the first
//! one, so it starts again.

use consortium_api::ProblemCode;
use consortium_committee::Height;
use consortium_records::{LIMIT_MAX, Query, Range};

use super::source::Origin;
use super::{Entries, Error};
use crate::verify::pages_file::{after_closing, dropped_at_start};
use crate::{Neighbours, Page, PagesFile, closing_query};

/// How often a proof is begun. A member holds only a few states for its readers at a time.
const ATTEMPTS_MAX: usize = 3;

const NOT_HELD: &str = "no member held one state until all pages of the proof were read, because \
    others are reading long lists. Try again later, or read an archive";
const TOO_LARGE: &str =
    "the proof would be larger than 64 MiB. Create one proof for each of several longer prefixes";

impl Entries {
    /// Returns one file that proves the whole answers to `queries` in one state. The queries are
    /// sent as they are, so they must not contain hidden names, and must ask for their first pages.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`], with [`Error::Neighbours`] if the file would show other
    /// records, and with [`Error::Unsupported`] if it would exceed 64 MiB or the members
    /// do not hold their state for long enough.
    pub async fn prove_queries(&self, queries: &[Query]) -> Result<PagesFile, Error> {
        if queries.is_empty() || queries.iter().any(Query::has_start) {
            return Err(Error::invalid("a proof needs queries for first pages"));
        }
        for query in queries {
            query.to_bytes().map_err(Error::invalid)?;
        }
        self.reader.require_genesis()?;

        let mut file = self.pages_of(queries, self.neighbours).await?;
        self.reader.origin().complete(file.proof_mut()).await?;
        Ok(file)
    }

    /// Like [`Entries::prove_queries`], for a caller that reads the answers and saves no file.
    pub(super) async fn pages_of(
        &self,
        queries: &[Query],
        neighbours: Neighbours,
    ) -> Result<PagesFile, Error> {
        for _ in 0..ATTEMPTS_MAX {
            match collect(self.reader.origin(), queries, neighbours).await {
                Err(Error::Read(error)) if error.has_code(ProblemCode::Pruned) => {}
                collected => return collected,
            }
        }
        Err(Error::unsupported(NOT_HELD))
    }
}

#[crate::compiled_once]
async fn collect(
    origin: &Origin,
    queries: &[Query],
    neighbours: Neighbours,
) -> Result<PagesFile, Error> {
    let query = queries[0].clone().limited(LIMIT_MAX);
    let first = if queries.len() > 1 && matches!(origin, Origin::Members(_)) {
        // A member holds a state only while a listing of it is unfinished, so begin one.
        let listing = Query::List(Range::of(""), None).limited(1);
        let held = origin.page(listing).await?;
        origin.page_in(held.height, query).await?
    } else {
        origin.page(query).await?
    };

    neighbours.check(&first.proof)?;

    let height = first.height;
    let mut next = first.query.after(&first.answer);
    let mut file = PagesFile::new(first);
    let mut later = queries[1..].iter().cloned();
    while let Some(query) = next.or_else(|| later.next()) {
        let (page, after) = read_or_skip(origin, height, query.limited(LIMIT_MAX)).await?;
        neighbours.check(&page.proof)?;
        if !file.push(page) {
            return Err(Error::unsupported(TOO_LARGE));
        }
        next = after;
    }

    Ok(file)
}

/// Returns the page of `query`, or else the page that proves that its keys are closed. Also returns
/// the query that follows.
async fn read_or_skip(
    origin: &Origin,
    height: Height,
    query: Query,
) -> Result<(Page, Option<Query>), Error> {
    let error = match origin.page_in(height, query.clone()).await {
        Ok(page) => {
            let after = query.after(&page.answer);
            return Ok((page, after));
        }
        Err(error) if error.claims_closed() && query.has_start() => error,
        Err(error) => return Err(error),
    };

    let Some(asked) = closing_query(&query) else {
        return Err(error);
    };
    let closings = origin.page_in(height, asked).await?;
    let closing = dropped_at_start(&query, &closings.answer).ok_or(error)?;
    let after = after_closing(&query, closing);
    Ok((closings, after))
}
