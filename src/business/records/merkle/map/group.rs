//! A *group* is a subtree that is saved as a unit, and read on first use after a restart.
//!
//! Between two saves, a few leaves change in nearly every group. A group is therefore stored as a
//! *journal*, to which each save appends a patch. When the journal has about doubled, it is
//! replaced by a single patch that describes the whole group.
//!
//! Invariants:
//! - The pages of a group are claimed once, however many versions and threads use it. Enforced by
//!   `load`.

use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use consortium_application::{Store, Stored};
use consortium_crypto::Digest;

use super::node::{NOTHING, Subtree};
use super::page::PAGE_BYTES_MAX;
use super::patch::{self, Description};
use crate::merkle::saving::unreadable;

/// The page file stores whole blocks of this size, so short patches share a chunk.
const BLOCK_BYTES: usize = 4096;
/// About what a changed leaf adds to a journal, with its share of replacing the journal.
const CHANGED_LEAF_BYTES: usize = 400;

/// The stored patches that lead to one version of a group.
#[derive(Clone)]
pub(super) struct Journal {
    /// The patches, in chunks no larger than pages, so that either reuses the other's space.
    pub(super) chunks: Vec<Arc<dyn Stored>>,
    /// How much may still be appended.
    pub(super) room_bytes: u32,
    /// A copy of the last chunk, if this process has written it and it does not fill a block.
    tail: Vec<u8>,
}

impl Journal {
    pub(super) fn new(chunks: Vec<Arc<dyn Stored>>, room_bytes: u32) -> Self {
        let tail = Vec::new();
        Self {
            chunks,
            room_bytes,
            tail,
        }
    }

    /// Writes a journal that describes `content` with one patch.
    fn of_content(content: &Subtree, store: &dyn Store) -> io::Result<Self> {
        let mut patch = Vec::new();
        patch::write(content, &NOTHING, &mut patch)?;

        // All journals grow at the same rate. Their room varies from a half to one and a half times
        // their size, so that they are not all replaced by the same save.
        let room_bytes = patch.len() * (128 + usize::from(content.hash.0[0])) / 256;
        Self::new(Vec::new(), room_bytes as u32).append(patch, store)
    }

    fn append(mut self, mut bytes: Vec<u8>, store: &dyn Store) -> io::Result<Self> {
        let tail = std::mem::take(&mut self.tail);
        if !tail.is_empty() && tail.len() + bytes.len() <= BLOCK_BYTES {
            self.chunks.pop();
            bytes = [tail, bytes].concat();
        }

        let chunks = Vec::from_iter(bytes.chunks(PAGE_BYTES_MAX));
        let handles = store.put_all(&chunks)?;
        self.chunks.extend(handles.into_iter().map(Arc::from));
        if let Some(last) = chunks.last()
            && last.len() < BLOCK_BYTES
        {
            self.tail = last.to_vec();
        }

        Ok(self)
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        self.chunks.iter().for_each(|chunk| chunk.announce());

        let mut patches = Vec::with_capacity(self.chunks.len() * PAGE_BYTES_MAX);
        for chunk in &self.chunks {
            patches.extend_from_slice(&chunk.read()?);
        }
        Ok(patches)
    }
}

/// The data that is needed to read a group that an earlier process saved.
struct Source {
    store: Arc<dyn Store>,
    hash: Digest,
    depth: u8,
}

/// One version of a group. It has its content, its journal, or both.
pub(super) struct Group {
    content: OnceLock<Subtree>,
    journal: OnceLock<Journal>,
    /// This lock is held while the content is read.
    source: Option<Mutex<Source>>,
}

impl Group {
    pub(super) fn new(content: Subtree) -> Self {
        Self {
            content: content.into(),
            journal: OnceLock::new(),
            source: None,
        }
    }

    pub(super) fn unread(journal: Journal, hash: Digest, depth: u8, store: Arc<dyn Store>) -> Self {
        Self {
            content: OnceLock::new(),
            journal: journal.into(),
            source: Some(Mutex::new(Source { store, hash, depth })),
        }
    }

    /// Returns the content if it is in memory.
    pub(super) fn into_content(self) -> Option<Subtree> {
        self.content.into_inner()
    }

    /// Like [`Group::load`], but unwinds if the journal cannot be read.
    pub(super) fn content(&self) -> &Subtree {
        self.load().unwrap_or_else(|error| unreadable(&error))
    }

    /// Returns the content, and reads it first if necessary.
    pub(super) fn load(&self) -> io::Result<&Subtree> {
        if let Some(content) = self.content.get() {
            return Ok(content);
        }

        let (Some(source), Some(journal)) = (&self.source, self.journal()) else {
            unreachable!("a group that is not in memory must have been saved");
        };
        let source = source.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(content) = self.content.get() {
            return Ok(content);
        }

        let description = match Description::read(&journal.read()?, source.depth) {
            Ok(description) if description.hash(source.depth) == source.hash => description,
            Ok(_) | Err(_) => {
                let what = "the page does not describe the digests that it should";
                if let Some(chunk) = journal.chunks.first() {
                    chunk.report_damage(what);
                }
                return Err(io::Error::other(what));
            }
        };

        let content = description.claim(source.depth, &*source.store)?;
        Ok(self.content.get_or_init(|| content))
    }

    /// Returns the journal, if this version has been saved.
    pub(super) fn journal(&self) -> Option<&Journal> {
        self.journal.get()
    }

    /// Estimates how much [`Group::save`] writes.
    pub(super) fn estimated_bytes(&self, earlier: Option<&Self>) -> usize {
        let leaves = changed_leaves(self.content(), earlier.map_or(&NOTHING, Self::content));
        BLOCK_BYTES.max(leaves * CHANGED_LEAF_BYTES)
    }

    /// Writes the journal, which continues that of the `earlier` version if it has room. The pages
    /// must have been stored.
    pub(super) fn save(&self, earlier: Option<&Self>, store: &dyn Store) -> io::Result<&Journal> {
        if let Some(journal) = self.journal() {
            return Ok(journal);
        }

        let content = self.load()?;
        if let Some(earlier) = earlier
            && let Some(journal) = earlier.journal()
        {
            let mut patch = Vec::new();
            patch::write(content, earlier.load()?, &mut patch)?;
            if let Some(room_bytes) = journal.room_bytes.checked_sub(patch.len() as u32) {
                let mut journal = journal.clone().append(patch, store)?;
                journal.room_bytes = room_bytes;
                return Ok(self.journal.get_or_init(|| journal));
            }
        }

        let journal = Journal::of_content(content, store)?;
        Ok(self.journal.get_or_init(|| journal))
    }
}

fn changed_leaves(new: &Subtree, old: &Subtree) -> usize {
    if new.count == 0 || new.is_same(old) {
        return 0;
    }
    if new.leaf().is_some() {
        return 1;
    }

    let sides = new.sides().into_iter().zip(old.sides());
    sides.map(|(new, old)| changed_leaves(new, old)).sum()
}
