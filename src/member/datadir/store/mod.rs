//! A member's stored data: the index of its log, its local database and its snapshots.
//!
//! The log is the source of truth. The local database (called `tables` in the code) is written some
//! time later, and can be rebuilt from the log and the snapshots. `storage` implements the log and
//! the database engines, and `recovery` reads them at startup.

pub mod application_entries;
pub mod audit_notes;
pub(super) mod disk_usage;
pub mod evictor;
pub mod id_file;
pub mod ids;
pub mod index;
pub mod long_results;
pub mod migrate;
pub mod page_store;
pub mod pages;
pub mod proofs;
pub(super) mod receipt_log;
pub mod receipt_tiles;
pub mod result_rows;
pub mod saved_state;
pub mod snapshot_store;
pub mod sorted_run;
pub mod state_runs;
pub mod table_writer;
mod tables;
pub mod view_chain;

pub use self::tables::{TABLES, remembered};

/// The subdirectory of the data directory that contains the erasable (forgettable) values.
pub(crate) const FORGETTABLE: &str = "forgettable";
/// The subdirectory of the data directory in which a bootstrap records its progress.
pub const BOOTSTRAP: &str = "bootstrap";
