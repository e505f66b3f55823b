//! The broadcasts that others offered and this member lacks.
//!
//! In: offers. Out: which are due, and who holds them. Holds: at most [`WANTS_MAX`] names, of
//! which one peer causes [`WANTS_OF_ONE_MAX`]; further offers are dropped.
//! Elsewhere: whom to ask, and when (`forest`).

use std::collections::BTreeMap;

use crate::committee::MemberId;
use crate::machine::Time;
use crate::membership::envelope::Name;

/// Names that are wanted at a time.
pub(super) const WANTS_MAX: usize = 4096;
/// Names that one peer may make us want at a time.
pub(super) const WANTS_OF_ONE_MAX: usize = 256;
/// Holders that are remembered for one name.
const HOLDERS_MAX: usize = 8;

/// One broadcast that we lack.
#[derive(Debug)]
pub(super) struct Want {
    /// When to ask next.
    pub(super) due: Time,
    /// Those who offered it and were not asked yet, the first first.
    pub(super) holders: Vec<MemberId>,
    /// Who was asked last.
    pub(super) asked: Option<MemberId>,
    /// Who offered it first.
    charged: MemberId,
}

/// See the module's head.
#[derive(Debug, Default)]
pub(super) struct Wants {
    wants: BTreeMap<Name, Want>,
    charges: BTreeMap<MemberId, usize>,
}

impl Wants {
    pub(super) fn len(&self) -> usize {
        self.wants.len()
    }

    /// Takes an offer, to be asked for at `due` unless it is wanted already; false when full.
    pub(super) fn offer(&mut self, name: Name, from: MemberId, due: Time) -> bool {
        if let Some(want) = self.wants.get_mut(&name) {
            let is_new = want.asked != Some(from) && !want.holders.contains(&from);
            if is_new && want.holders.len() < HOLDERS_MAX {
                want.holders.push(from);
            }
            return true;
        }
        let charge = self.charges.get(&from).copied().unwrap_or(0);
        if charge >= WANTS_OF_ONE_MAX || self.wants.len() >= WANTS_MAX {
            return false;
        }
        self.charges.insert(from, charge + 1);
        let want = Want {
            due,
            holders: vec![from],
            asked: None,
            charged: from,
        };
        self.wants.insert(name, want);
        true
    }

    /// The broadcast came, or is wanted no more.
    pub(super) fn settle(&mut self, name: &Name) -> Option<Want> {
        let want = self.wants.remove(name)?;
        let charge = self.charges.get_mut(&want.charged);
        let charge = charge.expect("a want is charged to the peer that offered it");
        *charge -= 1;
        if *charge == 0 {
            self.charges.remove(&want.charged);
        }
        Some(want)
    }

    pub(super) fn get_mut(&mut self, name: &Name) -> Option<&mut Want> {
        self.wants.get_mut(name)
    }

    /// The names that are due at `now`, and when the next of the others is.
    pub(super) fn due(&self, now: Time) -> (Vec<Name>, Option<Time>) {
        let due = self.wants.iter().filter(|(_, want)| want.due <= now);
        let later = self.wants.values().map(|want| want.due);
        let next = later.filter(|due| *due > now).min();
        (due.map(|(name, _)| *name).collect(), next)
    }

    /// Makes those due at `now` that `is_free`; whether there is one.
    pub(super) fn hasten(&mut self, now: Time, is_free: impl Fn(&Name, &Want) -> bool) -> bool {
        let free = self.wants.iter_mut().filter(|(n, want)| is_free(n, want));
        free.map(|(_, want)| want.due = now).count() > 0
    }
}
