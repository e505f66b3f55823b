//! Checks that this release computes exactly what release 0.4.0, which froze format 4, did.
//!
//! `ledgers` opens two stored ledgers that use every addition of the format. `limits` and
//! `language` cover what a small ledger cannot show. If one of these tests fails, members of this
//! release would disagree with those of earlier ones. Do not adapt the expected values. Apply the
//! change only from a new format, as `CONTRIBUTING.md` explains.
//!
//! Unit tests pin four further parts of the format:
//! - The reserve in the allowance of views, the audit trail beyond 2,048 entries, and a full list
//!   of former names, in `src/membership/register/tests/format_4.rs`.
//! - The block from which a client's limit applies, in `src/member/host/tests/write_limits.rs`.
//! - The room for ids and the encoding of their chunks, in `src/consortium/ledger/tests/ids.rs`.
//! - The syntax and the steps of revision 2 of the rules, in `src/business/rules/tests/second.rs`.

mod language;
mod ledgers;
mod limits;
