//! Arranges `--help`: one screen for ordinary work, and everything else with `--all`.
//!
//! The short screens are only other layouts. They hide nothing in the grammar, so completions,
//! manual pages and the suggestions for a mistyped command cover every command. clap can list
//! subcommands under only one heading, so the lists are written here.

use std::ffi::OsString;

use clap::Command;
use clap::error::ErrorKind;

use crate::shell::program;

/// Turns any request for help into one for the complete help.
const ALL: &str = "--all";
const GLOBAL_OPTIONS: &str = "Global options";

/// The places of an extension's commands in the help. They come before those for operators.
pub struct Layout {
    /// The lines of the short top-level help: the commands of one task, and that task.
    pub tasks: &'static [(&'static [&'static str], &'static str)],
    /// The headings of the complete top-level help, with the commands under each.
    pub groups: &'static [(&'static str, &'static [&'static str])],
    /// The commands that have a short screen of their own, with the subcommands that it leaves out.
    pub rare: &'static [(&'static str, &'static [&'static str])],
}

/// The [`Layout::tasks`] of every program.
const TASKS: [(&[&str], &str); 3] = [
    (
        &["key", "init", "start"],
        "Create a member's keys, found a ledger, run a member",
    ),
    (
        &["status", "archive"],
        "Check the members, or archive the ledger",
    ),
    (
        &["member", "ballot"],
        "Add or remove members, and vote on changes",
    ),
];

/// The global options that the short screens show.
const EVERYDAY_OPTIONS: [(&str, &str); 4] = [
    ("--dir DIR", "Directory of one member, or of a `dev` ledger"),
    ("--api URL", "HTTP addresses of members"),
    ("--genesis FILE", "Genesis file to verify responses against"),
    ("-o json", "Print JSON instead of a table"),
];

/// The [`Layout::rare`] subcommands of every program.
const RARE_SUBCOMMANDS: [(&str, &[&str]); 2] = [
    ("client", &["restore"]),
    (
        "member",
        &[
            "caught-up",
            "client",
            "confirm-date",
            "convict",
            "identity",
            "parameters",
            "weight",
        ],
    ),
];

/// The [`Layout::groups`] of every program.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Running a member",
        &[
            "key",
            "init",
            "certificate",
            "token",
            "config",
            "start",
            "ping",
            "upgrade",
        ],
    ),
    (
        "Managing the membership",
        &["member", "ballot", "faults", "tags", "event", "keyring"],
    ),
    (
        "Archives and recovery",
        &["checkpoint", "archive", "rejoin", "restore"],
    ),
    ("Testing and measuring", &["bench", "simulate", "lab"]),
    (
        "Reference",
        &["engines", "overlays", "applications", "completions", "man"],
    ),
];

/// Returns `command` with the short screens, and with its global options set apart.
pub(super) fn arrange(command: Command, layout: &Layout) -> Command {
    let command = with_program_name(command);
    let command = command.mut_args(|arg| arg.help_heading(GLOBAL_OPTIONS));
    let command = command.mut_subcommands(|subcommand| {
        let mut names = layout
            .groups
            .iter()
            .chain(&GROUPS)
            .flat_map(|(_, names)| *names);
        let position = names.position(|name| *name == subcommand.get_name());
        let subcommand = subcommand.display_order(position.unwrap_or(usize::MAX));

        let Some(rare) = rare_subcommands(&subcommand, layout) else {
            return subcommand;
        };
        let template = short_inner_template(&subcommand, rare);
        subcommand.help_template(program::named_in(template))
    });

    let template = short_template(&command, layout);
    command.help_template(program::named_in(template))
}

/// Returns `command` with the name of this program in all of its examples.
fn with_program_name(command: Command) -> Command {
    let examples = command.get_after_help().map(program::named_in);
    let command = command.mut_subcommands(with_program_name);
    match examples {
        Some(examples) => command.after_help(examples),
        None => command,
    }
}

/// Returns the complete help if `arguments` ask for help and contain `--all`. `grammar` returns a
/// result of [`arrange`].
///
/// `--all` is not in the grammar, because clap's `help` command takes no options, and because
/// `--help` ends the parsing.
pub(super) fn complete(
    arguments: &[OsString],
    grammar: fn() -> Command,
    layout: &Layout,
) -> Option<clap::Error> {
    let others = Vec::from_iter(arguments.iter().filter(|argument| *argument != ALL));
    if others.len() == arguments.len() {
        return None;
    }

    let command = grammar().mut_subcommands(|subcommand| subcommand.help_template(None));
    let template = complete_template(&command, layout);
    let parsed = command.help_template(template).try_get_matches_from(others);
    parsed
        .err()
        .filter(|error| error.kind() == ErrorKind::DisplayHelp)
}

fn rare_subcommands(command: &Command, layout: &Layout) -> Option<&'static [&'static str]> {
    let mut lists = layout.rare.iter().chain(&RARE_SUBCOMMANDS);
    let (_, rare) = lists.find(|(name, _)| *name == command.get_name())?;
    Some(rare)
}

fn short_template(command: &Command, layout: &Layout) -> String {
    let mut rows = Vec::new();
    for &(names, task) in layout.tasks.iter().chain(&TASKS) {
        // A build without the feature `postgres` lacks some commands.
        let mut names = names.to_vec();
        names.retain(|name| command.find_subcommand(name).is_some());
        rows.push((names.join(", "), task.to_owned()));
    }

    let mut text = short_screen(command, &rows);
    text += "\n\n`consortium COMMAND --help` shows the options of a command and an example.\n\
             `consortium help --all` lists every command and global option.";
    text
}

/// Returns the short screen of the subcommand `command`, without its `rare` subcommands.
fn short_inner_template(command: &Command, rare: &[&str]) -> String {
    let mut subcommands = Vec::from_iter(command.get_subcommands());
    subcommands.sort_by_key(|inner| inner.get_display_order());

    let mut rows = Vec::new();
    for inner in subcommands {
        if !rare.contains(&inner.get_name()) {
            let about = inner.get_about().unwrap_or_default();
            rows.push((inner.get_name().to_owned(), about.to_string()));
        }
    }

    let screen = short_screen(command, &rows);
    let name = command.get_name();
    format!(
        "{screen}{{after-help}}\n\n\
         `consortium help {name} --all` also lists rare commands and options."
    )
}

/// Returns the start of a short screen, up to the last option and without its line end. Each of the
/// `commands` is a name and a description.
fn short_screen(command: &Command, commands: &[(String, String)]) -> String {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let options = EVERYDAY_OPTIONS.map(|(option, about)| (option.to_owned(), about.to_owned()));

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}");
    for (heading, rows) in [("Commands", commands), (GLOBAL_OPTIONS, &options[..])] {
        text += &format!("\n\n{header}{heading}:{header:#}");
        let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, about) in rows {
            text += &format!("\n  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    text
}

fn complete_template(command: &Command, layout: &Layout) -> String {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let widths = command
        .get_subcommands()
        .map(|subcommand| subcommand.get_name().len());
    let width = widths.max().unwrap_or(0);

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in layout.groups.iter().chain(&GROUPS) {
        // A build without the feature `postgres` or `lab` lacks some commands.
        let present = names
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        for (position, listed) in present.enumerate() {
            if position == 0 {
                text += &format!("\n{header}{heading}:{header:#}\n");
            }
            let name = listed.get_name();
            let about = listed.get_about().unwrap_or_default();
            text += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }

    format!("{text}\n{header}{GLOBAL_OPTIONS}:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{command, parse};
    use crate::{Engine, Extension};

    /// Returns the help or the error that the arguments in `line` produce.
    fn said(line: &str) -> String {
        let words = std::iter::once("consortium").chain(line.split_whitespace());
        parse(words.map(Into::into)).err().expect(line).to_string()
    }

    #[test]
    fn the_short_screens_show_only_commands_and_options_that_exist() {
        let listed = Engine::HELP
            .groups
            .iter()
            .chain(&GROUPS)
            .flat_map(|(_, names)| *names);
        let listed = Vec::from_iter(listed);
        for name in Engine::HELP
            .tasks
            .iter()
            .chain(&TASKS)
            .flat_map(|(names, _)| *names)
        {
            assert!(listed.contains(&name), "{name}");
        }

        for (option, _) in EVERYDAY_OPTIONS {
            let words = ["consortium", "status"]
                .into_iter()
                .chain(option.split(' '));
            parse(words.map(Into::into)).expect(option);
        }
    }

    #[test]
    fn a_rare_subcommand_is_listed_only_on_request() {
        for (parent, rare) in RARE_SUBCOMMANDS {
            let short = said(&format!("{parent} --help"));
            let request = format!("help {parent} --all");
            assert!(short.contains(&request), "{short}");
            assert!(short.lines().count() <= 40, "{short}");

            let complete = said(&request);
            for name in rare {
                let start = format!("\n  {name} ");
                assert!(!short.contains(&start), "{name}: {short}");
                assert!(complete.contains(&start), "{name}: {complete}");
            }
        }
    }

    #[test]
    fn the_complete_help_lists_every_command_of_the_engine() {
        let help = said("help --all");
        for subcommand in command().get_subcommands() {
            let start = format!("\n  {}  ", subcommand.get_name());
            assert!(help.contains(&start), "{start}: {help}");
        }
    }

    #[test]
    fn a_mistyped_rare_command_gets_a_suggestion() {
        for (line, meant) in [("rejion", "'rejoin'"), ("member convcit", "'convict'")] {
            assert!(said(line).contains(meant), "{}", said(line));
        }
    }

    #[test]
    fn a_commands_own_options_come_before_the_global_ones() {
        let mut whole = command();
        whole.build();
        let get = whole.find_subcommand_mut("get").expect("a command");
        let help = get.render_help().to_string();
        let (own, global) = help.split_once("Global options:").expect("a heading");
        assert!(
            own.contains("--hex") && !own.contains("--timeout"),
            "{help}"
        );
        assert!(
            global.contains("--timeout") && !global.contains("--hex"),
            "{help}"
        );
    }
}
