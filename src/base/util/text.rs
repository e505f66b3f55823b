//! Decodes text files that were saved by editors and spreadsheets.
//!
//! UTF-8 and UTF-16 are accepted, with or without a byte-order mark. Any other encoding, such as
//! Latin-1, is rejected with a line number, because guessing it could silently change characters.

use std::io;

/// The UTF-8 byte-order mark.
const MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// The reason why a file could not be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The file starts like UTF-16 but is not valid UTF-16.
    #[error("the file starts like UTF-16 but is not valid UTF-16; save it as UTF-8")]
    BrokenUtf16,
    /// The file is not valid UTF-8.
    #[error(
        "line {line} contains the byte {byte:#04x}, which is not valid UTF-8; the file has another \
         encoding, such as Latin-1: save it as UTF-8"
    )]
    Other {
        /// The line of the first invalid byte, counted from 1.
        line: usize,
        /// The first invalid byte.
        byte: u8,
    },
}

impl From<EncodingError> for io::Error {
    fn from(error: EncodingError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// Decodes the contents of a text file and removes any byte-order mark. If lines end with carriage
/// returns alone, these are converted to line feeds.
///
/// # Errors
///
/// Fails if the file is neither UTF-8 nor UTF-16.
pub fn saved_text(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = decoded(bytes)?;

    // Classic Mac OS and some spreadsheets end lines with a carriage return alone.
    if text.contains('\r') && !text.contains('\n') {
        return Ok(text.replace('\r', "\n"));
    }
    Ok(text)
}

fn decoded(bytes: &[u8]) -> Result<String, EncodingError> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        // Our documents start with an ASCII character, so a zero byte next to it indicates UTF-16
        // without a byte-order mark.
        [1..=0x7f, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0, 1..=0x7f, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => utf_8(bytes.strip_prefix(MARK).unwrap_or(bytes)),
    }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, []) = bytes.as_chunks::<2>() else {
        return Err(EncodingError::BrokenUtf16);
    };

    let units = pairs.iter().map(|pair| unit(*pair));
    let text: Result<String, _> = char::decode_utf16(units).collect();
    text.map_err(|_| EncodingError::BrokenUtf16)
}

fn utf_8(bytes: &[u8]) -> Result<String, EncodingError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => {
            let (before, rest) = bytes.split_at(error.valid_up_to());
            Err(EncodingError::Other {
                line: 1 + before.iter().filter(|byte| **byte == b'\n').count(),
                byte: rest.first().copied().unwrap_or_default(),
            })
        }
    }
}

/// Characters that word processors substitute for ASCII, such as curly quotes. Each entry pairs
/// several such characters with the ASCII character that they replace.
const LOOKALIKES: [(&str, &str); 3] = [
    ("\u{a0}\u{2007}\u{202f}\u{3000}", "space"),
    ("“”„‟″＂", "\""),
    ("‘’‚‛′＇", "'"),
];

/// Describes the first character in `line` that only looks like an ASCII space or quote. Call this
/// to explain a parse error, because such characters are legal inside values.
pub fn lookalike(line: &str) -> Option<String> {
    line.chars().find_map(|sign| {
        let (_, plain) = LOOKALIKES.iter().find(|(signs, _)| signs.contains(sign))?;
        let code = u32::from(sign);
        Some(format!("found U+{code:04X} instead of a plain {plain}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_text_reads_the_same_however_it_was_saved() {
        let text = "{\"name\": \"Müller & Söhne\",\r\n \"sign\": \"𝛂\"}\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [MARK, text.as_bytes()].concat(),
            [&[0xff, 0xfe], &little[..]].concat(),
            [&[0xfe, 0xff], &big[..]].concat(),
            little,
            big,
        ] {
            assert_eq!(saved_text(&bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn lines_may_end_as_on_any_system() {
        let lines = ["# orders", "put a 1", "put b 2"];
        for end in ["\n", "\r\n", "\r"] {
            let text = saved_text(lines.join(end).as_bytes()).expect("text");
            assert_eq!(text.lines().collect::<Vec<_>>(), lines, "{end:?}");
        }
        let mixed = "put a \"x\ry\"\nput b 2";
        assert_eq!(saved_text(mixed.as_bytes()).as_deref(), Ok(mixed));
    }

    #[test]
    fn what_is_no_unicode_is_refused_with_its_line() {
        let latin = b"put a 1\nput caf\xe9 2\n";
        let (line, byte) = (2, 0xe9);
        assert_eq!(saved_text(latin), Err(EncodingError::Other { line, byte }));
        for bytes in [&[0xff, 0xfe, 0x7b][..], &[0xff, 0xfe, 0x00, 0xd8]] {
            assert_eq!(saved_text(bytes), Err(EncodingError::BrokenUtf16));
        }
        assert_eq!(saved_text(b"").as_deref(), Ok(""));
    }
}
