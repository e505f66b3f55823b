//! Assigns an environment variable to every option.
//!
//! One environment often serves several commands and a member's settings, so a variable must have
//! one meaning. Most options use `CONSORTIUM_OPTION`. If an option's name means different things in
//! different commands, its variable is `CONSORTIUM_COMMAND_OPTION`. Earlier releases used the short
//! name for those too, so it remains a fallback, unless its value is meant for another option.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use consortium_datadir::config::VARIABLE_PREFIX;

/// The one option without a variable, which would let every later write undo an erasure.
const ONLY_AS_ARGUMENT: &str = "rewrite-erased";

/// Returns whether the variable of `command --option` includes the command's name.
fn is_ambiguous(command: &str, option: &str) -> bool {
    match option {
        "again" | "check" | "clients" | "for" | "format" | "from" | "history" | "rate"
        | "schema" | "tables" => true,
        // A variable for `list` must not make a follower copy forgettable values.
        "reveal" => true,
        "may" => command == "client restore",
        "height" | "reads" | "writes" => command.starts_with("client "),
        "client" => command == "desk setup",
        "fields" => command == "disclose",
        "key" => command == "key",
        "prefix" => command == "history",
        "totals" => command == "get",
        "with" => command == "import",
        "version" => command == "rulebook prove",
        "force" => matches!(command, "space close" | "member leave"),
        // A variable for `submit` must not make a script skip its vote or its closing.
        "dry-run" => !matches!(command, "submit" | "import"),
        "spaces" | "writes-under" => command == "apply",
        "revision" => command.starts_with("rules "),
        // In these commands it is the member's own name, like the setting.
        "name" => !matches!(command, "key" | "member join"),
        _ => false,
    }
}

/// Returns whether the short variable's `value` can be meant for `command --option`. This looks
/// only at the kind of value, so that a mistyped duration, for example, is still an error.
fn can_be_meant(command: &str, option: &str, value: &str) -> bool {
    let unsigned = value.trim_start_matches([' ', '+', '-']);
    let is_numeric = unsigned.starts_with(|c: char| c.is_ascii_digit());
    match (command, option) {
        // Ignoring the readers would share the tables with every member.
        ("share", "for") | ("list" | "diff", "from") => true,
        // The signing key in a shell must not decide which file `key protect` changes.
        ("key", "key") => false,
        ("space close", "force") => false,
        // These options never had the short variable.
        ("history", "prefix") | ("disclose", "fields") | ("get", "totals") | ("import", "with") => {
            false
        }
        (_, "dry-run" | "height" | "reads" | "reveal" | "revision" | "spaces" | "writes") => false,
        ("tail", "format") | ("init", "clients") => !is_numeric,
        (_, "for" | "format" | "from" | "clients") => is_numeric,
        (_, "may") => value.contains('='),
        (_, "schema") => value.contains('=') == (command == "apply"),
        (_, "tables") => consortium_datadir::config::is_engine_name(value) != (command == "share"),
        _ => true,
    }
}

fn variable(words: &str) -> String {
    let name = words.to_uppercase().replace([' ', '-'], "_");
    format!("{VARIABLE_PREFIX}{name}")
}

/// Returns a variable's value. An empty variable counts as not set, because Docker Compose passes
/// an unset variable as an empty one.
fn value(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the documented form of the command `name` within `parent`, such as `token add`.
pub(super) fn full_name(parent: &str, name: &str) -> String {
    match (parent, name) {
        ("", "propose") => "agreement propose".into(),
        ("", _) => name.into(),
        _ => format!("{parent} {name}"),
    }
}

/// Returns the name of the variable from which `command --option` takes its value.
fn choose(command: &str, option: &str, value: impl Fn(&str) -> Option<OsString>) -> String {
    let short = variable(option);
    if !is_ambiguous(command, option) {
        return short;
    }

    let own = variable(&format!("{command} {option}"));
    let fallback =
        value(&short).filter(|text| can_be_meant(command, option, &text.to_string_lossy()));
    if fallback.is_some() && value(&own).is_none() {
        short
    } else {
        own
    }
}

/// Adds the variables to `command` and its subcommands. `name` is empty for the whole program.
pub(super) fn attach(command: Command, name: &str) -> Command {
    attach_own(command, name).mut_subcommands(|inner| {
        let name = full_name(name, inner.get_name());
        attach(inner, &name)
    })
}

/// Like [`attach`], but leaves the subcommands unchanged.
pub(super) fn attach_own(command: Command, name: &str) -> Command {
    command.mut_args(|arg| {
        let chosen = match (arg.get_env(), arg.get_long()) {
            (Some(declared), _) => declared.to_string_lossy().into_owned(),
            (None, Some(ONLY_AS_ARGUMENT) | None) => return arg,
            (None, Some(option)) => choose(name, option, value),
        };
        if std::env::var_os(&chosen).is_some_and(|value| value.is_empty()) {
            arg.env(None)
        } else {
            arg.env(chosen).hide_env_values(true)
        }
    })
}

/// Returns a note for each ambiguous variable that the parsed command has used or ignored.
pub(super) fn notes(mut command: &Command, mut matches: &ArgMatches) -> Vec<String> {
    let mut name = String::new();
    while let Some((inner, values)) = matches.subcommand()
        && let Some(found) = command.find_subcommand(inner)
    {
        name = full_name(&name, inner);
        command = found;
        matches = values;
    }

    let note = |arg: &Arg| {
        let option = arg
            .get_long()
            .filter(|option| is_ambiguous(&name, option))?;
        let short = variable(option);
        let own = variable(&format!("{name} {option}"));
        let source = matches.value_source(arg.get_id().as_str());
        let is_overridden = source == Some(ValueSource::CommandLine) || value(&own).is_some();

        if value(&short).is_none() || is_overridden {
            return None;
        }

        let effect = if source == Some(ValueSource::EnvVariable) {
            "is used, but other commands give it another meaning"
        } else {
            "is ignored, because its value is meant for another command"
        };
        Some(format!(
            "note: {short} {effect}. The variable for --{option} is {own}"
        ))
    };
    command.get_arguments().filter_map(note).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use consortium_datadir::config::Settings;

    use super::*;
    use crate::cli::args::command;

    /// The options that mean the same in all commands and settings, although their help differs.
    const SAME_MEANING: &str = "address application archive as at certified checkpoint-blocks \
        committee-engine dry-run everyone-below evidence field file follow founder genesis \
        group-engine hex id key locale members name observers one-in out overlay party pin \
        prefix proof read-archive rotation-blocks rows seconds seed store vote wait with";

    /// Adds the help text of every option in `command` to the meanings of its variable.
    fn collect(command: &Command, meanings: &mut BTreeMap<String, BTreeSet<String>>) {
        for arg in command.get_arguments().filter(|arg| !arg.is_positional()) {
            if arg.get_long() == Some(ONLY_AS_ARGUMENT) {
                assert_eq!(arg.get_env(), None);
                continue;
            }
            let name = arg.get_env().expect("every option has a variable");
            let texts = meanings.entry(name.to_string_lossy().into()).or_default();
            texts.insert(arg.get_help().unwrap_or_default().to_string());
        }
        for inner in command.get_subcommands() {
            collect(inner, meanings);
        }
    }

    #[test]
    fn unrelated_options_and_settings_never_share_a_variable() {
        let settings = serde_json::to_value(Settings::default()).expect("JSON");
        let settings = settings.as_object().expect("an object").keys();
        let others = settings
            .map(String::as_str)
            .chain(["home", "token", "keys_of_group"]);
        let others = others.map(|name| (variable(name), [format!("the setting {name}")].into()));
        let mut meanings = others.collect();
        collect(&command(), &mut meanings);
        let related: Vec<String> = SAME_MEANING.split(' ').map(variable).collect();
        meanings.retain(|name, texts| texts.len() > 1 && !related.contains(name));
        assert!(
            meanings.is_empty(),
            "add these options to `is_ambiguous` or to `SAME_MEANING`: {meanings:#?}"
        );
    }

    #[test]
    fn the_short_variable_is_a_fallback_for_the_options_that_it_can_be_meant_for() {
        for (command, option, given, is_used) in [
            ("share", "tables", "invoice", true),
            ("share", "tables", "sled", false),
            ("dev", "tables", "invoice", false),
            ("dev", "tables", "sled", true),
            ("share", "for", "bob", true),
            ("share", "for", "3m", true),
            ("token add", "for", "bob", false),
            ("token add", "for", "90days", true),
            ("token add", "for", "90dyas", true),
            ("share", "schema", "sales", true),
            ("share", "schema", "bob=theirs", false),
            ("apply", "schema", "sales", false),
            ("apply", "schema", "bob=theirs", true),
            ("init", "format", "2", true),
            ("init", "format", "cloudevents", false),
            ("tail", "format", "2", false),
            ("tail", "format", "cloudevents", true),
            ("list", "from", "orders/17", true),
            ("tail", "from", "orders/17", false),
            ("tail", "from", "17", true),
            ("init", "clients", "membres", true),
            ("init", "clients", "8", false),
            ("bench", "clients", "members", false),
            ("bench", "clients", "8", true),
            ("status", "check", "true", true),
        ] {
            let (short, own) = (variable(option), variable(&format!("{command} {option}")));
            let chosen = choose(command, option, |name| {
                (name == short).then(|| given.into())
            });
            assert_eq!(
                &chosen,
                if is_used { &short } else { &own },
                "{own}: {given}"
            );
            assert_eq!(choose(command, option, |_| Some(given.into())), own);
        }
    }
}
