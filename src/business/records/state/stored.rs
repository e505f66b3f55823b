//! Writes the state of `records` as a snapshot, and rebuilds it from a snapshot or from the local
//! database.
//!
//! Only the ordered tree is stored, because the map, the spaces and the counters can be derived
//! from it. A snapshot consists of the version (u8), the height (u64), the tree's entries in
//! ascending key order, and a final entry with an empty key. Entries are encoded like the rows of a
//! page.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, Bytes, BytesMut};
use consortium_application::map::KEY;
use consortium_application::map::trie::Edit;
use consortium_application::read::{Cursor, ReadError, check_end, cursor_over, unknown};
use consortium_application::{Change, Chunks, Piece, RestoreError, TableEntries};

use super::closing_requests::ClosingRequests;
use super::closings::Closings;
use super::counters::Counters;
use super::removals::Removals;
use super::rule_sets::is_superseded;
use super::size_classes;
use super::spaces::Spaces;
use super::trees::State;
use crate::encoding::paid::{PAID_KINDS, Paid};
use crate::encoding::rows::{
    self, CHARGE, EARLIER, ENTRY, ERASURE, Head, PAYER, REMOVAL, SPACE, Version, WITHOUT_MAP,
};
use crate::encoding::space::Space;
use crate::merkle::map::{Builder, DIGEST_BYTES, MapCache};
use crate::merkle::tree::{BODY, Cache, Loader, read_row, write_row};

const VERSION: u8 = 1;

/// How many keys and values are hashed together.
const BUFFERED_ENTRIES_MAX: usize = 64;

/// The state, with everything that is derived from its rows.
pub(crate) struct Loaded {
    pub(crate) state: State,
    pub(crate) spaces: Spaces,
    pub(crate) counters: Counters,
    pub(crate) removals: Removals,
}

pub(crate) fn write(
    state: &State,
    height: u64,
    piece_bytes: usize,
) -> impl Iterator<Item = Piece> + Send + use<> {
    let head = [&[VERSION], &height.to_le_bytes()[..]].concat();
    let mut end = Vec::new();
    write_row(&[], &[], &mut end);

    let pieces = state.tree.pieces(piece_bytes);
    std::iter::once(Bytes::from(head).into())
        .chain(pieces)
        .chain([Bytes::from(end).into()])
}

/// Decodes a snapshot into its height and state.
pub(crate) fn restore(
    chunks: Chunks<'_>,
    cache: &mut Cache,
    map_cache: &MapCache,
) -> Result<(u64, Loaded), RestoreError> {
    let mut stream = Stream {
        chunks,
        buffer: BytesMut::new(),
    };
    let height = stream.read(|cursor| match cursor.u8()? {
        VERSION => cursor.u64(),
        value => Err(unknown("snapshot version", value)),
    })?;

    let mut builder = StateBuilder::new(cache, map_cache);
    loop {
        let (key, body) = stream.read(|cursor| {
            let (key, body) = read_row(cursor)?;
            Ok((Bytes::copy_from_slice(key), Bytes::copy_from_slice(body)))
        })?;
        if key.is_empty() {
            check_end(&body)?;
            break;
        }
        builder.add(key, body)?;
    }

    stream.end()?;
    Ok((height, builder.finish()?))
}

/// Rebuilds the state from `entries`. Sorted input, which the local database provides, is streamed.
/// Unsorted input is collected in memory first.
pub(crate) fn load(
    entries: TableEntries<'_>,
    cache: &mut Cache,
    map_cache: &MapCache,
) -> Result<Loaded, RestoreError> {
    let mut builder = StateBuilder::new(cache, map_cache);
    while let Some((key, body)) = entries.next().transpose()? {
        if key <= builder.last {
            let seen = builder.into_entries();
            let rest = entries.collect::<io::Result<Vec<_>>>()?;
            let mut all: Vec<_> = seen.into_iter().chain([(key, body)]).chain(rest).collect();
            all.sort_unstable();

            let mut builder = StateBuilder::new(cache, map_cache);
            for (key, body) in all {
                builder.add(key, body)?;
            }
            return builder.finish();
        }
        builder.add(key, body)?;
    }
    builder.finish()
}

/// Builds the state from entries in ascending key order.
struct StateBuilder<'a> {
    loader: Loader<'a>,
    /// The tree's page boundaries (fences) that have been read so far. They are kept so that
    /// loading can start over if the input turns out to be unsorted. This is cheap, because there
    /// are far fewer boundaries than rows.
    fences: Vec<(Bytes, Bytes)>,
    has_map: bool,
    map: Builder<'a>,
    /// The size of the keys and digests in the map.
    map_bytes: u64,
    /// The keys and values that have not been hashed yet.
    values: Vec<Change>,
    spaces: Spaces,
    counters: Counters,
    removals: Removals,
    /// The payers of the spaces that have not been read yet.
    payers: BTreeMap<Bytes, String>,
    /// The last erased version number of each key that has erased versions in its history.
    forgotten: BTreeMap<Bytes, u64>,
    last: Bytes,
    count: u64,
}

impl<'a> StateBuilder<'a> {
    fn new(cache: &'a mut Cache, map_cache: &'a MapCache) -> Self {
        Self {
            loader: Loader::new(cache),
            fences: Vec::new(),
            has_map: true,
            map: Builder::new(map_cache),
            map_bytes: 0,
            values: Vec::new(),
            spaces: Spaces::default(),
            counters: Counters::default(),
            removals: Removals::default(),
            payers: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            last: Bytes::new(),
            count: 0,
        }
    }

    fn add(&mut self, key: Bytes, body: Bytes) -> Result<(), RestoreError> {
        if key <= self.last || u16::try_from(key.len()).is_err() {
            return Err(RestoreError::Order { index: self.count });
        }
        BODY.check(body.len())?;

        match &key[..] {
            WITHOUT_MAP => self.has_map = false,
            [ENTRY, name @ ..] => {
                KEY.check(name.len())?;
                let head = Head::from_body(&body)?;
                self.counters.add_newest(name, &head.version);
                if head.oldest <= head.forgotten && head.oldest < head.version.number {
                    self.forgotten
                        .insert(Bytes::copy_from_slice(name), head.forgotten);
                }
                if self.has_map && head.version.value.is_some() {
                    self.map_bytes += name.len() as u64 + DIGEST_BYTES;
                    self.values.push((key.slice(1..), head.version.value));
                }
            }
            [SPACE, prefix @ ..] => {
                let space = Space::from_body(prefix, &body);
                let payer = self.payers.remove(prefix);
                self.spaces
                    .insert(space.or(Err(unknown("row", SPACE)))?, payer);
            }
            [EARLIER, _, ..] => {
                let name = rows::key_in_earlier(&key).unwrap_or_default();
                let forgotten = self.forgotten.get(name).copied().unwrap_or(0);
                self.counters
                    .add_earlier(name, &Version::read(&body, forgotten)?);
            }
            [PAYER, prefix @ ..] => {
                let payer = String::from_utf8_lossy(&body).into_owned();
                self.payers.insert(Bytes::copy_from_slice(prefix), payer);
            }
            [rows::RULE_REVISION, prefix @ ..] => {
                let has_rules = self.spaces.ruled.load_revision(prefix);
                if !has_rules {
                    return Err(unknown("row", rows::RULE_REVISION).into());
                }
            }
            [CHARGE, ..] => {
                let (_, account, amount) =
                    rows::read_charge(&key, &body).ok_or(unknown("row", CHARGE))?;
                self.counters.stored_bytes.add(account, amount);
            }
            [ERASURE, ..] => {
                let paid = Paid::read(&key, &body)?;
                self.counters.stored_bytes.add(&paid.account, paid.amount);
            }
            [REMOVAL, _, ..] => {
                self.removals
                    .load(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&body));
            }
            [kind, ..] if PAID_KINDS.contains(kind) => {
                let paid = Paid::read(&key, &body)?;
                self.counters.stored_bytes.add(&paid.account, paid.amount);
                if !is_superseded(&self.last, &key) {
                    let loaded = self.spaces.load_paid(&paid);
                    loaded.or(Err(unknown("row", *kind)))?;
                }
            }
            key_of_fence if Loader::is_fence(key_of_fence) => {
                self.fences.push((key.clone(), body.clone()));
            }
            _ => {}
        }

        if self.values.len() == BUFFERED_ENTRIES_MAX {
            self.hash_values();
        }

        self.last = key.clone();
        self.count += 1;
        self.loader.add(key, body);
        Ok(())
    }

    fn hash_values(&mut self) {
        for edit in Edit::all(&self.values) {
            let digest = edit.digest.expect("only keys with a value are buffered");
            self.map.push(edit.path, digest);
        }
        self.values.clear();
    }

    /// Returns all entries that have been added.
    fn into_entries(self) -> Vec<(Bytes, Bytes)> {
        let rows = self.loader.finish().entries();
        let rows = rows.filter(|(key, _)| !Loader::is_fence(key));
        self.fences.into_iter().chain(rows).collect()
    }

    fn finish(mut self) -> Result<Loaded, RestoreError> {
        self.hash_values();
        for (account, amount) in self.spaces.ruled.charges() {
            self.counters.key_bytes.add(account, amount);
        }

        let tree = self.loader.finish();
        let used = &mut self.counters.key_bytes;
        self.spaces.closings = Closings::load(&tree, |closing| {
            used.add(&closing.account, closing.charge())
        })?;
        self.spaces.requests = ClosingRequests::load(&tree)?;
        for request in self.spaces.requests.iter() {
            used.add(&request.account, request.charge());
        }
        self.spaces.load_declarations(&tree)?;
        size_classes::recount(&tree, &mut self.counters);

        Ok(Loaded {
            state: State::build(self.map, self.map_bytes, tree)?,
            spaces: self.spaces,
            counters: self.counters,
            removals: self.removals,
        })
    }
}

/// A buffered reader over a snapshot's chunks.
struct Stream<'a> {
    chunks: Chunks<'a>,
    /// The buffered bytes that have not been read yet. The buffer is always smaller than one row
    /// plus one chunk.
    buffer: BytesMut,
}

impl Stream<'_> {
    /// Decodes the next item with `read`, buffering more chunks until it has enough input.
    fn read<T>(
        &mut self,
        read: impl Fn(&mut Cursor<'_>) -> Result<T, ReadError>,
    ) -> Result<T, RestoreError> {
        loop {
            let mut cursor = cursor_over(&self.buffer);
            match read(&mut cursor) {
                Err(ReadError::Short) => {
                    let chunk = self.chunks.next().ok_or(ReadError::Short)??;
                    self.buffer.extend_from_slice(&chunk);
                }
                done => {
                    self.buffer.advance(self.buffer.len() - cursor.rest().len());
                    return Ok(done?);
                }
            }
        }
    }

    fn end(self) -> Result<(), RestoreError> {
        check_end(&self.buffer)?;
        for chunk in self.chunks {
            check_end(&chunk?)?;
        }
        Ok(())
    }
}
