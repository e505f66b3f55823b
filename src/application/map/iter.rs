//! Iterators over a version of the map. They lock the nodes for one step at a time, so a slow
//! consumer never delays a writer.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::bucket::{Bucket, Entry, fork};
use super::nodes::{Id, Node, Root};

/// A subtree that has not been visited yet.
#[derive(Clone, Debug)]
enum Subtree {
    Node(Id),
    /// Some of the entries of a bucket.
    Entries(Bucket, Range<usize>),
}

/// A traversal in path order.
#[derive(Clone, Debug)]
struct Walk {
    root: Option<Arc<Root>>,
    /// The subtrees to visit, last first. The depth of the trie limits them to 257.
    todo: Vec<Subtree>,
}

impl Walk {
    fn new(root: Option<&Arc<Root>>) -> Self {
        Self {
            root: root.cloned(),
            todo: Vec::from_iter(root.map(|root| Subtree::Node(root.id))),
        }
    }

    fn of(&self, subtree: Subtree) -> Self {
        Self {
            root: self.root.clone(),
            todo: vec![subtree],
        }
    }

    /// Makes the children of a branch, or the entries of a bucket, the next subtrees to visit.
    fn open(&mut self, id: Id) {
        let root = self.root.as_ref().expect("a node must belong to a version");
        match root.arena.read().get(id) {
            Node::Branch(branch) => {
                let [low, high] = branch.children.map(Subtree::Node);
                self.todo.extend([high, low]);
            }
            Node::Bucket(bucket) => {
                let entries = Subtree::Entries(bucket.clone(), 0..bucket.len());
                self.todo.push(entries);
            }
        }
    }

    /// Passes the next entry to `read`.
    fn next<T>(&mut self, read: impl FnOnce(&Bucket, Entry<'_>) -> T) -> Option<T> {
        loop {
            if let Subtree::Entries(bucket, indexes) = self.todo.last_mut()?
                && let Some(entry) = indexes.next().and_then(|index| bucket.entries().nth(index))
            {
                return Some(read(bucket, entry));
            }

            if let Subtree::Node(id) = self.todo.pop()? {
                self.open(id);
            }
        }
    }

    /// Returns whether the remaining entries exceed `most` bytes, with `overhead` added to each.
    fn exceeds(mut self, overhead: u64, most: u64) -> bool {
        let mut bytes: u64 = 0;
        while bytes <= most
            && let Some(subtree) = self.todo.pop()
        {
            match subtree {
                Subtree::Node(id) => self.open(id),
                Subtree::Entries(bucket, indexes) => {
                    let entries = bucket.entries().take(indexes.end).skip(indexes.start);
                    let sizes = entries.map(|entry| entry.bytes() as u64 + overhead);
                    bytes += sizes.sum::<u64>();
                }
            }
        }

        bytes > most
    }
}

/// An iterator over the subtrees of a map, created by [`Map::pieces`](super::Map::pieces).
#[derive(Clone, Debug)]
pub struct Pieces {
    walk: Walk,
    overhead: u64,
    most: u64,
}

impl Pieces {
    pub(super) fn new(root: Option<&Arc<Root>>, overhead: u64, most: u64) -> Self {
        Self {
            walk: Walk::new(root),
            overhead,
            most,
        }
    }
}

impl Iterator for Pieces {
    type Item = Entries;

    fn next(&mut self) -> Option<Entries> {
        loop {
            let subtree = self.walk.todo.pop()?;
            let piece = self.walk.of(subtree.clone());
            // Branches do not store their sizes. Measuring reads at most one piece, and happens
            // about twice for each piece.
            if !piece.clone().exceeds(self.overhead, self.most) {
                return Some(Entries(piece));
            }

            match subtree {
                Subtree::Node(id) => self.walk.open(id),
                Subtree::Entries(bucket, indexes) => {
                    let entries = Vec::from_iter(bucket.entries());
                    let Some((_, low_count)) = fork(&entries[indexes.clone()]) else {
                        return Some(Entries(piece));
                    };

                    let middle = indexes.start + low_count;
                    for side in [middle..indexes.end, indexes.start..middle] {
                        self.walk.todo.push(Subtree::Entries(bucket.clone(), side));
                    }
                }
            }
        }
    }
}

/// An iterator over the entries of a map, in the order of their keys' digests.
#[derive(Clone, Debug)]
pub struct Entries(Walk);

impl Entries {
    pub(super) fn new(root: Option<&Arc<Root>>) -> Self {
        Self(Walk::new(root))
    }
}

impl Iterator for Entries {
    type Item = (Bytes, Bytes);

    fn next(&mut self) -> Option<(Bytes, Bytes)> {
        self.0
            .next(|bucket, entry| (Bytes::copy_from_slice(entry.key), bucket.value(&entry)))
    }
}
