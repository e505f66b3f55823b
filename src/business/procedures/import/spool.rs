//! Holds the entries of an import in a temporary file, so that exactly what was checked is written,
//! even if the user's file changes meanwhile. The file has no name, so it ends with the process.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::marker::PhantomData;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use consortium_blocks::codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Each entry follows its mark and its length.
const HEAD_BYTES: usize = 16;
const BUFFER_BYTES: usize = 4 << 10;

/// Entries in the order in which they were added. Call [`Spool::flush`] before reading them.
pub(super) struct Spool<T> {
    file: BufWriter<File>,
    /// The offset of the next entry.
    pub(super) end: u64,
    entries: PhantomData<T>,
}

pub(super) struct Spooled<T> {
    pub(super) offset: u64,
    /// A number that is stored with the entry, and can be changed.
    pub(super) mark: u64,
    pub(super) entry: T,
}

/// Reads a file from an offset, independently of its other readers.
struct Section<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

impl<T: Serialize + DeserializeOwned> Spool<T> {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            file: BufWriter::new(tempfile::tempfile()?),
            end: 0,
            entries: PhantomData,
        })
    }

    pub(super) fn push(&mut self, entry: &T, mark: u64) -> io::Result<()> {
        let bytes = codec::encode(entry);
        let head = [mark, bytes.len() as u64].map(u64::to_le_bytes);
        self.end += (HEAD_BYTES + bytes.len()) as u64;
        self.file.write_all(head.as_flattened())?;
        self.file.write_all(&bytes)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    pub(super) fn mark(&self, offset: u64, mark: u64) -> io::Result<()> {
        let file = self.file.get_ref();
        file.write_all_at(&mark.to_le_bytes(), offset)
    }

    pub(super) fn get(&self, offset: u64) -> io::Result<T> {
        let found = self.range(offset..self.end).next();
        Ok(found.expect("an offset belongs to an entry")?.entry)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = io::Result<Spooled<T>>> {
        self.range(0..self.end)
    }

    /// Reads the entries at these `offsets`, until the first error.
    pub(super) fn range(
        &self,
        mut offsets: Range<u64>,
    ) -> impl Iterator<Item = io::Result<Spooled<T>>> {
        let section = Section {
            file: self.file.get_ref(),
            offset: offsets.start,
        };
        let mut input = BufReader::with_capacity(BUFFER_BYTES, section);

        let mut read = move || -> io::Result<Option<Spooled<T>>> {
            let offset = offsets.start;
            if offsets.is_empty() {
                return Ok(None);
            }

            // After an error, the position of the next entry is unknown.
            offsets.start = offsets.end;
            let mut head = [[0; 8]; 2];
            input.read_exact(head.as_flattened_mut())?;
            let [mark, length] = head.map(u64::from_le_bytes);
            let mut bytes = vec![0; length as usize];
            input.read_exact(&mut bytes)?;
            let entry = codec::decode(&bytes, bytes.len()).map_err(io::Error::other)?;
            offsets.start = offset + HEAD_BYTES as u64 + length;
            Ok(Some(Spooled {
                offset,
                mark,
                entry,
            }))
        };
        std::iter::from_fn(move || read().transpose())
    }
}
