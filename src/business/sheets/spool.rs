//! Holds the entries of an import in a temporary file, so that exactly what was checked is written,
//! even if the user's file changes meanwhile. The file has no name, so it ends with the process.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;

use crate::Entry;

/// Stands for an entry without an exported version. No version reaches this number.
const NO_VERSION: u64 = u64::MAX;

/// Reads a file from an offset, independently of its other readers.
pub(crate) struct Section<'a> {
    pub(crate) file: &'a File,
    pub(crate) offset: u64,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

pub(crate) fn read_number(input: &mut impl Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

pub(crate) fn read_part(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut part = vec![0; read_number(input)? as usize];
    input.read_exact(&mut part)?;
    Ok(part)
}

pub(crate) fn write_part(part: &[u8], output: &mut impl Write) -> io::Result<()> {
    output.write_all(&(part.len() as u64).to_le_bytes())?;
    output.write_all(part)
}

/// Entries in the order in which they were added. Call [`Spool::flush`] before reading them.
pub struct Spool {
    file: BufWriter<File>,
    bytes: u64,
}

/// An entry in a [`Spool`].
#[derive(Debug)]
pub struct Spooled {
    /// The entry's position in the spool.
    pub offset: u64,
    /// The number that was last given to [`Spool::mark`], or 0.
    pub mark: u64,
    /// The entry.
    pub entry: Entry,
}

impl Spool {
    /// Creates an empty spool in the system's temporary directory.
    pub fn new() -> io::Result<Self> {
        let file = BufWriter::with_capacity(64 << 10, tempfile::tempfile()?);
        Ok(Self { file, bytes: 0 })
    }

    /// Adds an entry, and returns its offset.
    pub fn push(&mut self, entry: &Entry) -> io::Result<u64> {
        self.file.write_all(&0_u64.to_le_bytes())?;
        self.file.write_all(&entry.line.to_le_bytes())?;
        let version = entry.exported_version.unwrap_or(NO_VERSION);
        self.file.write_all(&version.to_le_bytes())?;
        write_part(&entry.key, &mut self.file)?;
        write_part(&entry.value, &mut self.file)?;
        let untyped_value = entry.untyped_value.as_deref().unwrap_or_default();
        write_part(untyped_value, &mut self.file)?;
        write_part(entry.hidden_fields.join(" ").as_bytes(), &mut self.file)?;
        write_part(&edit_bytes(entry), &mut self.file)?;

        let offset = self.bytes;
        self.bytes += size_of_record(entry);
        Ok(offset)
    }

    /// Makes the entries readable.
    pub fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    /// Stores a number with the entry at `offset`.
    pub fn mark(&self, offset: u64, mark: u64) -> io::Result<()> {
        let file = self.file.get_ref();
        file.write_all_at(&mark.to_le_bytes(), offset)
    }

    /// Reads the entry at `offset`.
    pub fn get(&self, offset: u64) -> io::Result<Spooled> {
        let file = self.file.get_ref();
        let mut input = BufReader::with_capacity(512, Section { file, offset });
        read_record(&mut input, offset)
    }

    /// Reads all entries.
    pub fn iter(&self) -> impl Iterator<Item = io::Result<Spooled>> {
        let file = self.file.get_ref();
        let mut offset = 0;
        let mut input = BufReader::with_capacity(64 << 10, Section { file, offset });

        std::iter::from_fn(move || {
            if offset >= self.bytes {
                return None;
            }

            let record = read_record(&mut input, offset);
            offset = match &record {
                Ok(spooled) => offset + size_of_record(&spooled.entry),
                Err(_) => self.bytes,
            };
            Some(record)
        })
    }
}

fn edit_bytes(entry: &Entry) -> Vec<u8> {
    serde_json::to_vec(&entry.edit).expect("an edit has only strings as keys")
}

fn size_of_record(entry: &Entry) -> u64 {
    let untyped_bytes = entry.untyped_value.as_ref().map_or(0, Vec::len);
    let hidden_bytes = entry.hidden_fields.join(" ").len();
    let parts_bytes = entry.key.len() + entry.value.len() + untyped_bytes + hidden_bytes;
    // Three numbers and the lengths of five parts.
    let fixed_bytes = size_of::<[u64; 8]>();
    (fixed_bytes + parts_bytes + edit_bytes(entry).len()) as u64
}

fn read_record(input: &mut impl Read, offset: u64) -> io::Result<Spooled> {
    let mark = read_number(input)?;
    let line = read_number(input)?;
    let exported_version = Some(read_number(input)?).filter(|version| *version != NO_VERSION);
    let key = read_part(input)?;
    let value = read_part(input)?;
    let untyped_value = Some(read_part(input)?).filter(|value| !value.is_empty());
    let hidden_fields = String::from_utf8(read_part(input)?).map_err(io::Error::other)?;
    let edit = serde_json::from_slice(&read_part(input)?)?;

    Ok(Spooled {
        offset,
        mark,
        entry: Entry {
            line,
            key,
            written_key: None,
            value,
            untyped_value,
            exported_version,
            edit,
            hidden_fields: hidden_fields
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
        },
    })
}
