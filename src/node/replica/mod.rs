//! The thread that owns the replica, and those that it hands work to.
//!
//! Elsewhere: what these threads tell each other (`messages`), how they are started (`threads`).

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
