//! Finds the forgettable values of a ledger that is being restored.
//!
//! The values and the blocks are not stored at the same moment. The value of an agreement can
//! therefore be among the proposed values although the last block has executed it, or among the
//! versions although the last block leaves it open, and both places are searched.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use consortium_application::forgettable::{self, Forgettable};
use consortium_application::{Reader, Registry};
use consortium_crypto::Digest;
use consortium_datadir::Config;
use consortium_datadir::forgettable::PROPOSED_FOLDER;
use consortium_datadir::forgettable::files::{FOLDER, Files, Name, Place, Salted};
use consortium_storage::{Objects, in_parallel};

use crate::archive::forgettable::{fetch, listed};
use crate::archive::proposed::{Archived, ProposedValue};
use crate::forgettable_successor::Origin;
use crate::verify::Legacy;

/// The number of values that are fetched together, which is 16 MiB if all have the largest size.
pub(crate) const FETCHED_AT_ONCE: usize = 128;

/// The values in a member's directory or an archive. A damaged value counts as missing, because the
/// verification has reported it.
pub(crate) enum StoredValues<'a> {
    Member {
        versions: Files,
        proposed: Files,
    },
    Archive {
        objects: &'a Objects,
        chain: Digest,
        versions: BTreeMap<Place, Vec<Name>>,
        proposed: BTreeMap<Digest, ProposedValue>,
    },
}

impl<'a> StoredValues<'a> {
    pub(crate) fn open(origin: &Origin<'a>, chain: Digest) -> io::Result<Self> {
        match *origin {
            Origin::Member(dir) => {
                let data = dir.join(Config::load(dir).map_err(io::Error::other)?.data);
                Ok(Self::Member {
                    versions: Files(data.join(FOLDER)),
                    proposed: Files(data.join(PROPOSED_FOLDER)),
                })
            }
            Origin::Archive(objects) => {
                let archived = Archived::list(objects, &chain).map_err(io::Error::other)?;
                let proposed = archived.values.into_iter();
                Ok(Self::Archive {
                    objects,
                    chain,
                    versions: listed(objects, &chain).map_err(io::Error::other)?,
                    proposed: proposed.map(|value| (value.digest(), value)).collect(),
                })
            }
        }
    }

    /// Returns the version below which the values at `place` are erased. That erasure can be newer
    /// than the last block.
    pub(crate) fn floor(&self, place: &Place) -> io::Result<u64> {
        Ok(Name::floor(&self.version_names(place)?))
    }

    /// Returns the value of version `number`.
    pub(crate) fn of_version(
        &self,
        place: &Place,
        number: u64,
        digest: Digest,
    ) -> io::Result<Option<Salted>> {
        match self.read_version(place, number, digest)? {
            Some(salted) => Ok(Some(salted)),
            None => self.read_proposed(place, digest),
        }
    }

    /// Returns a value that an open agreement proposes.
    pub(crate) fn of_agreement(&self, place: &Place, digest: Digest) -> io::Result<Option<Salted>> {
        let names = self.version_names(place)?;
        match number_in(&names, digest) {
            Some(number) if number < Name::floor(&names) => Ok(None),
            Some(number) => self.of_version(place, number, digest),
            None => self.read_proposed(place, digest),
        }
    }

    fn version_names(&self, place: &Place) -> io::Result<Vec<Name>> {
        match self {
            Self::Member { versions, .. } => versions.names(place),
            Self::Archive { versions, .. } => Ok(versions.get(place).cloned().unwrap_or_default()),
        }
    }

    fn read_version(
        &self,
        place: &Place,
        number: u64,
        digest: Digest,
    ) -> io::Result<Option<Salted>> {
        match self {
            Self::Member { versions, .. } => read_intact(versions, place, number, digest),
            Self::Archive { objects, chain, .. } => {
                let found = fetch(objects, chain, place, number, digest);
                Ok(found.map_err(io::Error::other)?.unwrap_or_default())
            }
        }
    }

    fn read_proposed(&self, place: &Place, digest: Digest) -> io::Result<Option<Salted>> {
        match self {
            Self::Member { proposed, .. } => match number_in(&proposed.names(place)?, digest) {
                Some(height) => read_intact(proposed, place, height, digest),
                None => Ok(None),
            },
            Self::Archive {
                objects,
                chain,
                proposed,
                ..
            } => {
                let Some(value) = proposed.get(&digest) else {
                    return Ok(None);
                };
                let found = value.fetch(objects, chain);
                Ok(found.map_err(io::Error::other)?.unwrap_or_default())
            }
        }
    }
}

/// A ledger's final state, with the means to find its erasable values.
pub(crate) struct FinalValues {
    pub(crate) values: &'static dyn Forgettable,
    pub(crate) state: Arc<dyn Reader>,
}

/// Returns the final state in `legacy`, or `None` if its application has no erasable values.
pub(crate) fn final_values(legacy: &Legacy) -> io::Result<Option<FinalValues>> {
    let plugin = Registry::standard()
        .and_then(|registry| registry.get(legacy.parameters.application_name()));
    let application = (plugin.map_err(io::Error::other)?.make)();
    let Some(values) = forgettable::of(&*application).map_err(io::Error::other)? else {
        return Ok(None);
    };

    let state = legacy.carried.reader();
    let state = state.expect("a legacy must be captured from an application");
    Ok(Some(FinalValues { values, state }))
}

/// Returns the salted digests of the values that the open agreements in `legacy` propose, and that
/// `origin` does not have.
pub fn missing_proposed_values(
    origin: &Origin<'_>,
    legacy: &Legacy,
) -> io::Result<BTreeSet<Digest>> {
    let mut missing = BTreeSet::new();
    let Some(FinalValues { values, state }) = final_values(legacy)? else {
        return Ok(missing);
    };

    // Opening an archive lists all its values, which most ledgers can do without.
    let wanted = proposed_in(values, &*state);
    if wanted.is_empty() {
        return Ok(missing);
    }

    let stored = StoredValues::open(origin, legacy.predecessor.chain)?;
    let absent = in_parallel(&Vec::from_iter(wanted), |(digest, place)| {
        let found = stored.of_agreement(place, *digest);
        found.map(|found| found.is_none().then_some(*digest))
    })?;
    missing.extend(absent.into_iter().flatten());
    Ok(missing)
}

/// Returns the salted digest and the place of each value that an open agreement proposes.
pub(crate) fn proposed_in(values: &dyn Forgettable, state: &dyn Reader) -> BTreeMap<Digest, Place> {
    let mut all = BTreeMap::new();
    let mut from = Vec::new();
    loop {
        let page = values.proposed(state, &from);
        if page.is_empty() {
            return all;
        }

        for value in page {
            if values.is_proposed(state, &value.key, &value.digest) {
                all.insert(value.digest, Place::of(&value.key));
            }
            from = value.next;
        }
    }
}

pub(crate) fn number_in(names: &[Name], digest: Digest) -> Option<u64> {
    names.iter().find_map(|name| match *name {
        Name::Value(number, found) if found == digest => Some(number),
        Name::Value(..) | Name::Floor(_) | Name::Work => None,
    })
}

pub(crate) fn read_intact(
    files: &Files,
    place: &Place,
    number: u64,
    digest: Digest,
) -> io::Result<Option<Salted>> {
    match files.read(place, number, digest) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
        read => read,
    }
}
