//! Proofs for query results.
//!
//! A proof contains the query, the Merkle path from the state root to the ordered tree's root, and
//! the tree pages that the query reads. It does not contain the result, which the verifier computes
//! by running the query on those pages. The encoding is canonical, so unused pages are rejected.
//!
//! A query proof takes the place of a map proof for the empty key. It consists of `02`, the query's
//! digest, and then these parts, each with a u32 length prefix: the query, the map's proof for the
//! empty key, and the pages in ascending order of digest.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_application::VerifyError;
use consortium_application::map::MapProof;
use consortium_application::read::{Bound, Cursor, cursor_over, unknown};
use consortium_crypto::{Digest, Domain};

use super::answer::answer;
use crate::encoding::form::{FormError, require};
use crate::encoding::query::{Answer, Query};
use crate::merkle::tree::{Page, Walk};
use crate::state::trees::State;

/// The first byte of a query proof. A map proof starts with `01`.
const VERSION: u8 = 2;

/// When the tree pages in a proof exceed this total size, the result ends early, even if it has
/// fewer items than the query asked for.
pub(super) const PAGES_BYTES: usize = if cfg!(test) { 32 << 10 } else { 1 << 20 };

pub(super) const PART: Bound = Bound {
    field: "part of a proof",
    min: 1,
    max: 1 << 20,
};

/// Returns the map's proof of the root of the ordered tree.
pub(super) fn way(state: &State) -> Vec<u8> {
    let root = Bytes::copy_from_slice(&state.tree.root().0);
    let map = state.map.as_ref().expect("the state must have a map");
    let way = map.prove_with(&[], Some(root)).to_bytes();
    way.expect("the tree's root must fit in a map proof")
}

/// Returns the proof for the encoded `query`, which has run on `walk`.
pub(super) fn encode(query: &[u8], way: &[u8], walk: Walk<'_>) -> Result<Vec<u8>, FormError> {
    let mut out = vec![VERSION];
    out.extend_from_slice(query_digest(query).as_bytes());
    PART.write(query, &mut out)?;
    write_parts(way, walk, &mut out)?;
    Ok(out)
}

/// Appends the result of [`way`], and the pages that `walk` has opened.
pub(super) fn write_parts(way: &[u8], walk: Walk<'_>, out: &mut Vec<u8>) -> Result<(), FormError> {
    PART.write(way, out)?;
    for page in walk.into_pages().values() {
        PART.write(page.bytes(), out)?;
    }
    Ok(())
}

/// Reads the pages that make up the rest of `bytes`.
pub(super) fn read_pages(bytes: &Bytes, cursor: &mut Cursor<'_>) -> Result<Vec<Page>, FormError> {
    let mut pages = Vec::new();
    while !cursor.is_empty() {
        pages.push(Page::from_bytes(bytes.slice_ref(PART.read(cursor)?))?);
    }
    Ok(pages)
}

/// Verifies the result of [`way`] against the state root `root`, and returns the tree's root.
pub(super) fn tree_root(root: &Digest, way: &[u8]) -> Result<Digest, VerifyError> {
    let way = MapProof::from_bytes(way).map_err(refused)?;
    let tree = way.verify(root, &[]).map_err(refused)?;
    let tree = tree.and_then(|value| value[..].try_into().ok()).map(Digest);
    tree.ok_or_else(|| refused("the state does not belong to the records application"))
}

/// Verifies `proof` against the state root `root`, and returns the query that it contains with its
/// result.
///
/// # Errors
///
/// Returns [`VerifyError`] if the proof is invalid.
pub fn check_answer(root: &Digest, proof: &Bytes) -> Result<(Query, Answer), VerifyError> {
    check(root, proof).map(|(_, query, answer)| (query, answer))
}

/// Like [`check_answer`], but also returns the root of the ordered tree.
pub(crate) fn check(root: &Digest, proof: &Bytes) -> Result<(Digest, Query, Answer), VerifyError> {
    let (query, way, pages) = parts(proof).map_err(refused)?;
    let tree = tree_root(root, way)?;

    let hashes: Vec<Digest> = pages.iter().map(Page::hash).collect();
    let pages: BTreeMap<Digest, Page> = hashes.iter().copied().zip(pages).collect();
    let walk = Walk::of_pages(&tree, pages);
    let answer = answer(&walk, &query).map_err(|_| refused("a tree node is missing or altered"))?;

    if !walk.into_pages().keys().eq(&hashes) {
        return Err(refused(
            "the tree pages are out of order or include one that is not needed",
        ));
    }

    Ok((tree, query, answer))
}

fn parts(proof: &Bytes) -> Result<(Query, &[u8], Vec<Page>), FormError> {
    let mut cursor = cursor_over(proof);
    let version = cursor.u8()?;
    if version != VERSION {
        return Err(unknown("proof version", version).into());
    }

    let digest = Digest(cursor.array()?);
    let query = PART.read(&mut cursor)?;
    // Compare the query with the digest stored in the proof, to detect an edited query in a proof
    // file. Without the digest, an edit could go unnoticed, because the same tree pages can also
    // answer a similar query, such as one with another limit.
    require(
        digest == query_digest(query),
        "the query does not match its digest",
    )?;

    let query = Query::from_bytes(query)?;
    let way = PART.read(&mut cursor)?;
    Ok((query, way, read_pages(proof, &mut cursor)?))
}

fn query_digest(query: &[u8]) -> Digest {
    Digest::of(Domain::Map, &[&[7], query].concat())
}

pub(super) fn refused(reason: impl ToString) -> VerifyError {
    let reason = reason.to_string();
    VerifyError { reason }
}
