//! Stores the anchors of a book without losing what a reader needs, and discards cancelled books.
//!
//! The anchor of a secret book has the grants that existed in its state. A later state has those of
//! later readers and of replaced keys, but a vote can also have removed grants from it.
//!
//! Invariants:
//! - An anchor is replaced only by one that has all of its grants. Tested by
//!   `an_anchor_is_replaced_only_by_one_with_all_of_its_grants`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::Genesis;
use consortium_books::{ArchiveQueryError, Book, BookError, Books, FURTHER_ANCHORS_MAX, Lineage};
use consortium_crypto::Digest;

/// What to do with a new anchor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Ignore,
    Replace,
    /// It is stored as a further anchor.
    Add,
}

/// Chooses by the grants of the `new` anchor and of the `stored` one.
fn choose(new: &BTreeSet<Bytes>, stored: &BTreeSet<Bytes>) -> Choice {
    if new.is_subset(stored) {
        Choice::Ignore
    } else if new.is_superset(stored) {
        Choice::Replace
    } else {
        Choice::Add
    }
}

/// Stores the anchor of `book`, unless its archive has anchors that are as good. It blocks.
pub(super) fn store(book: &Book) -> Result<(), BookError> {
    let books = &book.books;
    let prefix = &book.closing.prefix;
    let name = Books::anchor_name(&book.genesis.chain(), prefix);
    let grants = book.source.grant_rows(prefix);

    let choice = match usable(books, &book.genesis, &name)? {
        None => Choice::Replace,
        Some(stored) if stored.content == book.content => {
            choose(&grants, &stored.source.grant_rows(prefix))
        }
        // One of the two closings was cancelled, and only a later state proves which.
        Some(stored) if stored.anchor.header.height < book.anchor.header.height => {
            discard(books, &book.genesis, &stored.content, prefix)?;
            Choice::Replace
        }
        Some(_) => return Err(invalid(name, "it is that of a later closing")),
    };

    match choice {
        Choice::Ignore => return Ok(()),
        Choice::Add => return add(book, &grants),
        Choice::Replace => books.put_anchor(prefix, &book.anchor)?,
    }
    match usable(books, &book.genesis, &name)? {
        Some(_) => Ok(()),
        None => Err(invalid(name, "it cannot be read back")),
    }
}

/// Stores the anchor of `book`, which has `grants`, in place of the further anchors that it covers.
fn add(book: &Book, grants: &BTreeSet<Bytes>) -> Result<(), BookError> {
    let books = &book.books;
    let prefix = &book.closing.prefix;
    let names = books.further_anchors(&book.genesis.chain(), prefix)?;

    let mut covered = Vec::new();
    for name in &names {
        let Some(further) = book.with_further_anchor(name)? else {
            continue;
        };
        match choose(grants, &further.source.grant_rows(prefix)) {
            Choice::Ignore => return Ok(()),
            Choice::Replace => covered.push(name),
            Choice::Add => {}
        }
    }

    // The readers that a full book already serves come first.
    if names.len() - covered.len() >= FURTHER_ANCHORS_MAX {
        return Ok(());
    }
    books.put_further_anchor(prefix, &book.anchor)?;
    covered
        .iter()
        .try_for_each(|name| books.remove_anchor(name))
}

/// Removes the values and anchors that the chain of `genesis` has for the book `content`. The
/// caller must have proof that its closing was cancelled. It blocks.
pub(crate) fn discard(
    books: &Arc<Books>,
    genesis: &Genesis,
    content: &Digest,
    prefix: &[u8],
) -> Result<(), BookError> {
    let lineage = Lineage::of(genesis);
    books.discard(&books.folder(content, prefix, lineage)?)?;

    let mut names = books.further_anchors(&lineage.chain, prefix)?;
    names.push(Books::anchor_name(&lineage.chain, prefix));
    for name in &names {
        if usable(books, genesis, name)?.is_some_and(|stored| stored.content == *content) {
            books.remove_anchor(name)?;
        }
    }
    Ok(())
}

/// Returns the book of the anchor `name`, or `None` if that is absent or damaged. A store that
/// fails is an error, because it may have an anchor that must not be replaced. It blocks.
pub(crate) fn usable(
    books: &Arc<Books>,
    genesis: &Genesis,
    name: &str,
) -> Result<Option<Book>, BookError> {
    match Book::stored(books, genesis, name) {
        Err(ArchiveQueryError::Book(error @ BookError::Objects(_))) => Err(error),
        stored => Ok(stored.ok()),
    }
}

fn invalid(object: String, what: &'static str) -> BookError {
    BookError::Invalid { object, what }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_anchor_is_replaced_only_by_one_with_all_of_its_grants() {
        let grants = |text: &str| text.bytes().map(|it| Bytes::from(vec![it])).collect();
        for (new, stored, want) in [
            ("", "", Choice::Ignore),
            ("ab", "ab", Choice::Ignore),
            ("", "ab", Choice::Ignore),
            ("a", "ab", Choice::Ignore),
            ("abc", "ab", Choice::Replace),
            ("a", "", Choice::Replace),
            ("bc", "ab", Choice::Add),
        ] {
            assert_eq!(
                choose(&grants(new), &grants(stored)),
                want,
                "{new} {stored}"
            );
        }
    }
}
