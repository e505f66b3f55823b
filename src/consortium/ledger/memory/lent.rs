//! A cache of unpacked entries, for the methods that return `&Executed`.
//!
//! Entries are stored packed, so a reference needs an unpacked copy to point to. Each copy is made
//! on first use. The cache is cleared whenever the table changes, so it is never stale.

use std::sync::OnceLock;

use super::by_name::At;
use super::run::Run;
use super::slab::{PAGE, Slab};
use crate::contract::Executed;

/// An array of write-once cells.
type Cells<T> = Box<[OnceLock<T>]>;

/// The unpacked copies of one run's transactions.
type Copies = Cells<Box<Executed>>;

/// The unpacked copies, indexed by slab page, slot and offset in the run.
#[derive(Debug, Default)]
pub(super) struct Lent(OnceLock<Cells<Cells<Copies>>>);

impl Lent {
    /// Returns the copy of the transaction at a position in `runs`, calling `make` if it is not
    /// cached.
    pub(super) fn get(
        &self,
        at: At,
        runs: &Slab<Run>,
        make: impl FnOnce() -> Executed,
    ) -> &Executed {
        let (page, slot) = at.run.split();
        let run = cell(cell(&self.0, runs.pages(), page), PAGE, slot);
        let copy = cell(run, runs[at.run].items().len(), at.offset.into());
        copy.get_or_init(|| Box::new(make()))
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

fn cell<T>(cells: &OnceLock<Cells<T>>, count: usize, at: usize) -> &OnceLock<T> {
    &cells.get_or_init(|| (0..count).map(|_| OnceLock::new()).collect())[at]
}
