//! Finds the encoding of a file, and decodes the file to UTF-8 as a stream.
//!
//! UTF-8 and UTF-16 can be recognised reliably, but a legacy encoding can only be guessed. The one
//! guess that we accept is Windows-1252, in which Excel saves CSV in Western countries. Any other
//! guess is only suggested to the user.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::str::FromStr;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, DecoderResult, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1250, WINDOWS_1252};
use serde_with::{DeserializeFromStr, SerializeDisplay};

use crate::Options;
use crate::error::{Error, Problem, shown};

/// The byte order mark. It also starts later rows if several files were joined.
pub(crate) const MARK: char = '\u{feff}';
const CHUNK_BYTES: usize = 8 << 10;
/// Bounds the memory for one row. The longest value that a ledger accepts is much shorter.
pub(crate) const ROW_BYTES_MAX: usize = 1 << 20;
/// How much of the start of a file is searched for its header.
const SAMPLE_BYTES: u64 = 256 << 10;
/// How many chunks with letters outside ASCII a guess is based on.
const GUESS_CHUNKS_MAX: usize = 128;

/// A character encoding, with the names that web browsers use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
pub struct Encoding(&'static encoding_rs::Encoding);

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

/// How the bytes of a file become text.
#[derive(Clone, Copy)]
pub(crate) struct Decoding {
    encoding: &'static encoding_rs::Encoding,
    /// Whether lines end with a carriage return alone, as on classic Mac OS.
    has_bare_returns: bool,
    /// Whether the user has named the encoding for this file, and not for an earlier one.
    is_confirmed: bool,
}

impl Decoding {
    pub(crate) const PLAIN: Self = Self::of(UTF_8);

    const fn of(encoding: &'static encoding_rs::Encoding) -> Self {
        Self {
            encoding,
            has_bare_returns: false,
            is_confirmed: false,
        }
    }

    fn is_legacy(self) -> bool {
        ![UTF_8, UTF_16LE, UTF_16BE].contains(&self.encoding)
    }

    /// Fails if a decoded `cell` may be in another encoding, as a legacy one accepts most bytes.
    pub(crate) fn check(self, cell: &str) -> Result<(), Problem> {
        if !self.is_legacy() || cell.is_ascii() {
            return Ok(());
        }
        let encoding = self.encoding.name();

        // The bytes that an encoding does not define become these control characters.
        if cell.contains(|letter| matches!(letter, '\u{80}'..='\u{9f}')) {
            return Err(Problem::Undecodable {
                encoding,
                likely: None,
            });
        }

        let (bytes, ..) = self.encoding.encode(cell);
        let other = match str::from_utf8(&bytes) {
            Ok(other) if !other.is_ascii() => other,
            Ok(_) | Err(_) => return Ok(()),
        };

        // SPÓŁKA in Windows-1250 is valid UTF-8 by accident, so a user must be able to confirm it.
        // Such an accident gives neither Latin letters nor those of the encoding itself.
        let mut alphabets = [self.encoding, WINDOWS_1250, WINDOWS_1252].into_iter();
        let may_confirm = !self.encoding.is_single_byte()
            || alphabets.all(|alphabet| {
                let (.., lacks_letters) = alphabet.encode(other.trim_start_matches(MARK));
                lacks_letters
            });
        if may_confirm && self.is_confirmed {
            return Ok(());
        }
        Err(Problem::TwoEncodings {
            encoding,
            cell: cell.into(),
            other: other.into(),
            may_confirm,
        })
    }

    /// Examines `input`, and also returns the start of its text.
    pub(crate) fn find(
        input: &mut (impl Read + Seek),
        options: &Options,
        notes: &mut Vec<String>,
    ) -> Result<(Self, String), Error> {
        let mut start = Vec::new();
        input.by_ref().take(4).read_to_end(&mut start)?;
        let stated = options.layout.encoding;
        let encoding = match (&start[..], encoding_rs::Encoding::for_bom(&start), stated) {
            (_, Some((encoding, _)), _) | (_, _, Some(Encoding(encoding))) => encoding,
            ([1..=0x7f, 0, ..], ..) => UTF_16LE,
            ([0, 1..=0x7f, ..], ..) => UTF_16BE,
            _ => unmarked(input)?,
        };

        let mut decoding = Self::of(encoding);
        decoding.is_confirmed = options.encoding.is_some();
        if decoding.is_legacy() {
            notes.extend(describe(input, encoding, options)?);
        }

        let mut bytes = Vec::new();
        input.rewind()?;
        let mut start = Text::new(&mut *input, decoding).take(SAMPLE_BYTES);
        start.read_to_end(&mut bytes)?;
        let mut sample = String::from_utf8_lossy(&bytes).into_owned();

        let first_end = &sample[sample.find(['\r', '\n']).unwrap_or_default()..];
        if first_end.starts_with('\r') && !first_end.trim_start_matches('\r').starts_with('\n') {
            decoding.has_bare_returns = true;
            sample = sample.replace('\r', "\n");
        }
        Ok((decoding, sample))
    }
}

/// Returns the encoding of a file without a byte order mark.
fn unmarked(input: &mut (impl Read + Seek)) -> Result<&'static encoding_rs::Encoding, Error> {
    input.rewind()?;
    let mut text = Text::new(&mut *input, Decoding::PLAIN);
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut is_ascii = true;
    let mut error = loop {
        text.begin_row();
        match text.read(&mut chunk) {
            Ok(0) => return Ok(UTF_8),
            Ok(length) => is_ascii &= chunk[..length].is_ascii(),
            Err(error) => break Error::from(error),
        }
    };
    let Problem::Undecodable { likely, .. } = &mut *error.problem else {
        return Err(error);
    };

    let (guess, _) = guess(input)?;
    // A file that starts as UTF-8 is damaged or mixed, so no encoding is right for all of it.
    if guess != WINDOWS_1252 || !is_ascii {
        *likely = Some(guess.name());
        return Err(error);
    }
    Ok(guess)
}

/// Shows a word of the file, because only a person can tell two legacy encodings apart.
fn describe(
    input: &mut (impl Read + Seek),
    encoding: &'static encoding_rs::Encoding,
    options: &Options,
) -> io::Result<Option<String>> {
    let (_, word) = guess(input)?;
    if word.is_empty() {
        return Ok(None);
    }

    let advice = if options.has_no_flags {
        "save the file as \"CSV UTF-8\""
    } else {
        "name another --encoding"
    };
    Ok(Some(format!(
        "the file is read as {}. If {} is misspelled, {advice}",
        encoding.name().replace("windows", "Windows"),
        shown(&encoding.decode_without_bom_handling(&word).0)
    )))
}

/// Returns the most likely legacy encoding, and the first word that depends on it.
fn guess(input: &mut (impl Read + Seek)) -> io::Result<(&'static encoding_rs::Encoding, Vec<u8>)> {
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    let mut word = None;
    let mut count = 0;
    let mut chunk = Vec::new();
    let mut follows_letters = false;

    input.rewind()?;
    while count < GUESS_CHUNKS_MAX {
        chunk.clear();
        let mut next = input.by_ref().take(CHUNK_BYTES as u64);
        if next.read_to_end(&mut chunk)? == 0 {
            break;
        }

        // The second byte of a character can be in the next chunk.
        let is_relevant = follows_letters || !chunk.is_ascii();
        follows_letters = !chunk.is_ascii();
        if is_relevant {
            detector.feed(&chunk, false);
            count += 1;
            let mut words = chunk.split(|byte| byte.is_ascii() && !byte.is_ascii_alphabetic());
            word = word.or_else(|| words.find(|word| !word.is_ascii()).map(<[u8]>::to_vec));
        }
    }

    Ok((
        detector.guess(None, Utf8Detection::Deny),
        word.unwrap_or_default(),
    ))
}

/// The text of a file in UTF-8, followed by one more line feed.
pub(crate) struct Text<R> {
    input: R,
    pub(crate) decoding: Decoding,
    decoder: Decoder,
    decoded: String,
    position: usize,
    /// The line on which `decoded` ends.
    line: u64,
    row_bytes: usize,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    /// Invalid bytes follow the decoded text.
    Broken,
    /// The decoded text is the last.
    Ending,
}

impl<R: Read> Text<R> {
    pub(crate) fn new(input: R, decoding: Decoding) -> Self {
        Self {
            input,
            decoding,
            decoder: decoding.encoding.new_decoder_with_bom_removal(),
            decoded: String::new(),
            position: 0,
            line: 1,
            row_bytes: 0,
            state: State::Reading,
        }
    }

    /// Allows the caller to read another [`ROW_BYTES_MAX`] bytes.
    pub(crate) fn begin_row(&mut self) {
        self.row_bytes = 0;
    }

    fn decode_chunk(&mut self) -> io::Result<()> {
        let mut raw = [0; CHUNK_BYTES];
        let length = self.input.read(&mut raw)?;

        let decoder = &mut self.decoder;
        let decoded = &mut self.decoded;
        let room = decoder.max_utf8_buffer_length_without_replacement(length);
        decoded.clear();
        decoded.reserve(room.expect("a chunk is short"));
        let (result, _) =
            decoder.decode_to_string_without_replacement(&raw[..length], decoded, length == 0);

        if result != DecoderResult::InputEmpty {
            self.state = State::Broken;
        } else if length == 0 {
            decoded.push('\n');
            self.state = State::Ending;
        }

        if self.decoding.has_bare_returns {
            *decoded = decoded.replace('\r', "\n");
        }
        self.line += decoded.bytes().filter(|byte| *byte == b'\n').count() as u64;
        self.position = 0;
        Ok(())
    }
}

/// Appends the next line to `line`, without the Ctrl-Z with which DOS programs end a file.
pub(crate) fn read_line(
    text: &mut BufReader<Text<impl Read>>,
    line: &mut String,
) -> io::Result<usize> {
    let length = text.read_line(line)?;
    if line.ends_with("\x1a\n") && text.fill_buf()?.is_empty() {
        line.remove(line.len() - 2);
    }
    Ok(length)
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.row_bytes > ROW_BYTES_MAX {
            return Err(io::Error::other(Error::from(Problem::LongRow)));
        }

        while self.position == self.decoded.len() {
            match self.state {
                State::Reading => self.decode_chunk()?,
                State::Broken => {
                    let problem = Problem::Undecodable {
                        encoding: self.decoding.encoding.name(),
                        likely: None,
                    };
                    return Err(io::Error::other(problem.at(self.line)));
                }
                State::Ending => return Ok(0),
            }
        }

        let length = (&self.decoded.as_bytes()[self.position..]).read(buffer)?;
        self.position += length;
        self.row_bytes += length;
        Ok(length)
    }
}
