//! Assigns a book that was written without a claim to one chain.
//!
//! Such a book has its keeper and its values in the first folder, but nothing there says which
//! chain they belong to. The anchors in the archive decide that.

use consortium_crypto::Digest;

use super::folder::{Lineage, first_path};
use super::{BookError, Books, index_name, values};

impl Books {
    /// Returns whether a chain may take the first folder, which no chain has claimed.
    pub(super) fn may_take_first(
        &self,
        content: &Digest,
        prefix: &[u8],
        lineage: Lineage,
    ) -> Result<bool, BookError> {
        if lineage.predecessor.is_none() {
            return Ok(true);
        }

        let keeper = format!("{}/keeper", first_path(content));
        let is_used = self.exists(&index_name(content))?
            || self.exists(&keeper)?
            || self.exists(&values::announcement(content))?;
        if !is_used {
            return Ok(true);
        }

        // The book exists without a claim. It is a successor's only if no other chain uses it.
        if !self.exists(&Self::anchor_name(&lineage.chain, prefix))? {
            return Ok(false);
        }
        Ok(self.users_of_first(content, prefix)? == [lineage.chain])
    }
}
