//! The driver that runs the replica, and the threads that execute its outputs.
//!
//! `threads::messages` describes the queues between them.

pub(super) mod caught_up;
pub(super) mod checkpointer;
pub(super) mod driver;
pub(super) mod executor;
pub(super) mod idle_blocks;
pub(super) mod key_worker;
pub(super) mod log_port;
pub(super) mod membership;
pub(super) mod next_identity;
pub(super) mod notifier;
pub(super) mod notifier_port;
pub(super) mod outputs;
pub(super) mod own_transaction;
pub(super) mod recent_blocks;
pub(super) mod rotation;
pub(crate) mod scrubber;
pub(super) mod upgrade;
pub(super) mod write_behind;
