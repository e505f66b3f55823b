//! Copies the forgettable (erasable) values that a successor ledger inherits from its predecessor.
//!
//! The `restore` command writes them to a directory next to the new genesis file, from which a
//! member takes them at its first start.

use std::io;
use std::path::Path;

use consortium_application::records::wanted::{Prefixes, StandIns};
use consortium_application::{Application, Registry, Service};
use consortium_crypto::Digest;
use consortium_datadir::Config;
use consortium_datadir::forgettable::files::{FOLDER, Files, Name, Place, Salted};
pub use consortium_datadir::forgettable::successor_folder as folder;
use consortium_storage::Objects;

use crate::archive::forgettable::{fetch, listed};
use crate::verify::Legacy;

/// The source of the predecessor's values.
pub enum Origin<'a> {
    /// A member's directory.
    Member(&'a Path),
    /// An archive.
    Archive(&'a Objects),
}

/// How many of the values that a successor ledger inherits were copied, and how many are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Carried {
    /// The number of values that were copied.
    pub written: u64,
    /// The number of values that the source does not have.
    pub lacking: u64,
}

/// Copies the erasable values that a new ledger inherits with its predecessor's final state
/// (`legacy`). They are written to a directory next to the genesis file at the path `document`.
pub fn carry(origin: &Origin<'_>, legacy: &Legacy, document: &Path) -> io::Result<Carried> {
    let plugin = Registry::standard()
        .and_then(|registry| registry.get(legacy.parameters.application_name()));
    let application = (plugin.map_err(io::Error::other)?.make)();
    if !application.offers(Service::ForgettableValues) {
        return Ok(Carried::default());
    }

    let to = Files(folder(document));
    match origin {
        Origin::Member(dir) => {
            let config = Config::load(dir).map_err(io::Error::other)?;
            let files = Files(dir.join(config.data).join(FOLDER));
            let read = |place: &Place, number, digest| files.read(place, number, digest);
            copy(application, legacy, &to, |place| files.names(place), read)
        }
        Origin::Archive(objects) => {
            let chain = &legacy.predecessor.chain;
            let held = listed(objects, chain).map_err(io::Error::other)?;
            let names = |place: &Place| Ok(held.get(place).cloned().unwrap_or_default());
            copy(application, legacy, &to, names, |place, number, digest| {
                let found =
                    fetch(objects, chain, place, number, digest).map_err(io::Error::other)?;
                found.map_err(io::Error::other)
            })
        }
    }
}

fn copy(
    mut application: Box<dyn Application>,
    legacy: &Legacy,
    to: &Files,
    names: impl Fn(&Place) -> io::Result<Vec<Name>>,
    read: impl Fn(&Place, u64, Digest) -> io::Result<Option<Salted>>,
) -> io::Result<Carried> {
    let state = if let Some(state) = legacy.carried.reader() {
        state
    } else {
        let filled = legacy.carried.fill(&mut *application);
        filled.map_err(io::Error::other)?;
        application.reader()
    };

    let prefixes = Prefixes::of(&*state);
    let mut from = Vec::new();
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
                match read(&place, number, digest)? {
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
