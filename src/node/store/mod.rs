//! What a member keeps: the index of its log, its tables, its snapshots, and who writes them.
//!
//! Elsewhere: the log and the tables themselves (`storage`), what a start reads (`recovery`).

pub(super) mod checkpointer;
pub(super) mod disk_usage;
pub(super) mod index;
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
