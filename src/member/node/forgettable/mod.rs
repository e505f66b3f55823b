//! Stores, fetches and erases forgettable values.
//!
//! A forgettable space is a key prefix whose values can be erased later. For a key in such a space,
//! the ledger contains only a salted digest, called the *stand-in*. The client uploads the value
//! itself, and members keep it under `data/forgettable` and fetch it from each other. The value
//! never enters the replica, the log, the local database or a snapshot, so it can be erased without
//! invalidating a proof. See `docs/use/forgetting.md`.

mod census;
mod fetcher;
mod frame;
mod holdings;
mod inbox;
mod proposed;
mod released;
mod strays;
mod successor;
mod worker;

pub(crate) use self::frame::MARK;
pub(super) use self::holdings::{Found, Holdings};
pub(super) use self::inbox::Watch;
pub(super) use self::strays::Strays;
pub(super) use self::worker::Worker;

#[cfg(test)]
mod tests;
