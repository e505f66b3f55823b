//! Reads the answer to a query page by page from one state, and opens each page.
//!
//! Only the current page is in memory. Hidden names have no order on the ledger, so a range of them
//! is found by reading its whole space, and comes in the order of the stored keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use consortium_records::unstable::is_total_key;
use consortium_records::{self as records, Answer, Closing, Query, Range, Version};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::reader::Fetching;
use super::{Content, Entries, Entry, Error};
use crate::Page;
use crate::confidential::{ConfidentialError, Name, Place, is_private};
use crate::feed::Position;
use crate::private_prefix::has_older_data;
use crate::verify::page::{key_of, range_of};

/// The number of items in a page of a listing or a history. All their forgettable values are in
/// memory together, so this is lower than the members allow.
pub(super) const PAGE_ITEMS: u16 = 256;
/// How many values of a page are fetched and decrypted at once.
pub(super) const FETCHES_MAX: usize = 8;

/// How [`Entries::query`] differs from the other reads.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct QueryOptions {
    /// Leaves the salted digests in the pages, unless their values are also confidential.
    pub keeps_digests: bool,
    /// Says that the proof of the first page will be saved, so it must be about the asked key.
    pub is_for_proof: bool,
}

/// The entries under a prefix, or the versions of keys, as one state of the ledger has them.
#[derive(Clone)]
pub struct Listing {
    request: Request,
    position: Position,
    /// The current page, with the plain keys and values of `entries` in place of the stored ones.
    page: Page,
    entries: Vec<Entry>,
    /// How many of `entries` have been returned.
    taken: usize,
    /// The closed prefix for which the current page stands.
    skipped: Option<Closing>,
}

/// A caller's query, and how its pages are fetched and opened.
#[derive(Clone)]
pub(super) struct Request {
    entries: Entries,
    asked: Query,
    /// The query as the source may see it.
    stored: Query,
    place: Place,
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listing")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl Entries {
    /// Runs any query with plain keys, for a caller that shows whole pages. Unlike the other reads,
    /// it needs no genesis file, does not look for a book, and fails if it starts at a closed key.
    pub async fn query(&self, query: Query, options: QueryOptions) -> Result<Listing, Error> {
        let request = self.request(query, options).await?;
        let page = request.first_page().await?;
        request.listing(page).await
    }

    #[crate::compiled_once]
    pub(super) async fn request(
        &self,
        asked: Query,
        options: QueryOptions,
    ) -> Result<Request, Error> {
        asked.to_bytes().map_err(Error::invalid)?;

        let reader = &self.reader;
        let mut place = reader.place_of(&asked).await?;
        if options.is_for_proof && matches!(place, Place::Unused { .. }) {
            // A proof names its key, and before format 3 such a key could have had a plain value.
            if has_older_data(reader.trust()) {
                place = Place::Plain;
            } else if let Some(key) = key_of(&asked) {
                return Err(Error::Confidential(ConfidentialError::no_space(key)));
            }
        }
        if let Some(range) = place.widened_range(&asked) {
            self.public_prefix_at(&place, &range.prefix)?;

            // Without a key, the caller can only mean a range of the stored keys.
            if reader.secret.is_none() {
                place = Place::Plain;
            }
        }

        let stored = Box::pin(reader.opener.stored_query_at(&place, asked.clone())).await?;
        let mut entries = self.clone();
        if options.keeps_digests && entries.fetching == Fetching::All {
            entries.fetching = Fetching::Encrypted;
        }

        Ok(Request {
            entries,
            asked,
            stored,
            place,
        })
    }

    /// Returns the part of `prefix` that the members may see. Fails if the rest selects hidden
    /// names, and there is no key to decrypt them.
    pub(super) fn public_prefix_at(&self, place: &Place, prefix: &Bytes) -> Result<Bytes, Error> {
        let public = place.public_prefix(prefix);
        if place.hides_names() && public != *prefix && self.reader.secret.is_none() {
            let error = ConfidentialError::NotReader { prefix: public };
            return Err(Error::Confidential(error));
        }
        Ok(public)
    }
}

impl Request {
    /// Asks for pages of at most `limit` items, even if a whole space must be read.
    pub(super) fn limited(mut self, limit: u16) -> Self {
        self.stored = self.stored.limited(limit);
        self
    }

    pub(super) fn is_plain(&self) -> bool {
        matches!(self.place, Place::Plain)
    }

    pub(super) fn is_confidential(&self) -> bool {
        matches!(self.place, Place::Space(_))
    }

    /// Returns whether the source is asked only for a part of the key, because nothing is there.
    pub(super) fn is_unused(&self) -> bool {
        matches!(self.place, Place::Unused { .. })
    }

    /// Returns the key or the prefix that the source is asked for.
    pub(super) fn stored_key(&self) -> Bytes {
        start_of(if self.is_unused() {
            &self.asked
        } else {
            &self.stored
        })
    }

    /// Returns the query that the source is asked.
    pub(super) fn stored_query(&self) -> &Query {
        &self.stored
    }

    pub(super) async fn first_page(&self) -> Result<Page, Error> {
        let origin = self.entries.reader.origin();
        self.entries.page_of(origin, self.stored.clone()).await
    }

    /// Begins the listing with its `first` page. If that could not be read because all the asked
    /// keys are closed, the listing has one entry that says so.
    pub(super) async fn listing_or_closed(
        self,
        first: Result<Page, Error>,
    ) -> Result<Listing, Error> {
        let error = match first {
            Ok(page) => return self.listing(page).await,
            Err(error) if error.claims_closed() => error,
            Err(error) => return Err(error),
        };

        let origin = self.entries.reader.origin();
        let (closing, mut page) = origin.closing_at(&self.stored).await.ok_or(error)?;
        page.answer = Answer::default();

        let mut entry = Entry::new(self.stored_key(), Content::Closed);
        entry.key = start_of(&self.asked);
        Ok(Listing {
            position: self.position(&page),
            request: self,
            page,
            entries: vec![entry],
            taken: 0,
            skipped: Some(closing),
        })
    }

    async fn listing(self, mut page: Page) -> Result<Listing, Error> {
        let entries = self.open(&mut page).await?;
        Ok(Listing {
            position: self.position(&page),
            request: self,
            page,
            entries,
            taken: 0,
            skipped: None,
        })
    }

    fn position(&self, first: &Page) -> Position {
        // No proof shows which transaction followed a past moment.
        let is_past = matches!(
            self.asked,
            Query::List(_, Some(_)) | Query::Histories { at: Some(_), .. }
        );
        let position = Position::from(if is_past { 0 } else { first.sequence });
        let chain = self.entries.reader.trust().chain();
        position.on(chain).unwrap_or(position)
    }

    /// Replaces the stored keys and values in `page` with the plain ones, drops the items that were
    /// not asked for, and returns the entries of the others.
    #[crate::compiled_once]
    async fn open(&self, page: &mut Page) -> Result<Vec<Entry>, Error> {
        if self.is_unused() {
            page.answer = Answer::default();
        }

        // No event shows that a total has changed, so a follower must not take it for a record.
        if !is_total_key(&start_of(&self.asked)) {
            let answer = &mut page.answer;
            answer.entries.retain(|item| !is_total_key(&item.key));
            answer.differences.retain(|item| !is_total_key(&item.key));
        }

        let reader = &self.entries.reader;
        let height = page.height;
        let mut items = items_of(&mut page.answer);

        let mut by_index = BTreeMap::new();
        for round in rounds_of(&items) {
            let mut opening = Vec::with_capacity(round.len());
            for &index in &round {
                let item = &items[index];
                opening.push(reader.open_version(item, height, self.entries.fetching));
            }
            let opened = stream::iter(opening).buffered(FETCHES_MAX);
            let opened: Vec<Entry> = opened.try_collect().await?;
            by_index.extend(round.into_iter().zip(opened));
        }
        let mut entries: Vec<Entry> = by_index.into_values().collect();
        self.entries
            .in_state(height)
            .open_records(&mut entries)
            .await?;

        let names = self.names(&entries).await?;
        for (item, entry) in items.iter_mut().zip(&mut entries) {
            if let Some(name) = names.get(&entry.stored_key) {
                entry.key = name.clone();
            }
            show(entry, item);
        }
        for difference in &mut page.answer.differences {
            if let Some(name) = names.get(&difference.key) {
                difference.key = name.clone();
            }
        }

        if let Some(range) = self.widened_range() {
            let is_history = matches!(self.asked, Query::Histories { .. });
            select(&range, is_history, &mut page.answer, &mut entries);
        }
        Ok(entries)
    }

    /// Returns the range that was asked for, if it must be selected by its decrypted names.
    fn widened_range(&self) -> Option<Range> {
        self.place.widened_range(&self.asked)
    }

    /// Returns the plain keys behind the stored keys of `entries`, as far as they can be found.
    async fn names(&self, entries: &[Entry]) -> Result<BTreeMap<Bytes, Bytes>, Error> {
        if let Some(key) = key_of(&self.asked) {
            return Ok(BTreeMap::from([(start_of(&self.stored), key.clone())]));
        }

        let mut names = BTreeMap::new();
        for entry in entries {
            if entry.key != entry.stored_key {
                names.insert(entry.stored_key.clone(), entry.key.clone());
            }
        }

        // A deletion has no envelope, so its name must come from an earlier version.
        let reader = &self.entries.reader;
        for entry in entries {
            let key = &entry.stored_key;
            let is_deletion = entry.content == Content::Absent && is_private(key);
            if is_deletion && reader.secret.is_some() && !names.contains_key(key) {
                let name = Box::pin(reader.opener.name_of(key)).await?;
                if let Name::Known(name) = name {
                    names.insert(key.clone(), name);
                }
            }
        }

        Ok(names)
    }
}

impl Listing {
    /// Returns the next entry, or `None` after the last one. It is safe to cancel.
    ///
    /// # Errors
    ///
    /// Fails if the next page cannot be read. The next call tries that page again.
    pub async fn next(&mut self) -> Result<Option<Entry>, Error> {
        loop {
            if let Some(entry) = self.entries.get(self.taken) {
                self.taken += 1;
                return Ok(Some(entry.clone()));
            }
            if !self.next_page(PAGE_ITEMS).await? {
                return Ok(None);
            }
        }
    }

    /// Returns the position from which [`Entries::follow`] gives every change after this listing.
    /// For a listing of the past, that is the ledger's first transaction.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns the current page, with the plain keys and values as far as they are known.
    pub fn page(&self) -> &Page {
        &self.page
    }

    /// Returns the entries of the current page, including both sides of each difference.
    pub fn page_entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the closed prefix for which the current, empty page stands.
    pub fn skipped(&self) -> Option<&Closing> {
        self.skipped.as_ref()
    }

    /// Returns whether the keys come in their order, which decrypted hidden names do not.
    pub fn is_sorted(&self) -> bool {
        self.request.widened_range().is_none()
    }

    /// Moves to the next page of at most `limit` items, and returns whether there was one.
    pub async fn next_page(&mut self, limit: u16) -> Result<bool, Error> {
        self.page.query = self.page.query.clone().limited(limit);
        let origin = self.request.entries.reader.origin();
        let mut page = match origin.page_after(&self.page).await {
            Ok(Some(page)) => page,
            Ok(None) => return Ok(false),
            // Members that have only failed this time may still serve the closed keys.
            Err(error @ Error::Read(_)) if !error.claims_closed() => return Err(error),
            Err(error) => return self.skip_closed().await.map(|()| true).ok_or(error),
        };

        self.entries = self.request.open(&mut page).await?;
        self.page = page;
        self.taken = 0;
        self.skipped = None;
        Ok(true)
    }

    /// Moves past the closed prefix in which the next page is proved to begin, if there is one and
    /// the listing is wider than it.
    #[crate::compiled_once]
    async fn skip_closed(&mut self) -> Option<()> {
        let next = self.page.query.after(&self.page.answer)?;
        let range = range_of(&next)?;
        let origin = self.request.entries.reader.origin();
        let (closing, _) = origin.closing_at(&next).await?;
        if range.prefix.starts_with(&closing.prefix) {
            return None;
        }

        self.page = self.page.skipping(&closing)?;
        self.page.answer.entries.clear();
        self.page.answer.differences.clear();
        self.entries = vec![Entry::new(closing.prefix.clone(), Content::Closed)];
        self.taken = 0;
        self.skipped = Some(closing);
        Some(())
    }
}

/// Returns the key or the prefix of `query`.
fn start_of(query: &Query) -> Bytes {
    let prefix = range_of(query).map(|range| &range.prefix);
    prefix.or(key_of(query)).cloned().unwrap_or_default()
}

/// Returns the entries of `answer`, followed by both sides of each difference.
fn items_of(answer: &mut Answer) -> Vec<&mut records::Entry> {
    let mut items = Vec::from_iter(&mut answer.entries);
    for difference in &mut answer.differences {
        items.extend(difference.before.as_mut());
        items.extend(difference.after.as_mut());
    }
    items
}

/// Returns the indexes of the items that are opened first, and those of the others.
///
/// Items that are opened at once would each request their confidential space. Keys that differ only
/// after the last slash are usually in one space, so the first of them requests it for the others.
fn rounds_of(items: &[&mut records::Entry]) -> [Vec<usize>; 2] {
    let mut parents = BTreeSet::new();
    let mut first = Vec::new();
    let mut others = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let is_stored = |version: &Version| version.value.is_some() && !version.is_forgotten;
        let needs_space = is_private(&item.key) && item.version.as_ref().is_some_and(is_stored);
        let end = memchr::memrchr(b'/', &item.key).unwrap_or_default();
        if needs_space && parents.insert(&item.key[..end]) {
            first.push(index);
        } else {
            others.push(index);
        }
    }
    [first, others]
}

/// Makes `item` show what is known of its plain key and value.
fn show(entry: &Entry, item: &mut records::Entry) {
    item.key = entry.key.clone();
    let Some(version) = &mut item.version else {
        return;
    };

    if let Content::Value(value) = &entry.content {
        version.value = Some(value.clone());
    }
    // The value may have been erased after the state was read, or after its prefix was closed.
    version.is_forgotten |= entry.content == Content::Forgotten;
}

/// Keeps the items that lie in `range`, and those that may lie there because their values and names
/// are unknown. A history also keeps the erased and deleted versions whose names are unknown.
fn select(range: &Range, is_history: bool, answer: &mut Answer, entries: &mut Vec<Entry>) {
    let mut kept = BTreeSet::new();
    for entry in entries.iter() {
        let is_inside = entry.key.starts_with(&range.prefix) && entry.key >= range.from;
        let is_unread = matches!(entry.content, Content::Unreadable(_) | Content::Withheld);
        let is_unknown = entry.key == entry.stored_key && (is_unread || is_history);
        if is_inside || is_unknown {
            kept.insert(entry.key.clone());
        }
    }

    answer.entries.retain(|item| kept.contains(&item.key));
    answer
        .differences
        .retain(|difference| kept.contains(&difference.key));
    entries.retain(|entry| kept.contains(&entry.key));
}
