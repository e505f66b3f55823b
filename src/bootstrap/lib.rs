//! State transfer for a new or lagging member that trusts only the genesis document.
//!
//! The *newcomer* must find the current committee, obtain a recent certified block and download the
//! snapshot to which that block refers. Any peer may be Byzantine, and attackers may control the
//! members of old committees.
//!
//! # Protocol
//!
//! 1. *Root of trust.* This is the genesis document, or a later view that the operator has pinned
//!    ([`Pin`]). With a pin, no earlier view is trusted or saved until it is known to lead to the
//!    pinned one.
//! 2. *Walk.* The newcomer fetches and verifies the reconfiguration blocks (*steps*) up to the
//!    newest view, and then asks all peers for newer or different ones. Two valid steps from the
//!    same view are a fork that only an operator can resolve ([`Event::Forked`]). Old keys that
//!    were not erased therefore cannot mislead a newcomer that hears from at least one correct
//!    member.
//! 3. *Anchor.* The seats of that view sign their latest certified block together with a random
//!    nonce. A quorum of responses shows that the view is current, because the keys of an ended
//!    view are erased. The highest of these blocks is the *anchor*. Without a quorum, the walk
//!    resumes.
//! 4. *Checkpoint.* The anchor's header refers to the latest checkpoint block by digest, so any
//!    peer can supply it. If there is none, or the local ledger already reaches its snapshot,
//!    replaying blocks is enough ([`Event::Replay`]).
//! 5. *Gather.* The snapshot is downloaded from all peers in parallel and verified segment by
//!    segment ([`Event::Assembled`]). If the peers prune it in the meantime, the newcomer returns
//!    to step 2 and reuses the segments that it has.
//!
//! # Invariants
//!
//! - Data is accepted only if certificates connect it to the root of trust, and never because many
//!   peers agree on it. Tested by `steps_that_do_not_hold_are_refused_and_their_sender_named`.
//! - Saved steps, pages and segments are reused after a restart. Enforced by `open_gather`. Tested
//!   by `a_newcomer_that_dies_at_any_step_asks_for_nothing_twice`.
//! - A peer that sends invalid data is banned and reported. Tested by
//!   `each_lie_is_refused_and_its_teller_named`.
//! - All state that peers can cause to grow is bounded. Tested by
//!   `a_member_that_floods_is_cut_off_and_grows_nothing`.
//!
//! # Driving the machine
//!
//! Create it with [`Bootstrap::new`] from [`Options`] and the saved state ([`Held`]), and send
//! [`Command::Start`]. Report connections with [`Command::Connected`] and
//! [`Command::Disconnected`], and optionally pass [`Hint`]s from the overlay. Pass each decoded
//! [`Message`] without verifying it. Unlike the other machines, this one verifies signatures
//! itself, because a newcomer has no other work.
//!
//! Save [`Record`]s in order, as barriers. Store each [`Event::Segment`] under its digest, and make
//! all segments durable before acting on [`Event::Assembled`]. The driver also fetches the blocks
//! above the snapshot (`consortium::PrefetchedBlocks`), for which [`Bootstrap::ahead`] gives an
//! estimate of the chain's height.

mod anchor;
mod checkpoint_block;
mod contract;
mod gather;
mod hint;
mod machine;
mod message;
mod pinned_view;
mod quota;
pub mod snapshot_source;
mod walk;

#[cfg(test)]
mod tests;

pub use contract::{
    Assembled, Command, Contact, Event, Fresh, Held, HeldError, Misdeed, Options, Pin, PinError,
    Record, Stage, Target, Timer,
};
pub use hint::Hint;
pub use machine::{Bootstrap, PEERS_MAX, STRAYS_MAX};
pub use message::{
    ANSWER_STEPS_BYTES, ANSWER_STEPS_MAX, ASK_BATCHES_MAX, Anchor, Answer, Ask, Lacking, Message,
    PATH_NODES_MAX,
};
pub use quota::{
    ASK_BYTES, LEASE, LEASE_TOTAL_MAX, LEASES_MAX, Leases, QUOTA_PEERS_MAX, Quota, QuotaOptions,
};
