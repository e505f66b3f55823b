//! Writes the rulebook that describes the spaces of a ledger.
//!
//! The ledger stores only compiled rules, so types, comments and test cases can come only from the
//! previous rulebook. The export therefore edits that text, and a first export edits an empty one.
//! It parses the result to find the spaces whose types no longer compile to their rules, and lists
//! the rules of those in full.

mod draft;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::records::{self, Rules, Who};
use consortium_rules::RuleSet;

use self::draft::Draft;
use crate::book::Rulebook;
use crate::error::Error;
use crate::space::{Space, owners};

/// A space as a ledger has it.
#[derive(Clone, Debug)]
pub struct ExistingSpace {
    prefix: Bytes,
    owner: Who,
    settings: Rules,
    rule_set: RuleSet,
    readers: Option<BTreeSet<Who>>,
    hides_keys: bool,
}

impl ExistingSpace {
    /// Describes a space. It has `readers` if it is confidential, and its owners count among them.
    pub fn new(
        space: records::Space,
        rule_set: RuleSet,
        readers: Option<BTreeSet<Who>>,
        hides_keys: bool,
    ) -> Self {
        Self::from_parts(
            space.prefix,
            space.owner,
            space.rules,
            rule_set,
            readers,
            hides_keys,
        )
    }

    /// Like [`ExistingSpace::new`], for a space that was not read from a ledger.
    pub fn from_parts(
        prefix: Bytes,
        owner: Who,
        settings: Rules,
        rule_set: RuleSet,
        readers: Option<BTreeSet<Who>>,
        hides_keys: bool,
    ) -> Self {
        Self {
            readers: readers.map(|readers| &readers | &owners(&owner)),
            prefix,
            owner,
            settings,
            rule_set,
            hides_keys,
        }
    }

    fn is_private_in(&self, book: &Rulebook) -> bool {
        let declared = book.space_of(&self.prefix);
        declared.is_some_and(|space| space.prefix == self.prefix && space.has_private_fields())
    }

    /// Without its totals, the members would stop keeping figures that the ledger's rules read.
    fn has_totals_in(&self, book: &Rulebook) -> bool {
        let declared = book.space_of(&self.prefix);
        declared.is_some_and(|space| !space.totals.is_empty())
    }

    /// Returns whether the ledger or the rulebook `before` gives the space private fields.
    fn has_private_fields(&self, before: Option<&Rulebook>) -> bool {
        self.settings.has_private_fields() || before.is_some_and(|book| self.is_private_in(book))
    }

    fn private_fields_error(&self) -> ExportError {
        let prefix = self.prefix.clone();
        ExportError::PrivateFields { prefix }
    }

    fn is_described_by(&self, space: &Space) -> bool {
        self.prefix == space.prefix
            && self.owner == space.owner
            && self.settings == space.settings
            && self.rule_set.rules() == space.rule_set.rules()
            && self.readers == space.readers
            && self.hides_keys == space.hides_keys
    }
}

/// No rulebook can describe the spaces.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The rulebook would be invalid, which happens if the spaces exceed its limits.
    #[error("the spaces do not fit into a rulebook: {}", cause.message)]
    #[non_exhaustive]
    Invalid {
        /// The error that the rulebook would have.
        cause: Error,
    },
    /// The rulebook would declare something else than the ledger has.
    #[error("a rulebook cannot describe the space '{}'", prefix.escape_ascii())]
    #[non_exhaustive]
    Inexact {
        /// The prefix of the space.
        prefix: Bytes,
    },
    /// The private fields of a space cannot be declared so that they give the ledger's rules. A
    /// rulebook without them would have clients send their values as plain text.
    #[error(
        "the space '{}' has private fields, whose rules on the ledger would differ from the \
         exported ones",
        prefix.escape_ascii()
    )]
    #[non_exhaustive]
    PrivateFields {
        /// The prefix of the space.
        prefix: Bytes,
    },
}

/// Returns a rulebook that declares exactly `spaces`. It keeps what still applies of `previous`,
/// which is the ledger's current rulebook, and returns that text unchanged if nothing has drifted.
///
/// # Errors
///
/// Returns [`ExportError`] if the spaces, together with what is kept of `previous`, exceed the
/// limits of a rulebook.
pub fn export(previous: Option<&str>, spaces: &[ExistingSpace]) -> Result<String, ExportError> {
    // If the edit fails, a new text might fit, but it would lack all types, comments and tests.
    if let Some(previous) = previous
        && Rulebook::parse(previous).is_ok()
    {
        return updated(previous, spaces);
    }

    match spaces.iter().find(|space| space.has_private_fields(None)) {
        Some(space) => Err(space.private_fields_error()),
        None => updated("", spaces),
    }
}

fn updated(previous: &str, spaces: &[ExistingSpace]) -> Result<String, ExportError> {
    let parse = |text: &str| Rulebook::parse(text).map_err(|cause| ExportError::Invalid { cause });
    let before = parse(previous)?;
    if before.spaces.len() == spaces.len() && drifted(&before, spaces).is_none() {
        return Ok(previous.into());
    }

    let mut draft =
        Draft::new(previous, &before).map_err(|cause| ExportError::Invalid { cause })?;
    draft.describe(spaces);

    // A space's generated rules also depend on the spaces that it refers to.
    let mut untyped = BTreeSet::new();
    loop {
        let text = draft.to_text();
        let after = parse(&text)?;
        let has_lost_them = |space: &&ExistingSpace| {
            space.is_private_in(&before) && !space.is_private_in(&after)
                || space.has_totals_in(&before) && !space.has_totals_in(&after)
        };
        let found = spaces.iter().find(has_lost_them);
        let Some(existing) = found.or(drifted(&after, spaces)) else {
            return Ok(text);
        };

        if existing.has_private_fields(Some(&before)) {
            return Err(existing.private_fields_error());
        }
        if !untyped.insert(&existing.prefix) {
            let prefix = existing.prefix.clone();
            return Err(ExportError::Inexact { prefix });
        }
        draft.remove_types(existing);
    }
}

/// Returns the first of `spaces` that `book` does not describe exactly.
fn drifted<'a>(book: &Rulebook, spaces: &'a [ExistingSpace]) -> Option<&'a ExistingSpace> {
    spaces.iter().find(|existing| {
        let declared = book.space_of(&existing.prefix);
        !declared.is_some_and(|space| existing.is_described_by(space))
    })
}
