//! Encodes and decodes extents, which are runs of consecutive blocks with their batches.
//!
//! The encoding is canonical, so every member writes the same bytes. Decoding checks the hash
//! links, the body roots and the batch digests, and reports the height of the first error. It does
//! not check signatures, and it allocates no memory on the basis of an unchecked length.
//! `docs/reference/archive.md` specifies the format.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_blocks::{BLOCK_BATCHES_MAX, BatchRef, Body, Bounds, Header};
use consortium_committee::{Height, ViewId};
use consortium_crypto::{Digest, Domain};
use consortium_replica::Block;
use consortium_util::Reader;

use super::proof::PROOF_BYTES_MAX;

/// A reader for a file of an archive. Its error is [`TRUNCATED`].
type FileReader<'a> = Reader<'a, &'static str>;

/// The error for a file that ends too early.
pub(super) const TRUNCATED: &str = "it is truncated";
/// The first bytes of an extent.
const HEAD: &[u8; 20] = b"consortium extent 1\n";
/// The size of an extent's preamble, which contains the magic bytes, the chain id, the view, the
/// first and last height, and the previous digest.
pub(super) const OPENING_BYTES: u64 = 20 + 32 + 8 + 8 + 8 + 32;
/// The size of the checksum after the last block.
pub(super) const CLOSING_BYTES: u64 = 32;
/// The maximum number of blocks in an extent.
pub(crate) const EXTENT_BLOCKS_MAX: usize = 1024;
/// An extent (an archived range of blocks) ends as soon as it reaches this size in bytes.
pub(crate) const EXTENT_BYTES: u64 = 8 << 20;
/// The maximum size of an encoded header.
const HEADER_BYTES_MAX: usize = 512;
/// The maximum size of an encoded body.
const BODY_BYTES_MAX: usize = codec::ENCODED_BYTES_MAX;

/// The fields at the start of an extent, which describe its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Opening {
    /// The chain id.
    pub(crate) chain: Digest,
    /// The view that ordered all of its blocks.
    pub(crate) view: ViewId,
    /// The height of the first block.
    pub(crate) first: Height,
    /// The height of the last block.
    pub(crate) last: Height,
    /// The digest of the header before the first block.
    pub(crate) previous: Digest,
}

/// A decoded extent (range of blocks) whose hash links and digests have been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The description of its contents.
    pub(crate) opening: Opening,
    /// The blocks in order, each with its header's digest. A block's body lists only the digests of
    /// its batches. The batches themselves are in `batches`.
    pub(crate) blocks: Vec<(Block, Digest)>,
    /// The batches that the blocks refer to.
    pub(crate) batches: BTreeMap<Digest, Bytes>,
    /// For each block, the size in bytes that the encoded object would have if it ended with that
    /// block.
    pub(crate) sizes: Vec<u64>,
}

/// The reason why an extent is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub(crate) struct ExtentError {
    /// The height at which it is invalid, or `None` if the error does not concern a block.
    pub(crate) height: Option<Height>,
    /// What is wrong.
    pub(crate) what: String,
}

impl From<&str> for ExtentError {
    fn from(what: &str) -> Self {
        Self {
            height: None,
            what: what.into(),
        }
    }
}

/// Returns the maximum size of an archive object that contains blocks. An object ends only after it
/// has reached [`EXTENT_BYTES`], so its last block can exceed that target. The maximum is therefore
/// the target, plus the largest possible block with its batches, plus a proof.
pub(crate) fn extent_bytes_max(bounds: &Bounds) -> u64 {
    let batch = bounds.batch_bytes_max as u64 + 4;
    let body = (BODY_BYTES_MAX + HEADER_BYTES_MAX) as u64;
    EXTENT_BYTES + body + BLOCK_BATCHES_MAX as u64 * batch + PROOF_BYTES_MAX
}

/// Encodes an extent one block at a time.
pub(super) struct Writer(Vec<u8>);

impl Writer {
    /// Starts an extent, reserving `bytes` bytes.
    pub(super) fn new(opening: &Opening, bytes: u64) -> Self {
        let mut out = Vec::with_capacity(usize::try_from(bytes).unwrap_or_default());
        out.extend_from_slice(HEAD);
        out.extend_from_slice(opening.chain.as_bytes());
        for number in [opening.view.0, opening.first.0, opening.last.0] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(opening.previous.as_bytes());
        Self(out)
    }

    /// Appends a block's encoded header and body, and the number of batches that follow.
    pub(super) fn block(&mut self, header: &[u8], body: &[u8], batches: usize) {
        self.part(header);
        self.part(body);
        let count = u32::try_from(batches).expect("a block's batch count must fit into 32 bits");
        self.0.extend_from_slice(&count.to_le_bytes());
    }

    /// Appends a batch or another part, prefixed with its length.
    pub(super) fn part(&mut self, bytes: &[u8]) {
        put_part(&mut self.0, bytes);
    }

    /// Appends the checksum and returns the extent.
    pub(super) fn finish(self) -> Bytes {
        seal(self.0)
    }
}

/// Appends `bytes` with their length in front.
pub(super) fn put_part(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("a part of an object must be under 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Returns the encoded size of a block with its batches. An archive object stores each batch only
/// once, so the caller must leave a batch's length out of `batches` if an earlier block in the
/// object already has that batch.
pub(super) fn block_bytes(header: usize, body: usize, batches: impl Iterator<Item = u64>) -> u64 {
    let batches: u64 = batches.map(|length| 4 + length).sum();
    12 + header as u64 + body as u64 + batches
}

/// Returns `body` as it is archived, with inline batches replaced by their digests.
pub(super) fn named(body: &Body) -> Body {
    if let Body::Transactions(batches) = body {
        let named = batches.iter().map(|batch| BatchRef::Named(batch.digest()));
        return Body::Transactions(named.collect());
    }
    body.clone()
}

/// Appends the digest of `bytes` as a checksum.
pub(super) fn seal(mut bytes: Vec<u8>) -> Bytes {
    let digest = Digest::of(Domain::Archive, &bytes);
    bytes.extend_from_slice(digest.as_bytes());
    bytes.into()
}

/// Splits off the checksum, and returns the contents and whether the checksum matches.
pub(super) fn sealed(bytes: &Bytes) -> Option<(Bytes, bool)> {
    let at = bytes.len().checked_sub(CLOSING_BYTES as usize)?;
    let content = bytes.slice(..at);
    let digest = bytes.slice(at..);
    let is_whole = Digest::of(Domain::Archive, &content).as_bytes()[..] == digest[..];
    Some((content, is_whole))
}

impl Extent {
    /// Decodes and checks an extent. The error gives the first invalid height.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, ExtentError> {
        let (content, is_whole) = sealed(bytes).ok_or(TRUNCATED)?;
        let (opening, mut reader) = read_opening(&content)?;

        let invalid_range = "its range of heights is invalid";
        let distance = opening.last.0.checked_sub(opening.first.0);
        let count = distance.ok_or(invalid_range)?.saturating_add(1);
        if count > EXTENT_BLOCKS_MAX as u64 || opening.first == Height(0) {
            return Err(invalid_range.into());
        }

        let mut extent = Self {
            opening,
            blocks: Vec::new(),
            batches: BTreeMap::new(),
            sizes: Vec::new(),
        };
        let length = bytes.len() as u64;
        for height in (0..count).map(|offset| opening.first.plus(offset)) {
            let taken = extent.block(height, &mut reader, &content);
            taken.map_err(|what| ExtentError {
                height: Some(height),
                what: format!("block {height}: {what}"),
            })?;
            extent.sizes.push(length - reader.rest().len() as u64);
        }

        if !reader.is_empty() {
            let left = reader.rest().len();
            return Err(ExtentError {
                height: Some(opening.last),
                what: format!("{left} unexpected bytes follow the last block"),
            });
        }

        if !is_whole {
            return Err("its contents do not match its checksum".into());
        }
        Ok(extent)
    }

    /// Returns the last header and its digest.
    pub(crate) fn last(&self) -> (&Header, Digest) {
        let (block, digest) = self
            .blocks
            .last()
            .expect("a decoded range of blocks must not be empty");
        (&block.header, *digest)
    }

    /// Decodes the next block. `content` is the buffer from which the reader reads.
    fn block(
        &mut self,
        height: Height,
        reader: &mut FileReader<'_>,
        content: &Bytes,
    ) -> Result<(), String> {
        let wrong = |error: codec::DecodeError| error.to_string();
        let header: Header = codec::decode(reader.prefixed()?, HEADER_BYTES_MAX).map_err(wrong)?;
        let body: Body = codec::decode(reader.prefixed()?, BODY_BYTES_MAX).map_err(wrong)?;
        let digest = header.digest();

        self.check_parent(height, &header)?;
        if header.body != body.root() {
            return Err("its body does not match its header".into());
        }

        let mut fresh: Vec<Digest> = Vec::new();
        let mut seen = BTreeSet::new();
        for batch in body.batches() {
            let BatchRef::Named(digest) = batch else {
                return Err("its body embeds a batch instead of referring to it by digest".into());
            };
            if !self.batches.contains_key(digest) && seen.insert(digest) {
                fresh.push(*digest);
            }
        }

        let got = reader.u32()? as usize;
        if got != fresh.len() {
            let want = fresh.len();
            return Err(format!(
                "the archive file stores {got} batches after this block, but should store {want}"
            ));
        }

        for digest in fresh {
            let bytes = content.slice_ref(reader.prefixed()?);
            if Digest::of(Domain::Batch, &bytes) != digest {
                return Err(format!("batch {digest} does not match its digest"));
            }
            self.batches.insert(digest, bytes);
        }

        self.blocks.push((Block { header, body }, digest));
        Ok(())
    }

    fn check_parent(&self, height: Height, header: &Header) -> Result<(), String> {
        let Opening { chain, view, .. } = self.opening;
        if header.height != height {
            return Err(format!(
                "block {} was found where this block was expected",
                header.height
            ));
        }
        if header.chain != chain {
            return Err(format!("it belongs to chain {}", header.chain));
        }
        if header.view != view {
            return Err(format!(
                "it belongs to view {}, but the archive file belongs to view {view}",
                header.view
            ));
        }

        let Some((parent, digest)) = self.blocks.last() else {
            if header.previous != self.opening.previous {
                return Err(
                    "its parent digest differs from the one in the archive file's header".into(),
                );
            }
            return Ok(());
        };
        let linked = header.follows(&parent.header, digest);
        linked.map_err(|error| error.to_string())
    }
}

/// Returns a reader for the bytes that follow `head`, which names the file's type and version.
pub(super) fn after_head<'a>(bytes: &'a [u8], head: &[u8]) -> Result<FileReader<'a>, &'static str> {
    let other = "it does not start with the expected file type and version";
    let rest = bytes.strip_prefix(head).ok_or(other)?;
    Ok(Reader::with_error(rest, TRUNCATED))
}

/// Reads the preamble of the extent in `bytes`, and returns it with a reader for the blocks.
pub(super) fn read_opening(bytes: &[u8]) -> Result<(Opening, FileReader<'_>), &'static str> {
    let mut reader = after_head(bytes, HEAD)?;
    let opening = Opening {
        chain: Digest(reader.array()?),
        view: ViewId(reader.u64()?),
        first: Height(reader.u64()?),
        last: Height(reader.u64()?),
        previous: Digest(reader.array()?),
    };
    Ok((opening, reader))
}
