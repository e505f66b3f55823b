//! Erases forgotten values from the closed books in an archive.
//!
//! A value is erased only because of a proof, so that a faulty member cannot destroy it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::records::{Closing, Query, Range};
use consortium_crypto::Digest;
use consortium_datadir::books::{BookError, Books};
use consortium_offline::Book;
use tokio::task::block_in_place;

use super::reader::{each_page, first_page};
use super::{AccessError, Event};
use crate::ledger::Ledger;
use crate::procedure::Reporter;

/// The keys of one closing whose values have been forgotten since it began.
pub(super) struct Erased {
    chain: Digest,
    content: Option<Digest>,
    /// `None` stands for all keys.
    keys: Option<BTreeSet<Bytes>>,
}

impl Erased {
    pub(super) async fn read(
        ledger: &Ledger,
        closing: &Closing,
        report: Reporter<'_, Event>,
    ) -> Result<Self, AccessError> {
        let range = Range::of(closing.prefix.clone());
        let content = closing.content;
        let chain = ledger.need_genesis()?.chain();

        let spaces = first_page(ledger, Query::Spaces(range.clone()), report).await?;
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
        each_page(ledger, Query::Erasures(range), report, |page| {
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
    pub(super) fn apply(&self, books: &Books, is_thorough: bool) -> Result<(), AccessError> {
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

/// Returns whether [`erase_forgotten`] can have anything to do, without contacting a member.
pub fn may_need_erasing(books: &Books) -> Result<bool, BookError> {
    block_in_place(|| Ok(!books.anchors(None)?.is_empty() || books.may_have_values()?))
}

/// Erases what has been forgotten from all `books`, and discards those of cancelled closings.
pub async fn erase_forgotten(
    ledger: &Ledger,
    books: &Arc<Books>,
    report: Reporter<'_, Event>,
) -> Result<(), AccessError> {
    let genesis = ledger.need_genesis()?;
    let chain = genesis.chain();
    let mut closings = BTreeMap::<String, Closing>::new();
    let mut height = None;
    each_page(ledger, Query::Closings(Range::of("")), report, |page| {
        height = Some(height.map_or(page.height, |lowest| page.height.min(lowest)));
        let named =
            |closing: &Closing| (Books::anchor_name(&chain, &closing.prefix), closing.clone());
        closings.extend(page.answer.closings.iter().map(named));
    })
    .await?;

    for closing in closings.values().filter(|closing| closing.is_forgettable) {
        Erased::read(ledger, closing, report)
            .await?
            .apply(books, false)?;
    }

    // Nothing would erase values from the book of a cancelled closing, and it could mislead.
    for name in block_in_place(|| books.anchors(Some(&chain)))? {
        if !closings.contains_key(&name) {
            let book = block_in_place(|| Book::stored(books, genesis, &name))?;
            if Some(book.anchor.header.height) < height {
                block_in_place(|| books.discard(&book.content, &name))?;
            }
        }
    }

    Ok(())
}
