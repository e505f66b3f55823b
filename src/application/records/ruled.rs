//! Enforces the business rules of spaces.

use bytes::Bytes;

use super::super::Outcome;
use super::draft::Draft;
use super::execute::Step;
use super::form::FormError;
use super::operation::Code;
use super::paid::{Paid, Stamp};
use super::rights::{Spaces, refused};
use super::space::Space;

/// The current rule set of each space that has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RuleSets {}

impl RuleSets {
    /// Takes note of a rule set's row. At startup, the rows of one prefix arrive newest first.
    pub(super) fn load(&mut self, _paid: &Paid) -> Result<(), FormError> {
        Ok(())
    }

    /// Ends the rules of a space that is being removed.
    pub(super) fn on_remove(&mut self, _draft: &mut Draft, _space: &Space, _by: &Stamp) {}
}

/// Returns whether the removal of the paying account may drop this row.
pub(super) fn may_drop(_spaces: &Spaces, _paid: &Paid) -> bool {
    false
}

impl Step<'_, '_> {
    /// Checks the rules of a new space, and returns the rows to store.
    pub(super) fn first_rules(
        &mut self,
        _space: &Space,
        _rule_set: &Bytes,
    ) -> Result<Vec<Paid>, Outcome> {
        Err(refused(Code::BadRules, "rules are not supported"))
    }

    /// Replaces the rules of a space. Joint owners must agree on the encoded `operation`.
    pub(super) fn set_rules(
        &mut self,
        _prefix: &[u8],
        _replaces: u32,
        _rule_set: &Bytes,
        _operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        Err(refused(Code::BadRules, "rules are not supported"))
    }

    /// Checks the changes of one operation against the rules of their spaces.
    pub(super) fn check_rules<'c>(
        &mut self,
        _changes: impl Iterator<Item = (&'c [u8], Option<&'c [u8]>)> + Clone,
    ) -> Result<(), Outcome> {
        Ok(())
    }
}
