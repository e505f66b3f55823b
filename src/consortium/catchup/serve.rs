//! Builds the responses to other members' requests for stored blocks, batches and certificates.
//!
//! The driver calls this with its own storage as the [`Archive`]. A range of blocks (an *extent*)
//! always ends at a certified height, so that the receiver can verify it.

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_bootstrap::Ask;
use consortium_committee::{Certificate, Height, Taken, ViewId};
use consortium_crypto::Digest;

use crate::contract::Wanted;
use crate::gate::Say;
use crate::message::{Block, DIGESTS_MAX, EXTENT_BLOCKS_MAX, Extent, Message};

/// The maximum total size of the blocks in one response to a request for blocks.
pub const EXTENT_BYTES_MAX: usize = 3 << 20;

/// The size after which no further batch is added to a response.
pub const BATCHES_BYTES_MAX: usize = 4 << 20;

/// We advise a lagging member to fetch a checkpoint only if its missing blocks span at least this
/// many log files, because loading a checkpoint has a fixed cost.
const LONG_FILES: u64 = 2;

/// Returns the height of the snapshot `taken`, if fetching the snapshot would be much faster than
/// fetching blocks. The blocks in question run from the height `from` to the snapshot.
///
/// The snapshot counts as faster if those blocks fill at least `LONG_FILES` log files, and the
/// files are together more than twice as large as the snapshot. Each file has `file_bytes` bytes.
/// The callback `file` returns the number of the log file that contains a block, or `None` if the
/// block is not stored.
///
/// # Errors
///
/// Returns any error from `file`.
pub fn shorter<E>(
    from: Height,
    taken: &Taken,
    file_bytes: u64,
    file: impl Fn(Height) -> Result<Option<u64>, E>,
) -> Result<Option<Height>, E> {
    if from > taken.height {
        return Ok(None);
    }

    let first = file(from)?;
    let last = file(taken.height)?;
    let Some((first, last)) = first.zip(last) else {
        return Ok(None);
    };

    let files = last.saturating_sub(first);
    let is_long = files >= LONG_FILES && files.saturating_mul(file_bytes) / 2 > taken.bytes;
    Ok(is_long.then_some(taken.height))
}

/// Read access to a member's stored chain.
pub trait Archive {
    /// Returns the applied block at `height`.
    fn block(&self, height: Height) -> Option<Block>;

    /// Returns the lowest stored block certificate at or above `height`.
    fn certificate_at_or_after(&self, height: Height) -> Option<Certificate>;

    /// Returns the encoded batch with this digest.
    fn batch(&self, digest: &Digest) -> Option<Bytes>;

    /// Returns the lowest height that has not been pruned.
    fn first(&self) -> Height {
        Height(1)
    }

    /// Returns the height of a certified snapshot, if fetching it would take far fewer bytes than
    /// fetching the blocks from height `from` up to the snapshot.
    fn shorter(&self, _from: Height) -> Option<Height> {
        None
    }
}

/// Returns the response to a request. It is empty if the archive does not have the data.
pub fn answer(archive: &dyn Archive, wanted: &Wanted) -> Vec<Message> {
    match wanted {
        Wanted::Blocks(from) if *from < archive.first() => {
            vec![Message::Pruned(archive.first())]
        }
        Wanted::Blocks(from) => {
            let shorter = archive.shorter(*from).map(Message::Shorter);
            let extent = extent(archive, *from).map(Message::Extent);
            shorter.into_iter().chain(extent).collect()
        }
        Wanted::End(view, newest) => end(archive, *view, *newest)
            .map(Message::Certificate)
            .into_iter()
            .collect(),
        Wanted::Batches(digests) => {
            let asked = digests.iter().take(DIGESTS_MAX);
            let held = asked.filter_map(|digest| archive.batch(digest));

            // If some batches do not fit in this response, the member will request them again.
            let mut response = Vec::new();
            let mut bytes = 0;
            for batch in held {
                if bytes >= BATCHES_BYTES_MAX {
                    break;
                }
                bytes += batch.len();
                response.push(Message::Batch(batch));
            }
            response
        }
        Wanted::Final(height) => match archive.block(*height) {
            Some(Block { header, .. }) => {
                vec![Say::Final((*height, header.digest())).in_view(header.view)]
            }
            None if *height < archive.first() => vec![Message::Pruned(archive.first())],
            None => Vec::new(),
        },
        // The driver serves bootstrap requests itself, from its snapshots.
        Wanted::Bootstrap(_) => Vec::new(),
    }
}

/// Converts a bootstrapping member's request for blocks or batches to a [`Wanted`]. Returns `None`
/// for other requests.
pub fn above(ask: &Ask) -> Option<Wanted> {
    if let Ask::Blocks(from) = ask {
        return Some(Wanted::Blocks(*from));
    }
    if let Ask::Batches(batches) = ask {
        return Some(Wanted::Batches(batches.clone()));
    }
    None
}

/// Builds the longest range of blocks that fits in one response, so that a member that is far
/// behind needs few round trips.
fn extent(archive: &dyn Archive, from: Height) -> Option<Extent> {
    let mut blocks = Vec::new();
    let mut bytes = 0;
    let mut last: Option<Certificate> = None;

    loop {
        let next = last.as_ref().map_or(from, |held| held.ballot.height.next());
        let Some((more, certificate)) = stretch(archive, from, next, &mut bytes) else {
            break;
        };

        let view = certificate.ballot.view;
        if last.as_ref().is_some_and(|held| held.ballot.view != view) {
            break; // The receiver must verify the end of a view before anything in the next.
        }

        blocks.extend(more);
        last = Some(certificate);
    }

    last.map(|certificate| Extent {
        blocks,
        certificate,
    })
}

/// Finds the certificate that ended `view`, by following the references between reconfiguration
/// blocks backwards from the block at height `newest`.
fn end(archive: &dyn Archive, view: ViewId, newest: Height) -> Option<Certificate> {
    let mut at = newest;
    loop {
        let block = archive.block(at)?;
        if block.header.view == view {
            let certificate = archive.certificate_at_or_after(at)?;
            return (certificate.ballot.height == at).then_some(certificate);
        }

        let before = block.header.reconfiguration.height;
        if block.header.view < view || before >= at {
            return None;
        }
        at = before;
    }
}

/// Reads the blocks from height `next` to the first certified height. Returns `None` if a block is
/// missing, or if the blocks do not fit in the response. The response starts at height `from`, and
/// `bytes` is its size so far.
fn stretch(
    archive: &dyn Archive,
    from: Height,
    next: Height,
    bytes: &mut usize,
) -> Option<(Vec<Block>, Certificate)> {
    let certificate = archive.certificate_at_or_after(next)?;
    let last = certificate.ballot.height;
    assert!(
        last >= next,
        "the certificate must be at or above the requested height"
    );

    if last.0 - from.0 >= EXTENT_BLOCKS_MAX as u64 {
        return None;
    }

    let mut blocks = Vec::new();
    for height in next.0..=last.0 {
        let block = archive.block(Height(height))?;
        *bytes += codec::encode(&block).len();
        if *bytes > EXTENT_BYTES_MAX {
            return None;
        }
        blocks.push(block);
    }
    Some((blocks, certificate))
}
