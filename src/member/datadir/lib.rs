//! A member's directory: the formats of its files, and the code that reads and writes them.
//!
//! Three kinds of program share these files. A running member (`node`) starts from them and keeps
//! them up to date, `offline` verifies and archives them, and `admin` and the command line create
//! and repair them. This crate is below all of those, so a tool that only needs the files does not
//! depend on a member's threads or on its HTTP server.
//!
//! | Files | Module |
//! |---|---|
//! | The settings in `member.toml` | [`config`] |
//! | The identity key and the consensus keys | [`keys`] |
//! | The genesis file | [`read_genesis`] |
//! | The state that a ledger inherits from an earlier one | [`predecessor_state`] |
//! | The last known members, in `members.json` | [`contacts`] |
//! | The operator's secret for the HTTP API | [`access`] |
//! | The index of the log, the local database and the snapshots | [`store`] |
//! | Values that can be erased | [`forgettable`] |
//!
//! [`member_dir`] prepares and checks a directory as a whole, and [`init`] creates the directories
//! of a test ledger. [`NodeError`] is defined here because those functions fail for the same
//! reasons as a member that is starting. With the feature `testing`, the module `testing` builds a
//! directory record by record, without running a member.

pub mod access;
pub mod config;
pub mod contacts;
pub mod error;
pub mod forgettable;
mod genesis_file;
pub mod init;
pub mod keys;
pub mod member_dir;
pub mod partner;
pub mod predecessor_state;
pub mod shell_quoting;
pub mod store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use self::config::{Config, Neighbours, Observer, Resources, Timing};
pub use self::error::{GenesisFile, NodeError, ReplayError, RootError, Unusable};
pub use self::genesis_file::read_genesis;
pub use self::predecessor_state::{PredecessorState, PredecessorStateError};
pub use self::store::proofs::{Certified, Tip};

#[cfg(test)]
mod tests;
