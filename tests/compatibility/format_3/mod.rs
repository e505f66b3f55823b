//! Checks that this release computes exactly what the release that froze format 3 did.
//!
//! `ledgers` opens two stored ledgers that use every feature of the format. `limits` and `language`
//! cover what a small ledger cannot show. If one of these tests fails, members of this release
//! would disagree with those of earlier ones. Do not adapt the expected values. Apply the change
//! only from a new format, as `CONTRIBUTING.md` explains.
//!
//! Unit tests pin four further parts of the format:
//! - The syntax of rules and of the JSON that they read, in `src/business/rules/tests/language.rs`.
//! - The limits on former keys and on the reserve, in `src/consortium/ledger/tests/shares.rs`.
//! - The result of an invalid operation in a block, in `src/member/host/tests/upgrade.rs`.
//! - The encryption, with `tests/golden/confidential.json`.

mod language;
mod ledgers;
mod limits;
#[cfg(feature = "postgres")]
#[expect(dead_code, reason = "the tests of shared tables use the rest")]
#[path = "../../support/postgres.rs"]
mod postgres;
