//! The version of the rules under which a block executes.

/// The version of the rules under which a block executes: the ledger's format and the revision of
/// its application.
///
/// The rules are the same on every member, because they follow from the genesis document and the
/// earlier blocks. They can rise between two blocks, and they never fall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// Returns whether shared resources are divided between the members, and the work of an
    /// operation is bounded. Both apply from format 3.
    pub const fn has_quotas(self) -> bool {
        self.format >= 3
    }
}

/// The default is format 2, because that is what programs expect if they never set any rules.
impl Default for LedgerRules {
    fn default() -> Self {
        Self::new(2, 0)
    }
}
