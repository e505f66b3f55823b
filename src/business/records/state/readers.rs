//! The readers and epochs of the confidential spaces, which are derived from their rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::draft::Draft;
use crate::encoding::form::FormError;
use crate::encoding::paid::Paid;
use crate::encoding::reader_rows::ConfidentialSpace;
use crate::encoding::space::Space;

/// The readers and the current epoch of each confidential space that exists. Cloning it takes
/// constant time.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConfidentialSpaces {
    by_prefix: Arc<BTreeMap<Bytes, Arc<ConfidentialSpace>>>,
    ids: Arc<BTreeSet<[u8; 32]>>,
    /// The spaces in which every reader was found to have its name in the block `named_height`.
    /// Names cannot change within a block, so they are looked up once and not for each put.
    named: Arc<BTreeSet<[u8; 32]>>,
    named_height: u64,
}

impl PartialEq for ConfidentialSpaces {
    fn eq(&self, other: &Self) -> bool {
        self.by_prefix == other.by_prefix && self.ids == other.ids
    }
}

impl Eq for ConfidentialSpaces {}

impl ConfidentialSpaces {
    /// Takes note of a confidential space's row.
    pub(crate) fn load(&mut self, paid: &Paid) -> Result<(), FormError> {
        let space = ConfidentialSpace::read(&paid.row, &paid.content)?;
        if !space.is_removed {
            Arc::make_mut(&mut self.named).remove(&space.id);
            Arc::make_mut(&mut self.ids).insert(space.id);
            Arc::make_mut(&mut self.by_prefix).insert(space.prefix.clone(), Arc::new(space));
        }
        Ok(())
    }

    /// Returns the prefixes that begin with `start`.
    pub(crate) fn under(&self, start: &Bytes) -> impl Iterator<Item = &Bytes> {
        let from_start = self
            .by_prefix
            .range(start.clone()..)
            .map(|(prefix, _)| prefix);
        from_start.take_while(move |prefix| prefix.starts_with(start))
    }

    /// Marks a space as removed. Its row and its grants stay, so that its entries remain readable.
    pub(crate) fn on_remove(&mut self, draft: &mut Draft, space: &Space) {
        let Some(mut removed) = self.at(&space.prefix).cloned() else {
            return;
        };

        Arc::make_mut(&mut self.by_prefix).remove(&space.prefix);
        Arc::make_mut(&mut self.ids).remove(&removed.id);

        removed.is_removed = true;
        let paid = draft.paid(&removed.row());
        draft.set_paid(&Paid {
            content: removed.to_content(),
            ..paid.expect("a confidential space must have its row")
        });
    }

    pub(crate) fn at(&self, prefix: &[u8]) -> Option<&ConfidentialSpace> {
        self.by_prefix.get(prefix).map(|space| &**space)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ConfidentialSpace> {
        self.by_prefix.values().map(|space| &**space)
    }

    /// Returns whether a space with this id exists.
    pub(crate) fn has_id(&self, id: &[u8; 32]) -> bool {
        self.ids.contains(id)
    }

    /// Returns whether the readers of the space `id` are known to have their names at `height`.
    pub(crate) fn are_readers_named(&self, id: &[u8; 32], height: u64) -> bool {
        self.named_height == height && self.named.contains(id)
    }

    /// Records that the readers of the space `id` have their names at `height`.
    pub(crate) fn note_readers_named(&mut self, id: [u8; 32], height: u64) {
        if self.named_height != height {
            self.named = Arc::default();
            self.named_height = height;
        }
        Arc::make_mut(&mut self.named).insert(id);
    }
}
