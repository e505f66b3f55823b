//! Writes names and values in the form in which a person would write them in a rulebook.

use consortium_confidential::PRIVATE;
use consortium_records::{Mode, Who};
use toml_edit::{Key, Value};

use crate::read::{MODES, NAME_BYTES_MAX, UNITS, is_invisible};
use crate::space::owners;

/// The room that a name leaves for a number, which tells it from an equal one.
const SUFFIX_BYTES: usize = 8;

/// Returns a TOML string in double quotes, with an escape for each character that is not visible.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            _ if is_invisible(character) => {
                quoted.push_str(&format!("\\U{:08X}", u32::from(character)));
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

fn value(written: &str) -> Value {
    written.parse().expect("the text must be a TOML value")
}

pub(super) fn string(text: &str) -> Value {
    value(&quoted(text))
}

pub(super) fn message(text: &str) -> Key {
    quoted(text).parse().expect("a string must be a TOML key")
}

/// Returns an expression without escapes if that is possible, because it often contains quotes.
pub(super) fn expression(text: &str) -> Value {
    if text.contains(is_invisible) || text.contains("'''") {
        string(text)
    } else if text.contains(['\'', '\n']) {
        value(&format!("'''\n{text}\n'''"))
    } else {
        value(&format!("'{text}'"))
    }
}

pub(super) fn list(items: impl IntoIterator<Item: ToString>) -> Value {
    let strings = items.into_iter().map(|item| string(&item.to_string()));
    Value::Array(strings.collect())
}

pub(super) fn owner(owner: &Who) -> Value {
    if owner.is_joint() {
        list(owners(owner))
    } else {
        string(&owner.to_string())
    }
}

/// Returns the mode, unless it is the default.
pub(super) fn mode(mode: Mode) -> Option<Value> {
    let (name, _) = MODES.into_iter().find(|(_, known)| *known == mode)?;
    (mode != Mode::default()).then(|| string(name))
}

/// Returns a time of retention in the largest unit that divides it, unless there is no limit.
pub(super) fn duration(seconds: u32) -> Option<Value> {
    let mut units = UNITS.into_iter();
    let (name, unit_seconds) = units.find(|(_, unit)| seconds.is_multiple_of(*unit))?;
    match seconds / unit_seconds {
        0 => None,
        1 => Some(string(&format!("1 {name}"))),
        count => Some(string(&format!("{count} {name}s"))),
    }
}

/// Returns a name for the space with this prefix that is not yet taken.
pub(super) fn space_name(prefix: &[u8], is_taken: impl Fn(&str) -> bool) -> String {
    let prefix = String::from_utf8_lossy(prefix).to_ascii_lowercase();
    let private = prefix.strip_prefix(PRIVATE);
    let rest = private.and_then(|rest| rest.split_once('/'));
    let path = rest.map_or(&*prefix, |(_, path)| path);

    let words = path.split(|character: char| !character.is_ascii_alphanumeric());
    let mut words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    if words
        .first()
        .is_none_or(|word| word.as_bytes()[0].is_ascii_digit())
    {
        words.insert(0, "space");
    }
    let mut stem = words.join("_");
    stem.truncate(NAME_BYTES_MAX - SUFFIX_BYTES);

    let mut name = stem.clone();
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{stem}_{number}");
    }
    name
}
