//! Stores, fetches and erases forgettable values.
//!
//! A forgettable space is a key prefix whose values can be erased later. For a key in such a space,
//! the ledger contains only a salted digest, called the *stand-in*. The client first uploads the
//! value itself, which waits under `data/uploads` until its transaction executes. Members then keep
//! it under `data/forgettable`, and fetch it from each other. The value never enters the replica,
//! the log, the local database or a snapshot, so it can be erased without invalidating a proof.
//! See `docs/use/forgetting.md`.
//!
//! The application says which values are wanted, through
//! [`Forgettable`](consortium_application::forgettable::Forgettable). The store is public so that
//! an implementation of that trait can be tested with it.

mod answers;
mod census;
mod departure;
mod fetcher;
mod frame;
mod holdings;
mod inbox;
mod proposed;
mod released;
mod strays;
mod successor;
mod uploads;
mod waiting;
mod worker;

pub(crate) use self::answers::QUESTIONS_MAX;
pub(crate) use self::frame::{Claim, Frame, is_handover};
pub use self::holdings::{Found, Holdings, State};
pub use self::inbox::Watch;
pub use self::released::ReleaseScan;
pub(super) use self::strays::Strays;
pub use self::waiting::Uploader;
pub(super) use self::worker::Worker;

#[cfg(test)]
mod tests;
