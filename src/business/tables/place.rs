//! The ledger keys under which a member's position, schemas and rows are stored.
//!
//! The names are chosen so that a listing in key order returns the position first, then the
//! schemas, and then the rows.

use consortium_records::TABLES;
use consortium_records::unstable::is_total_key;

use super::audience::{INFIX, PRIVATE, split_owner};

/// The maximum length of a name. PostgreSQL would truncate a longer one.
pub const NAME_BYTES_MAX: usize = 63;

/// What a ledger key under `_tables/MEMBER/` stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// The member's [`Position`](super::Position).
    Position,
    /// The [`Schema`](super::Schema) of the named table.
    Schema(&'a str),
    /// A [`Row`](super::Row), identified by its table's name and its key as encoded by
    /// [`join_key`].
    Row(&'a str, &'a str),
}

impl<'a> Place<'a> {
    /// Returns the ledger key for the tables of `owner`. An empty table name in `Schema` gives the
    /// prefix of all schemas, and an empty key in `Row` gives the prefix of all rows of that table.
    pub fn key(self, owner: &str) -> String {
        let [a, b, c, d] = space_parts(owner);
        match self {
            Self::Position => [a, b, c, d, "/position"].concat(),
            Self::Schema(table) => [a, b, c, d, "/schema/", table].concat(),
            Self::Row(table, key) => [a, b, c, d, "/table/", table, "/", key].concat(),
        }
    }

    /// Parses a ledger key into the owning member and what the key stores. Returns `None` if it is
    /// not a key of a table that is shared with all members.
    pub fn of(key: &'a [u8]) -> Option<(&'a str, Self)> {
        let (owner, name) = owner_and_name(key)?;
        Some((owner, Self::within(name)?))
    }

    /// Parses the part of a ledger key that follows the prefix of its space.
    pub fn within(name: &'a str) -> Option<Self> {
        match name.split_once('/') {
            None => (name == "position").then_some(Self::Position),
            Some(("schema", table)) => Some(Self::Schema(table)),
            Some(("table", row)) => row
                .split_once('/')
                .map(|(table, key)| Self::Row(table, key)),
            Some(_) => None,
        }
    }
}

/// Returns the prefix of the space that contains the tables of `owner`, which is a member or
/// `MEMBER/AUDIENCE`.
pub fn space_of(owner: &str) -> String {
    space_parts(owner).concat() + "/"
}

/// Returns the parts of the prefix of the space of `owner`, without its final `/`.
fn space_parts(owner: &str) -> [&str; 4] {
    match split_owner(owner) {
        Some((member, audience)) => [PRIVATE, member, INFIX, audience],
        None => [TABLES, owner, "", ""],
    }
}

/// Splits a key under `_tables/` into its member and the rest.
pub(super) fn owner_and_name(key: &[u8]) -> Option<(&str, &str)> {
    // The group in a total's key can have a slash, but the keys of the rulebook have none.
    if is_total_key(key) {
        return None;
    }
    let key = str::from_utf8(key).ok()?.strip_prefix(TABLES)?;
    key.split_once('/')
}

/// Returns the member in whose space `key` lies. Unlike [`Place::of`], this also accepts the keys
/// that store the pieces of large rows.
pub fn owner_of(key: &[u8]) -> Option<&str> {
    owner_and_name(key).map(|(owner, _)| owner)
}

/// Returns whether a table can be shared under this name.
pub fn is_table_name(name: &str) -> bool {
    let is_odd = |letter: char| letter.is_control() || letter == '/';
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(is_odd)
}

/// Joins the values of a row's key columns with `/`, escaping `%` as `%25` and `/` as `%2F`.
pub fn join_key<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let mut key = String::new();
    for value in values {
        key.reserve(value.len() + 1);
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

/// Splits a key into the values that were passed to [`join_key`].
pub fn split_key(key: &str) -> Vec<String> {
    let value = |text: &str| text.replace("%2F", "/").replace("%25", "%");
    key.split('/').map(value).collect()
}
