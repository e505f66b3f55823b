//! The services that a member provides for `records`, and for the applications that wrap it.
//!
//! This crate implements the traits in [`consortium_node::services`], and has no interface of its
//! own. A program that runs members must link it, with `use consortium_business_member as _;`.
//! Otherwise those members refuse to start.

mod admission;
mod blocked_spaces;
mod book_copies;
mod closed;
mod duties;
mod queries;
mod rulebook_warnings;
mod served_books;
#[cfg(test)]
mod tests;
mod upgrade_warnings;

use std::path::Path;

use consortium_blocks::Genesis;
use consortium_datadir::Config;
use consortium_node::services::{Registration, Services};

use self::book_copies::BookCopies;
use self::served_books::ServedBooks;

/// The services of one member.
struct RecordsServices {
    books: ServedBooks,
    book_copies: BookCopies,
}

impl Services for RecordsServices {}

inventory::submit!(Registration(start));

fn start(dir: &Path, _: &Config, genesis: &Genesis) -> Box<dyn Services> {
    Box::new(RecordsServices {
        books: ServedBooks::new(dir, genesis.chain()),
        book_copies: BookCopies::default(),
    })
}
