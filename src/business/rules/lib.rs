//! Business rules: short expressions that every write to a space must satisfy.
//!
//! The language is a subset of the Common Expression Language (CEL), which
//! `docs/reference/rules.md` specifies. A [`RuleSet`] is compiled once, and then checks each write.
//! The ledger describes the write through a [`Context`], and limits the work with [`Steps`].
//!
//! Every member must reach the same result in every release. Everything that a result depends on
//! is therefore frozen for each [`Revision`]: which rules compile, what they evaluate to, how many
//! steps they take, and the text of a [`Rejection`]. None of it depends on a third-party crate or
//! on the tables of Unicode. The text of a [`SourceError`] is advice for the author of a rule,
//! which may improve and must not become part of a result.
//!
//! Invariants:
//! - No rule and no value can cause a panic. Tested by
//!   `a_damaged_expression_is_evaluated_or_rejected_at_a_position_inside_it`.
//! - The time and memory of a check are proportional to its steps, and its recursion is bounded.
//!   Enforced by `Steps`. Tested by `memory_and_recursion_are_bounded`.

#[cfg(feature = "files")]
mod cases;
mod context;
mod evaluate;
mod example;
mod extensions;
mod field_uses;
#[cfg(feature = "files")]
mod file;
mod free_names;
mod functions;
mod inputs;
mod json;
mod lexer;
mod mentions;
mod needs;
mod number;
mod operands;
mod outline;
mod parser;
mod pattern;
mod reads;
mod rejection;
mod revealed;
mod revision;
mod scalar;
mod set;
mod source;
mod steps;
#[cfg(test)]
mod tests;
mod time;
mod tree;
mod value;
pub mod warnings;
mod zone;

/// Helpers for the rulebook, which can change in any release.
pub mod unstable {
    pub use crate::free_names::{FreeName, Selector, free_names, selector_at};
    pub use crate::scalar::{Scalar, evaluate_first};
    pub use crate::zone::is_time_zone;
}

#[cfg(feature = "files")]
pub use self::cases::{Case, read_cases, timestamp_seconds};
pub use self::context::{ChangeVisitor, Context, Stopped, Stored, names_signer};
pub use self::example::{Example, Trial};
pub use self::field_uses::{FieldUses, Record};
#[cfg(feature = "files")]
pub use self::file::add_entry;
pub use self::json::JsonProblem;
pub use self::outline::{Term, outline};
pub use self::reads::Read;
pub use self::rejection::{Origin, Reason, Rejection};
pub use self::revealed::Revealed;
pub use self::revision::Revision;
pub use self::set::{
    Expression, LARGE_RULES_BYTES_MAX, LARGE_RULES_MAX, RULES_BYTES_MAX, RULES_MAX, Rule, RuleSet,
};
pub use self::source::{SourceError, SourceErrorKind, is_deceptive};
pub use self::steps::{OPERATION_STEPS_MAX, Steps};
pub use self::value::Scratch;
