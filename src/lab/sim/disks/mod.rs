//! The simulated storage of a member (log, snapshots and keys), and the effects of a power loss on
//! it.

pub(super) mod keyring;
pub(super) mod log;
pub(super) mod real_log;
pub(super) mod real_packs;
pub(super) mod recovery;
pub(super) mod snapshot_store;
