//! The replica: one member's deterministic state machine, which combines the ordering protocols,
//! the transaction pool and the ledger.
//!
//! [`Consortium`] does no I/O. Its *driver*, which is a real node or the simulator, feeds it
//! verified messages, timers and [`Command`]s. The driver then executes the outputs: it sends
//! messages, saves [`Record`]s and handles [`Event`]s, for example by running the application.
//!
//! Invariants:
//! - Decided proposals are applied in height order. Asserted in `begin`.
//! - Every header is a function of the decided prefix. Tested by
//!   `a_replayed_block_gives_the_same_header`.

mod blocks;
mod catchup;
mod checkpoints;
mod contract;
mod faults;
mod forks;
pub mod gate;
pub mod hosted;
mod hosted_overlay;
pub mod journal;
pub(crate) mod leaderless;
pub mod ledger;
pub mod log_records;
pub mod log_replay;
mod lookup;
mod memory_bounds;
mod message;
pub mod newcomer_overlay;
mod overview;
mod own_delays;
pub mod pool;
mod replica;
mod views;
mod wall_clock;

pub use consortium_blocks::OUTCOME_BYTES_MAX;
pub use contract::{
    Answer, Applied, Change, Command, Completed, Denied, Event, Execute, Executed, Execution,
    Fault, FaultKind, Outcome, Record, Standing, Timer, Verdict, Wanted,
};
pub use faults::{
    EVIDENCE_ALL_BYTES_MAX, EVIDENCE_BYTES_MAX, FAULTS_MAX, FAULTS_PER_MEMBER_MAX, FIRST_BYTES_MAX,
    FIRST_FAULTS_MAX, PROOF_BYTES_MAX,
};
pub use ledger::{Decided, Ledger};
pub use lookup::{Lookup, set_hash_secret};
pub use message::{
    Block, DIGESTS_MAX, EXTENT_BLOCKS_MAX, Extent, FrameChecker, HearError, Heard, Lane, Message,
    Opened, TimeLimit, VOTES_BYTES_MAX,
};
pub use overview::{Overview, PoolOverview, RoundCounts};
pub use pool::Pool;
pub use pool::weight::transactions_within;
pub use replica::{Consortium, Options, Restored};

pub use self::blocks::plugins::{PlugError, check_committee_engine};
pub use self::catchup::prefetched_blocks::{PREFETCHED_BYTES_MAX, PrefetchedBlocks};
pub use self::catchup::serve;
pub use self::checkpoints::snapshot;
pub use self::memory_bounds::MemoryUse;
pub use self::pool::GATHER;
pub use self::views::lost_seats::LostSeats;
pub use self::wall_clock::{JUMP_MAX, SKEW_MAX, Untimely};

#[cfg(test)]
mod message_tests;
