//! Bootstrap: fetching a checkpoint and the blocks above it, and serving them to others.
//!
//! The protocols are in `bootstrap` and `consortium::catchup`. This module connects them to the
//! disk and the network.

pub(super) mod bootstrap;
pub(super) mod prefetched_blocks;
pub(super) mod request_queue;
pub(super) mod sync_server;
