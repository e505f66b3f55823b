//! Converts between the ledger's entries and the files that people exchange with spreadsheets.
//!
//! A [`Reader`] turns each row of a CSV or JSON Lines file into a key and a JSON value, and a
//! [`Writer`] writes CSV that a spreadsheet never evaluates. A [`Spool`] and a [`Sorter`] hold the
//! entries of an import in temporary files while they are checked. `docs/use/export.md` is the
//! guide.
//!
//! Invariants:
//! - A cell that could mean two things is an error, because a write to the ledger is permanent.
//!   Tested by `a_mistake_is_reported_with_its_line_and_a_next_step`.
//! - Rows are not collected in memory. Only the sorter's buffers grow with their number, by 4 KiB
//!   for every 8 MiB of keys. Enforced by `Reader`, `Spool` and `Sorter`.
//! - Reading an export gives the values that were exported, unless a cell was truncated. Tested by
//!   `importing_an_export_gives_the_same_values`.

mod cells;
mod columns;
mod date;
mod error;
mod export;
mod json;
mod locale;
mod number;
mod reader;
mod rows;
mod sorter;
mod spool;
#[cfg(test)]
mod tests;
mod text;

pub use self::cells::Writer;
pub use self::columns::Kind;
pub use self::error::{Error, Problem};
pub use self::export::{Fields, HEADINGS};
pub use self::json::is_same_value;
pub use self::locale::Locale;
pub use self::reader::{Entry, Options, Reader};
pub use self::sorter::{Sorted, Sorter};
pub use self::spool::{Spool, Spooled};
pub use self::text::Encoding;
