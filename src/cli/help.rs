//! Arranges `--help`: commands are grouped by task, and global options have their own heading.
//!
//! clap can list subcommands under only one heading, so the top-level list is written here from
//! the commands' own descriptions. Completions and manual pages use the same definitions.

use std::fmt::Write;

use clap::Command;

const GLOBAL_OPTIONS: &str = "Global options";

/// The headings of the top-level help, with the commands under each.
const GROUPS: [(&str, &[&str]); 11] = [
    (
        "Getting started",
        &["dev", "submit", "get", "tail", "deliver", "status"],
    ),
    (
        "Reading and verifying",
        &["list", "history", "diff", "block", "verify"],
    ),
    ("Spreadsheets and documents", &["import", "file"]),
    (
        "Controlling who may write",
        &["space", "rules", "agreement", "client", "forget", "quota"],
    ),
    ("Keeping values confidential", &["reading-key", "disclose"]),
    ("Sharing PostgreSQL tables", &["share", "apply", "row"]),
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
        "Backup and recovery",
        &["checkpoint", "archive", "rejoin", "restore"],
    ),
    ("Testing and measuring", &["bench", "simulate", "lab"]),
    (
        "Reference",
        &["engines", "overlays", "applications", "completions", "man"],
    ),
];

/// Returns `command` with its subcommands grouped and its global options set apart.
pub(super) fn arrange(command: Command) -> Command {
    let command = command.mut_args(|arg| arg.help_heading(GLOBAL_OPTIONS));
    let command = command.mut_subcommands(|subcommand| {
        let mut names = GROUPS.iter().flat_map(|(_, names)| *names);
        let position = names.position(|name| *name == subcommand.get_name());
        subcommand.display_order(position.unwrap_or(usize::MAX))
    });

    let template = template(&command).expect("writing to a string cannot fail");
    command.help_template(template)
}

fn template(command: &Command) -> Result<String, std::fmt::Error> {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let widths = command
        .get_subcommands()
        .map(|subcommand| subcommand.get_name().len());
    let width = widths.max().unwrap_or(0);

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        // A build without the feature `postgres` or `lab` lacks some commands.
        let present = names
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        for (position, listed) in present.enumerate() {
            if position == 0 {
                writeln!(text, "\n{header}{heading}:{header:#}")?;
            }
            let name = listed.get_name();
            let about = listed.get_about().unwrap_or_default();
            writeln!(text, "  {literal}{name:width$}{literal:#}  {about}")?;
        }
    }

    write!(
        text,
        "\n{header}{GLOBAL_OPTIONS}:{header:#}\n{{options}}{{after-help}}"
    )?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use crate::cli::args::command;

    #[test]
    fn help_lists_every_command_once_and_starts_with_dev() {
        let help = command().render_help().to_string();
        assert!(help.contains("\n\nGetting started:\n  dev  "), "{help}");
        for subcommand in command()
            .get_subcommands()
            .filter(|listed| !listed.is_hide_set())
        {
            let start = format!("  {}  ", subcommand.get_name());
            let lines: Vec<_> = help
                .lines()
                .filter(|line| line.starts_with(&start))
                .collect();
            assert!(
                matches!(lines[..], [line] if line.len() <= 100),
                "{start}: {lines:?}"
            );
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
