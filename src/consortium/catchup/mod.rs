//! Fetches the blocks and batches that this member is missing, and serves them to others.
//!
//! The modules `machine` and `questions` decide what to request from which peer. They have no
//! access to the chain or the pool, so `replica::catchup` connects them to the rest. The
//! `serve` module builds responses. If peers have pruned the blocks that this member needs, it
//! loads a checkpoint through the `bootstrap` module instead.

pub(super) mod anchor_votes;
mod checkpoint_hints;
pub(super) mod machine;
mod missing_batches;
mod peers;
pub(super) mod prefetched_blocks;
mod pruned_peers;
mod questions;
pub mod serve;
#[cfg(test)]
mod tests;

/// The size limit for the batches that are sent in response to one request, or to a member that
/// reconnects.
pub(crate) const FETCH_BYTES: usize = 4 << 20;
