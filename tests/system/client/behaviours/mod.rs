//! The table of behaviours that the command line and the Rust, Python and JavaScript clients must
//! all show.
//!
//! The clients are separate implementations, so a rule that one of them learns is easily missed in
//! the others. Add such a rule here, as a row of one of the topics below, instead of to one
//! client's own tests. The quick tier runs each topic with Rust, and some with other clients too.
//! `./test --long` uses all clients. `TEST_CLIENT` and `TEST_ROW` select clients and rows by a part
//! of the name:
//!
//! ```text
//! TEST_CLIENT=python,cli TEST_ROW=newest cargo test --test system behaviours::reads
//! ```

mod changes;
mod concurrent;
mod editions;
mod entries;
mod events;
mod forgettable;
mod keys;
mod once;
mod pages;
mod private_fields;
mod proofs;
mod pruning;
mod reads;
mod retries;
mod rounds;
mod safeguards;
mod terms;
mod totals;
mod updates;
mod upgrades;
mod verdicts;
