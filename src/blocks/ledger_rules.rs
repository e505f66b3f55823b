//! The version of the rules under which a block executes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::genesis::{Genesis, Parameters};

/// The version of the rules under which a block executes: the ledger's format and the revision of
/// its application.
///
/// The rules are the same on every member, because they follow from the genesis document and the
/// earlier blocks. They can rise between two blocks, and they never fall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerRules {
    format: u8,
    revision: u32,
}

impl LedgerRules {
    /// Returns the rules with this format and this revision of the application.
    pub const fn new(format: u8, revision: u32) -> Self {
        Self { format, revision }
    }

    /// Returns the ledger's format, which is at least 1.
    pub const fn format(self) -> u8 {
        self.format
    }

    /// Returns the revision of the application, which starts at 0.
    pub const fn revision(self) -> u32 {
        self.revision
    }

    /// Returns whether neither the format nor the revision of `other` is newer than these rules.
    pub const fn covers(self, other: Self) -> bool {
        other.format <= self.format && other.revision <= self.revision
    }

    /// Returns the next upgrade on the way to `target`, or `None` if there is none.
    ///
    /// One upgrade raises either the format or the revision by one, and the format goes first.
    /// Format 1 cannot be upgraded, and revisions need format 3.
    pub const fn step_towards(self, target: Self) -> Option<Self> {
        if self.format >= 2 && self.format < target.format {
            Some(Self::new(self.format + 1, self.revision))
        } else if self.format >= 3 && self.revision < target.revision {
            Some(Self::new(self.format, self.revision + 1))
        } else {
            None
        }
    }
}

/// The default is format 2, because that is what programs expect if they never set any rules.
impl Default for LedgerRules {
    fn default() -> Self {
        Self::new(2, 0)
    }
}

impl fmt::Display for LedgerRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "format {}", self.format)?;
        match self.revision {
            0 => Ok(()),
            revision => write!(f, " with revision {revision} of the application"),
        }
    }
}

impl Parameters {
    /// Returns the name of the application, without the suffix `@REVISION` that a ledger has if it
    /// was founded with a later revision of the application.
    pub fn application_name(&self) -> &str {
        self.split_application().0
    }

    fn split_application(&self) -> (&str, u32) {
        // Only the canonical form is a revision, so that `kv@01` and `kv@0` remain plain names.
        if let Some((name, digits)) = self.application.split_once('@')
            && let Ok(revision) = digits.parse::<u32>()
            && revision > 0
            && revision.to_string() == digits
        {
            return (name, revision);
        }
        (&self.application, 0)
    }

    /// Sets the revision of the application with which the ledger is founded.
    pub fn set_application_revision(&mut self, revision: u32) {
        self.application = match (self.application_name(), revision) {
            (name, 0) => name.to_owned(),
            (name, _) => format!("{name}@{revision}"),
        };
    }
}

impl Genesis {
    /// Returns the rules with which the ledger was founded.
    pub fn rules(&self) -> LedgerRules {
        LedgerRules::new(self.version, self.parameters.split_application().1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_raises_one_number_by_one_and_the_format_first() {
        for (from, target, step) in [
            ((1, 0), (3, 0), None),
            ((2, 0), (2, 1), None),
            ((2, 0), (5, 2), Some((3, 0))),
            ((3, 1), (5, 2), Some((4, 1))),
            ((5, 0), (3, 2), Some((5, 1))),
            ((3, 1), (3, 1), None),
            ((4, 1), (3, 0), None),
            ((u8::MAX, u32::MAX), (u8::MAX, u32::MAX), None),
        ] {
            let of = |(format, revision)| LedgerRules::new(format, revision);
            assert_eq!(of(from).step_towards(of(target)), step.map(of), "{from:?}");
        }
    }

    #[test]
    fn only_a_canonical_suffix_is_a_revision() {
        for (text, name, revision) in [
            ("accounts", "accounts", 0),
            ("accounts@12", "accounts", 12),
            ("accounts@0", "accounts@0", 0),
            ("accounts@01", "accounts@01", 0),
            ("accounts@+1", "accounts@+1", 0),
            ("accounts@4294967296", "accounts@4294967296", 0),
        ] {
            let mut parameters = Parameters {
                application: text.into(),
                ..Parameters::default()
            };
            assert_eq!(parameters.split_application(), (name, revision));
            parameters.set_application_revision(revision);
            assert_eq!(parameters.application, text);
        }
    }
}
