//! The representation of shared database tables as keys of the `records` application.
//!
//! Each member has one space (a key prefix that it owns), which contains its replication position,
//! its tables' schemas and their rows. This module encodes and decodes those keys and values, and
//! turns ledger events into row changes. It does not depend on a particular database. The values
//! come from other members, so they are validated before use. `docs/reference/tables.md` specifies
//! the format.
//!
//! ```text
//! _tables/alice/position           how far alice's database has been copied to the ledger
//! _tables/alice/schema/invoice     the table's columns and key
//! _tables/alice/table/invoice/17   {"id":"17","status":"paid"}
//! _tables/alice/piece/52/0         the first piece of a row that is too large for one key
//! ```
//!
//! Tables for an *audience* have the same layout inside a confidential space (see [`audience_of`]).

mod audience;
mod cloud_events;
mod event_order;
mod large;
mod part;
mod place;
mod position;
mod row;
mod schema;
mod sealed;
mod types;

#[cfg(test)]
mod tests;

pub use self::audience::{DELETED, audience_of, is_audience_name, schema_name, split_owner};
pub use self::cloud_events::{RowEvent, RowEvents, page_since, row_events};
pub use self::event_order::EventOrder;
pub use self::large::{LargeRow, PIECES_MAX, Piece, ROW_BYTES_MAX};
pub use self::part::{Change, Flaw, Part, PartError, Stamp};
pub use self::place::{
    NAME_BYTES_MAX, Place, is_table_name, join_key, owner_of, space_of, split_key,
};
pub use self::position::{Counters, Position, Unfinished};
pub use self::row::Row;
pub use self::schema::{Column, REASON_BYTES_MAX, Schema, TABLES_EVER_MAX, TABLES_MAX};
pub use self::sealed::{OpenedPart, SealedPart, Unopened, decrypt, stored_key_of, with_text_key};
pub use self::types::{is_portable, keeps_text, split_modifiers};
