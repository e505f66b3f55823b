//! Checks that this release computes exactly what the release that froze format 7 did.
//!
//! `ledgers` opens two stored ledgers that use the additions of the format, and `limits` covers
//! what a small ledger cannot show. If one of these tests fails, members or approvers of this
//! release would disagree with those of earlier ones. Do not adapt the expected values. Apply the
//! change only from a new format, as `CONTRIBUTING.md` explains.
//!
//! Unit tests pin further parts of the format:
//! - The room for ids, the 64 ids that a signer counts as, and the bytes of both in a snapshot, in
//!   `src/consortium/ledger/tests/many_ids.rs`.
//! - The pages that one block converts, in `conversion.rs`, and the years and the 80 characters of
//!   a cell, in `cells.rs`. Both are in `src/business/records/tests`.
//! - A sponsor's share of partners, and what a successor inherits of them, in
//!   `src/membership/register/tests/partners.rs`.
//! - The bytes of a group with a shared signature, in `src/blocks/tests/shared_signature.rs`.

mod ledgers;
mod limits;
