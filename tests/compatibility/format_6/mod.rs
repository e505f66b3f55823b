//! Checks that this release computes exactly what the release that froze format 6 did.
//!
//! `ledgers` opens two stored ledgers that use the additions of the format, and `limits` covers
//! what a small ledger cannot show. `language` pins revision 3 of the rules, and `edition` what a
//! rulebook of edition 2 compiles to. If one of these tests fails, members or approvers of this
//! release would disagree with those of earlier ones. Do not adapt the expected values. Apply the
//! change only from a new format or edition, as `CONTRIBUTING.md` explains.
//!
//! Unit tests pin further parts of the format:
//! - How long a twin is remembered, its bytes in a snapshot, and the postponed id of a key that has
//!   just got its name, in `src/consortium/ledger/tests/twins.rs`.
//! - The room for totals, and the closings that wait for a count, in `transcripts/totals.txt` and
//!   `totals.rs` of `src/business/records/tests`.
//! - The moments at which a time zone's clocks change, in `src/business/rules/tests/third.rs`.

mod edition;
mod language;
mod ledgers;
mod limits;
