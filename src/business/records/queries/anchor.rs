//! An *anchor* has all that a query under a closed prefix reads in one state, apart from the closed
//! pages themselves. With it, a closed book can prove its entries without a member.
//!
//! An anchor consists of its version, the level of the tree's root (u8), and then what follows the
//! query in a proof. Version `01` has whole pages, and version `02` has an excerpt with all bounds.

use bytes::Bytes;
use consortium_application::VerifyError;
use consortium_application::read::{cursor_over, unknown};
use consortium_crypto::Digest;

use super::proof::{Frame, Layout, read_pages, refused};
use crate::encoding::closing::{Closing, closed_range};
use crate::encoding::form::FormError;
use crate::encoding::paid::Paid;
use crate::encoding::reader_rows::ConfidentialSpace;
use crate::encoding::rows::{self, CLOSING, CONFIDENTIAL, ENTRY, GRANT, SPACE, SUCCEEDED};
use crate::merkle::tree::{KnownPages, Missing, Reads, Row, Tree, Walk, read_excerpt_pages};

const WITH_PAGES: u8 = 1;
const WITH_EXCERPT: u8 = 2;

/// An anchor omits further grants and rule sets once its pages have this size.
pub(super) const ANCHOR_BYTES: usize = 16 << 20;

/// An anchor that has been verified against a state root.
#[derive(Debug)]
pub(super) struct Anchor {
    pub(super) tree: Tree,
    pub(super) frame: Frame,
    pub(super) pages: KnownPages,
}

impl Anchor {
    pub(super) fn read(state_root: &Digest, bytes: &Bytes) -> Result<Self, VerifyError> {
        let (level, frame, rest) = parts(bytes).map_err(refused)?;
        let (root, pages) = match frame.layout {
            Layout::Pages => {
                let (_, pages) = read_pages(&rest).map_err(refused)?;
                (frame.root_in_map(state_root)?, pages)
            }
            Layout::Excerpt => {
                let (root, pages) = read_excerpt_pages(&rest).map_err(refused)?;
                frame.check_tree(state_root, &root)?;
                (root, pages)
            }
        };

        let tree = Tree::dropped(root, level);
        Ok(Self { tree, frame, pages })
    }
}

fn parts(anchor: &Bytes) -> Result<(u8, Frame, Bytes), FormError> {
    let mut cursor = cursor_over(anchor);
    let layout = match cursor.u8()? {
        WITH_PAGES => Layout::Pages,
        WITH_EXCERPT => Layout::Excerpt,
        version => return Err(unknown("anchor version", version).into()),
    };

    let level = cursor.u8()?;
    let frame = Frame::read(layout, anchor, &mut cursor)?;
    Ok((level, frame, anchor.slice_ref(cursor.rest())))
}

/// Returns the anchor with what `walk` has read in a tree whose root is at `level`.
pub(super) fn encode(level: u8, frame: &Frame, walk: &Walk<'_>) -> Result<Vec<u8>, FormError> {
    let version = match frame.layout {
        Layout::Pages => WITH_PAGES,
        Layout::Excerpt => WITH_EXCERPT,
    };

    let mut out = vec![version, level];
    walk.need_all_bounds();
    frame.write(walk, &mut out)?;
    Ok(out)
}

/// Reads what queries under the prefix of `closing` read outside its ranges.
pub(super) fn read_around(walk: &Walk<'_>, closing: &Closing) -> Result<(), Missing> {
    let prefix = &closing.prefix;
    for pinned in &closing.ranges {
        let range = closed_range(prefix, pinned.key_length);
        walk.open_above(&range.start, pinned.level)?;
    }

    walk.body(&rows::row(ENTRY, prefix))?;
    walk.first_from(&closed_range(prefix, 0).end)?;
    walk.body(SUCCEEDED)?;

    let mut grants = Vec::new();
    let mut rule_sets = Vec::new();
    for shorter in (1..=prefix.len()).map(|length| &prefix[..length]) {
        walk.body(&rows::row(CLOSING, shorter))?;
        if walk.body(&rows::row(SPACE, shorter))?.is_some() {
            rule_sets.push(rows::rule_sets(shorter));
        }
        let row = rows::row(CONFIDENTIAL, shorter);
        if let Some(body) = walk.body(&row)? {
            let paid = Paid::read(&row, &body).or(Err(Missing))?;
            let space = ConfidentialSpace::read(&row, &paid.content).or(Err(Missing))?;
            grants.push(rows::row(GRANT, &space.id));
        }
    }

    // Queries also look for these rows under each longer part of their key.
    let under = [CLOSING, SPACE, CONFIDENTIAL].map(|kind| rows::row(kind, prefix));
    for start in under.iter().chain(&grants).chain(&rule_sets) {
        let mut take = |row: &Row| {
            if !row.key().starts_with(start) {
                return Ok(false);
            }
            row.body().map(|_| true)
        };
        // This fails only when the anchor has reached its size limit.
        walk.scan(start, &mut take).ok();
    }
    Ok(())
}
