//! The snapshot format of the `kv` application.
//!
//! A state has exactly one encoding, so all members produce the same snapshot segments. Each
//! segment holds the largest subtree of the trie that fits in it, so changing an entry affects only
//! the segment that contains the entry. Decoding is streamed, and needs little memory besides the
//! map.
//!
//! The stream consists of the version (u8), the height (u64), the number of entries (u64), and the
//! entries in the order of their keys' digests. Each entry is a key and a value, both prefixed with
//! their length (u32). Integers are little-endian, and trailing bytes are not allowed.

use bytes::{Buf, Bytes, BytesMut};

use super::super::map::{KEY, KEY_BYTES_MAX, Map, VALUE, VALUE_BYTES_MAX, key_path};
use super::super::read::{check_end, cursor_over, unknown};
use super::super::{Chunks, RestoreError};
use super::StateBuilder;

/// The format version, which is the first byte of a snapshot.
pub const SNAPSHOT_VERSION: u8 = 1;

/// The size of an entry's two length prefixes.
const ENTRY_OVERHEAD: u64 = 4 + 4;

/// The maximum size of an encoded entry.
const ENTRY_BYTES_MAX: usize = 4 + KEY_BYTES_MAX + 4 + VALUE_BYTES_MAX;

const HEAD_BYTES: usize = 1 + 8 + 8;

pub(super) fn write(
    map: &Map,
    height: u64,
    piece_bytes: usize,
) -> impl Iterator<Item = Bytes> + Send + use<> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    head.push(SNAPSHOT_VERSION);
    head.extend_from_slice(&height.to_le_bytes());
    head.extend_from_slice(&map.len().to_le_bytes());

    let pieces = map.pieces(ENTRY_OVERHEAD, piece_bytes);
    let body = pieces.map(|entries| {
        let mut piece = Vec::new();
        for (key, value) in entries {
            KEY.write(&key, &mut piece)
                .expect("a key in the map must be within the size limit");
            VALUE
                .write(&value, &mut piece)
                .expect("a value in the map must be within the size limit");
        }
        Bytes::from(piece)
    });

    std::iter::once(Bytes::from(head)).chain(body)
}

pub(super) fn read(chunks: Chunks<'_>, state_bytes_max: u64) -> Result<(Map, u64), RestoreError> {
    let mut stream = Stream {
        chunks,
        buffer: BytesMut::new(),
    };

    stream.fill(HEAD_BYTES)?;
    let mut head = cursor_over(&stream.buffer);
    let version = head.u8()?;
    if version != SNAPSHOT_VERSION {
        return Err(unknown("snapshot version", version).into());
    }

    let height = head.u64()?;
    let count = head.u64()?;
    stream.buffer.advance(HEAD_BYTES);

    let mut builder = StateBuilder::new(state_bytes_max);
    let mut last = None;
    for index in 0..count {
        let (key, value) = stream.entry()?;
        let path = Some(key_path(&key));
        if path <= last {
            return Err(RestoreError::Order { index });
        }
        last = path;
        builder.add(key, value)?;
    }

    stream.fill(1)?;
    check_end(&stream.buffer)?;
    Ok((builder.finish()?, height))
}

/// A buffered reader over a snapshot's chunks.
struct Stream<'a> {
    chunks: Chunks<'a>,
    /// The buffered bytes that have not been read yet. The buffer is always smaller than one entry
    /// plus one chunk.
    buffer: BytesMut,
}

impl Stream<'_> {
    /// Buffers chunks until `count` bytes are available or the input ends.
    fn fill(&mut self, count: usize) -> Result<(), RestoreError> {
        while self.buffer.len() < count {
            let Some(chunk) = self.chunks.next() else {
                break;
            };
            self.buffer.extend_from_slice(&chunk?);
        }
        Ok(())
    }

    fn entry(&mut self) -> Result<(Bytes, Bytes), RestoreError> {
        self.fill(ENTRY_BYTES_MAX)?;
        let mut cursor = cursor_over(&self.buffer);

        // Copy the bytes, so that an entry does not keep a whole chunk in memory.
        let key = Bytes::copy_from_slice(KEY.read(&mut cursor)?);
        let value = Bytes::copy_from_slice(VALUE.read(&mut cursor)?);

        let left = cursor.rest().len();
        self.buffer.advance(self.buffer.len() - left);
        Ok((key, value))
    }
}
