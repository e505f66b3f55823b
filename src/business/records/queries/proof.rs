//! Proofs for query results.
//!
//! A proof contains the query, the *way* from the state root to the ordered tree's root, and the
//! part of the tree that the query reads. It does not contain the result, which the verifier
//! computes by running the query on that part.
//!
//! A proof begins with its version, the query's digest, the query and the way. In version `02`, the
//! pages follow whole, in ascending order of digest. In version `03`, an excerpt follows. The way
//! is the map's proof for the empty key, and is empty if the state has no map.
//!
//! Such a state proves a single value with the query for it, under the version `04`. That differs
//! from `03` so that a proof file becomes invalid if its key is removed.
//!
//! Invariants:
//! - A state of formats 1 to 6 gives proofs of version `02`. Enforced by `Frame`.
//! - A valid proof shows a value outside its answer only in a page that is hashed whole. Enforced
//!   by `check_excerpt`.

use bytes::Bytes;
use consortium_application::VerifyError;
use consortium_application::map::MapProof;
use consortium_application::read::{Bound, Cursor, cursor_over, unknown};
use consortium_crypto::{Digest, Domain};

use super::answer::answer;
use crate::encoding::form::{FormError, require};
use crate::encoding::query::{Answer, Query};
use crate::merkle::tree::{Hashing, KnownPages, Page, Walk, read_excerpt, write_excerpt};
use crate::state::trees::{State, root_without_map};

/// The first byte of a query proof with each [`Layout`]. A map proof starts with `01`.
const WITH_PAGES: u8 = 2;
const WITH_EXCERPT: u8 = 3;
/// The first byte of the proof of a single value, which has an excerpt and no way.
const OF_VALUE: u8 = 4;

/// When the tree pages that a query has opened exceed this total size, the result ends early, even
/// if it has fewer items than the query asked for.
pub(super) const PAGES_BYTES: usize = if cfg!(test) { 32 << 10 } else { 1 << 20 };

const PART: Bound = Bound {
    field: "part of a proof",
    min: 1,
    max: 1 << 20,
};
const WAY: Bound = Bound { min: 0, ..PART };

const INCOMPLETE: &str = "a tree node is missing or altered";

/// The form in which a proof or an anchor contains a part of the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Pages,
    Excerpt,
}

/// The parts that all proofs of one state have in common.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub(super) layout: Layout,
    way: Bytes,
}

impl Frame {
    pub(super) fn of(state: &State) -> Self {
        let Some(map) = &state.map else {
            return Self {
                layout: Layout::Excerpt,
                way: Bytes::new(),
            };
        };

        let root = Bytes::copy_from_slice(&state.tree.root().0);
        let way = map.prove_with(&[], Some(root)).to_bytes();
        Self {
            layout: match state.tree.hashing() {
                Hashing::Whole => Layout::Pages,
                Hashing::ByRows => Layout::Excerpt,
            },
            way: way.expect("the tree's root must fit in a map proof").into(),
        }
    }

    /// Reads the way, with which `cursor` continues in `bytes`.
    pub(super) fn read(
        layout: Layout,
        bytes: &Bytes,
        cursor: &mut Cursor<'_>,
    ) -> Result<Self, FormError> {
        let way = bytes.slice_ref(WAY.read(cursor)?);
        Ok(Self { layout, way })
    }

    /// Appends the way, and what `walk` has read.
    pub(super) fn write(&self, walk: &Walk<'_>, out: &mut Vec<u8>) -> Result<(), FormError> {
        WAY.write(&self.way, out)?;
        match self.layout {
            Layout::Excerpt => write_excerpt(walk, out)?,
            Layout::Pages => {
                for (_, page) in walk.pages() {
                    PART.write(page.bytes(), out)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the tree's root that the map with the root `root` contains.
    pub(super) fn root_in_map(&self, root: &Digest) -> Result<Digest, VerifyError> {
        let way = MapProof::from_bytes(&self.way).map_err(refused)?;
        let tree = way.verify(root, &[]).map_err(refused)?;
        let tree = tree.and_then(|value| value[..].try_into().ok()).map(Digest);
        tree.ok_or_else(|| refused("the state does not belong to the records application"))
    }

    /// Checks that the state with the root `root` has the tree with the root `tree`.
    pub(super) fn check_tree(&self, root: &Digest, tree: &Digest) -> Result<(), VerifyError> {
        let is_in_state = if self.way.is_empty() {
            root_without_map(tree) == *root
        } else {
            self.root_in_map(root)? == *tree
        };
        if !is_in_state {
            return Err(refused("the proof leads to a different root"));
        }
        Ok(())
    }
}

/// Returns the proof for the encoded `query`, which has run on `walk`.
pub(super) fn encode(query: &[u8], frame: &Frame, walk: &Walk<'_>) -> Result<Vec<u8>, FormError> {
    let mut out = vec![match frame.layout {
        Layout::Pages => WITH_PAGES,
        Layout::Excerpt => WITH_EXCERPT,
    }];
    out.extend_from_slice(query_digest(query).as_bytes());
    PART.write(query, &mut out)?;
    frame.write(walk, &mut out)?;
    Ok(out)
}

/// Reads the pages of [`Layout::Pages`], and returns their digests in the same order.
pub(super) fn read_pages(bytes: &Bytes) -> Result<(Vec<Digest>, KnownPages), FormError> {
    let mut cursor = cursor_over(bytes);
    let mut digests = Vec::new();
    let mut pages = KnownPages::default();
    while !cursor.is_empty() {
        let page = Page::from_bytes(bytes.slice_ref(PART.read(&mut cursor)?))?;
        require(
            page.hashing() == Hashing::Whole,
            "a page that is hashed by rows needs an excerpt",
        )?;
        digests.push(pages.insert(page));
    }
    Ok((digests, pages))
}

/// The facts that a valid proof establishes.
pub(crate) struct Checked {
    /// The root of the ordered tree.
    pub(crate) tree: Digest,
    pub(super) query: Query,
    pub(super) answer: Answer,
    /// Whether the proof contains values that the query has not taken.
    pub(super) has_neighbours: bool,
    /// Whether the proof names only one key.
    pub(super) has_one_key: bool,
}

/// Verifies `proof` against the state root `root`, and returns the query that it contains with its
/// result.
///
/// # Errors
///
/// Returns [`VerifyError`] if the proof is invalid.
pub fn check_answer(root: &Digest, proof: &Bytes) -> Result<(Query, Answer), VerifyError> {
    check(root, proof).map(|checked| (checked.query, checked.answer))
}

/// Like [`check_answer`], but returns all that is known about the proof.
pub(crate) fn check(root: &Digest, proof: &Bytes) -> Result<Checked, VerifyError> {
    if is_of_value(proof) {
        return Err(refused("the proof of a single value needs its key"));
    }
    check_any(root, proof)
}

/// Like [`check`], but also accepts the proof of a single value.
pub(super) fn check_any(root: &Digest, proof: &Bytes) -> Result<Checked, VerifyError> {
    let (query, frame, rest) = parts(proof).map_err(refused)?;
    match frame.layout {
        Layout::Pages => check_pages(root, query, &frame, &rest),
        Layout::Excerpt => check_excerpt(root, query, &frame, &rest),
    }
}

/// Returns whether `proof` has the form in which a state without a map proves a value.
pub(crate) fn is_of_value(proof: &[u8]) -> bool {
    proof.first() == Some(&OF_VALUE)
}

/// Turns the proof of a key's current version in a state without a map into that of its value.
pub(crate) fn into_value_proof(mut proof: Vec<u8>) -> Vec<u8> {
    assert_eq!(proof[0], WITH_EXCERPT);
    proof[0] = OF_VALUE;
    proof
}

/// Verifies that `proof` reads the current version of `key` in a state without a map, and returns
/// its value.
pub(crate) fn check_value(
    root: &Digest,
    key: &[u8],
    proof: &Bytes,
) -> Result<Option<Bytes>, VerifyError> {
    let (query, frame, rest) = parts(proof).map_err(refused)?;
    if !matches!(&query, Query::Get(asked, None) if asked == key) {
        return Err(refused("the proof is for another key"));
    }
    if !is_of_value(proof) || !frame.way.is_empty() {
        return Err(refused("a state with a map proves its values with the map"));
    }

    let entry = check_excerpt(root, query, &frame, &rest)?
        .answer
        .entries
        .pop();
    Ok(entry.and_then(|entry| entry.version?.value))
}

fn check_pages(
    root: &Digest,
    query: Query,
    frame: &Frame,
    pages: &Bytes,
) -> Result<Checked, VerifyError> {
    let (digests, pages) = read_pages(pages).map_err(refused)?;
    let tree = frame.root_in_map(root)?;

    let walk = Walk::of_pages(&tree, &pages);
    let answer = answer(&walk, &query).map_err(|_| refused(INCOMPLETE))?;
    if !walk.pages().iter().map(|(digest, _)| digest).eq(&digests) {
        return Err(refused(
            "the tree pages are out of order or include one that is not needed",
        ));
    }

    Ok(Checked {
        tree,
        query,
        answer,
        has_neighbours: walk.has_unread_value(),
        has_one_key: false,
    })
}

fn check_excerpt(
    root: &Digest,
    query: Query,
    frame: &Frame,
    excerpt: &Bytes,
) -> Result<Checked, VerifyError> {
    let excerpt = read_excerpt(excerpt).map_err(refused)?;
    frame.check_tree(root, &excerpt.root())?;

    let answer = answer(&excerpt, &query).map_err(|_| refused(INCOMPLETE))?;
    if excerpt.has_needless_value() {
        return Err(refused("the proof includes a value that is not needed"));
    }

    Ok(Checked {
        tree: excerpt.root(),
        query,
        answer,
        has_neighbours: excerpt.has_unread_value(),
        has_one_key: excerpt.keys_count() == 1,
    })
}

/// Splits `proof` into its query, its frame, and its part of the tree.
fn parts(proof: &Bytes) -> Result<(Query, Frame, Bytes), FormError> {
    let mut cursor = cursor_over(proof);
    let layout = match cursor.u8()? {
        WITH_PAGES => Layout::Pages,
        WITH_EXCERPT | OF_VALUE => Layout::Excerpt,
        version => return Err(unknown("proof version", version).into()),
    };

    let digest = Digest(cursor.array()?);
    let query = PART.read(&mut cursor)?;
    // Compare the query with the digest stored in the proof, to detect an edited query in a proof
    // file. Without the digest, an edit could go unnoticed, because the same rows can also answer a
    // similar query, such as one with another limit.
    require(
        digest == query_digest(query),
        "the query does not match its digest",
    )?;

    let query = Query::from_bytes(query)?;
    let frame = Frame::read(layout, proof, &mut cursor)?;
    Ok((query, frame, proof.slice_ref(cursor.rest())))
}

fn query_digest(query: &[u8]) -> Digest {
    Digest::of(Domain::Map, &[&[7], query].concat())
}

pub(super) fn refused(reason: impl ToString) -> VerifyError {
    let reason = reason.to_string();
    VerifyError { reason }
}
