//! The stable names of the command line's errors, on which programs and tests can branch.
//!
//! A name describes a cause, so commands that fail for the same reason share it. If a member or the
//! application already has a code for the cause, that code is the name.
//!
//! Invariants:
//! - A released name is never changed or removed. Tested by `the_names_match_the_published_list`.

use std::fmt;

use clap::ValueEnum;
use consortium_api::Problem;
use consortium_application::code_name;
use consortium_membership::register::{ClientRefusal, LimitRefusal, Refusal};

/// Why a command has failed. Add a new name to `tests/golden/error-names.txt` too.
#[derive(Clone, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names describe their causes")]
pub enum ErrorName {
    /// The code of a member's error response, or of the application's result.
    #[value(skip)]
    Code(Box<str>),

    // Arguments and input.
    InvalidArguments,
    MissingArgument,
    ConflictingOptions,
    InvalidValue,
    OutOfRange,
    InvalidName,
    InvalidAddress,
    InvalidHost,
    InvalidKey,
    InvalidOperation,
    InvalidField,
    InvalidEncoding,
    InvalidTag,
    TooLarge,
    Ambiguous,
    NotConfirmed,
    Interrupted,

    // Files and the operating system.
    FileNotFound,
    PermissionDenied,
    FileError,
    FileExists,
    NotADirectory,
    NotAFile,
    DirectoryNotEmpty,
    WouldOverwrite,
    OutputError,
    SystemError,
    CannotListen,

    // Reaching and trusting members.
    NoLedger,
    NeedsGenesis,
    InvalidGenesis,
    NeedsMemberDir,
    NotAMemberDir,
    WholeLedger,
    OtherLedger,
    Unreachable,
    TimedOut,
    NotCurrent,
    Incomplete,
    NoProgress,
    InvalidResponse,
    TooFewResponses,
    VerificationFailed,
    ComparisonUndecided,
    SnapshotsDiffer,
    SnapshotNotCertified,
    NoPredecessor,
    CannotVerify,
    NoProof,
    ProofHasNeighbours,

    // Credentials and keys.
    AccessConfig,
    InvalidScope,
    InvalidCredentials,
    InvalidCa,
    TokenForOneMember,
    NeedsTls,
    KeysNotAccepted,
    NoCertificate,
    ForeignCertificate,
    NotReloaded,
    NoToken,
    NoPerson,
    NoGroup,
    KeyNotFound,
    KeyDamaged,
    KeyExposed,
    KeyUnavailable,
    KeystoreError,
    PinRejected,
    KeyRevoked,
    KeyUsed,
    KeyMismatch,
    UnnamedKey,
    NeedsBothKeys,
    ReplacementUnfinished,
    InvalidGossipKey,
    KeyringFull,
    GossipKeyNotInstalled,
    GossipKeyInUse,
    KeyringUnsafe,

    // Running a member.
    InvalidConfig,
    InvalidPlugin,
    DuplicatePlugin,
    FixedAtFounding,
    NotAFounder,
    InvalidFounder,
    ObserverHasSeat,
    MemberRunning,
    MemberNotRunning,
    MemberFailed,
    DataDamaged,
    DataIntact,
    DataLost,
    LogError,
    DatabaseError,
    PredecessorState,
    Forked,
    PinMismatch,
    NoJob,
    DeskFailed,
    DeliveryFailed,
    NeedsNewerFormat,
    NeedsNewerProgram,
    NeedsUpgrade,
    WrongApplication,
    TooFewConsents,
    UpgradeNotAccepted,

    // Members, clients and ballots.
    NotAMember,
    NoMember,
    AlreadyMember,
    AlreadyInvited,
    InvitedUnderOtherName,
    IdentityNotAccepted,
    OtherAddress,
    AddressTaken,
    MembersDown,
    TooFewMembers,
    TooFewKeys,
    UnsafeDeparture,
    NoFailureDetection,
    MemberNotGone,
    MemberLeaving,
    MemberExcluded,
    LastMember,
    NoSeat,
    NoVote,
    NoSponsor,
    NotInvited,
    NoConsensusKey,
    InvalidKeyProof,
    UnknownBlock,
    InvalidWeight,
    InvalidParameters,
    NoBallot,
    AlreadyVoted,
    TooManyBallots,
    TooManyViews,
    UnderBallot,
    NotAsked,
    NoChange,
    ClientsOpen,
    NoClient,
    NameTaken,
    NoConsent,
    InvalidEvidence,

    // Reading and writing records.
    Rejected,
    Absent,
    NoVersion,
    NoRecords,
    NoSpace,
    Occupied,
    Denied,
    Limited,
    Full,
    Conflict,
    Undeclared,
    Unmet,
    CannotSetFields,
    Unsupported,
    ValueUnavailable,
    Forgotten,
    FieldErased,
    ErasureIncomplete,
    NothingToErase,
    NotForgettable,
    NoAgreement,
    AgreementNotOpen,
    TrialFailed,

    // Rules and rulebooks.
    InvalidRules,
    RuleTestsFailed,
    WouldFreeze,
    InvalidRulebook,
    NoProposal,
    ProposalOutdated,
    ProposalMismatch,
    CannotExport,
    InvalidRecord,
    RecordUnchecked,
    RecordInBreach,

    // Confidential spaces and private fields.
    NoConfidentialSpace,
    CannotBeConfidential,
    NeedsReader,
    NotAReader,
    NoGrant,
    InvalidGrant,
    CannotDecrypt,
    HiddenName,
    UnknownName,
    NoReadingKey,
    UnsignedReadingKey,
    ReaderRevoked,
    ReadersChanged,
    ReaderNotDeclared,
    CompanyNotAdmitted,
    RepairUnfinished,
    NoPrivateFields,
    FieldHidden,

    // Imports.
    InvalidSheet,
    DuplicateKey,
    RowsRejected,
    ImportIncomplete,
    RowConflict,
    WouldPublish,
    WouldDeleteFields,
    RowRefused,

    // Documents.
    NoDocument,
    DocumentNotStored,
    DocumentNotAtMembers,
    DocumentDamaged,
    DocumentChanged,
    DocumentNotProposed,
    InvalidDocument,
    NeedsStore,
    NeedsDisclosure,
    CannotAttach,
    PiecesShared,

    // Archives and closed books.
    ArchiveUnavailable,
    InvalidArchive,
    CannotArchive,
    ArchiveIncomplete,
    NotArchived,
    AboveArchive,
    Closed,
    NotClosed,
    NotFinished,
    ClosingOverlaps,
    ClosingUnsafe,
    MustCloseWholeSpace,
    CannotCancel,
    NoBook,
    OutsideBook,
    ForeignBook,
    BookNotCopied,
    BookIncomplete,
    BooksNotKept,
    LastCopy,

    // PostgreSQL.
    ConnectorInterrupted,
    ConnectorStopped,
    TablesDiffer,
    TableIncomplete,
    TablesPaused,
    TableNameTaken,
    NoTable,
    InvalidAudience,
    InvalidRow,

    // Examples and experiments.
    ExampleFailed,
    ExperimentFailed,
    InvariantViolated,
}

impl ErrorName {
    /// Returns the name for a member's error response.
    pub fn of_problem(problem: &Problem) -> Self {
        Self::Code(problem.code.to_string().into())
    }

    /// Returns the name for the result `code` of a transaction that the ledger has rejected.
    pub fn of_result(code: u16) -> Self {
        if let Some(refusal) = Refusal::of(code) {
            return Self::of_refusal(refusal);
        }
        if let Some(refusal) = ClientRefusal::of(code) {
            return match refusal {
                ClientRefusal::NameTaken => Self::NameTaken,
                ClientRefusal::NoClient => Self::NoClient,
                ClientRefusal::NoConsent => Self::NoConsent,
                _ => Self::Rejected,
            };
        }
        if let Some(refusal) = LimitRefusal::of(code) {
            return match refusal {
                LimitRefusal::TooManyViews => Self::TooManyViews,
                LimitRefusal::OtherAddress => Self::OtherAddress,
                LimitRefusal::Limited => Self::Limited,
                LimitRefusal::Replaced => Self::KeyRevoked,
                _ => Self::Rejected,
            };
        }

        // The codes of a plug-in application have no names.
        code_name(code).map_or(Self::Rejected, |name| Self::Code(name.into()))
    }

    fn of_refusal(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Malformed => Self::InvalidOperation,
            Refusal::NotListed => Self::NotAMember,
            Refusal::Leaving => Self::MemberLeaving,
            Refusal::Excluded => Self::MemberExcluded,
            Refusal::NoMember => Self::NoMember,
            Refusal::AlreadyListed => Self::AlreadyMember,
            Refusal::AlreadyInvited => Self::AlreadyInvited,
            Refusal::KeyUsed => Self::KeyUsed,
            Refusal::BadProof => Self::InvalidKeyProof,
            Refusal::NoBallot => Self::NoBallot,
            Refusal::AlreadyVoted => Self::AlreadyVoted,
            Refusal::Full => Self::Full,
            Refusal::TooManyBallots => Self::TooManyBallots,
            Refusal::LastMember => Self::LastMember,
            Refusal::NoChange => Self::NoChange,
            Refusal::BadWeight => Self::InvalidWeight,
            Refusal::BadEvidence => Self::InvalidEvidence,
            Refusal::BadMark => Self::UnknownBlock,
            Refusal::NoKey => Self::NoConsensusKey,
            Refusal::BadRules => Self::InvalidParameters,
            Refusal::ClientsOpen => Self::ClientsOpen,
            Refusal::UnderBallot => Self::UnderBallot,
            Refusal::NotAsked => Self::NotAsked,
            Refusal::NoSeat => Self::NoSeat,
            Refusal::NoVote => Self::NoVote,
            Refusal::NoSponsor => Self::NoSponsor,
            Refusal::NotInvited => Self::NotInvited,
            Refusal::NameUsed => Self::NameTaken,
        }
    }
}

impl fmt::Display for ErrorName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Code(code) = self {
            return f.write_str(code);
        }
        let value = self.to_possible_value().expect("only a code is skipped");
        f.write_str(value.get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consortium_application::kv::Code;

    #[test]
    fn the_names_match_the_published_list() {
        let mut names = Vec::from_iter(ErrorName::value_variants().iter().map(ToString::to_string));
        names.sort();

        let published = include_str!("../../../tests/golden/error-names.txt");
        assert_eq!(names, Vec::from_iter(published.lines()));
    }

    #[test]
    fn a_rejection_is_named_after_its_code() {
        for (code, name) in [
            (Code::Mismatch as u16, "mismatch"),
            (Refusal::NoBallot.code(), "no_ballot"),
            (ClientRefusal::NameTaken as u16, "name_taken"),
            (LimitRefusal::Limited.code(), "limited"),
            (9_999, "rejected"),
        ] {
            assert_eq!(ErrorName::of_result(code).to_string(), name);
        }
    }
}
