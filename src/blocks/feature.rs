//! The behaviours that depend on a ledger's format, and the format that introduced each.
//!
//! Code asks [`LedgerRules::has`] for a feature instead of comparing format numbers, so that each
//! branch says which behaviour it selects.

use super::ledger_rules::LedgerRules;

/// A behaviour that a ledger has from some format on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// Shared resources, such as storage and spaces, are divided between the members.
    Quotas,
    /// The work of an operation is metered and bounded.
    MeteredWork,
    /// A block can postpone a transaction, which the client then sends again.
    Postponement,
    /// A block may contain an invalid operation, which gets a result like any other.
    InvalidOperationResults,
    /// Transactions can wait until several parties have accepted them.
    Agreements,
    /// Spaces can hold encrypted values, and the prefix `_private/` is reserved for them.
    ConfidentialSpaces,
    /// A space can have several owners.
    JointOwners,
    /// Members' prefixes and the all-zero key are reserved, and a writer must be able to exist.
    ReservedNames,
    /// A vote can remove data, and clears a forgettable space when it removes it.
    Removals,
    /// A ballot on a request to join is bound to the content of that request.
    BoundBallots,
    /// A ledger can admit every client that a member has named.
    NamedClients,
    /// An upgrade needs the consent of all but f members, instead of all.
    QuorumUpgrades,
    /// Prefixes can be closed, which moves their entries into books.
    Closings,
    /// The members agree on a table of ids, so that a retry is recognised for a time.
    LastingIds,
    /// Ballots and requests expire at a time instead of at a height.
    TimedBallots,
    /// The audit trail and the former names of clients are divided between the members.
    FairAuditTrail,
    /// Deletion markers expire, and the state remembers their version numbers instead.
    ExpiringMarkers,
    /// Each space has a serial number, which binds an agreement to the spaces that it writes.
    SpaceSerials,
    /// A forgettable value is charged by the size class that its writer declares.
    SizeClasses,
    /// A space can be both confidential and forgettable.
    ErasableSecrets,
    /// Reading keys and lists of readers are signed.
    SignedReaders,
    /// New business rules use the second revision of their language.
    ExtendedRules,
    /// A closing needs the other writers' consent, and can be cancelled until dropping begins.
    AgreedClosings,
    /// Rules about erasure see when a closed key was written, instead of when it was closed.
    LastingWriteTimes,
    /// An id protects a retry after a change of keys, a restore, or a block with a slow clock.
    StableIds,
    /// An automatic checkpoint of a large state waits until the log has grown by as much.
    ProportionalCheckpoints,
    /// The default limits on keys and stored bytes allow a state that is far larger than memory.
    LargeStates,
    /// An update sets fields of JSON records, and an agreement can have an update and a title.
    Updates,
    /// A member can name thousands of clients.
    ManyClients,
    /// One file declares the spaces, and an owner can correct a space that has never had an entry.
    Rulebooks,
    /// A record can have fields that only the companies which it names can read.
    PrivateFields,
    /// A rulebook can have edition 2, which refuses undeclared values and makes erasures final.
    Editions,
    /// An id belongs to its signer's name, so a retry executes once whichever key signs it.
    NamedIds,
    /// A field space with closed parts outlasts the removal of its writer's data.
    LastingFieldSpaces,
    /// A value needs a space, except on a scratch pad.
    RequiredSpaces,
    /// A new rulebook must declare its fields, and nothing else changes the spaces afterwards.
    GovernedSpaces,
    /// An erasure is counted and final on a ledger without a rulebook too.
    FinalErasures,
    /// Members admit a transaction only when f + 1 of them hold its forgettable values.
    StoredValues,
    /// The ordered tree hashes each row separately, and proves values without a second tree.
    RowDigests,
    /// A height is decided without ACCEPT if all members have sent the same WRITE.
    UnanimousDecisions,
    /// One signature can cover many groups, each of which has one transaction and a Merkle path.
    SharedSignatures,
    /// A consent names the digest of a closing's records, none of which an open record may need.
    ExactClosings,
    /// The table of ids has room for hundreds of millions, and keeps them and their keys for good.
    ManyIds,
    /// A newcomer gets its vote when its member has caught up, instead of when it joins.
    EarnedVotes,
    /// A company can take part without a member, on the quota of a member that sponsors it.
    Partners,
    /// The members give a record the next number of its sequence, which nobody can exhaust.
    AssignedNumbers,
    /// Members protect referenced records, documents, moved fields and the records of others.
    ProtectedRecords,
    /// A rulebook's text fixes the rule of its time zone, and its formulas take absent for null.
    PinnedRulebooks,
}

impl Feature {
    /// Returns the format that introduced this feature.
    pub const fn first_format(self) -> u8 {
        match self {
            Self::Quotas
            | Self::MeteredWork
            | Self::Postponement
            | Self::InvalidOperationResults
            | Self::Agreements
            | Self::ConfidentialSpaces
            | Self::JointOwners
            | Self::ReservedNames
            | Self::Removals
            | Self::BoundBallots
            | Self::NamedClients
            | Self::QuorumUpgrades => 3,
            Self::Closings
            | Self::LastingIds
            | Self::TimedBallots
            | Self::FairAuditTrail
            | Self::ExpiringMarkers
            | Self::SpaceSerials
            | Self::SizeClasses
            | Self::ErasableSecrets
            | Self::SignedReaders
            | Self::ExtendedRules => 4,
            Self::AgreedClosings
            | Self::LastingWriteTimes
            | Self::StableIds
            | Self::Rulebooks
            | Self::PrivateFields
            | Self::ProportionalCheckpoints
            | Self::Updates
            | Self::ManyClients
            | Self::LargeStates => 5,
            Self::Editions | Self::NamedIds | Self::LastingFieldSpaces => 6,
            Self::RequiredSpaces
            | Self::GovernedSpaces
            | Self::FinalErasures
            | Self::StoredValues
            | Self::RowDigests
            | Self::SharedSignatures
            | Self::ExactClosings
            | Self::ManyIds
            | Self::EarnedVotes
            | Self::Partners
            | Self::AssignedNumbers
            | Self::ProtectedRecords
            | Self::PinnedRulebooks
            | Self::UnanimousDecisions => 7,
        }
    }
}

impl LedgerRules {
    /// Returns whether a ledger with these rules has `feature`.
    pub const fn has(self, feature: Feature) -> bool {
        self.format() >= feature.first_format()
    }
}
