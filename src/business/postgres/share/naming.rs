//! Checks that a table's definition has the name by which the table was selected.
//!
//! Names are resolved before the definitions are read, and PostgreSQL resolves them in a cache that
//! ignores snapshots. If a migration renames a table in between, we would otherwise share it under
//! a name that the operator has never selected, and with the options of its former name.

use super::catalog::Definition;
use super::restriction::identifier;

/// PostgreSQL truncates longer identifiers.
const IDENTIFIER_BYTES_MAX: usize = 63;

/// Returns whether `selector`, an entry of `--tables`, can name the table `definition`. `path` has
/// the schemas of the role's search path.
pub(super) fn can_name(selector: &str, path: &[String], definition: &Definition) -> bool {
    // Since version 16, PostgreSQL also accepts an OID, which no migration changes.
    if selector.parse() == Ok(definition.oid) {
        return true;
    }

    let mut is_quoted = false;
    let parts = selector.split(|letter| {
        is_quoted ^= letter == '"';
        letter == '.' && !is_quoted
    });
    match Vec::from_iter(parts.map(str::trim))[..] {
        [.., schema, name] => spells(schema, &definition.schema) && spells(name, &definition.name),
        [name] => path.contains(&definition.schema) && spells(name, &definition.name),
        [] => false,
    }
}

/// Returns whether the SQL identifier `text` can stand for `name`.
fn spells(text: &str, name: &str) -> bool {
    let mut wanted = identifier(text);
    let mut name = name.to_owned();
    if !text.starts_with('"') && !text.is_ascii() {
        // Whether the server folds other letters depends on its encoding.
        wanted = wanted.to_lowercase();
        name = name.to_lowercase();
    }
    wanted == name || wanted.len() > IDENTIFIER_BYTES_MAX && wanted.starts_with(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_was_renamed_or_moved_no_longer_fits_its_selector() {
        let long = "x".repeat(70);
        for (selector, schema, name, want) in [
            ("t", "public", "t", true),
            ("t", "public", "old", false),
            ("t", "archive", "t", false),
            (" EU . T ", "eu", "t", true),
            ("erp.eu.t", "eu", "t", true),
            ("eu.t", "public", "t", false),
            (r#""a.b"."C""d""#, "a.b", "C\"d", true),
            (r#""T""#, "public", "t", false),
            ("Übung", "public", "Übung", true),
            (&long, "public", &long[..63], true),
            ("16400", "eu", "t", true),
        ] {
            let definition = Definition {
                oid: 16400,
                schema: schema.into(),
                name: name.into(),
                ..Definition::default()
            };
            let got = can_name(selector, &["public".into()], &definition);
            assert_eq!(got, want, "{selector} {schema}.{name}");
        }
    }
}
