//! Numbers the spaces from format 4, so that a space can be told from an earlier one at its prefix.
//!
//! Spaces from before format 4 have the number 0. Only these leave a row when they are removed, so
//! there are never more such rows than the ledger had spaces at its upgrade.

use bytes::Bytes;
use consortium_application::read::cursor_over;

use super::draft::Draft;
use crate::encoding::rows::{FORMER_SPACE, SERIAL, SPACES_CREATED, end_of, row_under};

impl Draft {
    /// Creates the counter unless it exists, and returns whether it is new.
    pub(crate) fn start_serials(&mut self) -> bool {
        let is_new = self.row(SPACES_CREATED).is_none();
        if is_new {
            self.set_number(SPACES_CREATED.into(), 0);
        }
        is_new
    }

    /// Returns the number of the space that was created last.
    pub(crate) fn last_serial(&self) -> u64 {
        self.number(SPACES_CREATED)
    }

    pub(crate) fn serial_of(&self, prefix: &[u8]) -> u64 {
        self.number(&row_under(SERIAL, prefix))
    }

    pub(super) fn add_serial(&mut self, prefix: &[u8]) {
        let serial = self.last_serial() + 1;
        self.set_number(SPACES_CREATED.into(), serial);
        self.set_number(row_under(SERIAL, prefix), serial);
    }

    pub(super) fn remove_serial(&mut self, prefix: &[u8]) {
        if self.serial_of(prefix) == 0 {
            let row = row_under(FORMER_SPACE, &end_of(prefix));
            self.set(row, Some(Bytes::copy_from_slice(prefix)));
            // This lets `was_in_former_space` search the tree alone.
            self.apply();
        } else {
            self.set(row_under(SERIAL, prefix), None);
        }
    }

    /// Returns whether `key` was in a space at the upgrade to format 4 that has been removed since.
    pub(crate) fn was_in_former_space(&self, key: &[u8]) -> bool {
        let from = [FORMER_SPACE, key, &[0]].concat();
        let mut was_in = false;
        self.state.tree.scan_from(&from, FORMER_SPACE, |_, prefix| {
            was_in = key.starts_with(&prefix);
            false
        });
        was_in
    }

    fn number(&self, row: &[u8]) -> u64 {
        let Some(body) = self.row(row) else {
            return 0;
        };
        let number = cursor_over(&body).u64();
        number.expect("a stored serial number must decode")
    }

    fn set_number(&mut self, row: Bytes, number: u64) {
        self.set(row, Some(Bytes::copy_from_slice(&number.to_le_bytes())));
    }
}
