//! A paged slab allocator, which identifies each value by a 32-bit number.
//!
//! A number stays valid until its value is removed. A page releases its memory when it becomes
//! empty.

use std::collections::BTreeSet;
use std::mem;
use std::num::NonZeroU32;
use std::ops::{Index, IndexMut};

/// The number of slots per page. Pages avoid copying all values whenever the slab grows.
const PAGE: usize = 4096;

/// The handle of a value in a [`Slab`]. It is never zero, so `Option<Number>` also takes four
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Number(NonZeroU32);

impl Number {
    fn new(page: usize, place: usize) -> Self {
        let number = u32::try_from(page * PAGE + place + 1);
        let number = number.ok().and_then(NonZeroU32::new);
        Self(number.expect("a slab must have fewer than 2^32 slots"))
    }

    /// Returns the slot's position in the whole slab, counting from 0.
    pub(super) fn index(self) -> usize {
        self.0.get() as usize - 1
    }

    /// Returns the page index and the slot within that page.
    pub(super) fn split(self) -> (usize, usize) {
        let number = self.index();
        (number / PAGE, number % PAGE)
    }
}

/// A collection of values that are addressed by [`Number`].
#[derive(Clone, Debug)]
pub(super) struct Slab<T> {
    pages: Vec<Page<T>>,
    /// The pages that have a free slot.
    open: BTreeSet<usize>,
}

#[derive(Clone, Debug)]
struct Page<T> {
    places: Vec<Place<T>>,
    held: usize,
    /// The head of the page's free list.
    free: Option<Number>,
}

#[derive(Clone, Debug)]
enum Place<T> {
    Held(T),
    /// A free slot, with the next one in the free list.
    Free(Option<Number>),
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            pages: Vec::new(),
            open: BTreeSet::new(),
        }
    }
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self {
            places: Vec::new(),
            held: 0,
            free: None,
        }
    }
}

impl<T> Slab<T> {
    /// Returns the numbers of all values, in ascending order.
    pub(super) fn numbers(&self) -> impl Iterator<Item = Number> {
        let pages = self.pages.iter().enumerate();
        pages.flat_map(|(at, page)| {
            let places = page.places.iter().enumerate();
            let held = places.filter(|(_, place)| matches!(place, Place::Held(_)));
            held.map(move |(place, _)| Number::new(at, place))
        })
    }

    /// Inserts a value and returns its number.
    pub(super) fn put(&mut self, thing: T) -> Number {
        // Fill the lowest page first, so that the higher ones become empty after a burst.
        let at = self.open.first().copied().unwrap_or(self.pages.len());
        if at == self.pages.len() {
            self.pages.push(Page::default());
            self.open.insert(at);
        }

        let page = &mut self.pages[at];
        let number = match page.free {
            Some(free) => free,
            None => Number::new(at, page.places.len()),
        };
        match page.places.get_mut(number.split().1) {
            Some(place) => {
                let Place::Free(next) = mem::replace(place, Place::Held(thing)) else {
                    unreachable!("the free list must contain only free slots");
                };
                page.free = next;
            }
            None => {
                if at > 0 && page.places.is_empty() {
                    page.places.reserve_exact(PAGE); // Only the first page grows gradually.
                }
                page.places.push(Place::Held(thing));
            }
        }

        page.held += 1;
        if page.held == PAGE {
            self.open.remove(&at);
        }
        number
    }

    /// Removes and returns a value.
    pub(super) fn take(&mut self, number: Number) -> T {
        let (at, place) = number.split();
        let page = &mut self.pages[at];
        if page.held == PAGE {
            self.open.insert(at);
        }

        let free = Place::Free(page.free.replace(number));
        let Place::Held(thing) = mem::replace(&mut page.places[place], free) else {
            unreachable!("a slab handle must refer to an occupied slot");
        };

        page.held -= 1;
        if page.held == 0 {
            *page = Page::default();
        }
        thing
    }
}

impl<T> Index<Number> for Slab<T> {
    type Output = T;
    fn index(&self, number: Number) -> &T {
        let (at, place) = number.split();
        match &self.pages[at].places[place] {
            Place::Held(thing) => thing,
            Place::Free(_) => unreachable!("a slab handle must refer to an occupied slot"),
        }
    }
}

impl<T> IndexMut<Number> for Slab<T> {
    fn index_mut(&mut self, number: Number) -> &mut T {
        let (at, place) = number.split();
        match &mut self.pages[at].places[place] {
            Place::Held(thing) => thing,
            Place::Free(_) => unreachable!("a slab handle must refer to an occupied slot"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::run::{Item, Run};
    use super::*;

    #[test]
    fn numbers_are_given_anew_and_an_empty_page_has_no_memory() {
        let mut slab = Slab::default();
        let numbers: Vec<Number> = (0..3 * PAGE).map(|thing| slab.put(thing)).collect();
        let (low, high) = numbers.split_at(PAGE + 9);
        for number in high {
            assert_eq!(numbers[slab.take(*number)], *number);
        }
        assert!(slab.numbers().eq(low.iter().copied()));
        let bytes = slab.pages.iter().map(|page| page.places.capacity());
        assert_eq!(bytes.collect::<Vec<_>>(), [PAGE, PAGE, 0]);
        let again: Vec<Number> = high.iter().map(|_| slab.put(7)).collect();
        assert!(again.iter().all(|number| high.contains(number)));
        assert!(low.iter().all(|number| numbers[slab[*number]] == *number));
        assert_eq!((slab.numbers().count(), slab.pages.len()), (3 * PAGE, 3));
    }

    #[test]
    fn a_run_takes_88_bytes_and_each_of_several_transactions_48() {
        assert_eq!((size_of::<Place<Run>>(), size_of::<Item>()), (88, 48));
    }
}
