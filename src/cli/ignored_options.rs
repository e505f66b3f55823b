//! Points out options that were typed but have no effect in combination with the others.
//!
//! Values from environment variables are not reported, since one environment serves many commands.
//! That is why these are not conflicts in the grammar, where a variable counts like an argument.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;
use consortium_datadir::member_dir::read_genesis;

use crate::commands::key::KeyAction;
use crate::shell::options::WaitFor;

/// Says when a command ignores some of its options.
struct Rule {
    /// The long names of the options, separated by spaces.
    options: &'static str,
    applies: bool,
    /// Completes the sentence "--option has no effect …".
    why: &'static str,
}

/// Returns the rules for which options `command` ignores, given its parsed arguments (`given`).
fn rules(command: &str, given: &ArgMatches) -> Vec<Rule> {
    let has =
        |option| source(given, option).is_some_and(|origin| origin != ValueSource::DefaultValue);
    let mut rules = Vec::new();
    let mut ignore = |options, applies, why| {
        rules.push(Rule {
            options,
            applies,
            why,
        })
    };

    match command {
        "get" | "list" | "history" | "diff" | "tail" | "block" | "row" => {
            let why = "with --api, so the result is not verified; add --genesis FILE";
            // At an https address, the directory supplies the key and the genesis file.
            let is_plain =
                value::<String>(given, "api").is_some_and(|url| !url.starts_with("https://"));
            ignore("dir", is_plain && !has("genesis") && !has("archive"), why);
            ignore(
                "api",
                has("archive"),
                "with --archive, which contacts no member",
            );
        }
        "dev" => {
            let dir = value::<PathBuf>(given, "dir");
            let ledger = dir.and_then(|dir| read_genesis(&dir.join("genesis.json")).ok());
            let options = "name application format clients overlay tables rotation-blocks \
                           everyone-below checkpoint-blocks checkpoint-bytes segment-bytes";
            let why = "because the ledger in --dir already exists";
            ignore(options, ledger.is_some(), why);

            let why = "because 'dev' chooses its own addresses and creates its own genesis file";
            ignore("api genesis", true, why);
        }
        "start" => {
            let why = "on 'start'; set listen_api in member.toml instead";
            ignore("api", true, why);
        }
        "init" => {
            let why = "without --founder; the genesis file is written to --dir";
            ignore("out", !has("founder"), why);
            let why = "with --founder; the genesis file is written to --out";
            ignore("dir", has("founder"), why);
            let why = "on 'init'; name the new genesis file with --out";
            ignore("genesis", true, why);
        }
        "key" => {
            let rotates = value(given, "action") == Some(KeyAction::Rotate);
            ignore("name address", rotates, "on 'key rotate'");
        }
        "submit" => {
            let is_weaker = value(given, "wait") != Some(WaitFor::Durable);
            let why = "with --proof, which always waits until the transaction is durable";
            ignore("wait", has("proof") && is_weaker, why);
            let why = "with --dry-run, which submits nothing";
            ignore("wait id expiry", value(given, "dry_run") == Some(true), why);
        }
        "space" => {
            let why = "with --vote, because members vote with their identity keys";
            ignore("key", has("vote"), why);
        }
        "verify" => {
            let options = "archive views dir predecessor predecessor-dir predecessor-archive";
            let why = "with --evidence; only the evidence is verified";
            ignore(options, has("evidence"), why);
            let why = "with --views; only the view chain is verified";
            ignore("proof archive", has("views") && !has("evidence"), why);
            let has_other = (has("proof") || has("archive")) && !has("views") && !has("evidence");
            let why = "with --proof or --archive; the directory is not verified";
            ignore("dir", has_other, why);
        }
        "bench" => {
            let why = "because --api or --dir selects a running ledger";
            ignore("members application tables", has("api") || has("dir"), why);
            ignore("etcd", !has("beside"), "without --beside etcd");
        }
        "simulate" => {
            let options = "first members steps strength rotation-blocks membership sample \
                           checkpoint-blocks joiners committee-engine application shrink";
            ignore(options, has("twins"), "with --twins");
            ignore("rounds", !has("twins"), "without --twins");
            ignore("first", has("seed"), "with --seed");
        }
        _ => {}
    }

    rules
}

/// Returns a note for each option in the parsed arguments (`matches`) that the command ignores.
pub(super) fn notes(matches: &ArgMatches) -> Vec<String> {
    let Some((command, given)) = matches.subcommand() else {
        return Vec::new();
    };
    let given = given.subcommand().map_or(given, |(_, inner)| inner);

    let mut notes = Vec::new();
    for rule in rules(command, given).iter().filter(|rule| rule.applies) {
        for option in rule.options.split(' ') {
            if source(given, option) == Some(ValueSource::CommandLine) {
                notes.push(format!("note: --{option} has no effect {}", rule.why));
            }
        }
    }
    notes
}

fn source(given: &ArgMatches, option: &str) -> Option<ValueSource> {
    let id = option.replace('-', "_");
    // `value_source` panics on an option that this subcommand does not have.
    let mut ids = given.ids();
    ids.find(|known| known.as_str() == id)?;
    given.value_source(&id)
}

fn value<T: Clone + Send + Sync + 'static>(given: &ArgMatches, option: &str) -> Option<T> {
    given.try_get_one(option).ok()?.cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::command;

    #[test]
    fn every_rule_names_options_that_exist() {
        let mut whole = command();
        whole.build();
        for command in whole.get_subcommands() {
            let commands = command.get_subcommands().chain([command]);
            let options: Vec<_> = commands.flat_map(clap::Command::get_arguments).collect();
            let rules = rules(command.get_name(), &ArgMatches::default());
            for option in rules.iter().flat_map(|rule| rule.options.split(' ')) {
                let id = option.replace('-', "_");
                let exists = options.iter().any(|known| known.get_id() == id.as_str());
                assert!(exists, "{} --{option}", command.get_name());
            }
        }
    }
}
