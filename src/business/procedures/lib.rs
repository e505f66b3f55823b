//! The business ledger's procedures, such as adopting a rulebook or closing a prefix.
//!
//! They run in the loop of `consortium_procedures`, which explains how to add one. Like those, they
//! parse no options, print nothing and give no advice. Nothing here is public API.
//!
//! | Subject | Procedures |
//! |---|---|
//! | Readers | [`accept`], [`repair`] |
//! | Entries | [`import`], [`documents`], [`closing`] |
//! | The whole ledger | [`rulebook`] |
//!
//! [`handover`] and [`restore`] are the part of `records` in the engine's procedures. [`rejection`]
//! explains why an operation had no effect, and [`effects`] tells what a permanent step would do,
//! before anybody agrees to it. [`keeping`] looks after closed books. It is not a procedure,
//! because it is never done.

#![expect(missing_docs, reason = "only our own crates use this one")]

pub mod accept;
pub mod agreements;
pub mod book_copies;
pub mod closing;
pub mod documents;
pub mod effects;
mod field_spaces;
pub mod frozen;
pub mod handover;
pub mod home;
pub mod import;
pub mod keeping;
pub mod ledger;
pub mod name_request;
pub mod pending;
pub mod prospects;
pub mod rejection;
pub mod repair;
pub mod restore;
pub mod rulebook;
pub mod survey;
pub mod terms;
#[cfg(test)]
mod testing;

pub use consortium_procedures::{
    History, Ledger, Next, Observer, Procedure, Reporter, RequestError, RunError, clients, members,
    procedure, rights, run, scopes, upgrade, votes,
};
