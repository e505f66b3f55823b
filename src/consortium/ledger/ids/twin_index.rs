//! Finds the newest write of a name that has a given operation and was signed by another key.
//!
//! A name can repeat one operation with any number of ids and keys. Two entries for it still answer
//! every question: the newest write, and the newest by another key than that one's. Writes are
//! forgotten oldest first, so an index that is rebuilt from the chunks gives the same answers.

use super::chunk::NamedWrite;
use crate::lookup::Finder;

/// The positions of writes that are stored elsewhere. Each method reads them with `write_at`.
#[derive(Clone, Debug, Default)]
pub(super) struct TwinIndex {
    newest: Finder<u32>,
    of_other_key: Finder<u32>,
}

impl TwinIndex {
    /// Returns the position of the newest twin of `write`.
    pub(super) fn find(
        &self,
        write: NamedWrite,
        write_at: impl Fn(u32) -> NamedWrite,
    ) -> Option<u32> {
        let content_at = |at| write_at(at).content;
        let newest = self.newest.find(write.content, content_at)?;
        if write_at(newest).key != write.key {
            return Some(newest);
        }
        self.of_other_key.find(write.content, content_at)
    }

    /// Adds a write that is newer than all others.
    pub(super) fn insert(&mut self, position: u32, write_at: impl Fn(u32) -> NamedWrite) {
        let write = write_at(position);
        let twin = self.find(write, &write_at);

        let content_at = |at| write_at(at).content;
        for finder in [&mut self.newest, &mut self.of_other_key] {
            if let Some(older) = finder.find(write.content, content_at) {
                finder.remove(older, write.content);
            }
        }

        self.newest.insert(position, content_at);
        if let Some(twin) = twin {
            self.of_other_key.insert(twin, content_at);
        }
    }

    /// Forgets the oldest write.
    pub(super) fn remove(&mut self, position: u32, write_at: impl Fn(u32) -> NamedWrite) {
        let content_at = |at| write_at(at).content;
        let content = content_at(position);
        for finder in [&mut self.newest, &mut self.of_other_key] {
            if finder.find(content, content_at) == Some(position) {
                finder.remove(position, content);
            }
        }
    }
}
