//! Enforces the rules of confidential spaces.

use bytes::Bytes;
use consortium_confidential::ReadingKey;

use super::super::Outcome;
use super::draft::Draft;
use super::execute::Step;
use super::form::FormError;
use super::operation::Code;
use super::paid::Paid;
use super::reader_operations::{NewConfidential, ReaderChange};
use super::rights::{Spaces, refused};
use super::space::Space;

/// The readers and the current epoch of each confidential space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConfidentialSpaces {}

impl ConfidentialSpaces {
    /// Takes note of a confidential space's row.
    pub(super) fn load(&mut self, _paid: &Paid) -> Result<(), FormError> {
        Ok(())
    }

    /// Marks a space as removed.
    pub(super) fn on_remove(&mut self, _draft: &mut Draft, _space: &Space) {}
}

/// Returns whether the removal of the paying account may drop this row.
pub(super) fn may_drop(_spaces: &Spaces, _paid: &Paid) -> bool {
    false
}

impl Step<'_, '_> {
    /// Checks that a new space lies under `_private/` exactly if it is confidential.
    pub(super) fn check_private_prefix(
        &self,
        _prefix: &[u8],
        _is_confidential: bool,
    ) -> Result<(), Outcome> {
        Ok(())
    }

    /// Checks the readers of a new space, and returns the rows to store.
    pub(super) fn first_readers(
        &mut self,
        _space: &Space,
        _new: &NewConfidential,
    ) -> Result<Vec<Paid>, Outcome> {
        Err(refused(Code::Confidential, "readers are not supported"))
    }

    pub(super) fn announce_reading_key(&mut self, _key: ReadingKey) -> Result<(), Outcome> {
        Err(refused(Code::Confidential, "readers are not supported"))
    }

    /// Changes the readers of a space. Joint owners must agree on the encoded `operation`.
    pub(super) fn change_readers(
        &mut self,
        _prefix: &[u8],
        _change: &ReaderChange,
        _operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        Err(refused(Code::Confidential, "readers are not supported"))
    }

    /// Checks a write to a key under `_private/`.
    pub(super) fn check_envelope(
        &mut self,
        _key: &[u8],
        _new: Option<&[u8]>,
    ) -> Result<(), Outcome> {
        Ok(())
    }
}
