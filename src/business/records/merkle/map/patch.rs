//! A *patch* describes the content of a group by its difference from an earlier version.
//!
//! It lists the nodes from the top down, with the low side first:
//!
//! ```text
//! 00    the same subtree as before
//! 01    an empty subtree
//! 02    a branch, which is followed by its two sides
//! 03    a leaf: its hash, its number of keys (u8), its page's address, the numbers of pending
//!       changes that it keeps and adds (u8 each), and the three digests of each added change
//! ```

use std::io;
use std::sync::Arc;

use consortium_application::read::{Cursor, ReadError, cursor_over, unknown};
use consortium_application::{PageAddress, Store};
use consortium_crypto::Digest;

use super::ABSENT;
use super::cache::PageCell;
use super::hashing::joined_hash;
use super::leaf::{Leaf, Pending};
use super::node::{Node, Subtree};
use crate::merkle::saving::{address_of, claim};

const SAME: u8 = 0;
const EMPTY: u8 = 1;
const BRANCH: u8 = 2;
const LEAF: u8 = 3;

/// Appends the patch that turns `old` into `new`, whose pages must have been stored.
pub(super) fn write(new: &Subtree, old: &Subtree, out: &mut Vec<u8>) -> io::Result<()> {
    if new.is_same(old) {
        out.push(SAME);
        return Ok(());
    }

    match &new.node {
        Node::Group(_) => unreachable!("a group must not contain another one"),
        Node::Empty => out.push(EMPTY),
        Node::Branch(sides) => {
            out.push(BRANCH);
            for (new, old) in sides.iter().zip(old.sides()) {
                write(new, old, out)?;
            }
        }
        Node::Leaf(leaf) => {
            let before = old.leaf().map_or(&[][..], |old| &old.pending);
            let pairs = leaf.pending.iter().zip(before);
            let kept = pairs.take_while(|(new, old)| new == old).count();
            let added = &leaf.pending[kept..];

            out.push(LEAF);
            out.extend_from_slice(&new.hash.0);
            out.push(new.count as u8);
            out.extend_from_slice(&address_of(leaf.cell.handle())?);
            out.extend_from_slice(&[kept as u8, added.len() as u8]);
            for change in added {
                let digests = [change.path.0, change.digest.0, change.bucket_hash.0];
                out.extend_from_slice(digests.as_flattened());
            }
        }
    }

    Ok(())
}

/// A subtree whose pages have not been claimed. That must wait for the last patch, because earlier
/// ones name pages whose space has been reused.
#[derive(Default)]
pub(super) enum Description {
    #[default]
    Empty,
    Branch(Box<[Description; 2]>),
    Leaf {
        hash: Digest,
        count: u8,
        address: PageAddress,
        pending: Vec<Pending>,
    },
}

impl Description {
    /// Applies consecutive patches to an empty subtree at `depth`.
    pub(super) fn read(patches: &[u8], depth: u8) -> Result<Self, ReadError> {
        let mut description = Self::Empty;
        let mut cursor = cursor_over(patches);
        while !cursor.rest().is_empty() {
            description.patch(&mut cursor, depth)?;
        }
        Ok(description)
    }

    fn patch(&mut self, cursor: &mut Cursor<'_>, depth: u8) -> Result<(), ReadError> {
        match cursor.u8()? {
            SAME => {}
            EMPTY => *self = Self::Empty,
            BRANCH if depth < u8::MAX => {
                let mut sides = match std::mem::take(self) {
                    Self::Branch(sides) => sides,
                    Self::Empty | Self::Leaf { .. } => Box::default(),
                };
                for side in sides.iter_mut() {
                    side.patch(cursor, depth + 1)?;
                }
                *self = Self::Branch(sides);
            }
            LEAF => {
                let hash = Digest(cursor.array()?);
                let count = cursor.u8()?;
                let address = cursor.array()?;

                let mut pending = match std::mem::take(self) {
                    Self::Leaf { pending, .. } => pending,
                    Self::Empty | Self::Branch(_) => Vec::new(),
                };
                pending.truncate(cursor.u8()?.into());
                for _ in 0..cursor.u8()? {
                    pending.push(Pending {
                        path: Digest(cursor.array()?),
                        digest: Digest(cursor.array()?),
                        bucket_hash: Digest(cursor.array()?),
                    });
                }
                *self = Self::Leaf {
                    hash,
                    count,
                    address,
                    pending,
                };
            }
            kind => return Err(unknown("node of the saved map", kind)),
        }

        Ok(())
    }

    /// Returns the hash of the subtree at `depth`.
    pub(super) fn hash(&self, depth: u8) -> Digest {
        match self {
            Self::Empty => ABSENT,
            Self::Branch(sides) => {
                joined_hash(depth, sides.each_ref().map(|side| side.hash(depth + 1)))
            }
            Self::Leaf { hash, .. } => *hash,
        }
    }

    /// Claims the pages, and returns the subtree at `depth`.
    pub(super) fn claim(&self, depth: u8, store: &dyn Store) -> io::Result<Subtree> {
        Ok(match self {
            Self::Empty => Subtree::EMPTY,
            Self::Branch(sides) => {
                let low = sides[0].claim(depth + 1, store)?;
                let high = sides[1].claim(depth + 1, store)?;
                Subtree::branch([low, high], depth)
            }
            Self::Leaf {
                hash,
                count,
                address,
                pending,
            } => Subtree {
                node: Node::Leaf(Arc::new(Leaf {
                    depth,
                    cell: PageCell::stored(claim(store, *address)?),
                    pending: pending[..].into(),
                })),
                hash: *hash,
                count: u64::from(*count),
            },
        })
    }
}
