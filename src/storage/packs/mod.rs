//! Content-addressed storage for snapshot segments.
//!
//! Consecutive snapshots share most of their segments, so each segment is stored once under its
//! digest. Segments are appended to pack files (see `record` for the format), and an in-memory
//! index is rebuilt from the record headers at startup. `datadir::store::snapshot_store` tracks
//! which segments each snapshot uses.
//!
//! Invariants:
//! - A pack is append-only, and only the process that created it writes to it. Bytes after its last
//!   complete record are an unfinished write. Enforced by `open_pack`.
//! - A segment that was stored before a successful `sync` survives a power loss. Tested by
//!   `what_was_synced_is_there_after_any_power_loss`.
//! - A segment that fails its checksum is never returned. Tested by `every_flipped_bit_is_found`.
//! - Before a pack is created, all packs except the previous one are durable. Only the two newest
//!   packs can therefore contain torn writes. Asserted in `open_pack`.

mod record;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use consortium_crypto::Digest;

use self::record::{
    HEAD_BYTES, RECORD_HEAD_BYTES, SEGMENT_BYTES_MAX, pack_head, parse_head, record_bytes,
    record_head,
};
use super::medium::{Directory, Medium, MediumFile};

/// A new pack is started when the current one reaches this size.
const PACK_BYTES: u64 = 64 << 20;
/// After a crash, only this many of the newest pack files can contain unsynced writes.
const UNSYNCED_PACKS_MAX: usize = 2;

/// An error from the segment store.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// Stored data is corrupt.
    #[error("{file} is damaged at byte {offset}: {what}")]
    Damaged {
        /// The name of the pack file.
        file: String,
        /// The byte offset in the file.
        offset: u64,
        /// A description of the damage.
        what: &'static str,
    },
    /// An I/O operation failed.
    #[error("{file}: cannot {act}: {source}")]
    Io {
        /// The name of the file or directory.
        file: String,
        /// The operation that failed.
        act: &'static str,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The caller cancelled the operation.
    #[error("cancelled before it finished")]
    Ended,
}

/// The location of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Location {
    pack: u64,
    offset: u64,
    bytes: u32,
}

struct Pack<F> {
    file: Arc<F>,
    /// The end of the last complete record.
    end: u64,
    /// Whether this pack file's header is unreadable. Such a file is not deleted while any needed
    /// segment is missing from the store, because it may contain that segment and become readable
    /// after a restart.
    is_unread: bool,
}

struct State<F> {
    segments: BTreeMap<Digest, Location>,
    /// In read-only mode, the corrupt segments in the newest packs. They may be unfinished writes
    /// rather than damage.
    doubtful: BTreeSet<Digest>,
    packs: BTreeMap<u64, Pack<F>>,
    /// The pack to which this process appends.
    writing: Option<u64>,
    /// The packs with unsynced writes.
    dirty: BTreeSet<u64>,
    /// Whether a sync has failed. The operating system reports a write error only once, so a later
    /// successful sync does not prove that the data is durable.
    is_broken: bool,
}

impl<F> State<F> {
    fn bytes(&self) -> u64 {
        self.packs.values().map(|pack| pack.end).sum()
    }

    /// Fails if an earlier sync failed.
    fn check_not_failed(&self) -> Result<(), PackError> {
        if self.is_broken {
            return Err(failed("packs", "continue")(io::Error::other(
                "an earlier sync failed, so it is unknown which data is on disk",
            )));
        }
        Ok(())
    }
}

/// The segment store in one directory. It can be shared between threads.
pub struct Packs<M: Medium = Directory> {
    medium: M,
    state: Mutex<State<M::File>>,
}

impl Packs<Directory> {
    /// Opens the packs in `dir`, creating the directory if necessary. The callback `go_on` is
    /// polled for each pack and each segment that is read.
    ///
    /// # Errors
    ///
    /// Fails if the directory or a pack cannot be opened or synced, and with [`PackError::Ended`]
    /// if `go_on` returns `false`.
    pub fn open(dir: &Path, go_on: &dyn Fn() -> bool) -> Result<Self, PackError> {
        let made = Directory::create(dir);
        let made = made.map_err(failed(&dir.display().to_string(), "create the directory"))?;
        Self::open_on_while(made, go_on)
    }

    /// Opens the packs in `dir` without ever writing to it.
    ///
    /// # Errors
    ///
    /// Fails if the directory or a pack cannot be opened.
    pub fn read_only(dir: &Path) -> Result<Self, PackError> {
        let medium = Directory::read_only(dir);
        let mut state = load(&medium, &|| true)?;
        state.doubtful = unfinished(&state, &|| true)?;
        let state = Mutex::new(state);
        Ok(Self { medium, state })
    }
}

impl<M: Medium> Packs<M> {
    /// Opens the packs on any medium.
    pub fn open_on(medium: M) -> Result<Self, PackError> {
        Self::open_on_while(medium, &|| true)
    }

    fn open_on_while(medium: M, go_on: &dyn Fn() -> bool) -> Result<Self, PackError> {
        let mut state = load(&medium, go_on)?;
        for digest in unfinished(&state, go_on)? {
            state.segments.remove(&digest);
        }
        sync_inherited(&medium, &state)?;

        let state = Mutex::new(state);
        Ok(Self { medium, state })
    }

    /// Returns whether the segment is stored.
    pub fn has(&self, digest: &Digest) -> bool {
        self.state().segments.contains_key(digest)
    }

    /// Returns the digests of all stored segments.
    pub fn digests(&self) -> BTreeSet<Digest> {
        self.state().segments.keys().copied().collect()
    }

    /// Returns the total size of the packs in bytes.
    pub fn bytes(&self) -> u64 {
        self.state().bytes()
    }

    /// Reads a segment, or returns `None` if it is not stored.
    ///
    /// # Errors
    ///
    /// Fails if the segment cannot be read or does not match its checksum.
    pub fn read(&self, digest: &Digest) -> Result<Option<Bytes>, PackError> {
        let (place, file) = {
            let state = self.state();
            let Some(place) = state.segments.get(digest) else {
                return Ok(None);
            };
            (*place, Arc::clone(&state.packs[&place.pack].file))
        };

        read(&*file, &place, digest).map(Some)
    }

    /// Stores a segment, or returns `false` if it is already stored. It is durable after the next
    /// `sync`.
    ///
    /// # Errors
    ///
    /// Returns [`PackError::Io`] if the write or an earlier sync failed.
    pub fn append(&self, digest: &Digest, segment: &[u8]) -> Result<bool, PackError> {
        let mut state = self.state();
        if state.segments.contains_key(digest) {
            return Ok(false);
        }

        self.write(&mut state, digest, segment)?;
        Ok(true)
    }

    /// Makes all stored segments durable.
    ///
    /// # Errors
    ///
    /// After [`PackError::Io`] it is unknown which segments are durable, and all further writes
    /// fail.
    pub fn sync(&self) -> Result<(), PackError> {
        let mut state = self.state();
        self.sync_all_but(None, &mut state)
    }

    /// Like [`Packs::sync`], but does not block concurrent reads and writes. Calling this in the
    /// background shortens the next `sync`.
    ///
    /// # Errors
    ///
    /// Fails like [`Packs::sync`].
    pub fn sync_aside(&self) -> Result<(), PackError> {
        self.state().check_not_failed()?;
        let synced = self.try_sync_aside();
        self.state().is_broken |= synced.is_err();
        synced
    }

    fn try_sync_aside(&self) -> Result<(), PackError> {
        let dirty: Vec<(u64, u64, Arc<M::File>)> = {
            let state = self.state();
            let packs = state.dirty.iter().map(|number| {
                let Pack { file, end, .. } = &state.packs[number];
                (*number, *end, Arc::clone(file))
            });
            packs.collect()
        };

        for (number, _, file) in &dirty {
            let synced = file.sync();
            synced.map_err(failed(&pack_name(*number), "sync"))?;
        }
        let synced = self.medium.sync_names();
        synced.map_err(failed("directory", "sync"))?;

        // A pack that has grown in the meantime stays dirty, because the sync may have missed the
        // new records.
        let mut state = self.state();
        for (number, end, _) in dirty {
            if state.packs.get(&number).is_some_and(|pack| pack.end == end) {
                state.dirty.remove(&number);
            }
        }
        Ok(())
    }

    /// Removes a segment from the index if it is corrupt or unreadable, so that it can be stored
    /// again.
    pub fn forget_if_damaged(&self, digest: &Digest) {
        let mut state = self.state();
        // Read the segment again, because an intact copy may have replaced it since the caller saw
        // the damage.
        let is_damaged = state.segments.get(digest).is_some_and(|place| {
            let file = &state.packs[&place.pack].file;
            read(&**file, place, digest).is_err()
        });
        if is_damaged {
            state.segments.remove(digest);
        }
    }

    /// Collects garbage and returns the number of bytes freed.
    ///
    /// If the segments to keep (`live`) fill less than half of a pack, they are copied to another
    /// pack and the old pack is deleted. Any of them that cannot be read from it are dropped.
    ///
    /// # Errors
    ///
    /// Returns [`PackError::Io`] if a write, sync or removal fails. No intact live segment is lost.
    pub fn retain(&self, live: &BTreeSet<Digest>) -> Result<u64, PackError> {
        let mut state = self.state();
        let before = state.bytes();

        let mut used: BTreeMap<u64, u64> = BTreeMap::new();
        for (digest, place) in &state.segments {
            if live.contains(digest) {
                *used.entry(place.pack).or_default() += record_bytes(place.bytes);
            }
        }

        let is_whole = live
            .iter()
            .all(|digest| state.segments.contains_key(digest));
        let sparse: BTreeSet<u64> = state
            .packs
            .iter()
            .filter(|(number, pack)| {
                let room = pack.end.saturating_sub(HEAD_BYTES);
                let used = used.get(number).copied().unwrap_or(0);
                (is_whole || !pack.is_unread) && (room == 0 || used * 2 < room)
            })
            .map(|(number, _)| *number)
            .collect();
        if state.writing.is_some_and(|number| sparse.contains(&number)) {
            state.writing = None;
        }

        let moving: Vec<(Digest, Location)> = state
            .segments
            .iter()
            .filter(|(digest, place)| sparse.contains(&place.pack) && live.contains(digest))
            .map(|(digest, place)| (*digest, *place))
            .collect();
        for (digest, place) in moving {
            let file = Arc::clone(&state.packs[&place.pack].file);
            match read(&*file, &place, &digest) {
                Ok(segment) => self.write(&mut state, &digest, &segment)?,
                // Drop the unreadable segment. The next snapshot that contains it will store it
                // again. Returning an error would let one bad sector stop garbage collection and
                // fill the disk.
                Err(_) => drop(state.segments.remove(&digest)),
            }
        }

        // The copies must be durable before the packs with the originals are removed.
        self.sync_all_but(None, &mut state)?;
        state
            .segments
            .retain(|_, place| !sparse.contains(&place.pack));

        for number in &sparse {
            let name = pack_name(*number);
            self.medium.remove(&name).map_err(failed(&name, "remove"))?;
            state.packs.remove(number);
            state.dirty.remove(number);
        }
        let synced = self.medium.sync_names();
        synced.map_err(failed("directory", "sync"))?;

        Ok(before.saturating_sub(state.bytes()))
    }

    /// Reads every segment and removes the corrupt or unreadable ones from the index, so that they
    /// can be stored again. Returns how many were removed.
    ///
    /// # Errors
    ///
    /// Returns [`PackError::Ended`], and removes nothing, if the callback `go_on` returns `false`.
    /// The callback is polled for each segment.
    pub fn forget_damaged(&self, go_on: &dyn Fn() -> bool) -> Result<usize, PackError> {
        let mut damaged = BTreeSet::new();
        for digest in self.digests() {
            check_cancelled(go_on)?;
            if self.read(&digest).is_err() {
                damaged.insert(digest);
            }
        }

        let mut state = self.state();
        state.segments.retain(|digest, _| !damaged.contains(digest));
        Ok(damaged.len())
    }

    /// Reads every segment and returns the errors. Segments that may be unfinished writes are
    /// skipped, although [`Packs::read`] still fails for them.
    pub fn problems(&self) -> Vec<PackError> {
        let doubtful = self.state().doubtful.clone();
        let digests = self.digests();
        let digests = digests.difference(&doubtful);
        digests
            .filter_map(|digest| self.read(digest).err())
            .collect()
    }

    fn write(
        &self,
        state: &mut State<M::File>,
        digest: &Digest,
        segment: &[u8],
    ) -> Result<(), PackError> {
        state.check_not_failed()?;
        let number = self.open_pack(state)?;
        let pack = state.packs.get_mut(&number);
        let pack = pack.expect("the pack file that is being written must be open");

        let bytes = u32::try_from(segment.len()).unwrap_or(u32::MAX);
        assert!(
            bytes <= SEGMENT_BYTES_MAX,
            "a segment must not exceed SEGMENT_BYTES_MAX"
        );

        let offset = pack.end;
        let mut record = record_head(number, offset, digest, segment).to_vec();
        record.extend_from_slice(segment);
        let written = pack.file.write_at(offset, &record);
        written.map_err(failed(&pack_name(number), "write"))?;
        pack.end += record.len() as u64;

        let place = Location {
            pack: number,
            offset,
            bytes,
        };
        state.segments.insert(*digest, place);
        state.dirty.insert(number);
        Ok(())
    }

    /// Returns the number of the pack to append to, creating a new one if the current one is full.
    fn open_pack(&self, state: &mut State<M::File>) -> Result<u64, PackError> {
        let has_room = |number: &u64| state.packs[number].end < PACK_BYTES;
        if let Some(number) = state.writing.filter(has_room) {
            return Ok(number);
        }

        self.sync_all_but(state.writing, state)?;
        let number = state.packs.last_key_value().map_or(1, |(last, _)| last + 1);
        assert!(
            state.dirty.iter().all(|dirty| *dirty == number - 1),
            "only the previous pack may be unsynced when a pack is created"
        );

        let name = pack_name(number);
        let file = self.medium.create(&name).map_err(failed(&name, "create"))?;
        if let Err(error) = file.write_at(0, &pack_head(number)) {
            // The next attempt creates a file with the same name, so that name must be free.
            self.medium.remove(&name).ok();
            return Err(failed(&name, "write")(error));
        }

        let pack = Pack {
            file: Arc::new(file),
            end: HEAD_BYTES,
            is_unread: false,
        };
        state.packs.insert(number, pack);
        state.writing = Some(number);
        state.dirty.insert(number);
        Ok(number)
    }

    /// Syncs every pack except the one with the number `other`.
    fn sync_all_but(
        &self,
        other: Option<u64>,
        state: &mut State<M::File>,
    ) -> Result<(), PackError> {
        state.check_not_failed()?;
        let synced = self.try_sync_all_but(other, state);
        state.is_broken |= synced.is_err();
        synced
    }

    fn try_sync_all_but(
        &self,
        other: Option<u64>,
        state: &mut State<M::File>,
    ) -> Result<(), PackError> {
        let dirty = state.dirty.iter().filter(|number| Some(**number) != other);
        let dirty: Vec<u64> = dirty.copied().collect();

        for number in &dirty {
            let synced = state.packs[number].file.sync();
            synced.map_err(failed(&pack_name(*number), "sync"))?;
        }
        if !dirty.is_empty() {
            let synced = self.medium.sync_names();
            synced.map_err(failed("directory", "sync"))?;
        }

        state.dirty.retain(|number| Some(*number) == other);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State<M::File>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Builds the index from the record headers, without reading the segments.
fn load<M: Medium>(medium: &M, go_on: &dyn Fn() -> bool) -> Result<State<M::File>, PackError> {
    let names = medium.names().map_err(failed("directory", "list"))?;
    let mut state = State {
        segments: BTreeMap::new(),
        doubtful: BTreeSet::new(),
        packs: BTreeMap::new(),
        writing: None,
        dirty: BTreeSet::new(),
        is_broken: false,
    };

    let mut numbers: Vec<u64> = names.iter().filter_map(|name| pack_number(name)).collect();
    numbers.sort_unstable();
    for number in numbers {
        check_cancelled(go_on)?;
        let name = pack_name(number);
        let file = medium.open(&name).map_err(failed(&name, "open"))?;
        let end = scan(&file, number, &mut state.segments)?;
        let pack = Pack {
            file: Arc::new(file),
            end: end.unwrap_or(HEAD_BYTES),
            is_unread: end.is_none(),
        };
        state.packs.insert(number, pack);
    }

    Ok(state)
}

/// Returns the corrupt segments in the newest packs, which are the only packs that a crash can
/// tear.
fn unfinished<F: MediumFile>(
    state: &State<F>,
    go_on: &dyn Fn() -> bool,
) -> Result<BTreeSet<Digest>, PackError> {
    let newest: BTreeMap<u64, &F> = possibly_unsynced(state).collect();
    let mut damaged = BTreeSet::new();
    for (digest, place) in &state.segments {
        let Some(file) = newest.get(&place.pack) else {
            continue;
        };
        check_cancelled(go_on)?;
        if read(*file, place, digest).is_err() {
            damaged.insert(*digest);
        }
    }

    Ok(damaged)
}

/// Returns [`PackError::Ended`] if the caller has cancelled.
fn check_cancelled(go_on: &dyn Fn() -> bool) -> Result<(), PackError> {
    if go_on() {
        Ok(())
    } else {
        Err(PackError::Ended)
    }
}

/// Syncs the pack files that the previous process may have left unsynced. This is needed because
/// `sync` promises that all segments are durable, but syncs only the files that this process wrote.
fn sync_inherited<M: Medium>(medium: &M, state: &State<M::File>) -> Result<(), PackError> {
    for (number, file) in possibly_unsynced(state) {
        let synced = file.sync();
        synced.map_err(failed(&pack_name(number), "sync"))?;
    }

    let synced = medium.sync_names();
    synced.map_err(failed("directory", "sync"))
}

fn possibly_unsynced<F: MediumFile>(state: &State<F>) -> impl Iterator<Item = (u64, &F)> {
    let newest = state.packs.iter().rev().take(UNSYNCED_PACKS_MAX);
    newest.map(|(number, pack)| (*number, &*pack.file))
}

/// Returns whether `name` is the name of a pack file.
pub fn is_pack_name(name: &str) -> bool {
    pack_number(name).is_some()
}

fn pack_name(number: u64) -> String {
    format!("{number:08}.pack")
}

fn pack_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".pack")?.parse().ok()?;
    (pack_name(number) == name).then_some(number)
}

/// Adds a pack's records to `segments` and returns the end of the last readable one, or `None` if
/// the pack's header cannot be read.
fn scan<F: MediumFile>(
    file: &F,
    number: u64,
    segments: &mut BTreeMap<Digest, Location>,
) -> Result<Option<u64>, PackError> {
    let name = pack_name(number);
    let size = file.size().map_err(failed(&name, "get the size"))?;
    if size < HEAD_BYTES {
        return Ok(Some(HEAD_BYTES.min(size))); // A crash interrupted its creation.
    }

    let mut head = [0; HEAD_BYTES as usize];
    if file.read_at(0, &mut head).is_err() {
        return Ok(None);
    }
    if head != pack_head(number) {
        // The header is torn or damaged. Any snapshot that used this pack will find its segments
        // missing.
        return Ok(Some(HEAD_BYTES));
    }

    let mut offset = HEAD_BYTES;
    while offset + RECORD_HEAD_BYTES as u64 <= size {
        let mut head = [0; RECORD_HEAD_BYTES];
        if file.read_at(offset, &mut head).is_err() {
            break;
        }
        let Some((digest, bytes)) = parse_head(number, offset, &head) else {
            break;
        };
        if offset + record_bytes(bytes) > size {
            break;
        }

        let place = Location {
            pack: number,
            offset,
            bytes,
        };
        segments.insert(digest, place);
        offset += record_bytes(bytes);
    }

    Ok(Some(offset))
}

fn read<F: MediumFile>(file: &F, place: &Location, digest: &Digest) -> Result<Bytes, PackError> {
    let name = pack_name(place.pack);
    let damaged = |what| PackError::Damaged {
        file: name.clone(),
        offset: place.offset,
        what,
    };

    let mut bytes = vec![0; RECORD_HEAD_BYTES + place.bytes as usize];
    let read = file.read_at(place.offset, &mut bytes);
    read.map_err(failed(&name, "read"))?;

    let (head, segment) = bytes.split_at(RECORD_HEAD_BYTES);
    if *head != record_head(place.pack, place.offset, digest, segment) {
        return Err(damaged("found a segment that does not match its checksum"));
    }

    Ok(Bytes::from(bytes).slice(RECORD_HEAD_BYTES..))
}

fn failed(file: &str, act: &'static str) -> impl FnOnce(io::Error) -> PackError {
    let file = file.to_owned();
    move |source| PackError::Io { file, act, source }
}

#[cfg(test)]
mod tests;
