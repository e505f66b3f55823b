//! Tables of members' databases as they stand on a ledger of `records`, for whoever reads them.
//!
//! Source: `docs/reference/tables.md`. In: keys, values, events. Out: [`Place`]s, [`Part`]s.
//! Holds: nothing here knows a database; what another member wrote is checked before it is used.
//! Elsewhere: who may write these keys (`application::records`), PostgreSQL (`postgres`).
//!
//! ```text
//! _tables/alice/position           how far alice's database is on the ledger
//! _tables/alice/schema/invoice     columns and key
//! _tables/alice/table/invoice/17   {"id":"17","status":"paid"}
//! ```

mod cloud_events;
mod part;
mod place;
mod position;
mod row;
mod schema;

#[cfg(test)]
mod tests;

pub use self::cloud_events::row_events;
pub use self::part::{Change, Part, PartError, Stamp};
pub use self::place::{NAME_BYTES_MAX, Place, is_table_name, join_key, space_of, split_key};
pub use self::position::{Position, Totals, Unfinished};
pub use self::row::Row;
pub use self::schema::{Column, Schema, TABLES_MAX, is_portable};
