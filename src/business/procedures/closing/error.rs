//! The errors of closing a prefix, and of maintaining its book.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use consortium_books::{ArchiveQueryError, BookError};
use consortium_client::{AskError, entries};
use consortium_records::{FormError, Who};

use super::{MissingValues, Nested, OpenBallot, Unfinished};
use crate::ledger::RequestError;
use crate::rejection::Rejection;
use crate::votes::VoteError;

/// The reason why a closing cannot continue. `E` is the error of [`Signers`](super::Signers).
#[derive(Debug, thiserror::Error)]
pub enum Error<E> {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Vote(#[from] VoteError),
    #[error(transparent)]
    Rejected(Box<Rejection>),
    #[error("{0}")]
    Signer(E),
    #[error(transparent)]
    Prefix(FormError),
    #[error("the prefix is in no space")]
    NoSpace { prefix: Bytes },
    #[error("the prefix overlaps a closed prefix")]
    Overlaps { prefix: Bytes, other: Bytes },
    #[error("the prefix overlaps one whose closing has been requested")]
    OverlapsRequest { prefix: Bytes, other: Bytes },
    #[error("only the owner can begin a closing")]
    NotOwner { owner: Who },
    #[error("the prefix has no records, and could never get any")]
    NoRecords,
    #[error("this ledger must be upgraded to format 7 or later before a closing can proceed")]
    NeedsUpgrade,
    #[error("a ballot for the closing is open")]
    BallotOpen(OpenBallot),
    #[error("the prefix ends inside a segment of the keys")]
    InsideSegment { prefix: Bytes },
    #[error("the prefix ends inside the value of a field")]
    InsideValue { record: Nested, has_begun: bool },
    /// The members have found a record that is not finished, or that an open record needs.
    #[error("{reason}")]
    Needed { reason: String },
    #[error("a record has been written since the effect was shown")]
    Changed,
    #[error("a space with hidden keys can be closed only as a whole")]
    HiddenName { space: Bytes },
    /// The prefix has the documents of `records`, which is a prefix or a key.
    #[error("documents can be closed only after their records")]
    OpenRecords { records: Bytes },
    #[error(transparent)]
    Unfinished(Unfinished),
    #[error("the members have begun to drop the records")]
    TooLate,
    /// A cancellation has named a prefix that only overlaps the `other` one.
    #[error("no closing has exactly this prefix")]
    OtherPrefix { other: Bytes },
    #[error("the members no longer report this closing")]
    Cancelled,
    /// Members that shared one copy would all lose it if its keeper deleted it. The archive's
    /// `object` names the keeper.
    #[error("this archive has another member's copy")]
    ForeignCopy { keeper: String, object: String },
    /// The members have dropped the entries. If the archive `is_noted`, a job may still copy them.
    #[error("none of the contacted members serves the book")]
    NotServed {
        keepers: Vec<String>,
        is_noted: bool,
    },
    #[error("the copy lacks forgettable values that none of the contacted members has")]
    Incomplete(MissingValues),
}

/// The reason why the members or the archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Query(FormError),
    #[error(transparent)]
    Rulebook(Box<entries::Error>),
    /// No member has given a response with a valid proof.
    #[error(transparent)]
    Unproved(#[from] AskError),
    #[error(transparent)]
    Book(#[from] BookError),
    #[error(transparent)]
    Anchor(#[from] ArchiveQueryError),
    #[error("a book can go only to one of the member's own archives")]
    OtherArchive { own: BTreeSet<String> },
    #[error("the list of the member's archives cannot be read: {0}")]
    Locations(io::Error),
}
