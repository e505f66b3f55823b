//! Moves documents between the user's files and the members, a directory or an object store.
//!
//! Invariants:
//! - An output file gets its name only after all its bytes have been verified. Enforced by
//!   `Draft`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use consortium_client::entries::Entries;
use consortium_documents::{Document, Store};
use consortium_storage::{Access, Objects, ObjectsError};
use tempfile::NamedTempFile;
use tokio::io::AsyncWrite;
use tokio::task::block_in_place;

use super::transfer::{self, Destination};
use super::{Direction, Error, Event};
use crate::procedure::Reporter;
use crate::rights::as_owner;

/// An object store that reports the progress of one transfer.
struct Pieces<'a> {
    objects: Objects,
    report: Reporter<'a, Event>,
    bytes: u64,
}

impl<'a> Pieces<'a> {
    fn open(
        url: &str,
        direction: Direction,
        bytes: u64,
        report: Reporter<'a, Event>,
    ) -> Result<Self, Error> {
        let access = match direction {
            Direction::Upload => Access::Write,
            Direction::Download => Access::Read,
        };
        let missing = Objects::directory_of(url).filter(|path| !path.exists());
        let objects = Objects::open(url, access)?;
        if let Some(path) = missing {
            report(Event::StoreCreated { path });
        }

        report(Event::TransferStarted { direction, bytes });
        Ok(Self {
            objects,
            report,
            bytes: 0,
        })
    }

    fn count(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        (self.report)(Event::Transferred { bytes: self.bytes });
    }
}

impl Drop for Pieces<'_> {
    fn drop(&mut self) {
        (self.report)(Event::TransferEnded);
    }
}

impl Store for Pieces<'_> {
    type Error = Error;

    fn put(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), Error> {
        self.count(bytes.len());
        if self.objects.create(name, bytes.into())? {
            return Ok(());
        }

        let name = name.to_owned();
        Err(Error::PieceExists { name })
    }

    fn get(&mut self, name: &str, bytes_max: usize) -> Result<Option<Vec<u8>>, Error> {
        self.count(bytes_max);
        match self.objects.get(name, bytes_max as u64) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(ObjectsError::Missing { .. }) => Ok(None),
            Err(ObjectsError::TooLong { .. }) => Ok(Some(Vec::new())),
            Err(error) => Err(error.into()),
        }
    }
}

/// Converts the error of a transfer from or to the file at `path`.
fn failed_transfer(error: consortium_documents::Error<Error>, path: &Path) -> Error {
    use consortium_documents::Error as Transfer;

    match error {
        Transfer::File(source) => Error::file(path, source),
        Transfer::Store(error) => error,
        Transfer::NotStored => Error::NotStored,
        Transfer::Missing { .. } | Transfer::Changed { .. } | Transfer::Mismatch => {
            let reason = error.to_string();
            Error::Damaged { reason }
        }
    }
}

fn name_of(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into()
}

/// Reads the file at `path`, and returns its size and digest.
pub fn describe(path: &Path) -> Result<Document, Error> {
    let described = File::open(path).and_then(|file| Document::describe(&name_of(path), file));
    described.map_err(|source| Error::file(path, source))
}

/// Like [`describe`], without reading the file, and so with a digest of zeros.
pub(super) fn outline(path: &Path) -> Document {
    // If the file cannot be read, the step that reads it reports that.
    let size = fs::metadata(path).map_or(0, |metadata| metadata.len());
    Document::outline(&name_of(path), size)
}

/// Encrypts the file at `path` into the store at `url`.
pub(super) fn upload(
    path: &Path,
    url: &str,
    report: Reporter<'_, Event>,
) -> Result<Document, Error> {
    let file = File::open(path).map_err(|source| Error::file(path, source))?;
    let size = file.metadata().map_or(0, |metadata| metadata.len());

    block_in_place(|| {
        let mut pieces = Pieces::open(url, Direction::Upload, size, report)?;
        let uploaded = Document::upload(&name_of(path), file, &mut pieces);
        uploaded.map_err(|error| failed_transfer(error, path))
    })
}

/// Removes the pieces of `document` from the store at `url`, or reports that they remain.
pub(super) fn remove(document: &Document, url: &str, report: Reporter<'_, Event>) {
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

    if let Err(source) = removed {
        report(Event::PiecesRemain { id, source });
    }
}

/// Fetches and checks `document` from the store at `url`, and saves it at `path` if there is one.
pub(super) fn download(
    document: &Document,
    url: &str,
    path: Option<&Path>,
    report: Reporter<'_, Event>,
) -> Result<(), Error> {
    let mut fetch = |output: &mut dyn Write, path: &Path| {
        block_in_place(|| {
            let mut pieces = Pieces::open(url, Direction::Download, document.size(), report)?;
            let fetched = document.download(&mut pieces, output);
            fetched.map_err(|error| failed_transfer(error, path))
        })
    };

    let Some(path) = path else {
        return fetch(&mut io::sink(), Path::new(""));
    };

    let mut draft = Draft::new(path)?;
    fetch(&mut draft.file, path)?;
    draft.save()
}

/// Encrypts the file at `path`, and stores it at the members.
pub(super) async fn upload_to_members(
    entries: &Entries,
    destination: &Destination,
    path: &Path,
    mut report: impl FnMut(Event),
) -> Result<Document, Error> {
    let file = File::open(path).map_err(|source| Error::file(path, source))?;
    report(Event::TransferStarted {
        direction: Direction::Upload,
        bytes: file.metadata().map_or(0, |metadata| metadata.len()),
    });

    let file = tokio::fs::File::from_std(file);
    let progress = |bytes| report(Event::Transferred { bytes });
    let uploaded = transfer::upload(entries, destination, &name_of(path), file, progress).await;
    report(Event::TransferEnded);
    uploaded
}

/// Fetches and checks `document` from the members, and saves it at `path` if there is one.
pub(super) async fn download_from_members(
    entries: &Entries,
    document: &Document,
    path: Option<&Path>,
    mut report: impl FnMut(Event),
) -> Result<(), Error> {
    let draft = path.map(Draft::new).transpose()?;
    let output: Box<dyn AsyncWrite + Send + Unpin> = match &draft {
        Some(draft) => Box::new(draft.writer()?),
        None => Box::new(tokio::io::sink()),
    };

    report(Event::TransferStarted {
        direction: Direction::Download,
        bytes: document.size(),
    });
    let progress = |bytes| report(Event::Transferred { bytes });
    let fetched = transfer::download(entries, document, output, progress).await;
    report(Event::TransferEnded);

    match (fetched, draft) {
        (Ok(()), Some(draft)) => draft.save(),
        (Err(Error::Stream(source)), Some(draft)) => Err(Error::file(draft.path, source)),
        (fetched, _) => fetched,
    }
}

/// An output file that does not have its name yet.
struct Draft<'a> {
    file: NamedTempFile,
    /// The name that the user gave.
    path: &'a Path,
    target: PathBuf,
}

impl<'a> Draft<'a> {
    fn new(path: &'a Path) -> Result<Self, Error> {
        // A link is followed, and a device such as /dev/stdout must not be replaced with a file.
        let target = as_owner(path, || fs::canonicalize(path))?.unwrap_or_else(|_| path.into());
        if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            let path = path.to_owned();
            return Err(Error::NotRegular { path });
        }

        let folder = target.parent().unwrap_or(Path::new("."));
        let file = as_owner(path, || NamedTempFile::new_in(folder))?;
        let file = file.map_err(|source| Error::file(path, source))?;
        Ok(Self { file, path, target })
    }

    fn writer(&self) -> Result<tokio::fs::File, Error> {
        let file = self.file.as_file().try_clone();
        Ok(file
            .map_err(|source| Error::file(self.path, source))?
            .into())
    }

    fn save(self) -> Result<(), Error> {
        let Self { file, path, target } = self;
        let save = || {
            file.as_file().sync_all()?;
            file.persist(&target)?;
            consortium_util::fs::sync_parent(&target)
        };
        as_owner(path, save)?.map_err(|source| Error::file(path, source))
    }
}
