//! Reads the entries of a ledger from its archive, without a running member.
//!
//! A closed prefix is read from its *book*, which needs no blocks. Anything else needs the state at
//! the archive's end, and so the execution of the blocks after its newest checkpoint. Both answer
//! queries with proofs, as a member does, so the client's code verifies and opens their pages.

mod archive;
mod book;
mod error;
mod rebuild;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_client::Page;
use consortium_client::entries::{Entries, Error};
use consortium_crypto::Digest;
use consortium_datadir::member_dir::read_genesis;
use consortium_records::{LIMIT, Query, digest_in};

pub use self::archive::Archive;
pub use self::book::{Book, StandIn, batch_bytes};
pub use self::error::ArchiveQueryError;
pub use self::rebuild::{Rebuilt, rebuild_book};

/// Returns the entries in the archive at `url`, verified against the genesis file `genesis_file`.
///
/// `url` is a directory or the address of an object store, as for `consortium archive`. A key in a
/// closed prefix is read from the archive's book. The first read of any other key executes the
/// blocks after the archive's newest checkpoint, which can take long. All later reads show that
/// same state, so call this again to see what has been archived since.
///
/// # Errors
///
/// [`Error::Archive`] if the genesis file or the address is invalid.
pub async fn archive_entries(url: &str, genesis_file: impl AsRef<Path>) -> Result<Entries, Error> {
    let url = url.to_owned();
    let genesis_file = genesis_file.as_ref().to_owned();
    let open = move || Archive::open(&url, read_genesis(&genesis_file)?, &genesis_file);

    let archive = tokio::task::spawn_blocking(open).await;
    let archive = archive.map_err(|error| Error::Archive(error.into()))??;
    Ok(Entries::of_source(Arc::new(archive)))
}

/// Returns whether the history of `key` says that its value with `digest` was forgotten. `page`
/// answers a query.
fn was_forgotten(
    key: &[u8],
    digest: Digest,
    page: impl Fn(&Query) -> Result<Page, ArchiveQueryError>,
) -> Result<bool, ArchiveQueryError> {
    let mut next = Some(Query::History {
        key: Bytes::copy_from_slice(key),
        from: None,
        limit: LIMIT,
    });

    while let Some(query) = next {
        let answer = page(&query)?.answer;
        for version in answer.versions() {
            if version.value.as_deref().and_then(digest_in) == Some(digest) {
                return Ok(version.is_forgotten);
            }
        }

        next = query.after(&answer);
    }

    Ok(false)
}
