//! Reads and writes the ids at the start of a state file. A file without ids does not have this
//! part, so that the files of earlier formats do not change.

use std::io::{self, BufRead, Read, Write};
use std::sync::Arc;

use consortium_replica::ledger::IdChunk;

use super::file::require;

const HEAD: &[u8] = b"consortium ids 1\n";
/// A chunk is far shorter than this limit, which only protects against a damaged length.
const CHUNK_BYTES_MAX: u32 = 1 << 20;

/// The inherited chunks of ids, in ascending order.
pub(super) type Ids = Vec<Arc<IdChunk>>;

/// Reads the ids, if `input` starts with any.
pub(super) fn read(input: &mut impl BufRead) -> io::Result<Ids> {
    let mut ids = Ids::new();
    if !input.fill_buf()?.starts_with(HEAD) {
        return Ok(ids);
    }
    input.consume(HEAD.len());

    for _ in 0..read_number(input)? {
        let length = read_number(input)?;
        require(length <= CHUNK_BYTES_MAX)?;
        let chunk = IdChunk::from_bytes(&read_bytes(input, length)?);
        require(chunk.is_some())?;
        ids.extend(chunk.map(Arc::new));
    }

    require(!ids.is_empty())?;
    Ok(ids)
}

/// Reads exactly `length` bytes. A file that ends earlier is malformed.
pub(super) fn read_bytes(input: &mut impl Read, length: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(length.into()).read_to_end(&mut bytes)?;
    require(bytes.len() == length as usize).map(|()| bytes)
}

pub(super) fn read_number(input: &mut impl Read) -> io::Result<u32> {
    let bytes = read_bytes(input, 4)?.try_into();
    Ok(u32::from_le_bytes(bytes.expect("four bytes were read")))
}

/// Writes the ids, or nothing if there are none.
pub(super) fn write(out: &mut impl Write, ids: &[Arc<IdChunk>]) -> io::Result<()> {
    if ids.is_empty() {
        return Ok(());
    }

    out.write_all(HEAD)?;
    out.write_all(&(ids.len() as u32).to_le_bytes())?;
    for chunk in ids {
        let bytes = chunk.to_bytes();
        out.write_all(&(bytes.len() as u32).to_le_bytes())?;
        out.write_all(&bytes)?;
    }

    Ok(())
}
