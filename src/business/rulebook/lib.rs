//! The rulebook: one TOML file that declares a consortium's spaces, with their owners, typed
//! fields, rules and test cases. `docs/reference/rulebook.md` specifies it.
//!
//! [`Rulebook::parse`] reads the file and compiles each space's types into ordinary rules, so that
//! members need no second mechanism to enforce them. It accepts every space that a ledger can have,
//! because [`export`] must be able to describe any ledger. [`Rulebook::check`] then finds what a
//! new space must not have, such as a rule that no write could meet.
//!
//! Invariants:
//! - The rules that a text compiles to never change, because approvers with different releases
//!   compile the same text and compare the results. Tested by `the_compiled_rules_are_frozen`.
//! - Parsing an exported rulebook gives exactly the spaces that were exported. Tested by
//!   `any_spaces_are_exported_exactly`.

mod action;
mod check;
mod compile;
mod derive;
mod documents;
mod error;
mod export;
mod field;
mod figures;
mod finished;
mod key;
mod kind;
mod nesting;
mod pins;
mod private;
mod protections;
mod read;
mod rulebook;
mod space;
mod tally;
#[cfg(test)]
mod tests;
pub mod unstable;
mod zones;

pub use self::action::{Action, Availability, Deadline, Expression, Premise};
pub use self::check::{Finding, Report};
pub use self::derive::{Completed, Incomplete, PrivateTotal, SpaceTotal};
pub use self::error::Error;
pub use self::export::{ExportError, export};
pub use self::field::{Companies, Derivation, Field};
pub use self::figures::{Figure, Figures};
pub use self::finished::Finished;
pub use self::key::KeyTemplate;
pub use self::kind::{Form, Kind, has_kind};
pub use self::nesting::Nesting;
pub use self::pins::{pinned, unpinned};
pub use self::private::compile::is_generated_for_private_fields;
pub use self::private::{Group, PrivateRule, PrivateWrite, Verdict, View};
pub use self::rulebook::{COMPILED_BYTES_MAX, Edition, Rulebook, SPACES_MAX, TEXT_BYTES_MAX};
pub use self::space::{Mismatch, Space};
pub use self::tally::{Month, MonthError, Tallies, Tally};
pub use self::zones::NamedZone;
