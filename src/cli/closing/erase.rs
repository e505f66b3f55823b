//! Erases forgotten values from the closed books in an archive.
//!
//! A value is erased only because of a proof, so that a faulty member cannot destroy it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_datadir::books::Books;
use consortium_offline::Book;
use tokio::task::block_in_place;

use super::book;
use crate::application::records::{Closing, LIMIT_MAX, Query, Range};
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::reads::proved;
use crate::cli::records::read::Reader;
use crate::client::Page;
use crate::crypto::Digest;
use crate::storage::Access;

/// The keys of one closing whose values have been forgotten since it began.
pub(super) struct Erased {
    chain: Digest,
    content: Option<Digest>,
    /// `None` stands for all keys.
    keys: Option<BTreeSet<Bytes>>,
}

impl Erased {
    pub(super) async fn read(reader: &Reader, closing: &Closing) -> Result<Self, Failure> {
        let range = Range::of(closing.prefix.clone());
        let content = closing.content;
        let chain = *reader.rules.chain();

        let spaces = reader.first(Query::Spaces(range.clone())).await?;
        // A vote that removes a forgettable space erases all of its values. An old state would
        // show no space either.
        if spaces.answer.spaces.is_empty() && spaces.time_us >= closing.closed_by.time_us {
            return Ok(Self {
                chain,
                content,
                keys: None,
            });
        }

        let mut keys = BTreeSet::new();
        each_page(reader, Query::Erasures(range), |page| {
            keys.extend(
                page.answer
                    .erasures
                    .iter()
                    .map(|erasure| erasure.key.clone()),
            );
        })
        .await?;

        let keys = Some(keys);
        Ok(Self {
            chain,
            content,
            keys,
        })
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.contains(key))
    }

    /// Erases the values from `books`. See [`Books::erase`] for `is_thorough`.
    pub(super) fn apply(&self, books: &Books, is_thorough: bool) -> Result<(), Failure> {
        let Some(content) = &self.content else {
            return Ok(());
        };
        let Some(keys) = &self.keys else {
            return Ok(block_in_place(|| books.erase_all(content, &self.chain))?);
        };

        let keys = Vec::from_iter(keys.iter().map(|key| Some(&key[..])));
        Ok(block_in_place(|| books.erase(content, &keys, is_thorough))?)
    }
}

async fn each_page(
    reader: &Reader,
    query: Query,
    mut visit: impl FnMut(&Page),
) -> Result<(), Failure> {
    let mut next = Some(reader.first(query.limited(LIMIT_MAX)).await?);
    while let Some(page) = next {
        visit(&page);
        let asked = reader.targets.asks().next_page(&page, &reader.rules).await;
        next = asked.map_err(|error| proved::failure(&reader.targets, &error))?;
    }

    Ok(())
}

/// Erases what has been forgotten from all books in the archive at `url`. If it has none, no member
/// is contacted.
pub(crate) async fn erase_forgotten(common: &Common, url: &str) -> Result<(), Failure> {
    let books = book::open(url, Access::Write)?;
    if block_in_place(|| books.anchors(None))?.is_empty()
        && !block_in_place(|| books.may_have_values())?
    {
        return Ok(());
    }

    let reader = Reader::find(common, true).await?;
    let genesis = reader.targets.need_genesis()?;
    let chain = genesis.chain();
    let mut closings = BTreeMap::<String, Closing>::new();
    let mut height = None;
    each_page(&reader, Query::Closings(Range::of("")), |page| {
        height = Some(height.map_or(page.height, |lowest| page.height.min(lowest)));
        let named =
            |closing: &Closing| (Books::anchor_name(&chain, &closing.prefix), closing.clone());
        closings.extend(page.answer.closings.iter().map(named));
    })
    .await?;

    for closing in closings.values().filter(|closing| closing.is_forgettable) {
        Erased::read(&reader, closing).await?.apply(&books, false)?;
    }

    // Nothing would erase values from the book of a cancelled closing, and it could mislead.
    for name in block_in_place(|| books.anchors(Some(&chain)))? {
        if !closings.contains_key(&name) {
            let book = block_in_place(|| Book::stored(&books, genesis, &name))?;
            if Some(book.anchor.header.height) < height {
                block_in_place(|| books.discard(&book.content, &name))?;
            }
        }
    }

    Ok(())
}
