//! Checks that this release computes exactly what the release that froze format 5 did.
//!
//! `ledgers` opens two stored ledgers that use every addition of the format, and `limits` covers
//! what a small ledger cannot show. The language of rules is still that of format 4, except that a
//! set can be larger. If one of these tests fails, members of this release would disagree with
//! those of earlier ones. Do not adapt the expected values. Apply the change only from a new
//! format, as `CONTRIBUTING.md` explains.
//!
//! Unit tests pin further parts of the format:
//! - The limits of 80 GiB and 1 TiB and the size of segments, the 64 requests of an account and the
//!   writers that a large prefix waits for, and the writes that a new rulebook postpones. They are
//!   in `quotas.rs`, `closings/agreed.rs` and `rulebooks.rs` of
//!   `src/business/records/tests`, whose `updates.rs` has the work of updates in a block.
//! - The rules that a rulebook compiles to and the limits of its file, in
//!   `src/business/rulebook/tests`.
//! - The room for further clients, in `src/membership/register/tests/names.rs`.
//! - The chunks of keys that a successor inherits, in `ids_of_names.rs`, and the size from which a
//!   state is large, in `snapshot_sizes.rs`. Both are in `src/consortium/ledger/tests`.

mod ledgers;
mod limits;
