//! PostgreSQL at both ends of the ledger: `share` puts tables on it, `apply` keeps their copies.
//!
//! Source: `docs/use/postgres.md`. In: a database, members. Out: operations, or rows.
//! Holds: each position moves together with the rows that it counts, on the ledger and in a copy,
//! so either program may end at any moment. Elsewhere: what stands on the ledger (`tables`).
//!
//! ```text
//! alice's database --pgoutput--> share --operations--> ledger --events--> apply --> bob's database
//!                  --snapshot--> (compare)                    --pages---> (fill, check)
//! ```

pub(crate) mod apply;
mod catalog;
mod compare;
mod connect;
mod halt;
mod lag;
mod pgoutput;
mod replication;
pub(crate) mod share;

pub(crate) use self::compare::Ledger;
pub(crate) use self::connect::Address;
pub(crate) use self::halt::Halt;
pub(crate) use self::lag::{Lag, Report};
