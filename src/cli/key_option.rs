//! Adds `--key` to the commands that only read, and finds the key that a command has named.

use clap::{Arg, ArgMatches, Command};

use crate::shell::options::Signing;

/// The commands that contact members, and that would otherwise lack `--key` in some of their forms.
const READING_COMMANDS: &str = "status, faults, block, diff, apply, space, agreement, quota, \
    reading-key, verify, client list, member list, member log, member pending, checkpoint list, \
    checkpoint verify, ballot list, event list, upgrade status, token sign, rulebook plan, \
    rulebook show, rulebook prove, rulebook export";

/// Adds `--key` to the [`READING_COMMANDS`]. `path` is the name of `command` with a final space.
pub(crate) fn add_option(mut command: Command, path: &str) -> Command {
    command = command.mut_subcommands(|inner| {
        let path = format!("{path}{} ", inner.get_name());
        add_option(inner, &path)
    });
    if command.is_subcommand_required_set() {
        return command;
    }

    let is_listed = READING_COMMANDS
        .split(", ")
        .any(|name| path.starts_with(&format!("{name} ")));
    let has_key = command
        .get_arguments()
        .any(|arg| arg.get_long() == Some("key"));
    if !is_listed || has_key {
        return command;
    }

    let option = Arg::new("access_key").long("key").value_name("NAME");
    command.arg(option.help("Authenticate with this client key in $CONSORTIUM_HOME"))
}

/// Returns the values of `--key` and `--as`, whichever command has declared them.
pub(crate) fn chosen(mut command: &Command, mut matches: &ArgMatches) -> Signing {
    let mut chosen = Signing::default();
    while let Some((name, values)) = matches.subcommand()
        && let Some(inner) = command.find_subcommand(name)
    {
        command = inner;
        matches = values;

        let value = |long| {
            let option = inner
                .get_arguments()
                .find(|arg| arg.get_long() == Some(long))?;
            values
                .try_get_one::<String>(option.get_id().as_str())
                .ok()?
                .cloned()
        };
        chosen.key = value("key").or(chosen.key);
        chosen.member = value("as").or(chosen.member);
    }
    chosen
}
