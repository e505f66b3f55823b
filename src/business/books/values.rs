//! Stores and erases the forgettable values of a book.
//!
//! Each value is a separate object in its chain's [`Folder`]. A closed key gets no further
//! versions, so forgetting it erases all of its values. An empty marker records that, and is
//! written after the values are gone.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{FILE_BYTES_MAX, FOLDER, Place, Salted};

use super::folder::{Folder, first_path, later_path};
use super::{BookError, Books, invalid};

/// The name of the marker that stands for all keys.
const ALL: &str = "all";

/// The keys whose values are to be erased from a book, or have been.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Every key of the book.
    All,
    /// The keys that have these directories.
    Some(BTreeSet<Place>),
}

impl Keys {
    /// Returns whether `key` is one of them.
    pub fn has(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Some(places) => places.contains(&Place::of(key)),
        }
    }

    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Some(places) if places.is_empty())
    }

    /// Returns the directory of each key, where `None` stands for all keys.
    fn each(&self) -> Vec<Option<&Place>> {
        match self {
            Self::All => vec![None],
            Self::Some(places) => places.iter().map(Some).collect(),
        }
    }

    fn covers(&self, place: Option<&Place>) -> bool {
        match self {
            Self::All => true,
            Self::Some(places) => place.is_some_and(|place| places.contains(place)),
        }
    }
}

impl Books {
    /// Returns the value of `key` that has the salted digest `digest`, if `folder` has it.
    pub fn value(
        &self,
        folder: &Folder,
        key: &[u8],
        digest: &Digest,
    ) -> Result<Option<Salted>, BookError> {
        self.value_in(&folder.path, key, digest)
    }

    /// Like [`Books::value`], for the copy of the chain's predecessor.
    pub fn inherited_value(
        &self,
        folder: &Folder,
        key: &[u8],
        digest: &Digest,
    ) -> Result<Option<Salted>, BookError> {
        match &folder.inherited {
            Some(path) => self.value_in(path, key, digest),
            None => Ok(None),
        }
    }

    /// Returns a value for a reader, unless the chain or its predecessor has erased it. A successor
    /// that has not made its copy yet is served from that of its predecessor.
    pub fn readable_value(
        &self,
        folder: &Folder,
        key: &[u8],
        digest: &Digest,
    ) -> Result<Option<Salted>, BookError> {
        if self.is_erased(folder, key)? {
            return Ok(None);
        }

        match self.value(folder, key, digest)? {
            Some(salted) => Ok(Some(salted)),
            None => self.inherited_value(folder, key, digest),
        }
    }

    fn value_in(
        &self,
        path: &str,
        key: &[u8],
        digest: &Digest,
    ) -> Result<Option<Salted>, BookError> {
        let place = Place::of(key);
        let name = format!("{}/{digest}", values(path, Some(&place)));
        let Some(bytes) = self.get(&name, FILE_BYTES_MAX as u64)? else {
            return Ok(None);
        };

        match Salted::checked(&bytes, &place, digest) {
            Some(salted) => Ok(Some(salted)),
            None => Err(invalid(&name, "it does not match the digest in its name")),
        }
    }

    /// Notes that this archive is about to get values of the book. Erasures look for values in a
    /// folder without a claim only if it has this note.
    pub fn expect_values(&self, folder: &Folder) -> Result<(), BookError> {
        if !folder.is_first() {
            return Ok(());
        }
        self.put(&announcement(&folder.content), &Bytes::new())
    }

    /// Stores a value, or replaces its damaged object.
    pub fn put_value(&self, folder: &Folder, salted: &Salted) -> Result<(), BookError> {
        assert!(folder.is_claimed, "a chain must claim its folder first");
        let place = Place::of(&salted.key);
        let name = format!("{}/{}", values(&folder.path, Some(&place)), salted.digest());
        self.put(&name, &salted.to_bytes())
    }

    /// Returns how many values the keeper has accepted as missing, if the archive says so.
    pub fn accepted_missing(&self, folder: &Folder) -> Result<Option<u64>, BookError> {
        let digits_max = u64::MAX.to_string().len() as u64;
        let Some(text) = self.get(&missing_name(folder), digits_max)? else {
            return Ok(None);
        };

        // A damaged object must not excuse any loss.
        Ok(Some(String::from_utf8_lossy(&text).parse().unwrap_or(0)))
    }

    /// Records that the copy counts as complete although it lacks `count` values.
    pub fn accept_missing(&self, folder: &Folder, count: u64) -> Result<(), BookError> {
        self.put(&missing_name(folder), &count.to_string().into())
    }

    /// Returns whether the archive says that the chain or its predecessor has erased `key`.
    pub fn is_erased(&self, folder: &Folder, key: &[u8]) -> Result<bool, BookError> {
        let place = Place::of(key);
        for path in [&folder.path].into_iter().chain(&folder.inherited) {
            for place in [Some(&place), None] {
                if self.get(&marker(path, place), 0)?.is_some() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the keys that `folder` marks as erased.
    pub fn erased(&self, folder: &Folder) -> Result<Keys, BookError> {
        self.marked_in(&folder.path)
    }

    fn marked_in(&self, path: &str) -> Result<Keys, BookError> {
        let markers = markers(path);
        let mut places = BTreeSet::new();
        for listed in self.objects().list(&markers)? {
            let name = listed.name.strip_prefix(&markers).unwrap_or_default();
            match name.trim_start_matches('/') {
                ALL => return Ok(Keys::All),
                name => places.extend(Place::parse(name)),
            }
        }
        Ok(Keys::Some(places))
    }

    /// Erases the values of `keys`, and those that the chain's predecessor has erased. Unless
    /// `is_thorough` is set, keys that are already marked as erased are skipped. Returns the number
    /// of values that it has erased.
    ///
    /// # Errors
    ///
    /// If a value cannot be erased, this continues with the others, and then fails.
    pub fn erase(&self, folder: &Folder, keys: &Keys, is_thorough: bool) -> Result<u64, BookError> {
        let inherited = match &folder.inherited {
            Some(path) => self.marked_in(path)?,
            None => Keys::Some(BTreeSet::new()),
        };
        let wanted = BTreeSet::from_iter(keys.each().into_iter().chain(inherited.each()));
        if wanted.is_empty() || !self.may_have_values(folder)? {
            return Ok(0);
        }

        let marked = self.erased(folder)?;
        let mut erasing = Erasing::new(self, &folder.lineage.chain);
        for place in wanted {
            let is_marked = marked.covers(place);
            if is_marked && !is_thorough {
                continue;
            }

            let listed = self.objects().list(&values(&folder.path, place))?;
            let is_gone = erasing.erase(listed.iter().map(|object| &object.name));
            if is_gone && !is_marked {
                let name = marker(&folder.path, place);
                self.objects().create(&name, Bytes::new())?;
            }
        }
        erasing.finish()
    }

    /// Returns how many erased values of `chain` the store may retain as old versions, and the
    /// directory whose objects name them. Returns `None` if there are none.
    pub fn old_versions(&self, chain: &Digest) -> Result<Option<(usize, String)>, BookError> {
        let notes = version_notes(chain);
        let count = self.objects().old_versions(&notes)?;
        Ok((count > 0).then_some((count, notes)))
    }

    /// Returns the number of objects that have been erased since the archive was opened.
    pub fn erased_objects(&self) -> u64 {
        self.erased_objects.load(Ordering::Relaxed)
    }

    fn may_have_values(&self, folder: &Folder) -> Result<bool, BookError> {
        Ok(
            folder.is_claimed
                || folder.is_first() && self.exists(&announcement(&folder.content))?,
        )
    }

    /// Gives up a chain's part of the book of a cancelled closing. Its keys may still be in use, so
    /// nothing is marked as erased. The pages stay, because another chain may need them.
    pub fn discard(&self, folder: &Folder) -> Result<(), BookError> {
        let listed = self.objects().list(&values(&folder.path, None))?;
        let mut erasing = Erasing::new(self, &folder.lineage.chain);
        erasing.erase(listed.iter().map(|object| &object.name));
        erasing.finish()?;
        self.remove_begun(folder)
    }

    /// Returns a directory in which another chain still has a value of one of `keys`. `chains` are
    /// the chains that use the archive.
    pub fn other_copy(
        &self,
        folder: &Folder,
        keys: &Keys,
        chains: &BTreeSet<Digest>,
    ) -> Result<Option<String>, BookError> {
        let others = chains
            .iter()
            .filter(|chain| **chain != folder.lineage.chain);
        let mut paths = Vec::from_iter(others.map(|chain| later_path(&folder.content, chain)));
        if !folder.is_first() {
            paths.push(first_path(&folder.content));
        }

        for path in paths {
            for place in keys.each() {
                if self.count(&values(&path, place))? > 0 {
                    return Ok(Some(values(&path, None)));
                }
            }
        }
        Ok(None)
    }
}

/// Erases objects, and remembers the first failure, so that one locked object protects no others.
pub(super) struct Erasing<'a> {
    books: &'a Books,
    notes: String,
    count: u64,
    failure: Option<BookError>,
}

impl<'a> Erasing<'a> {
    pub(super) fn new(books: &'a Books, chain: &Digest) -> Self {
        Self {
            books,
            notes: version_notes(chain),
            count: 0,
            failure: None,
        }
    }

    /// Returns whether all of these objects are gone.
    pub(super) fn erase<'n>(&mut self, names: impl IntoIterator<Item = &'n String>) -> bool {
        let mut is_gone = true;
        for name in names {
            match self.books.objects().erase_and_note(name, &self.notes) {
                Ok(()) => self.count += 1,
                Err(error) => {
                    self.failure.get_or_insert(error.into());
                    is_gone = false;
                }
            }
        }
        is_gone
    }

    pub(super) fn finish(self) -> Result<u64, BookError> {
        let total = &self.books.erased_objects;
        total.fetch_add(self.count, Ordering::Relaxed);
        self.failure.map_or(Ok(self.count), Err)
    }
}

pub(super) fn announcement(content: &Digest) -> String {
    format!("books/with-values/{content}")
}

/// Returns the directory with the values of one key, or of all keys.
pub(super) fn values(path: &str, place: Option<&Place>) -> String {
    match place {
        Some(place) => format!("{path}/{FOLDER}/{place}"),
        None => format!("{path}/{FOLDER}"),
    }
}

fn version_notes(chain: &Digest) -> String {
    format!("books/old-versions/{chain}")
}

fn markers(path: &str) -> String {
    format!("{path}/erased")
}

fn marker(path: &str, place: Option<&Place>) -> String {
    let name = place.map_or_else(|| ALL.into(), Place::to_string);
    format!("{}/{name}", markers(path))
}

fn missing_name(folder: &Folder) -> String {
    format!("{}/missing", folder.path)
}
