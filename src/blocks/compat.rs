//! Superseded methods, which exist only to keep existing programs compiling.

use super::{Feature, LedgerRules};

impl LedgerRules {
    /// Returns whether the ledger has format 3 or a later one. Prefer [`LedgerRules::has`].
    pub const fn has_quotas(self) -> bool {
        self.has(Feature::Quotas)
    }

    /// Returns whether the ledger has format 4 or a later one. Prefer [`LedgerRules::has`].
    pub const fn has_format_4(self) -> bool {
        self.format() >= 4
    }
}
