//! Decodes the text of a rejection. That text is part of a certified result, so its form is frozen,
//! and no other code needs to look into it.

use bytes::Bytes;
use consortium_application::map::KEY_BYTES_MAX;

use super::code::Code;

/// A decoded rejection by `records`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// What has failed.
    pub cause: Cause,
    /// The prefix of the space that it names.
    pub space: Option<Bytes>,
    /// The key that it names, which only the rejection of an update does.
    pub key: Option<Bytes>,
}

/// The part of a write that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The condition at this position does not hold.
    Condition(usize),
    /// A guard of an acceptance does not hold.
    Guard,
    /// The rule with this message is not met.
    Rule(String),
    /// Only the code tells programs what has failed.
    Other,
}

impl Rejection {
    /// Decodes a result. The text does not quote prefixes and keys, so the operation's `keys`
    /// decide where those end.
    pub fn decode(code: u16, text: &[u8], keys: &[Bytes]) -> Self {
        let mut rejection = Self {
            cause: Cause::Other,
            space: None,
            key: None,
        };
        let Ok(code) = Code::try_from(code) else {
            return rejection;
        };

        rejection.key = keys.iter().find(|key| names_key(text, key)).cloned();

        let mut rest = text;
        if let Some((prefix, after)) = split_space(text, keys) {
            rejection.space = Some(Bytes::copy_from_slice(prefix));
            rest = after;
        }

        if let Some(cause) = cause(code, &String::from_utf8_lossy(rest)) {
            rejection.cause = cause;
        }
        rejection
    }
}

/// Returns whether `text` ends with ` (key KEY)`.
fn names_key(text: &[u8], key: &[u8]) -> bool {
    let Some(inside) = text.strip_suffix(b")") else {
        return false;
    };
    let before = inside.strip_suffix(key);
    before.is_some_and(|before| before.ends_with(b" (key "))
}

/// Splits `space PREFIX of OWNER: WHY` after the prefix, which may itself contain ` of `.
fn split_space<'a>(text: &'a [u8], keys: &[Bytes]) -> Option<(&'a [u8], &'a [u8])> {
    let named = text.strip_prefix(b"space ")?;
    let all = 1..named.len().min(KEY_BYTES_MAX + 1);
    let ends = Vec::from_iter(all.filter(|end| named[*end..].starts_with(b" of ")));

    let fits = |end: &&usize| keys.iter().any(|key| key.starts_with(&named[..**end]));
    let end = ends.iter().rfind(fits).or(ends.first())?;
    Some(named.split_at(*end))
}

fn cause(code: Code, text: &str) -> Option<Cause> {
    if code == Code::Unmet && text.starts_with("guard ") {
        return Some(Cause::Guard);
    }
    if code == Code::Unmet {
        let (index, _) = text.strip_prefix("condition ")?.split_once(' ')?;
        return Some(Cause::Condition(index.parse().ok()?));
    }
    if code == Code::Rule {
        // A rule's message cannot contain a quotation mark.
        let (_, quoted) = text.split_once(": rule \"")?;
        let (message, _) = quoted.split_once('"')?;
        return Some(Cause::Rule(message.to_owned()));
    }
    None
}
