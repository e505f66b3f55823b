//! Decodes a file to UTF-8 as a stream.
//!
//! A byte order mark decides the encoding. Without one, the file must be UTF-8 or have the encoding
//! that the user names, because a legacy encoding cannot be recognised reliably.

use std::fmt;
use std::io::{self, Read, Seek};
use std::str::FromStr;

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::error::{Error, Problem};

/// The byte order mark. It also starts later rows if several files were joined.
pub(crate) const MARK: char = '\u{feff}';
/// Bounds the memory for one row. The longest value that a ledger accepts is much shorter.
pub(crate) const ROW_BYTES_MAX: usize = 1 << 20;
const CHUNK_BYTES: usize = 8 << 10;
/// How much of the start of a file is searched for its header.
const SAMPLE_BYTES: u64 = 256 << 10;

/// A character encoding, with the names that web browsers use. The default is UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
pub struct Encoding(&'static encoding_rs::Encoding);

impl Default for Encoding {
    fn default() -> Self {
        Self(UTF_8)
    }
}

impl FromStr for Encoding {
    type Err = &'static str;

    fn from_str(label: &str) -> Result<Self, Self::Err> {
        let known = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        known
            .map(Self)
            .ok_or("expected a name such as utf-8, windows-1250, macintosh or shift_jis")
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

/// The text of a file in UTF-8, followed by one more line feed.
pub(crate) struct Text<R> {
    input: R,
    decoder: Decoder,
    /// Whether lines end with a carriage return alone, as on classic Mac OS.
    has_bare_returns: bool,
    decoded: String,
    position: usize,
    /// The line on which `decoded` ends.
    line: u64,
    row_bytes: usize,
    is_decoded: bool,
    /// Whether all bytes so far were ASCII, which says nothing about the encoding.
    is_ascii: bool,
    /// Whether the caller has tried to read beyond the end.
    pub(crate) is_exhausted: bool,
}

impl<R: Read> Text<R> {
    pub(crate) fn new(input: R, encoding: Encoding) -> Self {
        Self {
            input,
            decoder: encoding.0.new_decoder(),
            has_bare_returns: false,
            decoded: String::new(),
            position: 0,
            line: 1,
            row_bytes: 0,
            is_decoded: false,
            is_ascii: true,
            is_exhausted: false,
        }
    }

    /// Allows the caller to read another [`ROW_BYTES_MAX`] bytes.
    pub(crate) fn begin_row(&mut self) {
        self.row_bytes = 0;
    }

    fn decode_chunk(&mut self) -> io::Result<()> {
        let mut raw = [0; CHUNK_BYTES];
        let length = self.input.read(&mut raw)?;
        self.is_decoded = length == 0;

        let decoder = &mut self.decoder;
        let decoded = &mut self.decoded;
        let room = decoder.max_utf8_buffer_length_without_replacement(length);
        decoded.clear();
        decoded.reserve(room.expect("a chunk is short"));
        let (result, _) =
            decoder.decode_to_string_without_replacement(&raw[..length], decoded, self.is_decoded);

        // Any bytes are valid in most legacy encodings, so a wrong one would garble the text.
        let raw = &raw[..length];
        if self.is_ascii && !raw.is_ascii() {
            self.is_ascii = false;
            let mut parts = raw.utf8_chunks();
            let is_utf_8 = parts.next().is_some_and(|part| !part.valid().is_ascii());
            if is_utf_8 && parts.next().is_none() && decoder.encoding() != UTF_8 {
                let encoding = decoder.encoding().name();
                return Err(io::Error::other(Error::from(Problem::Utf8 { encoding })));
            }
        }

        if self.has_bare_returns {
            *decoded = decoded.replace('\r', "\n");
        }
        self.line += decoded.matches('\n').count() as u64;
        self.position = 0;

        // UTF-16 without a byte order mark passes for UTF-8, but has zero bytes.
        if result != DecoderResult::InputEmpty || decoded.contains('\0') {
            let encoding = decoder.encoding().name();
            let error = Problem::Undecodable { encoding }.at(self.line);
            return Err(io::Error::other(error));
        }
        if self.is_decoded {
            decoded.push('\n');
        }
        Ok(())
    }
}

impl<R: Read + Seek> Text<R> {
    /// Returns the text of `input`, and a copy of its start.
    pub(crate) fn open(input: R, encoding: Encoding) -> Result<(Self, String), Error> {
        let mut text = Self::new(input, encoding);
        let mut bytes = Vec::new();
        text.by_ref().take(SAMPLE_BYTES).read_to_end(&mut bytes)?;
        let mut sample = String::from_utf8_lossy(&bytes).into_owned();

        let first_end = &sample[sample.find(['\r', '\n']).unwrap_or_default()..];
        if first_end.starts_with('\r') && !first_end.trim_start_matches('\r').starts_with('\n') {
            text.has_bare_returns = true;
            sample = sample.replace('\r', "\n");
        }
        Ok((text.rewound()?, sample))
    }

    pub(crate) fn rewound(mut self) -> io::Result<Self> {
        self.input.rewind()?;
        Ok(Self {
            has_bare_returns: self.has_bare_returns,
            ..Self::new(self.input, Encoding(self.decoder.encoding()))
        })
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.row_bytes > ROW_BYTES_MAX {
            return Err(io::Error::other(Error::from(Problem::LongRow)));
        }
        while self.position == self.decoded.len() && !self.is_decoded {
            self.decode_chunk()?;
        }

        let length = (&self.decoded.as_bytes()[self.position..]).read(buffer)?;
        self.position += length;
        self.row_bytes += length;
        self.is_exhausted = length == 0;
        Ok(length)
    }
}
