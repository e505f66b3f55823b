//! The local copy of one shared table, and the SQL expressions that refer to it.
//!
//! A table without a key still has a key on the ledger, which is needed to delete a row. Its copy
//! has an additional column for that, which the front leaves out.

use consortium_tables::{Column, NAME_BYTES_MAX, Schema};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;

use super::front::Front;
use crate::connect::quoted;

/// The column that contains the ledger's key in a copy without a key.
pub(super) const SERIAL: &str = "consortium/key";
/// PostgreSQL quotes an invalid value in full, and would log it at every attempt. Longer values are
/// therefore tested before they are cast.
const QUOTED_BYTES_MAX: usize = 4096;

/// The copy of `table`, whose columns are those of `schema`.
#[derive(Clone, Copy)]
pub(super) struct TableCopy<'a> {
    pub(super) client: &'a Client,
    pub(super) owner: &'a str,
    /// The database schema that contains the copy.
    pub(super) namespace: &'a str,
    pub(super) table: &'a str,
    pub(super) schema: &'a Schema,
}

impl<'a> TableCopy<'a> {
    pub(super) fn front(&self) -> Front<'a> {
        Front {
            client: self.client,
            owner: Some(self.owner),
            namespace: self.namespace,
            name: self.table,
        }
    }

    pub(super) fn is_keyless(&self) -> bool {
        self.schema.key.is_empty()
    }

    /// Returns the quoted name of the table that stores the rows.
    pub(super) fn storage(&self) -> String {
        self.front().table()
    }

    /// Returns an expression for the ledger key of a row of [`Self::storage`].
    pub(super) fn key_text(&self) -> String {
        if self.is_keyless() {
            return quoted(SERIAL);
        }

        let text = |name: &String| {
            let text = format!("format('%s', {}) COLLATE \"C\"", quoted(name));
            format!("replace(replace({text}, '%', '%25'), '/', '%2F')")
        };
        let key: Vec<String> = self.schema.key.iter().map(text).collect();
        key.join(" || '/' || ")
    }
}

/// Returns the name of the table that has the rows of the copy `name`. It cannot be the name of a
/// copy, because it contains `/`.
pub(super) fn rows_table(name: &str) -> String {
    let table = format!("{name}/rows");
    if table.len() <= NAME_BYTES_MAX {
        return table;
    }

    let digest = blake3::hash(name.as_bytes()).to_hex();
    with_suffix(name, &format!("/{}", &digest[..16]))
}

/// Appends `suffix` to `name`, and shortens `name` so that the result is a valid identifier.
pub(super) fn with_suffix(name: &str, suffix: &str) -> String {
    let mut name = name.to_owned();
    while name.len() + suffix.len() > NAME_BYTES_MAX {
        name.pop();
    }
    name + suffix
}

/// Returns an expression for the text of a column as a client receives it. A cast to `text` gives
/// another text for some types, such as `boolean`, `inet` and `character(n)`.
pub(super) fn output_text(column: &str) -> String {
    let column = quoted(column);
    format!("(CASE WHEN num_nulls({column}) = 0 THEN format('%s', {column}) END)")
}

/// Returns an expression that converts `text` to the type of `column`, and fails unless the result
/// is printed as `text` again. A plain cast would round `0.004`, truncate a long string, and turn
/// `now` into another value in each database. `key` is the row's key, for the error message.
pub(super) fn exact_cast(text: &str, column: &Column, key: &str) -> String {
    let kind = &column.kind;
    let cast = match &kind[..] {
        "text" => return text.into(),
        // PostgreSQL omits one leading line break when it prints XML.
        "xml" => format!(r"regexp_replace({text}, '^\n', E'\n\n')::xml"),
        _ => format!("{text}::{kind}"),
    };

    let name = escape_literal(&column.name);
    let kind_name = escape_literal(kind);
    let reject = format!("consortium.reject({key}, {name}, {text}, {kind_name})::{kind}");
    format!(
        "CASE WHEN octet_length({text}) > {QUOTED_BYTES_MAX} \
            AND NOT consortium.is_valid({text}, {kind_name}) THEN {reject} \
         WHEN num_nulls({text}) = 1 OR format('%s', {cast}) = {text} COLLATE \"C\" THEN {cast} \
         ELSE {reject} END"
    )
}
