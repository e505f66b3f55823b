//! A proof file with the whole answers to one or more queries, all from one state.
//!
//! The proof of one page ends at about 1 MiB, so a long answer needs several. The file has the
//! certified header once, and the pages in order. Each page names its own query, so the verifier
//! can check that it begins exactly where the page before it has ended.
//!
//! Invariants:
//! - Every answer runs from its first item to its last. The only gaps are closed prefixes, each of
//!   which the file proves and the answer names. Enforced by `join`.

use bytes::Bytes;
use consortium_blocks::proof::{PROOF_BYTES_MAX, Proof};
use consortium_engine_client::unstable::unproved;
use consortium_records::{Answer, Closing, LIMIT_MAX, Next, Phase, Query, first_key};
use serde::{Deserialize, Serialize};

use super::file_kind::{is_of_kind, layout, parse};
use super::page::{answer_at, range_of};
use crate::{ClientError, Page, TrustRoot};

const KIND: &str = "consortium pages 1";

/// A file that proves the whole answers to several queries in one state, however many pages they
/// have. [`Entries::prove_queries`](crate::entries::Entries::prove_queries) creates one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PagesFile {
    /// The proof of the first page.
    state: Proof,
    /// The field `map` of the proofs of the other pages.
    pages: Vec<Bytes>,
}

#[derive(Serialize, Deserialize)]
struct Fields {
    proof: String,
    state: Proof,
    pages: Vec<String>,
}

/// The whole answer to one query of a [`PagesFile`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedAnswer {
    /// The query for the first page.
    pub query: Query,
    /// The items of all pages, as the ledger stores them.
    pub answer: Answer,
    /// The closed prefixes whose keys the answer lacks, in whole or in part. Nothing else is left
    /// out.
    pub closed: Vec<Closing>,
}

impl PagesFile {
    /// Begins a file with its first page.
    pub(crate) fn new(first: Page) -> Self {
        Self {
            state: first.proof,
            pages: Vec::new(),
        }
    }

    /// Appends a page of the same state. Returns whether the file is still small enough to verify.
    pub(crate) fn push(&mut self, page: Page) -> bool {
        /// The room for the certificate and the first page.
        const HEAD_BYTES: usize = 8 << 20;
        /// The indentation and the punctuation around a page.
        const LINE_BYTES: usize = 8;

        if let Proof::State(proof) = page.proof {
            self.pages.push(proof.map);
        }
        let lines = self.pages.iter().map(|page| 2 * page.len() + LINE_BYTES);
        HEAD_BYTES + lines.sum::<usize>() <= PROOF_BYTES_MAX
    }

    /// Returns whether `text` says that it is such a file. It may still be invalid.
    pub fn is_named_in(text: &str) -> bool {
        is_of_kind(text, KIND)
    }

    /// Parses a file without verifying it.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] unless `text` is such a file in the canonical layout.
    pub fn from_json(text: &str) -> Result<Self, ClientError> {
        parse(text, Self::from_fields, Self::to_json)
    }

    fn from_fields(fields: Fields) -> Result<Self, ClientError> {
        let mut pages = Vec::new();
        for digits in &fields.pages {
            pages.push(const_hex::decode(digits).map_err(unproved)?.into());
        }

        let state = fields.state;
        Ok(Self { state, pages })
    }

    /// Returns the canonical JSON of the file.
    pub fn to_json(&self) -> String {
        layout(&Fields {
            proof: KIND.to_owned(),
            state: self.state.clone(),
            pages: self.pages.iter().map(const_hex::encode).collect(),
        })
    }

    /// Returns the proof of the first page, whose header is that of all pages.
    pub fn proof(&self) -> &Proof {
        &self.state
    }

    pub(crate) fn proof_mut(&mut self) -> &mut Proof {
        &mut self.state
    }

    /// Verifies the file against the genesis file in `rules`, and returns its answers. Check that
    /// their queries are the ones that you have asked for.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if a page is invalid, missing or out of order.
    pub fn verify(&self, rules: &TrustRoot) -> Result<Vec<ProvedAnswer>, ClientError> {
        if !rules.is_checked() {
            return Err(unproved("verifying a proof needs the genesis file"));
        }

        let first = Page::of(self.state.clone(), rules)?;
        let root = self.state.header().state.unwrap_or_default();
        let mut pages = vec![(first.query, first.answer)];
        for proof in &self.pages {
            pages.push(answer_at(&root, proof, first.height)?);
        }

        join(pages)
    }
}

/// Joins verified pages into whole answers.
fn join(pages: Vec<(Query, Answer)>) -> Result<Vec<ProvedAnswer>, ClientError> {
    let mut pages = pages.into_iter();
    let mut answers = Vec::new();
    while let Some((query, answer)) = pages.next() {
        if query.has_start() {
            return Err(unproved("the first page of an answer is missing"));
        }

        let mut expected = query.after(&answer);
        let mut whole = ProvedAnswer {
            query,
            answer,
            closed: Vec::new(),
        };
        while let Some(wanted) = expected {
            let Some((query, answer)) = pages.next() else {
                return Err(unproved("the last page of an answer is missing"));
            };

            // The size of a page does not matter.
            if query.limited(LIMIT_MAX) == wanted.clone().limited(LIMIT_MAX) {
                expected = wanted.after(&answer);
                append(&mut whole.answer, answer);
            } else if let Some(closing) = dropped_at_start(&wanted, &answer) {
                expected = after_closing(&wanted, closing);
                whole.closed.push(closing.clone());
            } else {
                return Err(unproved("a page of an answer is missing or out of order"));
            }
        }

        whole.answer.next = None;
        whole.answer.next_version = None;
        answers.push(whole);
    }

    Ok(answers)
}

/// Returns the first closing in `closings`, if `query` reads a range of keys that starts in it and
/// the members have begun to drop it.
pub(crate) fn dropped_at_start<'a>(query: &Query, closings: &'a Answer) -> Option<&'a Closing> {
    let is_range = range_of(query).is_some();
    let closing = closings.closings.first()?;
    let is_inside = first_key(query)?.starts_with(&closing.prefix);
    (is_range && is_inside && closing.phase >= Phase::Dropping).then_some(closing)
}

/// Returns the query that continues `query` after the keys of `closing`, if any key can follow.
pub(crate) fn after_closing(query: &Query, closing: &Closing) -> Option<Query> {
    let mut skipped = Answer::default();
    skipped.next = closing.end().map(Next::Key);
    query.after(&skipped)
}

/// Adds the items of the next `page` to `whole`.
fn append(whole: &mut Answer, page: Answer) {
    whole.entries.extend(page.entries);
    whole.differences.extend(page.differences);
    whole.spaces.extend(page.spaces);
    whole.closings.extend(page.closings);
    whole.closing_requests.extend(page.closing_requests);
    whole.erasures.extend(page.erasures);
    whole.grants.extend(page.grants);
    whole.agreements.extend(page.agreements);
}
