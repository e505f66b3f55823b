//! A reference-counted interner, which stores equal values once and identifies them by number.

use std::borrow::Borrow;
use std::hash::Hash;
use std::num::NonZeroU32;

use super::slab::{Number, Slab};
use crate::lookup::Finder;

/// Distinct values with their reference counts.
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
    /// Returns the value with this number.
    pub(super) fn get(&self, number: Number) -> &T {
        &self.things[number].0
    }

    /// Iterates over the values.
    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.things.numbers().map(|number| self.get(number))
    }

    /// Returns the reference count of the value with this number.
    pub(super) fn count(&self, number: Number) -> u32 {
        self.things[number].1.get()
    }

    /// Returns the number of a value, if the value is interned.
    pub(super) fn find<Q: Eq + Hash + ?Sized>(&self, thing: &Q) -> Option<Number>
    where
        T: Borrow<Q>,
    {
        self.numbers.find(thing, |at| self.things[at].0.borrow())
    }

    /// Interns a value or increments its reference count, and returns its number.
    pub(super) fn hold<Q>(&mut self, thing: &Q) -> Number
    where
        T: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = T> + ?Sized,
    {
        if let Some(number) = self.find(thing) {
            self.hold_again(number);
            return number;
        }

        let number = self.things.put((thing.to_owned(), NonZeroU32::MIN));
        self.numbers.insert(number, |at| self.things[at].0.borrow());
        number
    }

    /// Increments the reference count of the value with this number.
    pub(super) fn hold_again(&mut self, number: Number) {
        let count = &mut self.things[number].1;
        let more = count.checked_add(1);
        *count = more.expect("a reference count must stay below 2^32");
    }

    /// Decrements a value's reference count, and removes the value at zero.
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
