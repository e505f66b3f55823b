//! Merges the text of `member.toml` with the defaults and the environment.
//!
//! Errors name the offending key and its value, or the line if the text is not valid TOML.

use consortium_blocks::lookalike;
use consortium_bootstrap::Pin;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use super::{Config, ConfigError, VARIABLE_PREFIX};
use crate::http::api_hosts::ApiHosts;
use crate::http::settings::HttpSettings;
use crate::overlay::settings::OverlaySettings;

/// Returns all settings. Each comes from the environment (`variable`), or else from `text`, or else
/// from the defaults. `place` names the source of the text in errors.
pub(crate) fn merged(
    place: &str,
    text: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Table, ConfigError> {
    let given: Table = toml::from_str(text).map_err(|error| refused(place, at(text, &error)))?;
    let mut table = defaults();
    for (key, value) in given {
        let Some(known) = table.get_mut(&key) else {
            return Err(refused(place, format!("unknown key `{key}`")));
        };
        if !known.same_type(&value) {
            let (known, kind) = (known.type_str(), value.type_str());
            let hint = if value.is_str() {
                "; write it without quotes"
            } else {
                ""
            };
            let reason = format!("{key} = {value}: {kind}, not {known}{hint}");
            return Err(refused(place, reason));
        }
        *known = value;
    }
    for (key, value) in &mut table {
        let name = format!("{VARIABLE_PREFIX}{}", key.to_uppercase());
        let is_list = value.is_table() || value.is_array();
        // Treat an empty variable as unset, because Docker Compose passes unset variables that way.
        let given = variable(&name).filter(|given| !given.is_empty() && !is_list);
        if let Some(given) = given {
            let wanted = if value.is_bool() {
                "not true or false"
            } else {
                "not a number"
            };
            let typed = typed(value, &given);
            *value = typed.ok_or_else(|| refused(&name, format!("'{given}' is {wanted}")))?;
        }
    }
    Ok(table)
}

/// Deserialises the settings that belong to `T` from `table`.
pub(crate) fn settled<T: DeserializeOwned>(place: &str, table: &Table) -> Result<T, ConfigError> {
    let read: Result<T, toml::de::Error> = table.clone().try_into();
    read.map_err(|error| refused(place, blamed::<T>(table, &error)))
}

fn refused(place: &str, reason: String) -> ConfigError {
    let place = place.into();
    ConfigError::Refused { place, reason }
}

fn defaults() -> Table {
    let form = "the settings must be serializable as TOML";
    let mut table = Table::try_from(Config::default()).expect(form);
    table.extend(Table::try_from(ApiHosts::default()).expect(form));
    table.extend(Table::try_from(HttpSettings::default()).expect(form));
    table.extend(Table::try_from(OverlaySettings::default()).expect(form));
    table
}

/// Parses `text` as the same type as `known`, or returns `None` if that fails.
fn typed(known: &Value, text: &str) -> Option<Value> {
    match known {
        Value::Integer(_) => text.parse().map(Value::Integer).ok(),
        Value::Boolean(_) => text.parse().map(Value::Boolean).ok(),
        Value::String(_)
        | Value::Float(_)
        | Value::Datetime(_)
        | Value::Array(_)
        | Value::Table(_) => Some(Value::String(text.to_owned())),
    }
}

/// Describes a TOML syntax error, quoting its line.
fn at(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().map_or(0, |span| span.start);
    let before = text.get(..start).unwrap_or_default();
    let number = before.matches('\n').count();
    let line = text.lines().nth(number).unwrap_or_default().trim();
    let hint = lookalike(line).map_or_else(String::new, |hint| format!("; {hint}"));
    format!("line {}, '{line}': {}{hint}", number + 1, error.message())
}

/// Describes a deserialisation error, and names the key that caused it. The parser does not report
/// that key. We find it by deserialising the default settings repeatedly, each time with one of the
/// user's values.
fn blamed<T: DeserializeOwned>(table: &Table, error: &toml::de::Error) -> String {
    let alone = table.iter().find_map(|(key, value)| {
        let mut others = defaults();
        let usual = others.insert(key.clone(), value.clone())?;
        let read: Result<T, toml::de::Error> = others.try_into();
        let error = read.err()?;
        let message = error.message();
        Some(if usual.is_array() || usual.is_table() {
            format!("{key}: {message}")
        } else {
            format!("{key} = {value}: {message}; the default is {usual}")
        })
    });
    alone.unwrap_or_else(|| error.message().to_owned())
}

/// Returns `text` with its `pin` setting replaced, and all other lines unchanged.
pub(super) fn with_pin(text: &str, pin: &Pin) -> String {
    // Put the `pin` setting on the first line, because TOML would treat a key after a `[table]`
    // header as part of that table.
    let is_pin = |line: &&str| {
        let key = line.split_once('=').map(|(key, _)| key.trim());
        key == Some("pin")
    };
    let mut lines = vec![format!("pin = \"{pin}\"")];
    let mut is_table = false;
    for line in text.lines() {
        is_table |= line.trim_start().starts_with('[');
        if is_table || !is_pin(&line) {
            lines.push(line.into());
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse("member.toml", text, |_| None)
    }

    #[test]
    fn what_is_wrong_is_refused_with_its_key_and_value_or_its_line() {
        for (text, said) in [
            (
                "listen_api = \"localhost:7200\"",
                "listen_api = \"localhost:7200\": ",
            ),
            ("log_file_mib = -1", "log_file_mib = -1: "),
            ("observers = [1]", "observers: "),
            ("prune = 1", "prune = 1: integer, not boolean"),
            (
                "prune = \"maybe\"",
                "prune = \"maybe\": string, not boolean; write it without quotes",
            ),
            ("prune = true\nname = alpha", "line 2, 'name = alpha': "),
            ("name = “alpha”", "U+201C instead of a plain \""),
            ("name =\u{a0}\"alpha\"", "U+00A0 instead of a plain space"),
            ("name = \"a\"\n\nname = \"b\"", "line 3, 'name = \"b\"': "),
        ] {
            let refused = parse(text).expect_err(text).to_string();
            assert!(refused.contains(said), "{text}: {refused}");
        }
    }
}
