//! Runs a ledger from the user's own program, with the types of the user's application.
//!
//! - A [`Client`] submits operations and queries, and verifies their results.
//! - [`verify`] checks the proof of a result offline.
//! - A [`Member`] runs inside the program.
//! - A [`TestLedger`] starts several members in a temporary directory.
//!
//! They are thin layers over the crates that the command line uses, so the command line also works
//! on their directories and ledgers. `docs/use/embed.md` is a tutorial.

mod client;
mod error;
mod follower;
mod member;
mod proof;
mod supervisor;
mod test_ledger;

#[cfg(test)]
mod tests;

pub use self::client::{Client, Submission};
pub use self::error::Error;
pub use self::follower::{Applied, Follower};
pub use self::member::Member;
pub use self::proof::verify;
pub use self::test_ledger::TestLedger;
