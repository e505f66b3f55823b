//! The JSON types of a member's HTTP API and, with the feature `server`, the server itself.
//!
//! Clients use this API to submit transactions, read the state with proofs, and follow events. Rust
//! programs normally call it through the crate `consortium-client`. For other languages, a member
//! serves an OpenAPI description at `/v1/openapi.json`. Errors are returned as a [`Problem`].
//!
//! `serve` runs the server on a listener and passes each request to a `Host`, which a running
//! member implements. The server speaks HTTP/1.1, and `Limits` bounds the connections and time
//! that clients can use. A launched member adds TLS and credentials according to its settings.

mod ballots;
mod checkpoints;
mod closed;
mod cloud_event;
mod codes;
mod data;
mod dry_run;
mod events;
pub mod exact_numbers;
mod former_keys;
mod health;
mod jobs;
mod membership;
mod overlay;
#[cfg(feature = "server")]
pub mod page;
mod problem;
mod problem_code;
mod proofs;
mod records;
mod replication;
mod scopes;
#[cfg(feature = "server")]
mod server;
mod startup;
pub mod statements;
mod upgrade;
mod uploads;
mod usage;

pub use self::ballots::{AuditEntry, Ballots, NamedMember, OpenBallot, OwnerRequest};
pub use self::checkpoints::{
    CheckpointEntry, Checkpoints, NextSnapshot, PAGE_SEGMENTS_MAX, Retained, SectionName,
    SegmentEntry, Snapshot, SnapshotProof,
};
pub use self::cloud_event::CloudEvent;
pub use self::data::{
    About, Answers, Block, BlockKind, BlockTransaction, Clocks, Condition, Encoding,
    ForgettableValue, MemberName, Operation, Order, Outcome, PAGE_TRANSACTIONS_MAX, Page,
    ReadyCheck, Refused, Reply, Role, SeatEntry, Settled, Status, Submitted, Tip, Transaction,
    Value, ViewStatus, Wait, reply_statement,
};
pub use self::dry_run::{DryRun, DryRunRequest, FailedKey};
pub use self::events::{Chosen, Event, EventFilter, Whose};
pub use self::former_keys::{FormerKey, FormerKeys, IdOfKey};
pub use self::health::{
    CommitteeHealth, Finding, Health, HealthCounters, HealthLevel, LatencyBucket, LatencyHistogram,
    MemberHealth, MemberState, PendingDecisions,
};
pub use self::jobs::{JobReport, JobState, SignedJobReport};
pub use self::membership::{
    BallotEntry, FaultEntry, Faults, HistoryEntry, InvitedPartner, MemberEntry, Membership,
    PAGE_VIEWS_MAX, PartnerEntry, SignerEntry, Signers, ViewEntry, Views,
};
pub use self::overlay::{
    AccusationEntry, KeyEntry, OverlayMember, OverlayStatus, UserEventEntry, UserEventOrder,
    UserEvents,
};
pub use self::problem::{Problem, Refusal};
pub use self::problem_code::ProblemCode;
pub use self::proofs::{BATCH_MAX, EventProof, Hex, PROOFS_KEYS_MAX, RECEIPTS_MAX, StateProofs};
pub use self::records::{Records, RecordsQuery};
pub use self::replication::{Replication, ReplicationProcess};
pub use self::scopes::{ScopeError, Scopes};
#[cfg(feature = "server")]
pub use self::server::{
    AllowedHosts, Answer, CurrentRead, DeferredAnswers, Events, ForgettableHost, Holding, Host,
    HostSwitch, Limits, Proving, StartupHost, WriteTimeout, access, serve, serve_from_start,
};
pub use self::startup::{BOOTSTRAPPING, Bootstrap, BootstrapStage, Standing, Starting};
pub use self::upgrade::{UpgradeConsent, UpgradeMember, UpgradeStatus, UpgradeStep};
pub use self::uploads::Upload;
pub use self::usage::{AccountUsage, ResourceUsage, ShareBallot, Usage};
