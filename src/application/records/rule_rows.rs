//! The encoding of the rule sets that a space has had. `ruled` enforces them.

use bytes::Bytes;
use consortium_rules::{RULES_BYTES_MAX, RuleSet};

use super::super::read::{Bound, check_end, cursor_over};
use super::form::{FormError, copy};
use super::paid::Stamp;
use super::rows;
use super::space::Who;

/// A rule set in its stored form. Decoding does not compile it, because that work must be metered.
pub(super) const RULE_SET: Bound = Bound {
    field: "rule set",
    min: 2,
    max: RULES_BYTES_MAX,
};

/// The business rules that a space had from one time on.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RuleVersion {
    /// The space's prefix.
    pub prefix: Bytes,
    /// The number of this set, which counts the sets of the prefix from 1.
    pub number: u32,
    /// Who set the rules, and when. They apply to the writes of later blocks.
    pub stamp: Stamp,
    /// The owners whose consent it takes to weaken the rules.
    pub owner: Who,
    /// The rules in the form of [`RuleSet::to_bytes`].
    pub rule_set: Bytes,
}

impl RuleVersion {
    /// Compiles the rules. Returns `None` if they are invalid, which a correct ledger prevents.
    pub fn compile(&self) -> Option<RuleSet> {
        RuleSet::from_bytes(&self.rule_set)
    }

    pub(super) fn row(&self) -> Bytes {
        rows::rule_set(&self.prefix, self.number)
    }

    pub(super) fn to_content(&self) -> Bytes {
        let mut out = Vec::new();
        self.stamp.write(&mut out);
        let written = self.owner.write(&mut out);
        let written = written.and(RULE_SET.write(&self.rule_set, &mut out));
        written.expect("an accepted rule set must be within the size limits");
        out.into()
    }

    pub(super) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let (mut key, mut cursor) = (cursor_over(row), cursor_over(content));
        key.u8()?;
        let length = key.u16_be()?;
        let version = Self {
            prefix: Bytes::copy_from_slice(key.take(length.into())?),
            number: !key.u32_be()?,
            stamp: Stamp::read(&mut cursor)?,
            owner: Who::read(&mut cursor)?,
            rule_set: copy(&mut cursor, RULE_SET)?,
        };
        check_end(key.rest())?;
        check_end(cursor.rest())?;
        Ok(version)
    }
}
