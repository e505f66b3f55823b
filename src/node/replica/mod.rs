//! The thread that owns the replica, and the threads that execute its outputs.
//!
//! `node::messages` describes the queues between them.

pub(super) mod caught_up;
pub(super) mod clock;
pub(super) mod driver;
pub(super) mod executor;
pub(super) mod membership;
pub(super) mod notifier;
pub(super) mod outputs;
pub(super) mod own_transaction;
pub(super) mod save_barrier;
pub(super) mod single_member;
pub(super) mod timers;
pub(super) mod wakeup;
