//! Records with private fields.

mod batches;
mod breaches;
mod changes;
mod commands;
mod companies;
mod counting;
mod derived;
mod following;
mod guards;
mod limits;
mod moves;
mod page_rules;
mod plans;
mod proofs;
mod records;
pub(crate) mod shell;
mod sums;
