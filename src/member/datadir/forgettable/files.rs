//! Stores forgettable values as files, with one directory per key and one file per value.
//!
//! The caller must make sure that only one thread at a time writes to a *shard*, which is one of
//! the 256 directories at the top (see `holdings`).
//!
//! ```text
//! 3f/3f…e1/7.9a…0c    version 7, named with its salted digest: key length (u16), key, salt, value
//! 3f/3f…e1/5.floor    an empty marker: versions below 5 are permanently erased, also from archives
//! 3f/3f…e1/work.tmp   a value that is being written or erased
//! ```
//!
//! Invariants:
//! - A file that has a value's name is complete and durable. Enforced by `write_then_rename`.
//! - A value is overwritten and synced before its file is unlinked. Tested by
//!   `what_is_forgotten_is_overwritten_and_never_taken_again`.

use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use consortium_application::forgettable::salted_digest;
use consortium_application::kv::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_storage::{remove_if_present, unless_absent};
use consortium_util::Reader;
use consortium_util::fs::{FileMode, sync_dir, write_then_rename};

/// The name of the subdirectory that holds erasable (forgettable) values. A data directory and an
/// archive use the same name.
pub const FOLDER: &str = crate::store::FORGETTABLE;
/// The maximum size of a file.
pub const FILE_BYTES_MAX: usize = 2 + KEY_BYTES_MAX + 32 + VALUE_BYTES_MAX;

/// The maximum number of one key's files that are erased before other keys get their turn. The
/// limit is needed because erasing a file takes a disk sync.
pub const ERASED_AT_ONCE: usize = if cfg!(test) { 8 } else { 256 };

/// A value with its key and salt. The ledger stores only a digest of the three.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Salted {
    /// The key in the ledger.
    pub key: Bytes,
    /// Random bytes that prevent others from guessing the value from its digest.
    pub salt: [u8; 32],
    /// The value that can be erased.
    pub value: Bytes,
}

impl Salted {
    /// Returns the salted digest that the ledger stores instead of the value.
    pub fn digest(&self) -> Digest {
        salted_digest(&self.key, &self.salt, &self.value)
    }

    /// Returns the encoding that is used in files, archive objects and frames.
    pub fn to_bytes(&self) -> Bytes {
        let length = u16::try_from(self.key.len()).expect("a key's length must fit into 16 bits");
        let parts = [
            &length.to_le_bytes()[..],
            &self.key,
            &self.salt,
            &self.value,
        ];
        parts.concat().into()
    }

    /// Decodes the output of [`Salted::to_bytes`], checking the size limits of the key and the
    /// value.
    pub fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let key_bytes = reader.u16().ok()?;
        let key = reader.take(key_bytes.into()).ok()?;
        let salt = reader.array().ok()?;
        let value = reader.rest();

        let fits = (1..=KEY_BYTES_MAX).contains(&key.len()) && value.len() <= VALUE_BYTES_MAX;
        fits.then(|| Self {
            key: bytes.slice_ref(key),
            salt,
            value: bytes.slice_ref(value),
        })
    }

    /// Like [`Salted::from_bytes`], but also checks the key's directory and the salted digest.
    pub fn checked(bytes: &Bytes, place: &Place, digest: &Digest) -> Option<Self> {
        let is_expected =
            |found: &Self| Place::of(&found.key) == *place && found.digest() == *digest;
        Self::from_bytes(bytes).filter(is_expected)
    }
}

/// The directory of one key, which is named after the key's hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(pub(crate) Digest);

impl Place {
    /// Returns the directory of `key`.
    pub fn of(key: &[u8]) -> Self {
        let mut hasher = Hasher::new(Domain::Operation);
        Self(hasher.update(b"forgettable key\0").update(key).finish())
    }

    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let place = Self(text.split_once('/')?.1.parse().ok()?);
        (place.to_string() == text).then_some(place)
    }
}

/// Returns the hash of the key whose directory is `place`.
pub fn key_hash(place: &Place) -> Digest {
    place.0
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02x}/{}", self.0.0[0], self.0)
    }
}

/// The name of a file in a key's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// A value, identified by its version number and salted digest.
    Value(u64, Digest),
    /// A marker that the versions below this number are permanently erased.
    Floor(u64),
    /// A value that is being written or erased.
    Work,
}

impl Name {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let name = match text.split_once('.')? {
            ("work", "tmp") => Self::Work,
            (number, "floor") => Self::Floor(number.parse().ok()?),
            (number, digest) => Self::Value(number.parse().ok()?, digest.parse().ok()?),
        };
        (name.to_string() == text).then_some(name)
    }

    /// Returns the version below which all values are erased, according to the marker files among
    /// the file names `names`. Returns 1 if there is no marker.
    pub fn floor<'a>(names: impl IntoIterator<Item = &'a Self>) -> u64 {
        let floors = names.into_iter().map(|name| match name {
            Self::Floor(floor) => *floor,
            Self::Value(..) | Self::Work => 1,
        });
        floors.max().unwrap_or(1)
    }

    /// Returns whether this file is obsolete once the versions below `floor` are erased.
    pub fn is_below(&self, floor: u64) -> bool {
        match self {
            Self::Value(number, _) | Self::Floor(number) => *number < floor,
            Self::Work => true,
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(number, digest) => write!(f, "{number}.{digest}"),
            Self::Floor(number) => write!(f, "{number}.floor"),
            Self::Work => f.write_str("work.tmp"),
        }
    }
}

/// A directory of forgettable values. It is created when the first value is written.
#[derive(Clone, Debug)]
pub struct Files(pub PathBuf);

impl Files {
    /// Lazily lists the directories of all keys. An entry whose name we do not recognise is
    /// returned as the inner `Err`.
    pub fn places(&self) -> impl Iterator<Item = io::Result<Result<Place, String>>> {
        let below = |shard: String| match listed(&self.0.join(&shard)) {
            Ok(names) => {
                let texts = names.iter().map(|name| format!("{shard}/{name}"));
                let places = texts.map(|text| Ok(Place::parse(&text).ok_or(text)));
                places.collect()
            }
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => vec![Ok(Err(shard))],
            Err(error) => vec![Err(error)],
        };

        let (shards, failed) = match listed(&self.0) {
            Ok(shards) => (shards, None),
            Err(error) => (Vec::new(), Some(Err(error))),
        };
        failed.into_iter().chain(shards.into_iter().flat_map(below))
    }

    /// Lists the directories of the keys whose hashes begin with the byte `shard`.
    pub fn places_in(&self, shard: u8) -> io::Result<Vec<Place>> {
        let names = match listed(&self.0.join(format!("{shard:02x}"))) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => Vec::new(),
            names => names?,
        };

        let texts = names.iter().map(|name| format!("{shard:02x}/{name}"));
        Ok(texts.filter_map(|text| Place::parse(&text)).collect())
    }

    /// Returns the names of all files in a key's directory, including unrecognised ones.
    pub fn texts(&self, place: &Place) -> io::Result<Vec<String>> {
        listed(&self.folder(place))
    }

    /// Returns the recognised files in a key's directory.
    pub fn names(&self, place: &Place) -> io::Result<Vec<Name>> {
        let texts = self.texts(place)?;
        Ok(texts.iter().filter_map(|text| Name::parse(text)).collect())
    }

    /// Returns the path of a file.
    pub fn path(&self, place: &Place, name: Name) -> PathBuf {
        self.folder(place).join(name.to_string())
    }

    /// Reads the value of a version, or returns `None` if it is missing or was erased meanwhile.
    /// Fails with [`io::ErrorKind::InvalidData`] if the file does not match its name.
    pub fn read(&self, place: &Place, number: u64, digest: Digest) -> io::Result<Option<Salted>> {
        let path = self.path(place, Name::Value(number, digest));
        let Some(bytes) = read_bounded(&path)? else {
            return Ok(None);
        };

        match Salted::checked(&bytes, place, &digest) {
            None if path.exists() => {
                let what = "the contents do not match the digest in the name";
                Err(io::Error::new(io::ErrorKind::InvalidData, what))
            }
            found => Ok(found),
        }
    }

    /// Durably stores a value, with its key and salt, as version `number` of that key.
    pub fn write(&self, number: u64, salted: &Salted) -> io::Result<()> {
        let place = Place::of(&salted.key);
        self.made(&place)?;

        let work = self.path(&place, Name::Work);
        wipe(&work)?;

        let name = Name::Value(number, salted.digest());
        let path = self.path(&place, name);
        write_then_rename(&work, &path, &salted.to_bytes(), FileMode::OwnerOnly)
    }

    /// Like [`Files::write`], but moves `file`, which has the encoding of `salted` and is durable.
    pub fn adopt(&self, number: u64, salted: &Salted, file: &Path) -> io::Result<()> {
        let place = Place::of(&salted.key);
        let folder = self.made(&place)?;
        let path = self.path(&place, Name::Value(number, salted.digest()));

        // The file may be gone, or an operator may have linked a directory to another disk.
        if fs::rename(file, path).is_err() {
            return self.write(number, salted);
        }
        sync_dir(&folder)
    }

    /// Records that the key's versions below version `floor` are erased, and deletes up to
    /// `ERASED_AT_ONCE` of their files. `names` contains the names of the key's files. Returns
    /// whether no file of those versions is left.
    pub fn raise(&self, place: &Place, floor: u64, names: &[Name]) -> io::Result<bool> {
        let is_higher = floor > Name::floor(names);
        if is_higher {
            self.made(place)?;
            created(&self.path(place, Name::Floor(floor)))?;
        }

        let mut gone = names.iter().filter(|name| name.is_below(floor)).peekable();
        if !is_higher && gone.peek().is_none() {
            return Ok(true);
        }

        for name in gone.by_ref().take(ERASED_AT_ONCE) {
            self.erase(place, *name)?;
        }
        sync_dir(&self.folder(place))?;

        Ok(gone.next().is_none())
    }

    /// Overwrites a file with zeros, syncs it and unlinks it.
    pub fn erase(&self, place: &Place, name: Name) -> io::Result<()> {
        let path = self.path(place, name);
        let work = self.path(place, Name::Work);
        wipe(&work)?;

        match name {
            Name::Work => Ok(()),
            Name::Floor(_) => remove_if_present(&path).map(drop),
            Name::Value(..) => {
                // Rename the file before overwriting it with zeros. Otherwise a concurrent reader
                // could see the zeros and report the file as damaged.
                unless_absent(fs::rename(path, &work))?;
                wipe(&work)
            }
        }
    }

    fn folder(&self, place: &Place) -> PathBuf {
        self.0.join(place.to_string())
    }

    /// Returns the path of a key's directory, creating the directory durably if necessary.
    fn made(&self, place: &Place) -> io::Result<PathBuf> {
        let folder = self.folder(place);
        if folder.is_dir() {
            return Ok(folder);
        }

        // One thread at a time writes to a shard, so a shard that exists has been synced.
        let is_new_shard = !folder.parent().is_some_and(Path::is_dir);
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(&folder)?;

        // For a new shard, sync all parents, because another thread may have created them
        // without syncing yet.
        let levels = if is_new_shard { 3 } else { 1 };
        for parent in folder.ancestors().skip(1).take(levels) {
            if !parent.as_os_str().is_empty() {
                sync_dir(parent)?;
            }
        }

        Ok(folder)
    }
}

/// Returns the size of a stored value of `key` without reading it.
pub fn value_bytes(files: &Files, key: &[u8], number: u64, digest: Digest) -> io::Result<u64> {
    let file = fs::metadata(files.path(&Place::of(key), Name::Value(number, digest)))?;
    Ok(file.len().saturating_sub((2 + key.len() + 32) as u64))
}

/// Deletes up to `ERASED_AT_ONCE` of a key's values without recording them as erased, and then
/// its directory if that is empty. A floor stays, because an archive may not have seen it yet.
/// Returns whether no value is left.
pub fn release(files: &Files, place: &Place) -> io::Result<bool> {
    let mut names = files.names(place)?;
    names.retain(|name| !matches!(name, Name::Floor(_)));
    for name in names.iter().take(ERASED_AT_ONCE) {
        files.erase(place, *name)?;
    }

    match unless_absent(fs::remove_dir(files.folder(place))) {
        Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => Err(error),
        Ok(_) | Err(_) => Ok(names.len() <= ERASED_AT_ONCE),
    }
}

/// Returns the sorted names in `folder`, or none if it does not exist.
pub(super) fn listed(folder: &Path) -> io::Result<Vec<String>> {
    let entries = unless_absent(fs::read_dir(folder))?.into_iter().flatten();
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
}

/// Reads the file of a value, if it exists. Of a file that is too long, it reads only enough to
/// show that.
pub(super) fn read_bounded(path: &Path) -> io::Result<Option<Bytes>> {
    let Some(file) = unless_absent(File::open(path))? else {
        return Ok(None);
    };

    let mut bytes = Vec::new();
    let mut bounded = file.take(FILE_BYTES_MAX as u64 + 1);
    bounded.read_to_end(&mut bytes)?;
    Ok(Some(bytes.into()))
}

pub(super) fn created(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600).open(path)
}

pub(super) fn wipe(path: &Path) -> io::Result<()> {
    let Some(mut file) = unless_absent(OpenOptions::new().write(true).open(path))? else {
        return Ok(());
    };

    let length = file.metadata()?.len();
    io::copy(&mut io::repeat(0).take(length), &mut file)?;
    file.sync_all()?;

    fs::remove_file(path)
}
