//! Records with private or derived fields. `docs/reference/private-fields.md` specifies the former.
//!
//! A caller writes and reads whole records. The ledger has a public record, and an encrypted *part*
//! for each group of private fields. A write gathers its `facts`, fills in what is `derived`, makes
//! a `plan` without any I/O, and then only executes that plan (`write`). `open` joins the record
//! and its parts again. `rules` checks the rules that the ledger cannot, for writers, parties and
//! readers alike, and `breach` withholds a record that has broken one.

mod agreements;
mod breach;
mod catch_up;
mod checkers;
mod correction;
mod derived;
mod erasure;
mod facts;
pub(crate) mod followed;
mod group;
mod history;
pub(crate) mod in_flight;
mod inputs;
mod moved;
mod numbers;
pub(super) mod object;
pub(super) mod open;
mod pass;
mod pending;
mod plan;
pub(crate) mod preview;
pub(crate) mod queued;
mod read_ahead;
mod request;
mod rulebooks;
mod rules;
mod saved_sums;
mod seen;
mod split;
mod tally;
mod together;
mod totals;
mod types;
mod versions;
mod write;

#[cfg(test)]
mod tests;

use consortium_records::{PARTS_FIELD, references_in};

pub(super) use self::breach::SoundVersions;
pub use self::erasure::ErasableParts;
pub(super) use self::history::Histories;
pub(super) use self::open::Depth;
pub(super) use self::read_ahead::PlannedSpaces;
pub(super) use self::rulebooks::Rulebooks;
pub(super) use self::saved_sums::SavedSums;
use crate::confidential::is_private;

/// Returns whether the stored `value` of `key` has the form of a record with parts. Only the
/// rulebook can tell whether it is one.
fn may_have_parts(key: &[u8], value: &[u8]) -> bool {
    // The name can be written with escapes, and most values are rejected without parsing them.
    let may_have_name = memchr::memmem::find(value, PARTS_FIELD.as_bytes()).is_some()
        || memchr::memmem::find(value, b"\\u00").is_some();
    may_have_name && !is_private(key) && references_in(value).is_some()
}
