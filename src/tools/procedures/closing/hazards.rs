//! Finds what makes a closing unsafe, although the ledger would accept it.
//!
//! Format 4 freezes a prefix without asking its other writers, cannot cancel a closing, and
//! forgets when a closed key was written. The format is frozen, so the procedure refuses such
//! closings instead.

use consortium_application::records::{Space, Who};

use crate::effects::{Effect, Writer};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// These members have entries under the prefix, and are not asked before it is frozen.
    OtherWriters(Vec<String>),
    /// Other members may write there, and not all entries could be examined.
    UnknownWriters,
    /// A rule about erasure reads `written`, which becomes the time of the closing.
    ErasureRule,
    /// The prefix has no records, so it is probably mistyped, and no partner would be asked.
    NoRecords,
}

/// Returns the hazard for the members, other than the owners and `signers`, that write to `space`.
pub(super) fn of_writers(space: &Space, effect: &Effect, signers: &[&str]) -> Option<Hazard> {
    let is_other = |member: &str| {
        !signers.contains(&member) && space.owner.accounts().all(|owner| owner != member)
    };

    let mut others = Vec::new();
    for writer in effect.entries.0.keys() {
        if let Writer::Member(member) = writer
            && is_other(member)
        {
            others.push(member.clone());
        }
    }
    if !others.is_empty() {
        return Some(Hazard::OtherWriters(others));
    }

    let may_be_other = |who: &Who| *who != space.owner && who.member().is_none_or(is_other);
    let is_shared = space.rules.writers.iter().any(may_be_other);
    (is_shared && !effect.has_all_entries()).then_some(Hazard::UnknownWriters)
}
