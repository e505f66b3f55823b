//! Reads and writes a state file as a stream, so that only one entry is in memory at a time.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom, Take, Write};

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey};

/// The first bytes of a state file.
const HEAD: &[u8; 19] = b"consortium state 1\n";

/// The client key and sequence number of each unexpired transaction, with its expiry converted to
/// a height of the successor ledger.
pub(crate) type Names = BTreeMap<(PublicKey, u64), Height>;

/// A key and its value, or the reason why they cannot be read.
pub(crate) type Entry = io::Result<(Bytes, Bytes)>;

/// Iterates over the entries of a state file, and ends after the first error.
pub(crate) struct Entries<R> {
    input: Take<R>,
    entries_left: u64,
}

/// Reads the names from `input`, which has `bytes` bytes. Malformed input gives an error of the
/// kind [`io::ErrorKind::InvalidData`].
pub(crate) fn read<R: Read>(input: R, bytes: u64) -> io::Result<(Names, Entries<R>)> {
    let mut input = input.take(bytes);
    require(array(&mut input)? == *HEAD)?;

    let mut names = Names::new();
    for _ in 0..number(&mut input)? {
        let name = (PublicKey(Digest(array(&mut input)?)), number(&mut input)?);
        require(names.last_key_value().is_none_or(|(last, _)| *last < name))?;
        names.insert(name, Height(number(&mut input)?));
    }

    let entries_left = number(&mut input)?;
    Ok((
        names,
        Entries {
            input,
            entries_left,
        },
    ))
}

impl<R: Read> Entries<R> {
    fn entry(&mut self) -> Entry {
        require(self.entries_left > 0)?;
        self.entries_left -= 1;
        Ok((self.part()?, self.part()?))
    }

    fn part(&mut self) -> io::Result<Bytes> {
        let length = u32::from_le_bytes(array(&mut self.input)?);
        require(u64::from(length) <= self.input.limit())?;

        let mut part = vec![0; length as usize];
        self.input.read_exact(&mut part)?;
        Ok(part.into())
    }
}

impl<R: Read> Iterator for Entries<R> {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        if self.entries_left == 0 && self.input.limit() == 0 {
            return None;
        }

        Some(self.entry().inspect_err(|_| {
            self.entries_left = 0;
            self.input.set_limit(0);
        }))
    }
}

/// Writes a whole state file.
pub(crate) fn write(
    out: &mut (impl Write + Seek),
    names: &Names,
    entries: impl Iterator<Item = Entry>,
) -> io::Result<()> {
    out.write_all(HEAD)?;

    out.write_all(&(names.len() as u64).to_le_bytes())?;
    for ((client, sequence), last) in names {
        out.write_all(client.as_bytes())?;
        out.write_all(&sequence.to_le_bytes())?;
        out.write_all(&last.0.to_le_bytes())?;
    }

    // The number of entries is known only at the end.
    let count_offset = out.stream_position()?;
    let mut count = 0u64;
    out.write_all(&count.to_le_bytes())?;
    for entry in entries {
        let (key, value) = entry?;
        for part in [key, value] {
            let length = u32::try_from(part.len()).map_err(io::Error::other)?;
            out.write_all(&length.to_le_bytes())?;
            out.write_all(&part)?;
        }
        count += 1;
    }

    out.seek(SeekFrom::Start(count_offset))?;
    out.write_all(&count.to_le_bytes())
}

fn array<const N: usize>(input: &mut Take<impl Read>) -> io::Result<[u8; N]> {
    require(N as u64 <= input.limit())?;
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

fn number(input: &mut Take<impl Read>) -> io::Result<u64> {
    array(input).map(u64::from_le_bytes)
}

/// Reports the file as malformed unless `condition` holds.
pub(crate) fn require(condition: bool) -> io::Result<()> {
    if condition {
        Ok(())
    } else {
        Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it is malformed",
        ))
    }
}
