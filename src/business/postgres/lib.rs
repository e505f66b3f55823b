//! Replicates PostgreSQL tables through the ledger.
//!
//! `share` copies tables to the ledger and follows their changes, and `apply` maintains copies of
//! them in another database. Each updates its position atomically with the rows that the position
//! covers, so either can be killed at any time. `tables` defines the format on the ledger, and
//! `docs/use/postgres.md` describes the commands.
//!
//! ```text
//! alice's database --pgoutput--> share --operations--> ledger --events--> apply --> bob's database
//!                  --chunks----> (compare)                    --pages---> (fill, check)
//! ```

pub mod apply;
mod compare;
mod connect;
mod halt;
mod lag;
mod pgoutput;
mod replication;
pub mod share;
mod statements;

pub use self::compare::LedgerReader;
pub use self::connect::Address;
pub use self::halt::Halt;
pub use self::lag::{Applying, Lag, Report, Sharing};
