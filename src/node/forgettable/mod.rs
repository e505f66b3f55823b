//! The bytes of forgettable values, which travel beside the ledger and can be erased.
//!
//! Source: `docs/use/forgetting.md`. In: bytes from clients and members, what blocks touched.
//! Out: files below `data/forgettable`, frames to members.
//! Holds: no such byte enters the log, the tables, a snapshot or the replica.
//! Elsewhere: which stand-ins a state has (`application::records`), HTTP (`http::forgettable`).

mod fetcher;
pub(super) mod files;
mod frame;
mod holdings;
mod inbox;
pub(crate) mod successor;
mod worker;

pub(super) use self::files::{FOLDER, Salted};
pub(crate) use self::frame::MARK;
pub(super) use self::holdings::{Found, Holdings};
pub(super) use self::inbox::Watch;
pub(super) use self::worker::Worker;

#[cfg(test)]
mod tests;
