//! Carries forgettable (erasable) values over to a successor, which is a new ledger that continues
//! an earlier one.
//!
//! The `restore` command copies the values that the successor inherits into a directory next to the
//! new genesis file. At its first start, a member moves the values into its own data directory and
//! erases the directory that `restore` created. Otherwise a later `forget` operation would leave
//! that copy behind.

use std::path::{Path, PathBuf};
use std::{fs, io};

use consortium_application::Application;
use consortium_application::records::wanted::{Prefixes, StandIns};
use consortium_application::records::{self, Records};
use consortium_crypto::Digest;
use consortium_storage::Objects;

use super::files::{FOLDER, Files, Name, Place, Salted};
use super::holdings::Holdings;
use crate::archive::forgettable::{fetch, listed};
use crate::config::Config;
use crate::verify::Legacy;

/// The source of the predecessor's values.
#[doc(hidden)]
pub enum Origin<'a> {
    /// A member's directory.
    Member(&'a Path),
    /// An archive.
    Archive(&'a Objects),
}

/// How many of the values that a successor ledger inherits were copied, and how many are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct Carried {
    /// The number of values that were copied.
    pub written: u64,
    /// The number of values that the source does not have.
    pub lacking: u64,
}

/// Returns the directory that holds a new ledger's inherited erasable values. The directory is next
/// to the ledger's genesis file `document`.
#[doc(hidden)]
pub fn folder(document: &Path) -> PathBuf {
    document.with_extension(FOLDER)
}

/// Copies the erasable values that a new ledger inherits with the state `legacy`. They are written
/// to a directory next to the genesis file `document`.
#[doc(hidden)]
pub fn carry(origin: &Origin<'_>, legacy: &Legacy, document: &Path) -> io::Result<Carried> {
    if legacy.parameters.application != records::PLUGIN.name {
        return Ok(Carried::default());
    }
    let to = Files(folder(document));
    match origin {
        Origin::Member(dir) => {
            let config = Config::load(dir).map_err(io::Error::other)?;
            let files = Files(dir.join(config.data).join(FOLDER));
            let read = |place: &Place, version| files.read(place, version);
            copy(legacy, &to, |place| files.names(place), read)
        }
        Origin::Archive(objects) => {
            let chain = &legacy.predecessor.chain;
            let held = listed(objects, chain).map_err(io::Error::other)?;
            let names = |place: &Place| Ok(held.get(place).cloned().unwrap_or_default());
            copy(legacy, &to, names, |place, version| {
                let found = fetch(objects, chain, place, version).map_err(io::Error::other)?;
                found.map_err(io::Error::other)
            })
        }
    }
}

fn copy(
    legacy: &Legacy,
    to: &Files,
    names: impl Fn(&Place) -> io::Result<Vec<Name>>,
    read: impl Fn(&Place, (u64, Digest)) -> io::Result<Option<Salted>>,
) -> io::Result<Carried> {
    let mut application = Records::new();
    let filled = legacy.carried.fill(&mut application);
    filled.map_err(io::Error::other)?;
    let state = application.reader();
    let (prefixes, mut from) = (Prefixes::of(&*state), Vec::new());
    let mut carried = Carried::default();
    loop {
        let keys = prefixes.keys(&*state, &from);
        let Some(last) = keys.last() else {
            return Ok(carried);
        };
        from = [last, &[0][..]].concat();
        for key in &keys {
            let Some(stand_ins) = StandIns::of(&*state, key) else {
                continue;
            };
            let place = Place::of(key);
            // Also respect the erasure markers in the source (a member's directory or an archive).
            // They may record an erasure that is newer than the source's last block.
            let floor = stand_ins.floor().max(Name::floor(&names(&place)?));
            for number in floor..=stand_ins.newest() {
                let Some(digest) = stand_ins.digest(number) else {
                    continue;
                };
                match read(&place, (number, digest))? {
                    Some(salted) => {
                        to.write(number, &salted)?;
                        carried.written += 1;
                    }
                    None => carried.lacking += 1,
                }
            }
        }
    }
}

/// Moves the inherited values from the directory `carried` into `holdings`, skipping those that the
/// state does not refer to. Then erases everything in `carried`.
pub(super) fn take_over(carried: &Files, holdings: &Holdings) -> io::Result<()> {
    for place in carried.places() {
        let Ok(place) = place? else {
            continue;
        };
        for name in carried.names(&place)? {
            if let Name::Value(number, digest) = name {
                match carried.read(&place, (number, digest)) {
                    Ok(Some(salted)) => _ = holdings.take(&salted)?,
                    Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                    Ok(None) | Err(_) => {} // Another founder may have an intact copy.
                }
            }
            carried.erase(&place, name)?;
        }
        // Remove the directories that are now empty. Unrecognised files are left alone.
        for folder in carried.path(&place, Name::Work).ancestors().skip(1).take(3) {
            fs::remove_dir(folder).ok();
        }
    }
    Ok(())
}
