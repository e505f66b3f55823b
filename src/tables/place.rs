//! Where a member's position, schemas and rows stand among the keys of the ledger.
//!
//! Source: `docs/reference/tables.md`. In: names, the values of a row's key. Out: keys, and back.
//! Holds: a listing gives a member's position, then its schemas, then its rows.
//! Elsewhere: the values (`position`, `schema`, `row`).

use crate::application::records::TABLES;

/// Bytes of a name in PostgreSQL, at most: it would cut a longer one short.
pub const NAME_BYTES_MAX: usize = 63;

/// What stands under a key of a member's space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// Its [`Position`](super::Position).
    Position,
    /// The [`Schema`](super::Schema) of this table.
    Schema(&'a str),
    /// Of this table, the [`Row`](super::Row) with this key, as [`join_key`] writes it.
    Row(&'a str, &'a str),
}

impl<'a> Place<'a> {
    /// Its key in the space of `owner`. With an empty last name it is the prefix of its kind.
    pub fn key(self, owner: &str) -> String {
        match self {
            Self::Position => [TABLES, owner, "/position"].concat(),
            Self::Schema(table) => [TABLES, owner, "/schema/", table].concat(),
            Self::Row(table, key) => [TABLES, owner, "/table/", table, "/", key].concat(),
        }
    }

    /// The owner of `key` and its place; none where it has no meaning here.
    pub fn of(key: &'a [u8]) -> Option<(&'a str, Self)> {
        let key = str::from_utf8(key).ok()?.strip_prefix(TABLES)?;
        let place = match key.split_once('/')? {
            (owner, "position") => (owner, Self::Position),
            (owner, rest) => match rest.split_once('/')? {
                ("schema", table) => (owner, Self::Schema(table)),
                ("table", row) => (owner, row.split_once('/').map(|(a, b)| Self::Row(a, b))?),
                _ => return None,
            },
        };
        Some(place)
    }
}

/// The prefix of the space of `owner`.
pub fn space_of(owner: &str) -> String {
    [TABLES, owner, "/"].concat()
}

/// Whether a table can be shared under this name.
pub fn is_table_name(name: &str) -> bool {
    let is_odd = |letter: char| letter.is_control() || letter == '/' || letter == '.';
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(is_odd)
}

/// The values of a row's key with `/` between them; within one `%` is `%25` and `/` is `%2F`.
pub fn join_key<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let mut key = String::new();
    for value in values {
        for letter in value.chars() {
            match letter {
                '%' => key += "%25",
                '/' => key += "%2F",
                plain => key.push(plain),
            }
        }
        key.push('/');
    }
    key.pop();
    key
}

/// The values that [`join_key`] made `key` of.
pub fn split_key(key: &str) -> Vec<String> {
    let value = |text: &str| text.replace("%2F", "/").replace("%25", "%");
    key.split('/').map(value).collect()
}
