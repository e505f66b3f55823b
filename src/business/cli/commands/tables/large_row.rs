//! Fetches a large row together with its stored form, which a proof of the row must carry.

use std::cell::RefCell;

use bytes::Bytes;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_records::{Query, Version};
use consortium_tables::LargeRow;

/// A large row in both of its forms.
pub(super) struct Joined {
    pub(super) json: String,
    /// The joined pieces, whose digest is in the row's head.
    pub(super) pieces: Vec<u8>,
}

/// Reads the pieces of a row. `read` returns the decrypted version that a query finds first.
pub(super) async fn fetch(
    head: &LargeRow,
    owner: &str,
    read: impl AsyncFn(Query) -> Result<Option<Version>, Failure>,
) -> Result<Joined, Failure> {
    let pieces = &RefCell::new(Vec::new());
    let read = &read;
    // `fetch` asks for the pieces in order, and the only other versions are deletions.
    let version = |key: Bytes, from| async move {
        let limit = 1;
        let version = read(Query::History { key, from, limit }).await?;
        let piece = version
            .as_ref()
            .and_then(|version| version.value.as_deref());
        pieces
            .borrow_mut()
            .extend_from_slice(piece.unwrap_or_default());
        Ok::<_, Failure>(version)
    };

    let json = head.fetch(owner, version).await?.ok_or_else(|| {
        Failure::refused(
            ErrorName::InvalidRow,
            "the pieces of this large row are invalid or no longer retained",
            "read a newer version of the row",
        )
    })?;

    let pieces = pieces.take();
    Ok(Joined { json, pieces })
}
