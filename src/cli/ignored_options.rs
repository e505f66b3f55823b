//! Points out options that were typed but have no effect in combination with the others.
//!
//! These are notes and not errors, because existing scripts may pass such options. Values from
//! environment variables are not reported, since one environment serves many commands.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::args::WaitFor;
use super::processes::MEMBERS_USUAL;
use super::target::read_genesis;
use crate::blocks::Genesis;

/// A rule that says when options have no effect: the `commands` ignore the `options` if `applies`
/// returns true.
struct Rule {
    /// The names of the commands, separated by spaces.
    commands: &'static str,
    /// The long names of the options, separated by spaces.
    options: &'static str,
    applies: fn(&ArgMatches) -> bool,
    /// Completes the sentence "--option has no effect …".
    why: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        commands: "get list history diff tail block row",
        options: "dir",
        applies: |given| is_set(given, "api") && !is_set(given, "genesis"),
        why: "with --api, so the result is not verified; add --genesis FILE",
    },
    Rule {
        commands: "dev",
        options: "application format overlay tables rotation-blocks everyone-below \
                  checkpoint-blocks checkpoint-bytes segment-bytes",
        applies: |given| existing_ledger(given).is_some(),
        why: "because the ledger in --dir already exists",
    },
    // If the ledger already exists with a different number of members, `dev` normally rejects
    // `--members`. The exception is `--members` with its default value, which is ignored and
    // therefore needs a note.
    Rule {
        commands: "dev",
        options: "members",
        applies: |given| {
            let count = given.get_one::<u16>("members").copied().map(usize::from);
            let differs = |genesis: Genesis| genesis.founders.len() != MEMBERS_USUAL;
            count == Some(MEMBERS_USUAL) && existing_ledger(given).is_some_and(differs)
        },
        why: "because the ledger in --dir already exists with a different number of members",
    },
    Rule {
        commands: "dev",
        options: "api genesis",
        applies: |_| true,
        why: "because 'dev' chooses its own addresses and creates its own genesis file",
    },
    Rule {
        commands: "start",
        options: "api",
        applies: |_| true,
        why: "on 'start'; set listen_api in member.toml instead",
    },
    Rule {
        commands: "init",
        options: "out",
        applies: |given| !is_set(given, "founder"),
        why: "without --founder; the genesis file is written to --dir",
    },
    Rule {
        commands: "init",
        options: "dir",
        applies: |given| is_set(given, "founder"),
        why: "with --founder; the genesis file is written to --out",
    },
    Rule {
        commands: "init",
        options: "genesis",
        applies: |_| true,
        why: "on 'init'; name the new genesis file with --out",
    },
    Rule {
        commands: "key",
        options: "name address",
        applies: |given| {
            let action = given.get_one::<super::args::KeyAction>("action");
            action == Some(&super::args::KeyAction::Rotate)
        },
        why: "on 'key rotate'",
    },
    Rule {
        commands: "submit",
        options: "wait",
        applies: |given| {
            is_set(given, "proof") && given.get_one::<WaitFor>("wait") != Some(&WaitFor::Durable)
        },
        why: "with --proof, which always waits until the transaction is durable",
    },
    Rule {
        commands: "space",
        options: "key",
        applies: |given| is_set(given, "vote"),
        why: "with --vote, because members vote with their identity keys",
    },
    Rule {
        commands: "verify",
        options: "archive views dir predecessor predecessor-dir predecessor-archive",
        applies: |given| is_set(given, "evidence"),
        why: "with --evidence; only the evidence is verified",
    },
    Rule {
        commands: "verify",
        options: "proof archive",
        applies: |given| is_set(given, "views") && !is_set(given, "evidence"),
        why: "with --views; only the view chain is verified",
    },
    Rule {
        commands: "bench",
        options: "members application tables",
        applies: |given| is_set(given, "api") || is_set(given, "dir"),
        why: "because --api or --dir selects a running ledger",
    },
    Rule {
        commands: "bench",
        options: "etcd",
        applies: |given| !is_set(given, "beside"),
        why: "without --beside etcd",
    },
    Rule {
        commands: "simulate",
        options: "first members steps strength rotation-blocks membership sample checkpoint-blocks \
                  joiners committee-engine application shrink",
        applies: |given| is_set(given, "twins"),
        why: "with --twins",
    },
    Rule {
        commands: "simulate",
        options: "rounds",
        applies: |given| !is_set(given, "twins"),
        why: "without --twins",
    },
    Rule {
        commands: "simulate",
        options: "first",
        applies: |given| is_set(given, "seed"),
        why: "with --seed",
    },
];

/// Returns a note for each option in `matches` that the command ignores.
pub(super) fn notes(matches: &ArgMatches) -> Vec<String> {
    let Some((command, given)) = matches.subcommand() else {
        return Vec::new();
    };
    let given = given.subcommand().map_or(given, |(_, inner)| inner);
    let is_relevant = |rule: &&Rule| rule.commands.split(' ').any(|name| name == command);
    let mut notes = Vec::new();
    for rule in RULES.iter().filter(is_relevant) {
        for option in rule.options.split(' ') {
            if source(given, option) == Some(ValueSource::CommandLine) && (rule.applies)(given) {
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

fn is_set(given: &ArgMatches, option: &str) -> bool {
    source(given, option).is_some_and(|source| source != ValueSource::DefaultValue)
}

fn existing_ledger(given: &ArgMatches) -> Option<Genesis> {
    read_genesis(&given.get_one::<PathBuf>("dir")?.join("genesis.json")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::command;

    #[test]
    fn every_rule_names_options_that_exist() {
        let mut whole = command();
        whole.build();
        for rule in RULES {
            let named = rule.commands.split(' ');
            let named = named.filter_map(|name| whole.find_subcommand(name));
            let commands = named.flat_map(|command| command.get_subcommands().chain([command]));
            let options: Vec<_> = commands.flat_map(clap::Command::get_arguments).collect();
            for option in rule.options.split(' ') {
                let id = option.replace('-', "_");
                let exists = options.iter().any(|known| known.get_id() == id.as_str());
                assert!(exists, "{} --{option}", rule.commands);
            }
        }
    }

    #[test]
    fn an_option_without_effect_gets_a_note() {
        for (line, want) in [
            ("start --dir a --api http://b", &["--api"][..]),
            ("--api http://b start --dir a", &["--api"]),
            ("init --members 4 --dir a --out b", &["--out"]),
            ("init --founder a --out b", &[]),
            ("get k --dir a --api http://b", &["--dir"]),
            ("key rotate --dir a --name b", &["--name"]),
            ("submit --proof p --wait ordered put a b", &["--wait"]),
            ("submit --proof p --wait durable put a b", &[]),
            ("space remove a --vote --key b", &["--key"]),
            ("space create a --writers b --key b", &[]),
            (
                "verify --views --proof p --archive a",
                &["--proof", "--archive"],
            ),
            ("simulate --twins --members 7", &["--members"]),
            ("simulate --twins", &[]),
        ] {
            let words = std::iter::once("consortium").chain(line.split(' '));
            let notes = notes(&command().try_get_matches_from(words).expect(line));
            let named: Vec<_> = notes.iter().flat_map(|it| it.split(' ').nth(1)).collect();
            assert_eq!(named, want, "{line}");
        }
    }
}
