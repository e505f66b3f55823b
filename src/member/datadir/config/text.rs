//! Merges the text of `member.toml` with the defaults and the environment.
//!
//! Errors name the offending key and its value, or the line if the text is not valid TOML.

use std::collections::BTreeMap;

use consortium_blocks::lookalike;
use consortium_bootstrap::Pin;
use toml::{Table, Value};

use super::engine_name::is_engine_name;
use super::{Config, ConfigError, VARIABLE_PREFIX};

/// Explanations for the keys whose names are not self-explanatory.
const MEANINGS: [(&str, &str); 20] = [
    (
        "api_ledger_keys",
        "Whether the keys of members and their named clients may use the API.",
    ),
    (
        "api_url",
        "The URL at which those keys reach the API, if it is not the member's own host and port.",
    ),
    (
        "api_proxy_certificate",
        "The certificate file of a proxy at api_url, or \"ca\" if a CA vouches for the proxy.",
    ),
    (
        "api_company_rate",
        "The requests or transactions per second for each company's keys, or 0 for no limit.",
    ),
    (
        "api_certificate",
        "The PEM file with the API's TLS certificate. If it is empty, the API uses plain HTTP.",
    ),
    (
        "api_key",
        "The PEM file with the certificate's private key.",
    ),
    (
        "api_client_ca",
        "The PEM file with the CAs that issue client certificates, if you use any.",
    ),
    (
        "api_open",
        "Whether other machines may reach the API without both TLS and credentials.",
    ),
    (
        "api_hosts",
        "Host names under which clients reach this member, such as that of a proxy.\n\
         IP addresses and names without a dot are always accepted.",
    ),
    (
        "api_idle_seconds",
        "Seconds until an idle client connection is closed. Set it above a proxy's idle timeout.",
    ),
    (
        "pin",
        "a trusted view and the block that started it, as VIEW:DIGEST (see verify --views); the \
         member follows no other chain",
    ),
    (
        "prune",
        "whether to delete the blocks below the oldest retained checkpoint; false retains all \
         blocks",
    ),
    (
        "keep_checkpoints",
        "the number of certified snapshots to retain and serve to new members, at least 1",
    ),
    (
        "keep_blocks",
        "the number of blocks to retain below the oldest retained checkpoint",
    ),
    (
        "disk_free_min_mib",
        "the free disk space below which the member always warns",
    ),
    (
        "keep_hours",
        "how long to retain blocks and events for archives and followers that lag",
    ),
    (
        "keep_log_mib",
        "the disk space that keep_hours may use, unless the disk is short of space",
    ),
    (
        "key_rotation_hours",
        "the age at which this member requests new consensus keys for all; 0 requests none",
    ),
    (
        "state_cache_mib",
        "the memory for recently written records; 0 is an eighth of the memory limit, up to 4096",
    ),
    (
        "serve_mib_per_second",
        "the total bandwidth for serving new members, at least 1; consensus always has priority",
    ),
];

/// Returns all settings. Each comes from the environment, or else from the TOML `text`, or else
/// from the defaults. `variable` looks up an environment variable, and `place` names the text in
/// errors.
pub(super) fn merged(
    place: &str,
    text: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Config, ConfigError> {
    let given: Table = toml::from_str(text).map_err(|error| refused(place, at(text, &error)))?;

    // The defaults are about to fill in every key, so first note which ones the operator has set.
    let has_api_hosts = given.contains_key("api_hosts");
    let is_set = |key: &str| {
        given.contains_key(key)
            || variable(&variable_name(key)).is_some_and(|text| !text.is_empty())
    };
    let has_api_open = is_set("api_open");
    let has_time_limit = is_set("keep_hours") || is_set("keep_log_mib");

    let mut table = defaults();
    for (key, value) in given {
        // The guide of release 0.6.0 had every member set this, which must not stop its upgrade.
        if key == "closed_books" {
            continue;
        }

        let Some(known) = table.get_mut(&key) else {
            return Err(refused(place, format!("unknown key `{key}`")));
        };
        if !known.same_type(&value) {
            let known = known.type_str();
            let kind = value.type_str();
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

    let mut variable_of = BTreeMap::new();
    for (key, value) in &mut table {
        let name = variable_name(key);
        let Some(given) = variable(&name) else {
            continue;
        };

        // Treat an empty variable as unset, because Docker Compose passes unset variables that way.
        let is_list = value.is_table() || value.is_array();
        if given.is_empty() || is_list {
            continue;
        }
        // The option `share --tables` has a variable of the same name.
        if key == "tables" && !is_engine_name(&given) {
            continue;
        }

        let wanted = if value.is_bool() {
            "not true or false"
        } else {
            "not a number"
        };
        let typed = typed(value, &given);
        *value = typed.ok_or_else(|| refused(&name, format!("'{given}' is {wanted}")))?;
        variable_of.insert(key.clone(), name);
    }

    let number = |key: &str| table[key].as_integer();
    let has_chosen_retention =
        number("keep_blocks") > Some(0) || number("keep_checkpoints") == Some(1);
    if !has_time_limit && has_chosen_retention {
        table.insert("keep_hours".into(), 0.into());
    }

    let read: Result<Config, toml::de::Error> = table.clone().try_into();
    let mut settings = read.map_err(|error| match blamed(&table) {
        Some((key, reason)) => refused(variable_of.get(key).map_or(place, String::as_str), reason),
        None => refused(place, error.message().to_owned()),
    })?;

    if !has_api_hosts {
        settings.api_hosts = None;
    }
    if !has_api_open {
        settings.api_open = None;
    }

    Ok(settings)
}

/// Adds a comment above each TOML key that has an explanation and passes the filter `is_wanted`.
pub(super) fn explain(text: &str, is_wanted: impl Fn(&str) -> bool) -> String {
    let mut explained = String::new();
    for line in text.lines() {
        let key = line.split_once(" = ").map_or("", |(key, _)| key);
        let meaning = MEANINGS
            .iter()
            .find(|(name, _)| *name == key && is_wanted(key));
        for comment in meaning.iter().flat_map(|(_, meaning)| meaning.lines()) {
            explained += &format!("# {comment}\n");
        }

        explained += line;
        explained += "\n";
    }

    explained
}

pub(super) fn refused(place: &str, reason: String) -> ConfigError {
    let place = place.into();
    ConfigError::Refused { place, reason }
}

/// Returns the name of the environment variable that overrides the setting `key`.
fn variable_name(key: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", key.to_uppercase())
}

fn defaults() -> Table {
    Table::try_from(Config::default()).expect("the settings must be serializable as TOML")
}

/// Parses `text` as the same TOML type as the value `known`, or returns `None` if that fails.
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

/// Returns the key that caused a deserialisation error, and a description. The parser does not
/// report that key. We find it by deserialising the default settings repeatedly, each time with one
/// of the user's values.
fn blamed(table: &Table) -> Option<(&String, String)> {
    table.iter().find_map(|(key, value)| {
        let mut others = defaults();
        let usual = others.insert(key.clone(), value.clone())?;
        let read: Result<Config, toml::de::Error> = others.try_into();
        let error = read.err()?;

        let message = error.message();
        let reason = if usual.is_array() || usual.is_table() {
            format!("{key}: {message}")
        } else {
            format!("{key} = {value}: {message}; the default is {usual}")
        };
        Some((key, reason))
    })
}

/// Returns `text` with its `pin` setting replaced, and all other lines unchanged.
pub(super) fn with_pin(text: &str, pin: &Pin) -> String {
    with_string(text, "pin", &pin.to_string())
}

/// Returns `text` with the setting `key` replaced, and all other lines unchanged.
pub(super) fn with_string(text: &str, key: &str, value: &str) -> String {
    let is_old = |line: &str| {
        line.split_once('=')
            .is_some_and(|(name, _)| name.trim() == key)
    };

    // Put the setting on the first line, because TOML would treat a key after a `[table]` header as
    // part of that table.
    let mut lines = vec![format!("{key} = {}", Value::from(value))];
    let mut is_table = false;
    for line in text.lines() {
        is_table |= line.trim_start().starts_with('[');
        if is_table || !is_old(line) {
            lines.push(line.into());
        }
    }

    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use crate::config::tests::parse;

    #[test]
    fn what_is_wrong_is_refused_with_its_key_and_value_or_its_line() {
        for (text, said) in [
            (
                "listen_api = \"localhost:7200\"",
                "listen_api = \"localhost:7200\": ",
            ),
            ("log_file_mib = -1", "log_file_mib = -1: "),
            ("observers = [1]", "observers: "),
            ("observers = 1", "observers = 1: "),
            ("tables = 2", "tables = 2: "),
            ("lisen_p2p = \"x\"", "lisen_p2p"),
            (
                "keep_checkpoints = 0",
                "keep_checkpoints must be at least 1",
            ),
            (
                "serve_mib_per_second = 0",
                "serve_mib_per_second must be at least 1",
            ),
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
