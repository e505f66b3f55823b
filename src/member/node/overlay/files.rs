//! The overlay's files in a member's directory: its tags, and the state that it keeps across
//! restarts.
//!
//! Files are replaced atomically, and reads are limited in size. An unreadable state file is
//! ignored, so it never prevents a start.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;
use consortium_blocks::json;
use consortium_datadir::config::ConfigError;
use consortium_overlays::{KEPT_BYTES_MAX, Tags};
use consortium_util::fs::replace_file;
use consortium_util::text_file;

/// The file of tags, which contains one JSON object.
const TAGS_FILE: &str = "tags.json";
/// The maximum size of the tags file. The largest permitted set of tags fits, however its JSON is
/// escaped or encoded.
const TAGS_FILE_BYTES_MAX: u64 = 16 << 10;
/// The file of the overlay's persistent state.
const KEPT_FILE: &str = "overlay.kept";

/// Reads the tags in `dir`. There are none if the file does not exist.
pub fn read_tags(dir: &Path) -> Result<Tags, ConfigError> {
    let path = dir.join(TAGS_FILE);
    let text = text_file::read(&path, TAGS_FILE_BYTES_MAX).map_err(|error| error.cause);
    match text {
        Ok(text) => json::parse(text.as_bytes()).map_err(|error| ConfigError::Refused {
            place: path.display().to_string(),
            reason: format!("{error}; fix the file or delete it"),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Tags::default()),
        Err(source) => Err(ConfigError::Read { path, source }),
    }
}

/// Replaces the tags in `dir`. A failed write is reported as [`ConfigError::Read`].
pub fn write_tags(dir: &Path, tags: &Tags) -> Result<(), ConfigError> {
    let path = dir.join(TAGS_FILE);
    let text = serde_json::to_string_pretty(tags).expect("tags must be serializable as JSON");
    replace_file(&path, (text + "\n").as_bytes())
        .map_err(|source| ConfigError::Read { path, source })
}

/// Returns the overlay's persistent state, if it can be read.
pub(super) fn read_kept(dir: &Path) -> Option<Bytes> {
    let file = File::open(dir.join(KEPT_FILE)).ok()?;
    let mut bytes = Vec::new();
    file.take(KEPT_BYTES_MAX as u64)
        .read_to_end(&mut bytes)
        .ok()?;
    Some(bytes.into())
}

/// Replaces the overlay's persistent state. Fails if it is too large or cannot be written.
pub(super) fn write_kept(dir: &Path, bytes: &[u8]) -> io::Result<()> {
    if bytes.len() <= KEPT_BYTES_MAX {
        replace_file(&dir.join(KEPT_FILE), bytes)
    } else {
        Err(io::ErrorKind::FileTooLarge.into())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_is_kept_reads_back_and_too_much_leaves_what_was_there() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(read_kept(dir.path()), None);
        write_kept(dir.path(), b"samples").expect("written");
        write_kept(dir.path(), &vec![0; KEPT_BYTES_MAX + 1]).expect_err("too much");
        assert_eq!(read_kept(dir.path()), Some(Bytes::from("samples")));
    }

    #[test]
    fn a_file_of_tags_that_breaks_a_bound_is_refused_with_its_name() {
        let dir = tempfile::tempdir().expect("a folder");
        let many: Vec<_> = (0..17)
            .map(|number| format!("\"t{number}\":\"\""))
            .collect();
        for (text, said) in [
            (format!("{{{}}}", many.join(",")), "17 tags"),
            (format!("{{\"a\":\"{}\"}}", "x".repeat(512)), "513 bytes"),
            (r#"{"a b":"c"}"#.into(), "not a valid tag name"),
            (r#"{"a":"\u001b[2J"}"#.into(), "control character"),
            ("zone=north".into(), "line 1"),
        ] {
            fs::write(dir.path().join(TAGS_FILE), &text).expect("written");
            let refused = read_tags(dir.path()).expect_err(&text).to_string();
            assert!(
                refused.contains(TAGS_FILE) && refused.contains(said),
                "{refused}"
            );
        }
    }
}
