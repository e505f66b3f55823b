//! Copies the forgettable (erasable) values that a successor ledger inherits from its predecessor.
//!
//! These are the values of retained versions and of open agreements. The `restore` command writes
//! them to a directory next to the new genesis file, from which a member takes them at its first
//! start.

use std::io;
use std::path::Path;

use consortium_application::Reader;
use consortium_application::forgettable::Forgettable;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{Files, Place, Salted};
pub use consortium_datadir::forgettable::successor_folder as folder;
use consortium_storage::{Objects, in_parallel};

use crate::stored_values::{FETCHED_AT_ONCE, FinalValues, StoredValues, final_values, proposed_in};
use crate::verify::Legacy;

/// The number in the file name of a value that an open agreement proposes. Versions begin at 1.
const NO_VERSION: u64 = 0;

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
    let Some(FinalValues { values, state }) = final_values(legacy)? else {
        return Ok(Carried::default());
    };

    let stored = StoredValues::open(origin, legacy.predecessor.chain)?;
    let to = Files(folder(document));
    let mut carried = Carried::default();
    let mut write = |number, found: Option<Salted>| -> io::Result<()> {
        match found {
            Some(salted) => {
                to.write(number, &salted)?;
                carried.written += 1;
            }
            None => carried.lacking += 1,
        }
        Ok(())
    };

    each_version(values, &*state, &stored, &mut write)?;
    for part in Vec::from_iter(proposed_in(values, &*state)).chunks(FETCHED_AT_ONCE) {
        for found in in_parallel(part, |(digest, place)| stored.of_agreement(place, *digest))? {
            write(NO_VERSION, found)?;
        }
    }
    Ok(carried)
}

/// Passes the number of each version that needs a value to `visit`, with the value if it is stored.
fn each_version(
    values: &dyn Forgettable,
    state: &dyn Reader,
    stored: &StoredValues<'_>,
    mut visit: impl FnMut(u64, Option<Salted>) -> io::Result<()>,
) -> io::Result<()> {
    let mut fetch = |wanted: Vec<(Place, u64, Digest)>| {
        let found = in_parallel(&wanted, |(place, number, digest)| {
            stored.of_version(place, *number, *digest)
        })?;
        let mut versions = wanted.iter().zip(found);
        versions.try_for_each(|((_, number, _), found)| visit(*number, found))
    };

    let prefixes = values.prefixes(state);
    let mut wanted = Vec::new();
    let mut from = Vec::new();
    loop {
        let keys = prefixes.keys(state, &from);
        let Some(last) = keys.last() else {
            return fetch(wanted);
        };
        from = [last, &[0][..]].concat();

        for key in &keys {
            let Some(stand_ins) = values.stand_ins(state, key) else {
                continue;
            };

            let place = Place::of(key);
            let floor = stand_ins.floor().max(stored.floor(&place)?);
            for number in floor..=stand_ins.newest() {
                if let Some(digest) = stand_ins.digest(number) {
                    wanted.push((place, number, digest));
                }
                if wanted.len() == FETCHED_AT_ONCE {
                    fetch(std::mem::take(&mut wanted))?;
                }
            }
        }
    }
}
