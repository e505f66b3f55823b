//! The encoding of the rule sets that a space has had. `rule_checks` enforces them.

use bytes::Bytes;
use consortium_application::read::{Bound, check_end, cursor_over};
use consortium_rules::{LARGE_RULES_BYTES_MAX, RULES_BYTES_MAX, RuleSet};

use super::form::{FormError, copy, read_name, write_name};
use super::paid::Stamp;
use super::rows;
use super::space::Who;

/// A rule set in its stored form. Decoding does not compile it, because that work must be metered.
pub(crate) const RULE_SET: Bound = Bound {
    field: "rule set",
    min: 2,
    max: RULES_BYTES_MAX,
};

/// A rule set in a row or a rulebook, which can be larger than that of an operation on one space.
pub(crate) const STORED_RULE_SET: Bound = Bound {
    max: LARGE_RULES_BYTES_MAX,
    ..RULE_SET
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
    /// The joint owners who have set the rules and have owned the space ever since. If there are
    /// none, only a vote of the members can weaken the rules.
    pub joint_owners: Option<Who>,
    /// The rules in the form of [`RuleSet::to_bytes`].
    pub rule_set: Bytes,
}

impl RuleVersion {
    /// Compiles the rules in the earliest revision that accepts them. Returns `None` if they are
    /// invalid, which a correct ledger prevents.
    pub fn compile(&self) -> Option<RuleSet> {
        RuleSet::from_any_bytes(&self.rule_set)
    }

    /// Returns whether the set has no rules.
    pub(crate) fn is_empty(&self) -> bool {
        self.rule_set == RuleSet::default().to_bytes()
    }

    pub(crate) fn row(&self) -> Bytes {
        rows::rule_set(&self.prefix, self.number)
    }

    pub(crate) fn to_content(&self) -> Bytes {
        let mut out = Vec::new();
        self.stamp.write(&mut out);
        let owners = self.joint_owners.as_ref().and_then(Who::member);
        write_name(owners.unwrap_or_default(), &mut out);
        let written = STORED_RULE_SET.write(&self.rule_set, &mut out);
        written.expect("an accepted rule set must be within the size limits");
        out.into()
    }

    pub(crate) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let mut key = cursor_over(row);
        let mut cursor = cursor_over(content);
        key.u8()?;
        let length = key.u16_be()?;

        let version = Self {
            prefix: Bytes::copy_from_slice(key.take(length.into())?),
            number: !key.u32_be()?,
            stamp: Stamp::read(&mut cursor)?,
            joint_owners: match read_name(&mut cursor)? {
                "" => None,
                names => Some(Who::Member(names.to_owned())),
            },
            rule_set: copy(&mut cursor, STORED_RULE_SET)?,
        };

        check_end(key.rest())?;
        check_end(cursor.rest())?;
        Ok(version)
    }
}
