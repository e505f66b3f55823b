//! Markers: unique values that identify the write from which they come, wherever they turn up.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use memchr::memmem;

const STEM: &str = "zqmarker";
const SUFFIX: &str = "zq";
const DIGITS: usize = 4;
/// Three bytes become four characters of base64.
const BASE64_GROUP: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Marker(pub(crate) usize);

/// The suffix fills the last group of base64 that has a digit.
impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{STEM}{:0DIGITS$}{SUFFIX}", self.0)
    }
}

/// Returns the markers that `bytes` contain as text, in hex or in base64.
pub(crate) fn find(bytes: impl AsRef<[u8]>) -> BTreeSet<Marker> {
    let bytes = bytes.as_ref();
    let length = STEM.len() + DIGITS;
    let mut found = BTreeSet::new();

    // A page of a B-tree has shortened keys, and the byte after one can happen to be a digit.
    for text in excerpts(bytes, STEM, length + SUFFIX.len()) {
        if text.ends_with(SUFFIX.as_bytes()) {
            found.extend(parse(text, 0));
        }
    }
    for digits in excerpts(bytes, &hex::encode(STEM), 2 * length) {
        found.extend(parse(&hex::decode(digits).unwrap_or_default(), 0));
    }

    // The characters depend on where in the marker the first whole group begins.
    for skipped in 0..BASE64_GROUP {
        let beginning = STANDARD.encode(&STEM[skipped..skipped + 2 * BASE64_GROUP]);
        for characters in excerpts(bytes, &beginning, length / BASE64_GROUP * 4) {
            found.extend(parse(
                &STANDARD.decode(characters).unwrap_or_default(),
                skipped,
            ));
        }
    }
    found
}

/// Returns all slices of `length` bytes that have this `beginning`.
fn excerpts<'a>(bytes: &'a [u8], beginning: &str, length: usize) -> Vec<&'a [u8]> {
    let starts = memmem::find_iter(bytes, beginning);
    starts
        .filter_map(|start| bytes.get(start..start + length))
        .collect()
}

fn parse(text: &[u8], skipped: usize) -> Option<Marker> {
    let digits = text
        .strip_prefix(&STEM.as_bytes()[skipped..])?
        .get(..DIGITS)?;
    str::from_utf8(digits).ok()?.parse().ok().map(Marker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_found_in_every_encoding_and_position() {
        for padding in ["", "a", "ab", "abc"] {
            let text = format!("{padding}{}", Marker(907));
            for encoded in [hex::encode(&text), STANDARD.encode(&text), text] {
                assert_eq!(find(&encoded), BTreeSet::from([Marker(907)]), "{encoded}");
            }
        }
        assert!(find("zqmarker12").is_empty());
        assert!(find(b"zqmarker006\x34\0\0\0").is_empty());
    }
}
