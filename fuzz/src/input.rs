//! Splits a fuzzer's input into tagged items, for targets that process a sequence of messages.
//!
//! An item is a marker, one tag byte and a payload that extends to the next marker. Unlike a length
//! prefix, a marker stays valid when the fuzzer inserts or removes bytes inside a payload.

const MARKER: &[u8; 4] = b"\xfa\xce|#";

pub(crate) struct Item<'a> {
    pub(crate) tag: u8,
    pub(crate) payload: &'a [u8],
}

/// Appends one item (a marker, `tag` and `payload`) to `seed`, an initial input for the fuzzer.
pub(crate) fn push(seed: &mut Vec<u8>, tag: u8, payload: &[u8]) {
    seed.extend_from_slice(MARKER);
    seed.push(tag);
    seed.extend_from_slice(payload);
}

/// Returns the items of `input`, ignoring any bytes before the first marker.
pub(crate) fn items(input: &[u8]) -> impl Iterator<Item = Item<'_>> {
    let markers = memchr::memmem::find_iter(input, MARKER);
    let ends = markers.clone().skip(1).chain([input.len()]);
    markers.zip(ends).filter_map(|(start, end)| {
        let (&tag, payload) = input[start + MARKER.len()..end].split_first()?;
        Some(Item { tag, payload })
    })
}
