//! The certified list of members, and the votes that change it.
//!
//! The ledger decides who is a member. Its [`register`] processes joins, departures and votes, and
//! yields a certified [`List`]. The gossip overlays, which are in `consortium-overlays`, take that
//! list and report the [`Liveness`] of each member.
//!
//! A program that does not run a ledger can maintain the same kind of list with [`SharedList`].

mod accusation;
mod consistency;
mod list;
mod liveness;
pub mod register;
mod shared;

pub use self::accusation::{Accusation, accusation_statement};
pub use self::consistency::Consistency;
pub use self::list::{
    CHANGES_KEPT_MAX, Change, ChangeKind, List, ListError, Listed, MissedError, Roster,
};
pub use self::liveness::Liveness;
pub use self::register::Status;
pub use self::shared::{Edit, EditRule, ListOutput, SharedList, SharedListError, SharedListSetup};

#[cfg(test)]
mod tests;
