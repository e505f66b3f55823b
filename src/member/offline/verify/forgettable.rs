//! Checks the erasable (forgettable) values of a member or an archive against their digests.
//!
//! Only a few values are in memory at once. It is not a fault if one is erased during the check.

use std::io;
use std::path::Path;

use consortium_application::Reader;
use consortium_application::forgettable::Forgettable;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{FOLDER, Files, Name, Place};
use consortium_storage::{Objects, ObjectsError, in_parallel};

use super::VerifyError;
use super::findings::Findings;
use super::findings::Place::Tip;
use crate::archive::forgettable::{fetch, listed, object};
use crate::archive::proposed::Archived;

const FOREIGN: &str = "unexpected file";
/// The number of an archive's values whose results are collected together.
const VALUES_AT_ONCE: usize = 4096;

/// Checks the values in the data directory `data`.
pub(super) fn folder(data: &Path, findings: &mut Findings) -> Result<(), VerifyError> {
    let files = Files(data.join(FOLDER));
    if !files.0.is_dir() {
        return Ok(());
    }

    let checked = files.places().try_for_each(|place| match place? {
        Ok(place) => key(&files, &place, findings),
        Err(name) => {
            findings.add(format!("{FOLDER}/{name}"), Tip, FOREIGN);
            Ok(())
        }
    });

    let path = files.0;
    checked.map_err(|source| VerifyError::Io { path, source })
}

fn key(files: &Files, place: &Place, findings: &mut Findings) -> io::Result<()> {
    for text in files.texts(place)? {
        let file = format!("{FOLDER}/{place}/{text}");
        match Name::parse(&text) {
            None => findings.add(file, Tip, FOREIGN),
            Some(Name::Work) => findings.note(format!(
                "{file} is left over from an interrupted write, and is not used"
            )),
            Some(name @ Name::Floor(_)) => {
                let found = files.path(place, name).metadata();
                if found.is_ok_and(|found| found.len() > 0) {
                    findings.add(
                        file,
                        Tip,
                        "byte 0: this marker file is not empty, but it must be empty",
                    );
                }
            }
            Some(Name::Value(number, digest)) => match files.read(place, number, digest) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    let next =
                        "remove the file, and the next start will fetch it from other members";
                    findings.add(file, Tip, format!("{error}: {next}"));
                }
                Err(error) => return Err(error),
                Ok(_) => {}
            },
        }
    }
    Ok(())
}

/// Checks the erasable values of `chain` in an archive. `listed` contains the archive's objects.
pub(super) fn objects(
    objects: &Objects,
    chain: &Digest,
    listed: &[(Place, Name)],
    findings: &mut Findings,
) -> Result<(), ObjectsError> {
    for part in listed.chunks(VALUES_AT_ONCE) {
        let faults = in_parallel(part, |(place, name)| match *name {
            Name::Value(number, digest) => {
                fetch(objects, chain, place, number, digest).map(Result::err)
            }
            Name::Floor(_) | Name::Work => Ok(None),
        })?;

        for ((place, name), fault) in part.iter().zip(faults) {
            if let Some(what) = fault {
                findings.add(object(chain, place, *name), Tip, what);
            }
        }
    }

    let proposed = Archived::list(objects, chain)?.values;
    let faults = in_parallel(&proposed, |value| {
        value.fetch(objects, chain).map(Result::err)
    })?;
    for (value, fault) in proposed.iter().zip(faults) {
        if let Some(what) = fault {
            findings.add(value.object(chain), Tip, what);
        }
    }
    Ok(())
}

/// Counts the values that `state` retains, and that an archive neither has nor marks as erased.
/// Those of released keys are not counted, because they are archived separately.
pub(super) fn count_missing(
    objects: &Objects,
    chain: &Digest,
    values: &dyn Forgettable,
    state: &dyn Reader,
) -> Result<u64, ObjectsError> {
    let prefixes = values.prefixes(state);
    let mut keys = prefixes.keys(state, &[]);
    if keys.is_empty() {
        return Ok(0);
    }

    let held = listed(objects, chain)?;
    let mut missing = 0;
    while let Some(last) = keys.last() {
        for key in &keys {
            let Some(stand_ins) = values.stand_ins(state, key) else {
                continue;
            };

            let names = held.get(&Place::of(key)).map_or(&[][..], Vec::as_slice);
            let floor = stand_ins.floor().max(Name::floor(names));
            for (number, digest) in stand_ins.digests(floor..=stand_ins.newest()) {
                missing += u64::from(names.binary_search(&Name::Value(number, digest)).is_err());
            }
        }
        keys = prefixes.keys(state, &[last, &[0][..]].concat());
    }
    Ok(missing)
}
