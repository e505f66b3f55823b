//! What a keeper tells its operator. The texts come from other parties, and must be escaped.

use bytes::Bytes;

use crate::closing::AccessError;

/// Something that a keeper has done or noticed, and that needs no action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The member's copy was missing or damaged, and is complete again.
    Repaired {
        prefix: Bytes,
        reason: String,
    },
    Confirmed {
        prefix: Bytes,
        location: String,
    },
    Withdrawn {
        prefix: Bytes,
    },
    /// The book of a cancelled closing has been removed.
    Discarded {
        prefix: Bytes,
    },
    /// The member does not respond, so the books were checked only against their own anchors.
    WithoutMember {
        reason: String,
    },
}

/// Something that needs the operator. It is reported until it is solved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    /// The closed prefix, if the problem concerns one book.
    pub prefix: Option<Bytes>,
    /// The address of the archive without its secrets, if the problem concerns one.
    pub archive: Option<String>,
    pub reason: String,
}

/// The kinds of problems, with the most urgent one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The member's copy is missing or damaged, and cannot be repaired.
    Lost,
    /// It is unknown which chain a book's values belong to, so none may erase them.
    DamagedClaim,
    /// The bucket or container with the member's copy has been deleted.
    BucketGone,
    /// A forgotten value may still be in an archive.
    NotErased,
    /// The store retains old versions of erased values.
    OldVersions,
    /// The member cannot get the values, but another member has confirmed a copy.
    WithOtherMember,
    /// The member cannot get a complete copy, but a former member has confirmed one.
    WithFormerMember,
    /// The member has never had a copy, and cannot get one.
    NotCopied,
    /// The first copy lacks values, and nobody has confirmed one. Only a person may accept that.
    Incomplete,
    /// The copy could not be checked, so it may still be intact.
    NotChecked,
    /// The member has confirmed a copy in an archive that the job does not know. The reason is that
    /// location.
    UnknownArchive,
    /// Another chain has a value that this one has forgotten. The reason is its directory.
    OtherChain,
    NotDiscarded,
    /// A closing has a record that is not finished, so the job neither consents nor copies.
    Unfinished,
    /// A closing has a nested record, and no member has confirmed that it is meant.
    Nested,
    /// A confirmation, a withdrawal or a block could not be requested.
    NotSubmitted,
    /// The member responds, but the closings cannot be read.
    NoLedger,
    /// A file of the job in the member's directory cannot be used.
    Files,
}

impl Kind {
    /// Returns whether a single run fails because of it.
    pub fn is_failure(self) -> bool {
        matches!(
            self,
            Self::Lost
                | Self::DamagedClaim
                | Self::BucketGone
                | Self::NotErased
                | Self::OldVersions
        )
    }
}

impl From<AccessError> for Problem {
    fn from(error: AccessError) -> Self {
        Self::new(Kind::NoLedger, error)
    }
}

impl Problem {
    pub(super) fn new(kind: Kind, reason: impl ToString) -> Self {
        Self {
            kind,
            prefix: None,
            archive: None,
            reason: reason.to_string(),
        }
    }

    pub(super) fn of_book(self, prefix: &Bytes) -> Self {
        let prefix = Some(prefix.clone());
        Self { prefix, ..self }
    }

    pub(super) fn in_archive(self, url: &str) -> Self {
        let archive = Some(consortium_storage::without_secrets(url));
        Self { archive, ..self }
    }
}
