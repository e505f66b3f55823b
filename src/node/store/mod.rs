//! A member's stored data: the index of its log, its local database and its snapshots.
//!
//! The log is the source of truth. The local database (called `tables` in the code) is written some
//! time later, and can be rebuilt from the log and the snapshots. `storage` implements the log and
//! the database engines, and `recovery` reads them at startup.

pub(super) mod checkpointer;
pub(super) mod disk_usage;
pub(super) mod index;
pub(super) mod inline_results;
pub(super) mod long_results;
pub(super) mod pack_flusher;
pub(super) mod proofs;
pub(super) mod receipt_log;
pub(super) mod receipt_tiles;
pub(super) mod result_rows;
pub(super) mod scratch;
pub(super) mod snapshot_store;
pub(super) mod sorted_run;
pub(super) mod state_runs;
pub(super) mod table_writer;
pub(super) mod view_chain;
pub(super) mod write_behind;
