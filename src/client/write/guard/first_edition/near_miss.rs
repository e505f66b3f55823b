//! Finds the spaces that a key misses only by letter case, leading slashes, underscores, white
//! space or invisible characters. For a space with private fields, the last slash can be missing
//! too, or one letter can be wrong.
//!
//! The sorted list of spaces is searched like a trie. Each step appends one spelling of the key's
//! next letter, and a branch ends when no prefix begins in that way.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::AskError;
use crate::invisible::is_invisible;
use crate::write::guard::spaces::{Space, SpaceSource, Spaces};

/// The code of the error for a key that nearly matches a confidential or forgettable space.
pub const NEAR_MISS_CODE: &str = "near_miss";
/// The most pages that are read for the unusual spellings of one key.
const PAGES_MAX: usize = 8;
/// The most consecutive characters of a prefix that a key may lack. Without a bound, a prefix of a
/// thousand underscores would be searched for every key.
const SKIPPED_MAX: usize = 2;
/// The shortest prefix in which one wrong letter is taken for a slip. Shorter ones are often meant.
const MISSPELT_BYTES_MIN: usize = 5;
const PRIVATE_LETTERS: &str = "private/";

/// How a key misses a prefix, from the likeliest explanation to the least likely.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::write::guard) enum Slip {
    /// It has the same letters.
    Spelling,
    WrongLetter,
    /// It has something else in place of the last slash.
    MissingSlash,
}

/// A space whose prefix looks like the first `typed_bytes` bytes of a key.
pub(in crate::write::guard) struct Match {
    pub(in crate::write::guard) space: Space,
    pub(in crate::write::guard) typed_bytes: usize,
    pub(in crate::write::guard) slip: Slip,
    /// The offset of what follows the prefix in the key.
    rest: usize,
}

impl Match {
    /// Returns the match of a key such as `invoices17` or `invoices-17`, whose first `end` bytes
    /// look like the prefix of `space` without its slash.
    fn without_slash(space: &Space, key: &[u8], end: usize) -> Self {
        let has_separator = key.get(end).is_some_and(u8::is_ascii_punctuation);
        let next_slash = memchr::memchr(b'/', &key[end..]);
        Self {
            space: space.clone(),
            typed_bytes: next_slash.map_or(key.len(), |slash| end + slash + 1),
            slip: Slip::MissingSlash,
            rest: end + usize::from(has_separator),
        }
    }

    /// Returns the match of a key such as `invoice/17`, whose first segments differ from the prefix
    /// of `space` in one letter.
    fn misspelt(space: &Space, key: &[u8]) -> Option<Self> {
        let prefix = &space.prefix;
        if prefix.len() < MISSPELT_BYTES_MIN || !prefix.ends_with(b"/") {
            return None;
        }

        let typed_bytes = bytes_in_place_of(prefix, key)?;
        let typed = key[..typed_bytes].to_ascii_lowercase();
        if !differ_by_one_letter(&typed, &prefix.to_ascii_lowercase()) {
            return None;
        }

        Some(Self {
            space: space.clone(),
            typed_bytes,
            slip: Slip::WrongLetter,
            rest: typed_bytes,
        })
    }

    pub(in crate::write::guard) fn corrected(&self, key: &[u8]) -> Bytes {
        [&self.space.prefix, &key[self.rest..]].concat().into()
    }
}

/// Returns the length of the start of `key` that has as many slashes as `prefix`, if there is one.
fn bytes_in_place_of(prefix: &[u8], key: &[u8]) -> Option<usize> {
    let slashes = memchr::memchr_iter(b'/', prefix).count();
    let last = memchr::memchr_iter(b'/', key).nth(slashes.checked_sub(1)?)?;
    Some(last + 1)
}

/// Returns whether one byte is missing, added or replaced, or two neighbours are swapped.
fn differ_by_one_letter(one: &[u8], other: &[u8]) -> bool {
    let is_equal = |(left, right): &(&u8, &u8)| left == right;
    let start = one.iter().zip(other).take_while(is_equal).count();
    let one = &one[start..];
    let other = &other[start..];

    let from_end = one.iter().rev().zip(other.iter().rev());
    let end = from_end.take_while(is_equal).count();
    match (&one[..one.len() - end], &other[..other.len() - end]) {
        ([_], [] | [_]) | ([], [_]) => true,
        ([first, second], swapped) => swapped == [*second, *first],
        _ => false,
    }
}

/// The beginning of a possible prefix, which stands for `matched` letters of the key and ends with
/// `skipped` other characters.
#[derive(Default)]
struct Branch {
    start: String,
    matched: usize,
    skipped: usize,
}

/// Returns the visible characters of `key` after any leading slashes, with their offsets.
fn visible(key: &[u8]) -> impl Iterator<Item = (usize, char)> {
    let text = key.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let shown = text.char_indices();
    let shown = shown.filter(|(_, character)| *character != ' ' && !is_invisible(*character));
    shown.skip_while(|(_, character)| *character == '/')
}

fn letters(key: &[u8]) -> impl Iterator<Item = (usize, char)> {
    visible(key).filter(|(_, character)| *character != '_')
}

/// Returns whether `key` begins with `_private/` or with a near miss of it.
pub(in crate::write::guard) fn looks_private(key: &[u8]) -> bool {
    let start = letters(key).take(PRIVATE_LETTERS.len());
    let start = start.map(|(_, letter)| letter.to_ascii_lowercase());
    start.eq(PRIVATE_LETTERS.chars())
}

/// Returns `key` with the prefix `_private/` if it has a misspelling of that with an underscore.
pub(in crate::write::guard) fn as_private(key: &[u8]) -> Option<Vec<u8>> {
    let (slash, _) = letters(key).nth(PRIVATE_LETTERS.len() - 1)?;
    let meant = [&b"_private"[..], &key[slash..]].concat();
    (looks_private(key) && key[..slash].contains(&b'_') && meant != key).then_some(meant)
}

/// Returns the spaces of any kind that `key` nearly matches.
pub(in crate::write::guard) async fn matches<S: SpaceSource>(
    spaces: &mut Spaces<S>,
    key: &[u8],
) -> Result<Vec<Match>, AskError> {
    // The usual spellings have no bound on pages, so that no flood of spaces can hide them.
    let mut usual = String::from_iter(visible(key).map(|(_, character)| character));
    if looks_private(key)
        && let Some((_, rest)) = usual.split_once('/')
    {
        usual = format!("_{PRIVATE_LETTERS}{rest}");
    }
    spaces.covering(usual.as_bytes()).await?;
    spaces.covering(usual.to_lowercase().as_bytes()).await?;

    let pages = if spaces.is_scoped() { 0 } else { PAGES_MAX };
    search(spaces, key, pages).await
}

/// Like [`matches()`], among the spaces that have been read. A write with private fields passes the
/// guard at each of its steps, so a key without a match is searched only once.
pub(in crate::write::guard) async fn known_matches<S: SpaceSource>(
    spaces: &mut Spaces<S>,
    key: &[u8],
) -> Result<Vec<Match>, AskError> {
    if spaces.is_unmatched(key) {
        return Ok(Vec::new());
    }

    let pages_count = spaces.pages_count();
    let found = search(spaces, key, 0).await?;
    if found.is_empty() {
        spaces.note_unmatched(key, pages_count);
    }
    Ok(found)
}

/// Like [`matches()`], among the spaces that have been read and on `pages_left` further pages.
async fn search<S: SpaceSource>(
    spaces: &mut Spaces<S>,
    key: &[u8],
    mut pages_left: usize,
) -> Result<Vec<Match>, AskError> {
    let letters = Vec::from_iter(letters(key));
    let mut branches = vec![Branch::default()];
    let mut found = Vec::new();
    // The number of letters on which the result depends.
    let mut depth = 1;
    // Whether no page was left out.
    let mut is_complete = true;

    while let Some(branch) = branches.pop() {
        let start = branch.start.as_bytes();
        if pages_left > 0 && !spaces.has_read(start) {
            pages_left -= 1;
            spaces.read(start).await?;
        }
        is_complete &= spaces.has_read(start);

        if let Some(space) = spaces.at(start) {
            let Some((offset, last)) = letters[..branch.matched].last() else {
                continue;
            };

            // The prefix `p_` must not match every key that begins with `p`.
            let end = offset + last.len_utf8();
            let tail = start.len() - branch.skipped;
            if key[end..].starts_with(&start[tail..]) && !key.starts_with(start) {
                let space = space.clone();
                let typed_bytes = end + branch.skipped;
                found.push(Match {
                    space,
                    typed_bytes,
                    slip: Slip::Spelling,
                    rest: typed_bytes,
                });
                // The letters after a match may belong to a hidden name.
                pages_left = 0;
            }
        } else if spaces.continues(start) {
            let next = letters.get(branch.matched).map(|(_, letter)| *letter);
            if let Some(space) = spaces.at(&[start, b"/"].concat())
                && let Some((offset, last)) = letters[..branch.matched].last()
                && space.has_private_fields
                && next != Some('/')
            {
                found.push(Match::without_slash(space, key, offset + last.len_utf8()));
            }

            depth = depth.max(branch.matched + 1);
            branch.grow(next, &mut branches);
            if start.is_empty() {
                // Few prefixes begin with a filler, so the first letter gets the pages before them.
                branches.reverse();
            }
        }
    }

    let protected = spaces.known().filter(|space| space.has_private_fields);
    let mut compared_bytes = 0;
    for space in protected {
        found.extend(Match::misspelt(space, key));
        // A further slash could still turn a key without enough of them into a near miss.
        let bytes = bytes_in_place_of(&space.prefix, key).unwrap_or(usize::MAX);
        compared_bytes = compared_bytes.max(bytes);
    }

    // A space can match in several ways. For example, `invoicess/1` is not `invoices/s/1`.
    found.sort_by_key(|found| found.slip);
    let mut prefixes = BTreeSet::new();
    found.retain(|found| prefixes.insert(found.space.prefix.clone()));

    if found.is_empty()
        && let Some(compared) = key.get(..compared_bytes)
        && let Some((offset, last)) = letters.get(depth - 1)
    {
        let mut prefix = &key[..offset + last.len_utf8()];
        // For a narrow token, the pages that are read depend on the key's first segment.
        let slash = memchr::memchr(b'/', key).filter(|slash| slash >= offset);
        if let Some(slash) = slash
            && spaces.is_scoped()
        {
            prefix = &key[..=slash];
            is_complete = true;
        }

        let is_free = is_complete && spaces.has_read(prefix) && !spaces.continues(prefix);
        if is_free && spaces.covering(prefix).await?.is_none() {
            spaces.note_public(&key[..prefix.len().max(compared.len())]);
        }
    }

    Ok(found)
}

impl Branch {
    /// Adds the branches that are one character longer. Fillers are added last and so are tried
    /// first, because a prefix can end with one.
    fn grow(&self, letter: Option<char>, branches: &mut Vec<Self>) {
        let mut add = |more: &str, matched, skipped| {
            branches.push(Self {
                start: [&self.start, more].concat(),
                matched,
                skipped,
            });
        };

        if let Some(letter) = letter.map(String::from) {
            for other in [letter.to_uppercase(), letter.to_lowercase()] {
                if other != letter {
                    add(&other, self.matched + 1, 0);
                }
            }
            add(&letter, self.matched + 1, 0);
        }

        if self.skipped < SKIPPED_MAX {
            let slash = (self.matched == 0).then_some("/");
            for filler in slash.into_iter().chain([" ", "_"]) {
                add(filler, self.matched, self.skipped + 1);
            }
        }
    }
}
