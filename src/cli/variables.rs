//! Assigns an environment variable to every option.
//!
//! One environment often serves several commands and a member's settings, so a variable must have
//! one meaning. Most options use `CONSORTIUM_OPTION`. If an option's name means different things in
//! different commands, its variable is `CONSORTIUM_COMMAND_OPTION`.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use consortium_datadir::config::VARIABLE_PREFIX;

/// The one option without a variable, which would let every later write undo an erasure.
const ONLY_AS_ARGUMENT: &str = "rewrite-erased";

/// The options whose variable includes the command's name in every command, so that nothing reads
/// `CONSORTIUM_OPTION`.
const ALWAYS_AMBIGUOUS: [&str; 9] = [
    "again", "check", "clients", "for", "format", "from", "history", "rate", "schema",
];

/// Returns whether the variable of `command --option` includes the command's name.
fn is_ambiguous(command: &str, option: &str) -> bool {
    match option {
        // The short name is that of a member's setting.
        "tables" => true,
        // A variable for `list` must not make a follower copy forgettable values.
        "reveal" => true,
        // A variable for one export must not let every other command succeed with less.
        "partial" => true,
        "allow-missing-values" => command == "restore",
        "may" => command == "client restore",
        "height" | "reads" | "writes" => command.starts_with("client "),
        "client" => command == "desk setup",
        "fields" => command == "disclose",
        "key" => command == "key",
        "partner" => command == "member invite",
        "prefix" => command == "history",
        "totals" => matches!(command, "get" | "list"),
        "skip" | "with" => command == "import",
        "version" => command == "rulebook prove",
        "force" => matches!(command, "space close" | "member leave"),
        // A variable for `submit` must not make a script skip its vote or its closing.
        "dry-run" => !matches!(command, "submit" | "import"),
        "spaces" | "writes-under" => command == "apply",
        "revision" => command.starts_with("rules "),
        // In these commands it is the member's own name, like the setting.
        "name" => !matches!(command, "key" | "member join"),
        _ => ALWAYS_AMBIGUOUS.contains(&option),
    }
}

fn variable(words: &str) -> String {
    let name = words.to_uppercase().replace([' ', '-'], "_");
    format!("{VARIABLE_PREFIX}{name}")
}

/// An empty variable counts as not set, because Docker Compose passes an unset variable as an empty
/// one.
fn is_set(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

/// Returns the name of the variable from which `command --option` takes its value.
fn variable_of(command: &str, option: &str) -> String {
    if is_ambiguous(command, option) {
        variable(&format!("{command} {option}"))
    } else {
        variable(option)
    }
}

/// Adds the variables to `command` and its subcommands. `name` is its full name, such as `token
/// add`, and is empty for the whole program.
pub(super) fn attach(command: Command, name: &str) -> Command {
    attach_own(command, name).mut_subcommands(|inner| {
        let name = format!("{name} {}", inner.get_name());
        attach(inner, name.trim_start())
    })
}

/// Like [`attach`], but leaves the subcommands unchanged.
pub(super) fn attach_own(command: Command, name: &str) -> Command {
    command.mut_args(|arg| {
        let chosen = match (arg.get_env(), arg.get_long()) {
            (Some(declared), _) => declared.to_string_lossy().into_owned(),
            (None, Some(ONLY_AS_ARGUMENT) | None) => return arg,
            (None, Some(option)) => variable_of(name, option),
        };
        if std::env::var_os(&chosen).is_some_and(|value| value.is_empty()) {
            arg.env(None)
        } else {
            arg.env(chosen).hide_env_values(true)
        }
    })
}

/// Returns a note for each variable that is named after an option of the parsed command, but
/// belongs to another command.
///
/// # Errors
///
/// Fails if no command reads such a variable. It was then meant for this one, and ignoring
/// `CONSORTIUM_FOR`, for example, would make `share` publish its tables to every member.
pub(super) fn check(
    mut command: &Command,
    mut matches: &ArgMatches,
) -> Result<Vec<String>, clap::Error> {
    let mut words = Vec::new();
    while let Some((inner, values)) = matches.subcommand()
        && let Some(found) = command.find_subcommand(inner)
    {
        words.push(inner);
        command = found;
        matches = values;
    }
    let name = words.join(" ");

    let mut notes = Vec::new();
    for arg in command.get_arguments() {
        let Some(option) = arg.get_long().filter(|option| is_ambiguous(&name, option)) else {
            continue;
        };
        let short = variable(option);
        let source = matches.value_source(arg.get_id().as_str());
        if !is_set(&short) || source > Some(ValueSource::DefaultValue) {
            continue;
        }

        let own = variable_of(&name, option);
        if ALWAYS_AMBIGUOUS.contains(&option) {
            let message = format!("{short} is set, but the variable for --{option} is {own}\n");
            return Err(clap::Error::raw(ErrorKind::UnknownArgument, message));
        }
        notes.push(format!(
            "note: {short} is ignored, because it is meant for another command. The variable for \
             --{option} is {own}"
        ));
    }
    Ok(notes)
}
