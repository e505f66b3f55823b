//! Forgettable values on their way to a successor ledger: a folder beside its genesis document.
//!
//! Source: `docs/use/forgetting.md`. In: a member's folder or an archive, the state that is carried
//! over. Out: that folder; at the first start its values, and the folder no more.
//! Holds: only what the carried state wants is written, and nothing stays where nobody erases it.
//! Elsewhere: the state itself (`recovery::predecessor_state`).

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::files::{FOLDER, Files, Name, Place, Salted};
use super::holdings::Holdings;
use crate::application::Application;
use crate::application::records::wanted::{Prefixes, StandIns};
use crate::application::records::{self, Records};
use crate::crypto::Digest;
use crate::node::archive::forgettable::{fetch, listed};
use crate::node::config::Config;
use crate::node::verify::Legacy;
use crate::storage::Objects;

/// Where the values of the ledger before are.
pub(crate) enum Origin<'a> {
    /// In the directory of a member.
    Member(&'a Path),
    /// In an archive.
    Archive(&'a Objects),
}

/// What became of the values that the carried state wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Carried {
    /// Those that were written.
    pub(crate) written: u64,
    /// Those that the origin does not have.
    pub(crate) lacking: u64,
}

/// The folder beside the genesis document at `document`.
pub(crate) fn folder(document: &Path) -> PathBuf {
    document.with_extension(FOLDER)
}

/// Writes the values that `legacy` wants beside `document`.
///
/// Errors: the origin cannot be read, or the folder not be written.
pub(crate) fn carry(origin: &Origin<'_>, legacy: &Legacy, document: &Path) -> io::Result<Carried> {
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
            // The origin may know of a forgetting above the last block that it has.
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

/// Has `holdings` take what it wants of `carried`, and erases all of that.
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
                    Ok(None) | Err(_) => {} // Another founder may have it whole.
                }
            }
            carried.erase(&place, name)?;
        }
        // Each goes once it is empty; what is none of ours stays.
        for folder in carried.path(&place, Name::Work).ancestors().skip(1).take(3) {
            fs::remove_dir(folder).ok();
        }
    }
    Ok(())
}
