//! Storage for opaque bytes that must survive a crash or power loss.
//!
//! - [`Log`] is the write-ahead log and the source of truth. Votes and blocks are synced here
//!   before they are sent or acknowledged.
//! - [`Tables`] are ordered key-value maps for data that can be rebuilt, such as indexes.
//! - [`Packs`] store snapshot segments by digest.
//! - [`Objects`] gives access to an archive in a directory or a cloud object store.
//! - [`simulated`] is an in-memory disk that loses and tears unsynced writes.
//!
//! Data counts as durable only after a sync, such as [`Log::sync`] or [`Tables::flush`], has
//! succeeded. Corruption is reported with its location. This module does not interpret the data and
//! makes no protocol decisions.

mod absent;
mod commit;
mod error;
mod follow;
mod frame;
mod log;
mod medium;
mod objects;
mod packs;
mod reader;
mod recovery;
mod sealed;
pub mod simulated;
mod spare_files;
mod store;
mod tables;
mod verify;

pub use absent::{remove_if_present, unless_absent};
pub use commit::{CommitHelper, GroupCommit, GroupOptions};
pub use error::LogError;
pub use follow::Follower;
pub use frame::FrameDamage;
pub use log::{FILE_BYTES_MAX, FILE_BYTES_MIN, Log, LogCounts, Options, Position, Record};
pub use medium::{Directory, Medium, MediumFile};
pub use objects::OLD_VERSIONS_ADVICE;
pub use objects::{Access, Listed, Objects, ObjectsError, without_secrets};
pub use objects::{PARALLEL_REQUESTS, ReadAhead, in_parallel};
pub use packs::{PackError, Packs, is_pack_name};
pub use reader::LogReader;
pub use recovery::{Reading, Recovered};
pub use sealed::{SealedError, read_sealed, write_sealed};
pub use store::Requirement;
pub use store::{Store, StoreError, StoreId};
#[cfg(any(test, feature = "testing"))]
pub use tables::Tapped;
pub use tables::{
    Batch, Direction, KEY_BYTES_MAX, Range, Row, TableError, TableOptions, Tables, TablesReport,
    VALUE_BYTES_MAX, check_engine, copy_tables, damaged_tables, engines, open_tables,
    remade_tables, remove_tables, verify_tables,
};
pub use tables::{PAGE_FILE, PageFile, PageSlot, TEMPORARY_PAGE_FILE, pages_need_verification};
pub use tables::{TemporaryRows, TemporaryTable};
pub use verify::{Problem, Report, verify_log};

pub use self::spare_files::Pool;

#[cfg(test)]
mod tests;
