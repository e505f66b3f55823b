//! Converts between the ledger's entries and the files that people exchange with spreadsheets.
//!
//! A [`Reader`] turns each row of a workbook, a CSV file or JSON Lines into a key and a JSON value,
//! and a [`Writer`] writes CSV that a spreadsheet never evaluates. `docs/use/import.md` and
//! `docs/use/export.md` are the guides.
//!
//! A [`Notation`] says how every value is shown and read, here and at a desk.
//! A [`Preview`] proposes a [`Layout`] for a table, and the reader reads only by that layout.
//!
//! Invariants:
//! - Every row gives an entry or an error, or is counted as skipped. Tested by
//!   `every_row_is_read_refused_or_skipped`.
//! - A cell that could mean two things is an error, because a write to the ledger is permanent.
//!   Tested by `a_mistake_is_reported_with_its_line_and_a_next_step`.
//! - The rows of a text file are not collected in memory. Enforced by `Reader`.
//! - Reading an export gives the values that were exported, unless a cell was truncated. Tested by
//!   `importing_an_export_gives_the_same_values`.

mod amount;
mod cells;
mod column;
mod columns;
mod conventions;
mod corrections;
mod date;
mod declared;
mod delimited;
mod error;
mod evidence;
mod exact;
mod export;
mod findings;
mod header;
mod json;
mod layout;
mod lines;
mod locale;
mod months;
mod notation;
mod number;
mod options;
mod preview;
mod reader;
mod record;
mod row;
mod skip;
mod subtotals;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod words;
mod workbook;

pub use self::cells::Writer;
pub use self::column::Kind;
pub use self::conventions::Conventions;
pub use self::error::{Doubt, Error, Problem};
pub use self::exact::{Json, is_numeric};
pub use self::export::{
    Edit, Fields, HEADINGS, ListCell, ListColumn, ListWriter, PLACEHOLDERS, RECORD_HEADINGS,
    WorkbookError,
};
pub use self::json::{comparable, comparable_field, is_same_value};
pub use self::layout::Layout;
pub use self::locale::Locale;
pub use self::notation::{Notation, Word, means};
pub use self::options::{Options, Subtotals};
pub use self::preview::Preview;
pub use self::reader::{Entry, Reader};
pub use self::skip::Skipped;
pub use self::text::Encoding;
pub use self::time::Zone;
pub use self::workbook::{Fault, unpack_if_child};
