//! A cache of unpacked entries, for the methods that return `&Executed`.
//!
//! Entries are stored packed, so a reference needs an unpacked copy to point to. Each copy is made
//! on first use. The cache is cleared whenever the table changes, so it is never stale.

use std::sync::OnceLock;

use super::slab::{Number, PAGE};
use crate::contract::Executed;

/// A lazily allocated array of write-once cells.
type Cells<T> = OnceLock<Box<[OnceLock<T>]>>;

/// The unpacked copies, indexed by slab page and slot.
#[derive(Debug, Default)]
pub(super) struct Lent(Cells<Box<[OnceLock<Box<Executed>>]>>);

impl Lent {
    /// Returns the copy of the entry `number`, calling `make` if it is not cached. `pages` is the
    /// slab's page count.
    pub(super) fn get(
        &self,
        number: Number,
        pages: usize,
        make: impl FnOnce() -> Executed,
    ) -> &Executed {
        let (page, place) = number.split();
        let copies = cell(&self.0, pages, page);
        cell(copies, PAGE, place).get_or_init(|| Box::new(make()))
    }

    /// Drops all copies.
    pub(super) fn clear(&mut self) {
        self.0.take();
    }
}

/// A clone starts with an empty cache.
impl Clone for Lent {
    fn clone(&self) -> Self {
        Self::default()
    }
}

fn cell<T>(cells: &Cells<T>, count: usize, at: usize) -> &OnceLock<T> {
    &cells.get_or_init(|| (0..count).map(|_| OnceLock::new()).collect())[at]
}
