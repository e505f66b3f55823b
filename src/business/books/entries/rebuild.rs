//! Writes a lost book again from an archive of blocks.
//!
//! The members' state has all pages of a book only while its closing is in the phase `copying`.
//! There is such a state after at least one block, even if dropping takes only one, because a
//! confirmation must name the digest that an earlier block has computed. We load the newest
//! checkpoint from before the closing, and execute blocks until we reach that state. If blocks are
//! missing or damaged on the way, we try the next checkpoint.
//!
//! Invariants:
//! - Pages are taken only from a state whose closing has the wanted content digest, so a cancelled
//!   closing of the same prefix cannot be mistaken for it. Enforced by `stage_of`.
//! - No value is written that the archive, the replayed state or the caller knows to be erased.
//!   Tested by `a_lost_book_is_rebuilt_from_blocks_without_its_erased_values`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::{FOLDER, Name, Place};
use consortium_offline::archived_values;
use consortium_offline::{ArchiveReader, ReadArchiveError, VerifyError};
use consortium_records::closed::{Batch, Source as ClosedSource};
use consortium_records::{Closing, Phase, Query, digest_in};
use consortium_storage::{Objects, in_parallel};

use super::book::versions_of;
use super::{Archive, ArchiveQueryError, batch_bytes};
use crate::{BATCH_BYTES, BookError, Books, Folder, Lineage};

/// The result of [`rebuild_book`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rebuilt {
    /// The target now has all pages of the book.
    Written {
        /// The number of forgettable values that are not erased, and that the archive of blocks
        /// lacks. The target may have some of them already.
        missing_values: u64,
    },
    /// The archive of blocks cannot supply the book, and nothing was written.
    Unavailable {
        /// Why not, as a clause such as "the archive lacks the blocks 1 to 80".
        reason: String,
    },
}

/// Writes the book of `closing` to `target`, from the checkpoints and blocks in `archive`.
///
/// `closing` must be sealed, and may be in any later phase. The values go to the folder of the
/// archive's chain, so `closing` must be that chain's.
///
/// This writes the pages, and each forgettable value that `archive` has, unless `is_erased` is true
/// for its key. The caller must claim the book first. Afterwards it must verify the book, store its
/// anchor, and apply the erasures again, because a value may have been forgotten meanwhile.
///
/// It blocks, and can take as long as a restore. `progress` is called often, and receives the
/// processed and the total bytes of the current stage: the checkpoint, the blocks, or the pages.
///
/// # Errors
///
/// Fails if a store or the temporary directory cannot be used, or if the blocks need a newer
/// release, so it is worth trying again later. Missing or damaged blocks are not an error.
pub fn rebuild_book(
    archive: &Archive,
    closing: &Closing,
    target: &Books,
    is_erased: &dyn Fn(&[u8]) -> bool,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Rebuilt, ArchiveQueryError> {
    let Some(content) = closing.content else {
        let reason = "the closing is still being sealed".into();
        return Ok(Rebuilt::Unavailable { reason });
    };

    let (reader, source) = match find_state(archive, closing, progress)? {
        Search::Found(reader, source) => (reader, source),
        Search::Failed { reason } => return Ok(Rebuilt::Unavailable { reason }),
    };
    let lineage = Lineage::of(archive.genesis());
    let values = Values {
        objects: reader.objects(),
        chain: archive.genesis().chain(),
        folder: target.claim_folder(&content, &closing.prefix, lineage)?,
        target,
    };

    let mut writer = target.write(&content);
    if closing.is_forgettable {
        target.expect_values(&values.folder)?;
    }

    let mut next = Some(Bytes::new());
    let mut bytes = 0;
    let mut missing_values = 0;
    while let Some(from) = next {
        let batch = source.pages(&closing.prefix, &from, BATCH_BYTES, &|_| None);
        let batch = batch.map_err(BookError::Unanswered)?;

        // A batch repeats the ancestors of its first leaf.
        for page in batch.pages.iter().filter(|page| page.id.low >= from) {
            writer.add(page.id.low.clone(), page.id.level, &page.bytes)?;
        }
        if closing.is_forgettable {
            let wanted = wanted_values(&source, &closing.prefix, &batch, is_erased)?;
            let missing = in_parallel(&wanted, |(key, versions)| values.copy(key, versions))?;
            missing_values += missing.iter().sum::<u64>();
        }

        bytes += batch_bytes(&batch);
        progress(bytes.min(closing.bytes), closing.bytes);
        next = batch.next;
    }

    writer.finish()?;
    Ok(Rebuilt::Written { missing_values })
}

enum Search {
    Found(Box<ArchiveReader>, ClosedSource),
    Failed { reason: String },
}

/// Whether a state is before, in or after the phase in which it has the wanted pages.
enum Stage {
    Earlier,
    Copying(ClosedSource),
    Later,
}

fn stage_of(reader: &ArchiveReader, wanted: &Closing) -> Stage {
    let Some(source) = ClosedSource::of(&*reader.application().reader()) else {
        return Stage::Later;
    };

    match source.closing_of(&wanted.prefix) {
        Some(found) if found.phase > Phase::Copying => Stage::Later,
        Some(found) if found.prefix == wanted.prefix && found.content == wanted.content => {
            Stage::Copying(source)
        }
        Some(_) | None => Stage::Earlier,
    }
}

/// Looks for a state that has all pages of `closing`.
fn find_state(
    archive: &Archive,
    closing: &Closing,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Search, ArchiveQueryError> {
    let (mut starts, mut index) = match archive.blocks() {
        Ok(reader) => reader.starts_around(closing.closed_by.time_us),
        Err(ArchiveQueryError::Blocks(error)) => {
            let reason = reason_of(error)?;
            return Ok(Search::Failed { reason });
        }
        Err(error) => return Err(error),
    };

    let mut first_reason = None;
    while let Some(&start) = starts.get(index) {
        // A reader cannot be used after an error, so each attempt has its own.
        let mut reader = archive.blocks()?;
        if let Err(error) = reader.start_at(start, progress) {
            first_reason.get_or_insert(reason_of(error)?);
            starts.remove(index);
            index = index.saturating_sub(1);
            continue;
        }

        let stage = execute_until_copying(&mut reader, closing, progress);
        let reached = reader.header().height;
        match stage {
            Ok(Stage::Copying(source)) => return Ok(Search::Found(Box::new(reader), source)),
            Ok(Stage::Later) => {
                // Times mislead if an earlier ledger with a faster clock has closed the prefix. Its
                // final state is then the one to try.
                starts.truncate(index);
                index = 0;
                continue;
            }
            Ok(Stage::Earlier) => first_reason.get_or_insert(match reader.next_gap() {
                Some(last) => format!("the archive lacks the blocks {} to {last}", reached.next()),
                None => format!("the archive ends at block {reached}, before the closing"),
            }),
            Err(error) => first_reason.get_or_insert(reason_of(error)?),
        };

        let tried = starts.partition_point(|height| *height <= reached.max(start));
        starts.drain(..tried);
        index = 0;
    }

    let inherited = || "the keys were dropped before this ledger's first block".to_owned();
    let reason = first_reason.unwrap_or_else(inherited);
    Ok(Search::Failed { reason })
}

/// Executes blocks while the state is earlier than the wanted one. It stops before a gap, because
/// the checkpoint after the gap may be the only state that has the pages.
fn execute_until_copying(
    reader: &mut ArchiveReader,
    closing: &Closing,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Stage, ReadArchiveError> {
    loop {
        let stage = stage_of(reader, closing);
        if !matches!(stage, Stage::Earlier) || reader.next_gap().is_some() || !reader.advance()? {
            return Ok(stage);
        }

        let (done, total) = reader.progress();
        progress(done, total);
    }
}

/// Describes something that the archive lacks, or returns the error if it may be temporary.
fn reason_of(error: ReadArchiveError) -> Result<String, ReadArchiveError> {
    let is_lacking = matches!(
        error,
        ReadArchiveError::Invalid { .. }
            | ReadArchiveError::Unreadable(
                VerifyError::NothingArchived { .. } | VerifyError::Carried(_)
            )
    );
    if is_lacking {
        return Ok(error.to_string());
    }
    Err(error)
}

/// The numbers and salted digests of some versions of one key.
type Versions = Vec<(u64, Digest)>;

/// Returns the keys in `batch`, each with its versions whose values are not erased.
fn wanted_values(
    source: &ClosedSource,
    prefix: &Bytes,
    batch: &Batch,
    is_erased: &dyn Fn(&[u8]) -> bool,
) -> Result<Vec<(Bytes, Versions)>, BookError> {
    let mut wanted = BTreeMap::<Bytes, Versions>::new();
    for entry in versions_of(source, prefix, batch)? {
        let Some(version) = entry.version else {
            continue;
        };
        let Some(digest) = version.value.as_deref().and_then(digest_in) else {
            continue;
        };

        // The page of an earlier version does not say whether it was forgotten.
        let query = Query::History {
            key: entry.key.clone(),
            from: Some(version.number),
            limit: 1,
        };
        let history = source.answer(&query, &|_| None);
        let history = history.map_err(BookError::Unanswered)?.entries;
        let mut history = history.iter().flat_map(|entry| &entry.version);

        if !history.any(|version| version.is_forgotten) && !is_erased(&entry.key) {
            let versions = wanted.entry(entry.key).or_default();
            versions.push((version.number, digest));
        }
    }
    Ok(wanted.into_iter().collect())
}

/// Copies forgettable values from an archive of blocks to a book.
struct Values<'a> {
    objects: &'a Objects,
    chain: Digest,
    folder: Folder,
    target: &'a Books,
}

impl Values<'_> {
    /// Copies `versions` of `key`, and returns how many of them are missing or damaged.
    fn copy(&self, key: &[u8], versions: &Versions) -> Result<u64, BookError> {
        let chain = &self.chain;
        let place = Place::of(key);

        // An object lock can keep a value after its erasure, but the marker still shows that.
        let listed = self.objects.list(&format!("{chain}/{FOLDER}/{place}"))?;
        let names = listed.iter().map(|object| &object.name);
        let names = names.filter_map(|name| Some(archived_values::parse(chain, name)?.1));
        let floor = Name::floor(&Vec::from_iter(names));

        let mut missing = 0;
        for (number, digest) in versions.iter().filter(|(number, _)| *number >= floor) {
            match archived_values::fetch(self.objects, chain, &place, *number, *digest)? {
                Ok(Some(salted)) => self.target.put_value(&self.folder, &salted)?,
                Ok(None) | Err(_) => missing += 1,
            }
        }
        Ok(missing)
    }
}
