//! What many entries have in common, kept once.
//!
//! In: things. Out: one number for all that are equal. Holds: a thing stays as long as an entry
//! holds it. Elsewhere: the entries (`entry`).

use std::borrow::Borrow;
use std::hash::Hash;
use std::num::NonZeroU32;

use super::slab::{Number, Slab};
use crate::consortium::lookup::Finder;

/// Distinct things, each with the count of those that hold it.
#[derive(Clone, Debug)]
pub(super) struct Shared<T> {
    things: Slab<(T, NonZeroU32)>,
    numbers: Finder<Number>,
}

impl<T> Default for Shared<T> {
    fn default() -> Self {
        Self {
            things: Slab::default(),
            numbers: Finder::default(),
        }
    }
}

impl<T> Shared<T> {
    /// The thing under a number.
    pub(super) fn get(&self, number: Number) -> &T {
        &self.things[number].0
    }

    /// The number of `thing`, if any entry holds it.
    pub(super) fn find<Q: Eq + Hash + ?Sized>(&self, thing: &Q) -> Option<Number>
    where
        T: Borrow<Q>,
    {
        self.numbers.find(thing, |at| self.things[at].0.borrow())
    }

    /// Holds `thing` once more.
    pub(super) fn hold<Q>(&mut self, thing: &Q) -> Number
    where
        T: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = T> + ?Sized,
    {
        if let Some(number) = self.find(thing) {
            let count = &mut self.things[number].1;
            let more = count.checked_add(1);
            *count = more.expect("there are fewer than 2^32 entries");
            return number;
        }
        let number = self.things.put((thing.to_owned(), NonZeroU32::MIN));
        self.numbers.insert(number, |at| self.things[at].0.borrow());
        number
    }

    /// Holds the thing under a number once less.
    pub(super) fn release<Q: Eq + Hash + ?Sized>(&mut self, number: Number)
    where
        T: Borrow<Q>,
    {
        let (thing, count) = &mut self.things[number];
        match NonZeroU32::new(count.get() - 1) {
            Some(less) => *count = less,
            None => {
                self.numbers.remove(number, (*thing).borrow());
                self.things.take(number);
            }
        }
    }
}
