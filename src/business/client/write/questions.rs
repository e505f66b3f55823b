//! The questions whose answers the steps of one write share, through the engine's `ask_once`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::Digest;

/// What several steps of one write ask. Each variant has one type of answer.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(feature = "confidential"), expect(dead_code))]
pub(crate) enum Question {
    /// The transaction that has executed with this id.
    Attempt(String),
    /// The records that the write changes.
    Records,
    /// The number of erasures of this key.
    Erasures(Bytes),
    /// The result that this operation with plain values would have.
    DryRun(Bytes),
    /// The seed from which a dry run makes the ids of its parts.
    Seed,
    /// The plan of an operation that has records for the spaces in `marked`.
    Plan {
        seed: Digest,
        operation: Bytes,
        marked: BTreeSet<Bytes>,
    },
}
