//! Decodes text files that were saved by editors and spreadsheets.
//!
//! A file is UTF-8, unless a byte order mark says that it is UTF-16. Any other encoding, such as
//! Latin-1, is rejected with a line number, because guessing it could silently change characters.

use std::io;

/// A file could not be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "line {line} is not valid {encoding}; if the file has another encoding, such as Latin-1, save \
     it as UTF-8"
)]
pub struct EncodingError {
    line: usize,
    encoding: &'static str,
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
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let valid = text
            .chars()
            .take_while(|letter| *letter != char::REPLACEMENT_CHARACTER);
        return Err(EncodingError {
            line: 1 + valid.filter(|letter| *letter == '\n').count(),
            encoding: encoding.name(),
        });
    }

    // Classic Mac OS and some spreadsheets end lines with a carriage return alone.
    if text.contains('\r') && !text.contains('\n') {
        return Ok(text.replace('\r', "\n"));
    }
    Ok(text.into_owned())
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
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [&[0xff, 0xfe], &little[..]].concat(),
            [&[0xfe, 0xff], &big[..]].concat(),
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
        for (bytes, line, encoding) in [
            (&b"put a 1\nput caf\xe9 2\n"[..], 2, "UTF-8"),
            (b"\xff\xfe\x7b", 1, "UTF-16LE"),
            (b"\xff\xfe\x00\xd8", 1, "UTF-16LE"),
        ] {
            assert_eq!(saved_text(bytes), Err(EncodingError { line, encoding }));
        }
        assert_eq!(saved_text(b"").as_deref(), Ok(""));
    }
}
