//! Deliberate bugs for mutation testing of the simulator.
//!
//! A simulator that finds nothing may simply be too weak. Each mutant here breaks one protocol
//! rule, in a way that violated safety in a model of the protocol or has occurred in another
//! ledger, and the simulator must detect it. Production code marks the place with
//! `mutants::is(...)`.
//!
//! Mutants exist only with the `plants` feature, which the simulator's tests enable. In any other
//! build, `is` returns a constant `false` and the bugs are compiled out.

/// Declares the [`Mutant`] enum from a list of variants and their command-line names.
macro_rules! plants {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal,)+) => {
        /// A bug that can be injected into a simulation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl Mutant {
            /// All mutants.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the name that `simulate --plant` accepts.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }
    };
}

plants! {
    /// The quorum size is one too small.
    SmallQuorum = "small-quorum",
    /// A member signs ACCEPT without a quorum of WRITEs.
    BlindAccept = "blind-accept",
    /// Locks are not restored after a crash.
    LockLost = "lock-lost",
    /// The current leader term is not restored after a crash.
    RegencyForgotten = "regency-forgotten",
    /// If members report several locks for one height, a leader change selects the lock from the
    /// earliest leader term instead of the latest.
    LowestLock = "lowest-lock",
    /// A claimed lock is accepted without its certificate.
    UnprovedLock = "unproved-lock",
    /// A new leader's SYNC contains reports from only n − f − 1 members instead of n − f.
    ShortSync = "short-sync",
    /// The leader and the followers ignore the values that a leader change requires to be proposed
    /// again.
    BoundIgnored = "bound-ignored",
    /// WRITE votes are not restored after a crash, so a member can sign a second one in the same
    /// leader term.
    WriteTwice = "write-twice",
    /// A member's report to a new leader (STOP-DATA) is accepted even though it was signed for an
    /// earlier leader term.
    StopDataReused = "stop-data-reused",
    /// A WRITE certificate from an earlier leader term can replace a lock.
    LockLowered = "lock-lowered",
    /// A member sends WRITE without first making the proposal durable.
    LateBytes = "late-bytes",
    /// A decision in a SYNC is taken to imply that all lower heights are decided.
    DecisionProvesBelow = "decision-proves-below",
    /// A vote is sent before it is durable.
    EagerVote = "eager-vote",
    /// A leader change follows only the locks, and ignores the reported WRITEs.
    WitnessIgnored = "witness-ignored",
    /// In a leader change, the reported WRITEs override even a lock from a later leader term.
    WitnessAlwaysWins = "witness-always-wins",
    /// In a leader change, a lock overrides even the reported WRITEs of a later leader term.
    LockAlwaysWins = "lock-always-wins",
    /// In a leader change, the reported WRITEs override a lock from the same leader term.
    WitnessWinsTie = "witness-wins-tie",
    /// In a leader change, a single WRITE determines the leader term of a witnessed value.
    WitnessDatedLate = "witness-dated-late",
    /// A quorum of WRITEs is accepted as the proof of a unanimous decision.
    QuorumDecides = "quorum-decides",
    /// A leader keeps its term after a restart, although it may have lost a PROPOSE that it sent.
    NoResignation = "no-resignation",
    /// A leader change drops the old leader's undecided transactions from the pool.
    WorkDropped = "work-dropped",
    /// The progress timeout never increases.
    FlatTimeout = "flat-timeout",
    /// The progress timeout never decreases.
    TrustLost = "trust-lost",
    /// A request for a leader change (STOP) is never retransmitted.
    StopOnce = "stop-once",
    /// A member joins a leader change after one STOP instead of f + 1.
    EagerJoin = "eager-join",
    /// Used sequence numbers are not remembered, so a transaction can execute twice.
    SequenceForgotten = "sequence-forgotten",
    /// A transaction that has executed is ordered again each time it is resubmitted.
    TakenAgain = "taken-again",
    /// A transaction can execute after its expiry height.
    ExpiryIgnored = "expiry-ignored",
    /// Execution results differ between members.
    OwnResults = "own-results",
    /// A restarted member votes without first checking for a rolled-back log.
    NoQuestion = "no-question",
    /// PERSIST is sent before the block is durable.
    EagerPersist = "eager-persist",
    /// A missing proposal or batch is never fetched.
    NoFetch = "no-fetch",
    /// Consensus state is kept for heights arbitrarily far ahead, so memory use has no limit.
    NoWindow = "no-window",
    /// The signatures of votes are not verified.
    UncheckedVote = "unchecked-vote",
    /// A member's new consensus key is accepted even if the member created it for another
    /// announcement of the next committee, and not for the current announcement.
    AnyCall = "any-call",
    /// A leader proposes a reconfiguration with only n − f − 1 fresh keys.
    FewFreshKeys = "few-fresh-keys",
    /// A reconfiguration takes effect even if its member list is wrong.
    AnyList = "any-list",
    /// A reconfiguration takes effect even if it refers to an outdated announcement of the next
    /// committee.
    AnyAssemble = "any-assemble",
    /// A member keeps signing in a view after the block that ends it is certified.
    EndIgnored = "end-ignored",
    /// A bootstrapping member accepts a segment that does not match the manifest.
    AnySegment = "any-segment",
    /// A bootstrapping member trusts the latest block header that a peer reports, even if the
    /// peer's signature is for a different header.
    AnyAnchor = "any-anchor",
    /// A lagging member switches to fetching a checkpoint on the advice of a single peer.
    LoneHint = "lone-hint",
    /// A member follows its peers' advice to fetch a checkpoint even if its own chain is already
    /// past that checkpoint.
    PassedHint = "passed-hint",
    /// A message is sent before the log records that precede it are durable.
    SendOvertakesSave = "send-overtakes-save",
    /// A start skips the log record of a vote if the local database is newer than that record,
    /// although the database does not contain votes.
    SkippedRecord = "skipped-record",
    /// A snapshot is deleted as soon as the next one is certified, although new members are still
    /// directed to the old one.
    EarlySnapshotDeletion = "early-snapshot-deletion",
    /// A switch to new rules takes effect with one consent too few.
    FewConsents = "few-consents",
    /// The signatures in a switch are not verified.
    ForgedConsent = "forged-consent",
    /// A program that has the new rules already applies them to the block with the switch.
    EarlyRules = "early-rules",
    /// A member that lacks the new rules stops executing, but still takes part in ordering.
    PausedVoter = "paused-voter",
}

impl std::str::FromStr for Mutant {
    type Err = UnknownMutant;

    fn from_str(name: &str) -> Result<Self, UnknownMutant> {
        let found = Self::ALL.iter().find(|plant| plant.name() == name);
        found.copied().ok_or(UnknownMutant)
    }
}

/// The error for parsing a name that no mutant has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no injectable bug has that name; the valid names are {}", names())]
pub struct UnknownMutant;

fn names() -> String {
    let names: Vec<&str> = Mutant::ALL.iter().map(|plant| plant.name()).collect();
    names.join(", ")
}

#[cfg(feature = "plants")]
mod planted {
    use std::cell::Cell;

    thread_local! {
        /// Each simulation runs on one thread, so the active mutant is thread-local.
        pub(super) static PLANTED: Cell<Option<super::Mutant>> = const { Cell::new(None) };
    }
}

/// Returns whether `plant` is active in this thread's simulation.
#[cfg(feature = "plants")]
pub fn is(plant: Mutant) -> bool {
    planted::PLANTED.get() == Some(plant)
}

/// Returns `false`, because mutants are compiled out of this build.
#[cfg(not(feature = "plants"))]
#[inline(always)]
pub const fn is(_: Mutant) -> bool {
    false
}

/// Sets or clears the mutant for this thread. Setting one requires the `plants` feature.
pub fn plant(plant: Option<Mutant>) {
    #[cfg(feature = "plants")]
    planted::PLANTED.set(plant);
    #[cfg(not(feature = "plants"))]
    assert!(
        plant.is_none(),
        "injecting a bug requires a build with the feature `plants`"
    );
}
