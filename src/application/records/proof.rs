//! Proofs of answers: the query, the way to the tree's root, and the pages that its reads open.
//!
//! Source: `docs/reference/records.md`. In: a state and a query, or a root and bytes.
//! Out: bytes, or the query with its answer. Holds: a proof holds no answer, so it cannot lie about
//! one; it has one form, and every byte of it counts.
//! Elsewhere: the reads (`answer`), who certified the root (`blocks::proof`).
//!
//! It stands where a proof of state has the path through the map, under the empty key. Bytes: `02`,
//! the digest of the query, then parts behind their lengths u32: the query, the map's proof of the
//! empty key, the pages by ascending digest.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::VerifyError;
use super::super::map::MapProof;
use super::super::read::{Bound, Cursor};
use super::super::tree::{Page, Walk};
use super::answer::answer;
use super::draft::State;
use super::form::{FormError, demand, unknown};
use super::query::{Answer, Query};
use crate::crypto::{Digest, Domain};

/// The first byte; that of a path through the map is `01`.
const VERSION: u8 = 2;

/// Bytes of pages after which an answer ends, whatever its limit.
const PAGES_BYTES: usize = if cfg!(test) { 32 << 10 } else { 1 << 20 };

const PART: Bound = Bound {
    field: "part of a proof",
    min: 1,
    max: 1 << 20,
};

/// The proof of what `state` answers to `query`.
///
/// Errors: [`FormError`] where `query` is none.
pub(super) fn prove(state: &State, query: &[u8]) -> Result<Vec<u8>, FormError> {
    let walk = Walk::of_tree(&state.tree, PAGES_BYTES);
    // A state that a lying predecessor left may have rows that are none; its proof shows nothing.
    answer(&walk, &Query::from_bytes(query)?).ok();
    let way = state.map.prove(&[]).to_bytes();
    let mut out = vec![VERSION];
    out.extend_from_slice(query_digest(query).as_bytes());
    PART.write(query, &mut out)?;
    PART.write(&way.expect("a root is a short value"), &mut out)?;
    for page in walk.into_pages().values() {
        PART.write(page.bytes(), &mut out)?;
    }
    Ok(out)
}

/// The query in `proof`, and what the state whose root is `root` answers to it.
///
/// Errors: [`VerifyError`] where it shows nothing.
pub fn check_answer(root: &Digest, proof: &Bytes) -> Result<(Query, Answer), VerifyError> {
    check(root, proof).map(|(_, query, answer)| (query, answer))
}

/// As [`check_answer`], and before that the root of the tree.
pub(super) fn check(root: &Digest, proof: &Bytes) -> Result<(Digest, Query, Answer), VerifyError> {
    let (query, way, pages) = parts(proof).map_err(refused)?;
    let way = MapProof::from_bytes(way).map_err(refused)?;
    let tree = way.verify(root, &[]).map_err(refused)?;
    let tree = tree.and_then(|value| value[..].try_into().ok()).map(Digest);
    let tree = tree.ok_or_else(|| refused("this state holds no records"))?;
    let hashes: Vec<Digest> = pages.iter().map(Page::hash).collect();
    let pages: BTreeMap<Digest, Page> = hashes.iter().copied().zip(pages).collect();
    let walk = Walk::of_pages(&tree, pages);
    let answer = answer(&walk, &query).map_err(|_| refused("a page that it needs is missing"))?;
    match walk.into_pages().keys().eq(&hashes) {
        true => Ok((tree, query, answer)),
        false => Err(refused(
            "it has a page that it does not need, or in another order",
        )),
    }
}

fn parts(proof: &Bytes) -> Result<(Query, &[u8], Vec<Page>), FormError> {
    let mut cursor = Cursor(proof);
    match cursor.u8()? {
        VERSION => {}
        value => return Err(unknown("proof version", value).into()),
    }
    let (digest, query) = (cursor.digest()?, cursor.bytes(PART)?);
    // Another limit, say, could have the same pages: still true, but not the file that was given.
    demand(digest == query_digest(query), "its query was changed")?;
    let (query, way, mut pages) = (Query::from_bytes(query)?, cursor.bytes(PART)?, Vec::new());
    while !cursor.0.is_empty() {
        pages.push(Page::from_bytes(proof.slice_ref(cursor.bytes(PART)?))?);
    }
    Ok((query, way, pages))
}

fn query_digest(query: &[u8]) -> Digest {
    Digest::of(Domain::Map, &[&[7], query].concat())
}

fn refused(reason: impl ToString) -> VerifyError {
    let reason = reason.to_string();
    VerifyError { reason }
}
