//! Reads the text files that people supply, such as settings, rules, tokens and secrets.
//!
//! Editors and shells on Windows add a byte order mark or write UTF-16, and a mistyped path can
//! name a huge file or a device. Every such file is therefore read here, with a bound on its size,
//! and decoded by [`saved_text`]. A line may still end with `\r\n`, which [`str::lines`],
//! [`str::trim`], JSON and TOML all accept.
//!
//! Invariants:
//! - No other code reads such a file. Tested by `files_from_people_are_read_by_one_function`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::text::saved_text;

/// The bound for a file that has none of its own. It is far above any file of settings or any
/// bundle of certificates, and small enough to hold in memory.
pub const BYTES_MAX: u64 = 64 << 20;

/// A file up to this size is read without reallocation, which would leave a secret in memory.
const SECRET_BYTES_MAX: u64 = 64 << 10;

/// A file could not be read, is too large or is not text.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {cause}", path.display())]
pub struct ReadError {
    /// The file.
    pub path: PathBuf,
    /// The reason, for callers whose own error names the file. See [`read_from`] for its kinds.
    pub cause: io::Error,
}

/// Reads and decodes the file at `path`, which may have at most `bytes_max` bytes.
pub fn read(path: &Path, bytes_max: u64) -> Result<String, ReadError> {
    let text = File::open(path).and_then(|file| read_from(file, bytes_max));
    text.map_err(|cause| ReadError {
        path: path.to_owned(),
        cause,
    })
}

/// Like [`read`], for standard input or for a file whose permissions the caller has checked.
///
/// # Errors
///
/// Fails with [`io::ErrorKind::FileTooLarge`] if the input exceeds the bound, and with
/// [`io::ErrorKind::InvalidData`] if it is not text.
pub fn read_from(input: impl Read, bytes_max: u64) -> io::Result<String> {
    Ok(saved_text(&read_undecoded(input, bytes_max)?)?)
}

/// Reads an input that is either binary or text, such as a certificate. If it turns out to be text,
/// the caller must pass it to [`saved_text`].
pub fn read_undecoded(input: impl Read, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let capacity = bytes_max.min(SECRET_BYTES_MAX) as usize + 1;
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    let mut bounded = input.take(bytes_max.saturating_add(1));
    bounded.read_to_end(&mut bytes)?;

    if bytes.len() as u64 > bytes_max {
        let reason = format!("the file is larger than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_decoded_or_rejected_with_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret.txt");
        let missing = read(&path, 8).unwrap_err();
        assert_eq!(missing.cause.kind(), io::ErrorKind::NotFound);

        for (bytes, expected) in [
            (&b"12345678"[..], Ok("12345678")),
            (b"\xef\xbb\xbfa\r\n", Ok("a\r\n")),
            (b"\xff\xfea\0\r\0\n\0", Ok("a\r\n")),
            (b"123456789", Err(io::ErrorKind::FileTooLarge)),
            (b"caf\xe9", Err(io::ErrorKind::InvalidData)),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let text = read(&path, 8).map_err(|error| {
                assert!(error.to_string().contains("secret.txt: "), "{error}");
                error.cause.kind()
            });
            assert_eq!(text, expected.map(String::from));
        }
    }
}
