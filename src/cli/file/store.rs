//! Moves documents between the user's files and a directory or an object store.
//!
//! Invariants:
//! - An output file gets its name only after all its bytes have been verified. Enforced by
//!   `download`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use consortium_documents::{Document, Error, Store};
use consortium_storage::{Access, Objects, ObjectsError};
use tempfile::NamedTempFile;
use tokio::task::block_in_place;

use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::output::{Meter, say};
use crate::cli::packaged::as_owner;

/// An object store with a progress bar.
struct Pieces {
    objects: Objects,
    meter: Option<Meter>,
    bytes: u64,
}

impl Pieces {
    fn count(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        if let Some(meter) = &mut self.meter {
            meter.set(self.bytes);
        }
    }
}

impl Store for Pieces {
    type Error = Failure;

    fn put(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        self.count(bytes.len());
        if self.objects.create(name, bytes.into()).map_err(unusable)? {
            return Ok(());
        }

        let what = format!("the store already has an object {name}");
        Err(Failure::refused(what, "run the command again"))
    }

    fn get(&mut self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, Failure> {
        self.count(bytes_max);
        match self.objects.get(name, bytes_max as u64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(ObjectsError::Missing { .. }) => Ok(None),
            Err(ObjectsError::TooLong { .. }) => Ok(Some(Vec::new())),
            Err(error) => Err(unusable(error)),
        }
    }
}

fn unusable(error: ObjectsError) -> Failure {
    let is_temporary = matches!(error, ObjectsError::Failed { .. });
    let mut failure = Failure::from(error);
    failure.what = format!("--store: {}", failure.what);
    if is_temporary {
        failure.next = "check the address and the credentials, and run the command again".into();
    }
    failure
}

fn failure(error: Error<Failure>, path: &Path) -> Failure {
    let what = error.to_string();
    match error {
        Error::File(error) => Failure::file(path, &error),
        Error::Store(failure) => failure,
        Error::NotStored => Failure::refused(
            what,
            "get the file from its writer. To check it, save a proof with `file get KEY --proof \
             PROOF`, and pass both to `verify --proof PROOF --file FILE`",
        ),
        Error::Missing { .. } | Error::Changed { .. } | Error::Mismatch => Failure::violation(
            format!("{what}, so nothing was saved"),
            "check --store, or ask the document's writer for the file",
        ),
    }
}

fn name_of(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into()
}

/// Reads the file at `path`, and returns its size and digest.
pub(crate) fn describe(path: &Path) -> Result<Document, Failure> {
    let described = File::open(path).and_then(|file| Document::describe(&name_of(path), file));
    described.map_err(|error| Failure::file(path, &error))
}

/// Encrypts the file at `path` into the store at `url`.
pub(super) fn upload(common: &Common, path: &Path, url: &str) -> Result<Document, Failure> {
    let file = File::open(path).map_err(|error| Failure::file(path, &error))?;
    let size = file.metadata().map_or(0, |metadata| metadata.len());

    block_in_place(|| {
        let mut pieces = Pieces {
            objects: Objects::open(url, Access::Write).map_err(unusable)?,
            meter: Meter::on_terminal(common, "uploading", size),
            bytes: 0,
        };
        Document::upload(&name_of(path), file, &mut pieces).map_err(|error| failure(error, path))
    })
}

/// Removes the pieces of a document that the ledger has rejected. Its block still has the secret.
pub(super) fn remove(document: &Document, url: &str) {
    let Some(id) = document.id() else {
        return;
    };

    let removed = block_in_place(|| {
        let objects = Objects::open(url, Access::Write)?;
        let pieces = objects.list(&id)?;
        pieces
            .iter()
            .try_for_each(|piece| objects.remove(&piece.name))
    });

    if let Err(error) = removed {
        say(format!(
            "note: the directory {id} stays in the store: {error}"
        ));
    }
}

/// Fetches and checks `document` from the store at `url`, and saves it at `path` if there is one.
pub(crate) fn download(
    common: &Common,
    document: &Document,
    url: &str,
    path: Option<&Path>,
) -> Result<(), Failure> {
    let fetch = |output: &mut dyn Write, path: &Path| {
        block_in_place(|| {
            let mut pieces = Pieces {
                objects: Objects::open(url, Access::Read).map_err(unusable)?,
                meter: Meter::on_terminal(common, "downloading", document.size()),
                bytes: 0,
            };
            let fetched = document.download(&mut pieces, output);
            fetched.map_err(|error| failure(error, path))
        })
    };

    let Some(path) = path else {
        return fetch(&mut io::sink(), Path::new(""));
    };

    let failed = |error| Failure::file(path, &error);
    // A link is followed, and a device such as /dev/stdout must not be replaced with a file.
    let target = &as_owner(path, || fs::canonicalize(path))?.unwrap_or_else(|_| path.into());
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        let what = format!("{} is not a regular file", path.display());
        return Err(Failure::usage(what, "name the file to create"));
    }

    let folder = target.parent().unwrap_or(Path::new("."));
    let mut draft = as_owner(path, || NamedTempFile::new_in(folder))?.map_err(failed)?;
    fetch(&mut draft, path)?;

    let save = || {
        draft.as_file().sync_all()?;
        draft.persist(target)?;
        consortium_util::fs::sync_parent(target)
    };
    as_owner(path, save)?.map_err(failed)
}
