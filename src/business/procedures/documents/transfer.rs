//! Streams documents to and from the members, which store their pieces as forgettable values.
//!
//! Invariants:
//! - A piece is never signed into a block. Enforced by `put_piece`.
//! - A download writes the end of a file only if all of it has its digest. Enforced by `Opener`.

use std::panic::resume_unwind;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_application::kv;
use consortium_client::entries::{Checked, Content, Entries};
use consortium_documents::{
    Document, LEDGER_DOCUMENT_BYTES_MAX, LEDGER_PIECE_BYTES, Opener, Sealer,
};
use consortium_rulebook::Space;
use futures_util::future::try_join_all;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::Error;

/// The time between the starts of two pieces, which allows about 6 MiB a second. Each member syncs
/// a file for each piece, and other clients' writes would queue behind a burst of those.
const PIECE_INTERVAL: Duration = Duration::from_millis(20);
/// The most pieces in flight. More than one is needed only if the members are far away.
const PIECES_IN_FLIGHT_MAX: usize = 4;
/// How much of a record's key appears in the keys of pieces, which have at most 1,024 bytes.
const NAME_BYTES_MAX: usize = 512;

/// The place for the pieces of a new document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    prefix: String,
    /// The record that gets the document, unless several do.
    record: Option<Bytes>,
}

impl Destination {
    /// Returns the place for a document of the records at `keys`, which lie in `space`. It begins
    /// with what their keys have in common, so that it can be closed together with them.
    pub fn of(space: &Space, keys: &[impl AsRef<[u8]>]) -> Result<Self, Error> {
        let no_companion = || Error::NoCompanion {
            space: space.name.clone(),
        };
        let mut prefix = space.documents_prefix().ok_or_else(no_companion)?;

        if !space.hides_keys {
            let names = keys.iter().map(|key| {
                let name = key.as_ref().strip_prefix(&space.prefix[..]);
                name.unwrap_or_default()
            });
            prefix.push_str(&printable_start(
                names.reduce(common_start).unwrap_or_default(),
            ));

            // The closing of `B1/` must not cover a document of `B17` and `B18`.
            if keys.len() > 1 && !prefix.ends_with('/') {
                prefix.push('+');
            }
            prefix.push('/');
        }

        let record = match keys {
            [only] => Some(Bytes::copy_from_slice(only.as_ref())),
            _ => None,
        };
        Ok(Self { prefix, record })
    }

    /// Returns a value for a dry run of the write, given the name, size and digest of the file.
    pub fn placeholder(&self, described: &Document) -> Document {
        described.placeholder(Some(&self.prefix))
    }

    /// Fails unless the pieces would go to a forgettable space.
    pub async fn check(&self, entries: &Entries) -> Result<(), Error> {
        checked_put(entries, &self.prefix, &[]).await.map(drop)
    }
}

fn common_start<'a>(one: &'a [u8], other: &'a [u8]) -> &'a [u8] {
    let pairs = one.iter().zip(other);
    &one[..pairs.take_while(|(one, other)| one == other).count()]
}

/// Returns the start of `name` that a JSON string and an SQL column can hold.
pub(super) fn printable_start(name: &[u8]) -> String {
    let name = &name[..name.len().min(NAME_BYTES_MAX)];
    let text = name.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    text.chars().take_while(|next| !next.is_control()).collect()
}

/// Encrypts `file` and stores it at the members. Write the returned value into the record
/// afterwards. `progress` gets the number of bytes that have been read.
///
/// # Errors
///
/// If pieces may have been stored, the error is [`Error::Abandoned`], which says where.
pub async fn upload(
    entries: &Entries,
    destination: &Destination,
    name: &str,
    file: impl AsyncRead + Unpin,
    progress: impl FnMut(u64),
) -> Result<Document, Error> {
    destination.check(entries).await?;
    let sealer = Sealer::new(&destination.prefix, destination.record.as_deref());
    let mut sealer = sealer.map_err(Error::Stream)?;

    // The pieces are tasks, so that a slow reader does not make their requests time out.
    let mut in_flight = JoinSet::new();
    let mut outcome = send(entries, &mut sealer, file, &mut in_flight, progress).await;
    while !in_flight.is_empty() {
        // A piece that is cut off would leave a digest without a value.
        outcome = outcome.and(finish_one(&mut in_flight).await);
    }

    match outcome {
        Ok(()) => Ok(sealer.finish(name)),
        Err(source) => Err(Error::Abandoned {
            at: sealer.at().to_owned(),
            source: Box::new(source),
        }),
    }
}

async fn send(
    entries: &Entries,
    sealer: &mut Sealer,
    mut file: impl AsyncRead + Unpin,
    in_flight: &mut JoinSet<Result<(), Error>>,
    mut progress: impl FnMut(u64),
) -> Result<(), Error> {
    let mut pace = interval(PIECE_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut size = 0;
    loop {
        let mut piece = Vec::with_capacity(kv::VALUE_BYTES_MAX);
        let mut rest = (&mut file).take(LEDGER_PIECE_BYTES as u64);
        let length = rest.read_to_end(&mut piece).await.map_err(Error::Stream)?;
        if length == 0 {
            return Ok(());
        }
        size += length as u64;
        if size > LEDGER_DOCUMENT_BYTES_MAX {
            return Err(Error::TooLarge);
        }

        if in_flight.len() == PIECES_IN_FLIGHT_MAX {
            finish_one(in_flight).await?;
        }
        pace.tick().await;
        let (key, value) = sealer.seal(piece);
        in_flight.spawn(put_piece(entries.clone(), key, value));
        progress(size);

        // A file that grows must not get a short piece in its middle.
        if length < LEDGER_PIECE_BYTES {
            return Ok(());
        }
    }
}

async fn finish_one(in_flight: &mut JoinSet<Result<(), Error>>) -> Result<(), Error> {
    match in_flight.join_next().await {
        Some(Ok(outcome)) => outcome,
        Some(Err(error)) => resume_unwind(error.into_panic()),
        None => Ok(()),
    }
}

async fn put_piece(entries: Entries, key: String, value: Vec<u8>) -> Result<(), Error> {
    let checked = checked_put(&entries, &key, &value).await?;
    let put = checked.operation().clone();
    let (submitted, _) = entries.submit(put, None, Wait::Durable).await?;
    Error::unless_rejected(submitted)
}

async fn checked_put(entries: &Entries, key: &str, value: &[u8]) -> Result<Checked, Error> {
    let put = kv::Operation::Put {
        key: key.as_bytes(),
        value,
    };
    let put = put.to_bytes().map_err(|why| Error::InvalidKey {
        reason: why.to_string(),
    })?;

    let checked = entries.check(put.into()).await?;
    if checked.forgettable_spaces().is_empty() {
        let key = key.to_owned();
        return Err(Error::NotForgettable { key });
    }
    Ok(checked)
}

/// Fetches `document` from the members or the archive of `entries`, and decrypts it into `output`,
/// which the caller must discard after an error. `progress` gets the number of bytes written.
pub async fn download(
    entries: &Entries,
    document: &Document,
    mut output: impl AsyncWrite + Unpin,
    mut progress: impl FnMut(u64),
) -> Result<(), Error> {
    if document.at().is_none() {
        return Err(match document.id() {
            Some(_) => Error::NeedsStore,
            None => Error::NotStored,
        });
    }

    let mut opener = Opener::new(document)?;
    let mut size = 0;
    for keys in document.piece_keys().chunks(PIECES_IN_FLIGHT_MAX) {
        let mut reads = Vec::new();
        for key in keys {
            reads.push(get_piece(entries, key));
        }

        for piece in try_join_all(reads).await? {
            let plain = opener.open(piece.into())?;
            output.write_all(&plain).await.map_err(Error::Stream)?;
            size += plain.len() as u64;
            progress(size);
        }
    }
    output.flush().await.map_err(Error::Stream)
}

async fn get_piece(entries: &Entries, key: &str) -> Result<Bytes, Error> {
    let content = entries.read(key).await?.content;
    if let Content::Value(piece) = content {
        return Ok(piece);
    }

    let key = key.to_owned();
    Err(Error::NoPiece { key, content })
}
