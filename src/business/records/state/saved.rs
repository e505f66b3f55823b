//! Saves the state of `records` so that a member can start without reading its rows.
//!
//! The rows stay in the leaves of the ordered tree, and their digests in the pages of the map, if
//! there is one. Both are written to a durable store. The member's local database gets only these
//! entries:
//!
//! ```text
//! e              the counting version, the size of the map, and each account's use of resources
//! f              the version of this layout, which the first layout lacks
//! m path         the digest of a current value, which only the first layout has
//! n position     a group of the map (see `merkle::map`)
//! t level low    a node of the ordered tree (see `tree::saved`)
//! u digest       the accounts that pay for a key's earlier forgettable values
//! z key          a part of the store's record of the space that the image's pages use
//! ```
//!
//! The first entry is not a valid row. A release that expects rows in the database therefore
//! rejects it at once, and rebuilds the database. A release that expects another layout does the
//! same at the second entry.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::read::{ReadError, check_end, cursor_over, unknown};
use consortium_application::{Image, PutEntry, RestoreError, SavedEntries, Store, UnstoredPages};
use consortium_crypto::Digest;

use super::closing_requests::ClosingRequests;
use super::closings::Closings;
use super::counters::{COUNTING_VERSION, Counters, Tally};
use super::draft::Draft;
use super::removals::Removals;
use super::rule_sets::is_superseded;
use super::spaces::Spaces;
use super::stored::Loaded;
use super::trees::State;
use crate::encoding::paid::Paid;
use crate::encoding::rows::{CONFIDENTIAL, PAYER, REMOVAL, RULE_REVISION, RULE_SET, SPACE};
use crate::encoding::space::Space;
use crate::merkle::map::{Builder, DIGEST_BYTES, GROUP, MapCache, PagedMap, SavedGroups};
use crate::merkle::saving::References;
use crate::merkle::tree::{Directory, NODE, Tree};

const TOTALS: u8 = b'e';
const LAYOUT: u8 = b'f';
const DIGEST: u8 = b'm';
const UNERASED: u8 = b'u';
const USED_SPACE: u8 = b'z';
const LAYOUT_VERSION: u8 = 2;

const SAME_APPLICATION: &str = "the images of one member must come from the same application";

/// The [`Image`] of `records`.
#[derive(Debug)]
pub(crate) struct StateImage {
    state: State,
    /// The accounts' key bytes and stored bytes.
    tallies: [Tally; 2],
    is_whole: bool,
    changed_keys: usize,
    /// The changed [`UNERASED`] entries. An empty value means that the entry is removed.
    unerased: BTreeMap<Digest, Vec<u8>>,
}

impl StateImage {
    /// Returns the image of `draft`, which then starts to record changes for the next one.
    pub(crate) fn take(draft: &mut Draft, is_whole: bool) -> Self {
        let counters = &mut draft.counters;
        let mut unerased = BTreeMap::new();
        for key in counters.take_unerased_keys(is_whole) {
            let mut value = Vec::new();
            write_amounts(counters.unerased_of(&key), &mut value);
            unerased.insert(key, value);
        }

        Self {
            state: draft.state.clone(),
            tallies: [counters.key_bytes.clone(), counters.stored_bytes.clone()],
            is_whole,
            changed_keys: draft.changed_keys.replace(0).unwrap_or(0),
            unerased,
        }
    }

    fn of(image: &dyn Image) -> &Self {
        let image: &dyn Any = image;
        image.downcast_ref().expect(SAME_APPLICATION)
    }
}

impl Image for StateImage {
    fn changed_keys(&self) -> usize {
        self.changed_keys
    }

    fn include(&mut self, earlier: Box<dyn Image>) {
        let earlier: Box<dyn Any> = earlier;
        let mut earlier: Self = *earlier.downcast().expect(SAME_APPLICATION);
        assert!(!earlier.is_whole, "a whole image must be saved itself");

        self.changed_keys += earlier.changed_keys;
        earlier.unerased.extend(std::mem::take(&mut self.unerased));
        self.unerased = earlier.unerased;
    }

    fn unstored(&self, saved: Option<&dyn Image>) -> Box<dyn UnstoredPages> {
        let State { map, tree } = &self.state;
        let saved = saved.map(|image| &Self::of(image).state);
        let mut pages = tree.unstored(saved.map(|state| &state.tree));
        if let Some(map) = map {
            map.unstored(saved.and_then(|state| state.map.as_ref()), &mut pages);
        }
        Box::new(pages)
    }

    fn save(
        &mut self,
        saved: Option<&dyn Image>,
        store: &dyn Store,
        put: PutEntry<'_>,
    ) -> io::Result<()> {
        let State { map, tree } = &self.state;
        let saved = saved.map(|image| &Self::of(image).state);

        // The saved size leaves out the map's entry for the tree's root.
        let map_bytes = map.as_ref().map_or(0, |map| map.bytes() - DIGEST_BYTES);
        let mut totals = [&[COUNTING_VERSION], &map_bytes.to_le_bytes()[..]].concat();
        for tally in &self.tallies {
            totals.extend_from_slice(&(tally.iter().count() as u64).to_le_bytes());
            write_amounts(tally.iter(), &mut totals);
        }
        put(&[TOTALS], Some(&totals));
        if saved.is_none() {
            put(&[LAYOUT], Some(&[LAYOUT_VERSION]));
        }

        let mut references = References::default();
        let saved_map = saved.and_then(|state| state.map.as_ref());
        PagedMap::save(map.as_ref(), saved_map, store, &mut references, put)?;
        let saved_tree = saved.map(|state| &state.tree);
        tree.save(saved_tree, store, &mut references, put)?;
        for (key, value) in std::mem::take(&mut self.unerased) {
            let value = (!value.is_empty()).then_some(&value[..]);
            put(&[&[UNERASED], &key.0[..]].concat(), value);
        }

        let removed = saved.is_some().then_some(&references.removed[..]);
        store.save_used_space(removed, &references.added, &mut |key, value| {
            put(&[&[USED_SPACE], key].concat(), value);
        })
    }
}

/// Appends each account's name with a u8 length prefix, and its amount (u64).
fn write_amounts<'a>(amounts: impl Iterator<Item = (&'a str, u64)>, out: &mut Vec<u8>) {
    for (account, amount) in amounts {
        out.push(u8::try_from(account.len()).expect("a name must be shorter than 256 bytes"));
        out.extend_from_slice(account.as_bytes());
        out.extend_from_slice(&amount.to_le_bytes());
    }
}

/// Removes an account and its amount from the start of `bytes`.
fn read_amount<'a>(bytes: &mut &'a [u8]) -> Result<(&'a str, u64), ReadError> {
    let mut cursor = cursor_over(bytes);
    let length = cursor.u8()?;
    let account = str::from_utf8(cursor.take(length.into())?);
    let account = account.map_err(|_| unknown("account of length", length))?;
    let amount = cursor.u64()?;
    *bytes = cursor.rest();
    Ok((account, amount))
}

fn read_number(bytes: &mut &[u8]) -> Result<u64, ReadError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(ReadError::Short)?;
    *bytes = rest;
    Ok(u64::from_le_bytes(*number))
}

fn read_digest(bytes: &[u8]) -> Result<Digest, ReadError> {
    bytes.try_into().map(Digest).or(Err(ReadError::Short))
}

pub(crate) fn reopen(
    entries: &mut dyn SavedEntries,
    store: &Arc<dyn Store>,
    map_cache: &MapCache,
) -> Result<Loaded, RestoreError> {
    let mut groups = SavedGroups::default();
    let mut digests = Builder::new(map_cache);
    let mut directory = Directory::default();
    let mut counters = Counters::default();
    let mut map_bytes = None;

    while let Some((key, value)) = entries.next_entry()? {
        let Some(mut value) = value else { continue };
        match key {
            [TOTALS] => {
                let version = *value.split_off_first().ok_or(ReadError::Short)?;
                if version != COUNTING_VERSION {
                    return Err(unknown("version of the saved counters", version).into());
                }

                map_bytes = Some(read_number(&mut value)?);
                for tally in [&mut counters.key_bytes, &mut counters.stored_bytes] {
                    for _ in 0..read_number(&mut value)? {
                        let (account, amount) = read_amount(&mut value)?;
                        tally.add(account, amount);
                    }
                }
                check_end(value)?;
            }
            [LAYOUT] if value == [LAYOUT_VERSION] => {}
            [DIGEST, path @ ..] => digests.push(read_digest(path)?, read_digest(value)?),
            [GROUP, position @ ..] => groups.add(position, value, store)?,
            [NODE, key @ ..] => directory.add(key, value, store)?,
            [UNERASED, key @ ..] => {
                while !value.is_empty() {
                    let (account, count) = read_amount(&mut value)?;
                    counters.add_unerased(read_digest(key)?, account, count);
                }
            }
            [USED_SPACE, key @ ..] => store.load_used_space(key, value)?,
            _ => return Err(unknown("saved entry", key.first().copied().unwrap_or(0)).into()),
        }
    }

    let map_bytes = map_bytes.ok_or(ReadError::Short)?;
    let tree = directory.finish()?;
    let state = if groups.is_empty() {
        State::build(digests, map_bytes, tree)?
    } else {
        let map = Some(groups.finish(map_bytes.saturating_add(DIGEST_BYTES))?);
        State { map, tree }
    };
    if !state.is_bound() {
        return Err(io::Error::other("the saved map does not belong to the saved records").into());
    }

    let mut removals = Removals::default();
    for (row, body) in rows_of(&state.tree, REMOVAL) {
        removals.load(row, body);
    }

    Ok(Loaded {
        spaces: read_spaces(&state.tree)?,
        state,
        counters,
        removals,
    })
}

fn read_spaces(tree: &Tree) -> Result<Spaces, ReadError> {
    let mut spaces = Spaces::default();
    let payers = rows_of(tree, PAYER);
    let payers: BTreeMap<_, _> = payers.iter().map(|(row, body)| (&row[1..], body)).collect();
    let all = rows_of(tree, SPACE);

    // Only existing spaces have readers or rules in memory.
    if !all.is_empty() {
        load_paid_rows(tree, CONFIDENTIAL, &mut spaces)?;
        load_paid_rows(tree, RULE_SET, &mut spaces)?;
    }

    for (row, _) in rows_of(tree, RULE_REVISION) {
        if !spaces.ruled.load_revision(&row[1..]) {
            return Err(unknown("row", RULE_REVISION));
        }
    }

    for (row, body) in all {
        let space = Space::from_body(&row[1..], &body).or(Err(unknown("row", SPACE)))?;
        let payer = payers.get(&row[1..]);
        spaces.insert(
            space,
            payer.map(|name| String::from_utf8_lossy(name).into()),
        );
    }

    spaces.closings = Closings::load(tree, |_| ())?;
    spaces.requests = ClosingRequests::load(tree)?;
    spaces.load_declarations(tree)?;
    Ok(spaces)
}

/// Loads the paid rows of one kind into `spaces`. There can be many earlier rule sets, so the rows
/// are not collected first.
fn load_paid_rows(tree: &Tree, kind: u8, spaces: &mut Spaces) -> Result<(), ReadError> {
    let mut is_valid = true;
    let mut previous = Bytes::new();
    tree.scan(&[kind], |row, body| {
        is_valid = is_superseded(&previous, &row)
            || Paid::read(&row, &body).is_ok_and(|paid| spaces.load_paid(&paid).is_ok());
        previous = row;
        is_valid
    });

    if !is_valid {
        return Err(unknown("row", kind));
    }
    Ok(())
}

/// Returns copies of the rows of one kind, so that their pages do not stay in memory.
fn rows_of(tree: &Tree, kind: u8) -> Vec<(Bytes, Bytes)> {
    let mut rows = Vec::new();
    tree.scan(&[kind], |row, body| {
        rows.push((Bytes::copy_from_slice(&row), Bytes::copy_from_slice(&body)));
        true
    });
    rows
}
