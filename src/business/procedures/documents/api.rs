//! Stores the file of a record's document field at the members, and fetches it again.
//!
//! This is the public API, as `consortium::documents`. `docs/use/documents.md` is its guide.

use consortium_client::entries::Entries;
use consortium_documents::Document;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::documents::{self, Destination};

/// The reason why a document could not be stored or fetched.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(Box<documents::Error>);

fn failed(error: impl Into<documents::Error>) -> Error {
    Error(Box::new(error.into()))
}

/// Encrypts `file` and stores it for the record at `key`. Returns the value to write to the
/// record's field, which contains the key that decrypts the file.
///
/// # Errors
///
/// Fails if the rulebook gives `key` no document field, if the file exceeds 256 MiB, or if the
/// members do not store it.
pub async fn upload(
    entries: &Entries,
    key: impl AsRef<[u8]>,
    name: &str,
    file: impl AsyncRead + Unpin,
) -> Result<Value, Error> {
    let key = key.as_ref();
    let rulebook = entries.rulebook().await.map_err(failed)?;
    let Some(space) = rulebook
        .as_ref()
        .and_then(|rulebook| rulebook.space_of(key))
    else {
        let space = key.escape_ascii().to_string();
        return Err(failed(documents::Error::NoCompanion { space }));
    };

    let destination = Destination::of(space, &[key]).map_err(failed)?;
    let document = documents::upload(entries, &destination, name, file, drop).await;
    let value = serde_json::to_value(document.map_err(failed)?);
    Ok(value.expect("a document must serialize to JSON"))
}

/// Fetches the file that a field's `value` describes, and writes it to `output`.
///
/// # Errors
///
/// Fails if the members lack the file, or if it does not match its digest. Discard `output` then.
pub async fn download(
    entries: &Entries,
    value: &Value,
    output: impl AsyncWrite + Unpin,
) -> Result<(), Error> {
    let document = Document::from_json(value.to_string().as_bytes());
    let document = document.ok_or_else(|| failed(documents::Error::NotDocument))?;
    let fetched = documents::download(entries, &document, output, drop).await;
    fetched.map_err(failed)
}
