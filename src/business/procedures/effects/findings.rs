//! What an examination finds out about a permanent step.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_client::AskError;
use consortium_crypto::Digest;
use consortium_records::{Version, Who};

use crate::ledger::RequestError;

/// What a closing or a vote would do to the ledger as it is now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    pub subject: Subject,
    /// The keys with a value that the step covers, by their last writer. For [`Subject::Values`],
    /// it counts the versions of the key instead.
    pub entries: Tally,
    /// Those of `entries` whose values are erased from the members and from every archive.
    pub erased: Tally,
    /// The prefixes of the spaces that are removed.
    pub spaces: BTreeSet<Bytes>,
    /// Those of an account's removed `spaces` that the rulebook declares.
    pub declared_spaces: BTreeSet<Bytes>,
    /// The prefixes of an account's spaces that stay, because the rulebook protects them.
    pub kept_spaces: BTreeSet<Bytes>,
    /// The prefixes whose records stay, because other companies may hold them or rely on them.
    pub spared: BTreeSet<Bytes>,
    /// Whether a space loses its records, while their private fields stay in other spaces.
    pub leaves_private_fields: bool,
    /// The prefixes of the remaining spaces whose rules may read the covered keys.
    pub reading_spaces: BTreeSet<Bytes>,
    pub agreements: BTreeMap<Digest, AffectedAgreement>,
    /// The prefixes of the requested or unfinished closings that are cancelled.
    pub cancelled_closings: Vec<Bytes>,
    /// The closed books whose values are erased. Their entries are not in `entries`.
    pub erased_books: Vec<ErasedBook>,
    /// The parts that are incomplete. Their numbers and lists are lower bounds.
    pub gaps: Vec<Gap>,
}

/// The kind of a permanent step, and what it applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The prefix is frozen, and its entries move to archives.
    Closing(Bytes),
    /// The space is removed together with its entries.
    SpaceWithEntries(Bytes),
    /// The space is removed, and its entries stay without protection.
    Space(Bytes),
    /// The spaces and entries of a member are removed. The name is empty for the unnamed keys.
    Account(String),
    /// The space retains fewer earlier versions.
    History(Bytes),
    /// All values of the key are erased.
    Values(Bytes),
}

/// The party that is responsible for a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writer {
    /// A member, or one of its clients.
    Member(String),
    /// A key without a name.
    Unnamed,
    Vote,
}

/// The number of entries of each writer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(pub BTreeMap<Writer, u64>);

/// An open agreement that the step can prevent from executing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AffectedAgreement {
    pub proposer: Option<String>,
    /// Whether it writes a covered key. Otherwise it has a condition on one, or is removed with
    /// its proposer's account.
    pub writes: bool,
}

/// A closed prefix whose forgettable values are erased from every copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasedBook {
    pub prefix: Bytes,
    /// Whose entries it has. This is known only while a member serves the book.
    pub entries: Option<Tally>,
    /// The number of keys that the members have dropped so far, including deleted ones.
    pub dropped_keys: u64,
    /// Who may write to its space now.
    pub writers: BTreeSet<Who>,
}

/// A part of an effect that could not be examined completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub part: Part,
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The spaces and closings, on which the other parts depend.
    Spaces,
    Entries,
    Rules,
    Agreements,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("reading them all takes too long")]
    TimedOut,
    #[error("there are too many")]
    TooMany,
    #[error("your credentials may not read them")]
    Denied,
    #[error("{0}")]
    Failed(String),
}

impl Effect {
    pub(super) fn new(subject: Subject) -> Self {
        Self {
            subject,
            entries: Tally::default(),
            erased: Tally::default(),
            spaces: BTreeSet::new(),
            declared_spaces: BTreeSet::new(),
            kept_spaces: BTreeSet::new(),
            spared: BTreeSet::new(),
            leaves_private_fields: false,
            reading_spaces: BTreeSet::new(),
            agreements: BTreeMap::new(),
            cancelled_closings: Vec::new(),
            erased_books: Vec::new(),
            gaps: Vec::new(),
        }
    }

    /// Returns whether `entries` has counted everything.
    pub fn has_all_entries(&self) -> bool {
        let is_about_entries = |gap: &Gap| matches!(gap.part, Part::Spaces | Part::Entries);
        !self.gaps.iter().any(is_about_entries)
    }
}

impl Writer {
    pub(super) fn of(version: &Version) -> Self {
        match version.signers().next() {
            Some(signer) => Self::of_account(account_of(signer)),
            None if version.client.0 == Digest::ZERO => Self::Vote,
            None => Self::Unnamed,
        }
    }

    pub(super) fn of_account(account: &str) -> Self {
        if account.is_empty() {
            return Self::Unnamed;
        }
        Self::Member(account.to_owned())
    }
}

/// Returns the member in a signer's name, such as `alice` in `alice/billing`.
pub(crate) fn account_of(signer: &str) -> &str {
    signer.split_once('/').map_or(signer, |(member, _)| member)
}

impl Tally {
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    pub(super) fn add(&mut self, writer: Writer) {
        *self.0.entry(writer).or_default() += 1;
    }
}

impl From<RequestError> for Reason {
    fn from(error: RequestError) -> Self {
        if let RequestError::Unserved { source, .. } = &error
            && (source.is_access_denied() || is_forbidden(source))
        {
            return Self::Denied;
        }
        Self::Failed(error.to_string())
    }
}

/// Recognises the refusals that a credential for a prefix gets, such as a withheld proof.
fn is_forbidden(error: &AskError) -> bool {
    matches!(error, AskError::Problem(problem) if problem.status == 403)
}
